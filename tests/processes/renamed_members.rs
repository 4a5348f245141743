//! `cluster rename`: a member gets another name, and keeps its id and its data.

use starling_proto::control::NodeStanding;
use starling_tests::{Cluster, Local, Starling, eventually, level, list, text, texts};

use crate::replaced_directories::NodeByHand;

#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_member_starts_under_its_new_name_with_its_data() {
    let mut cluster = Cluster::start(3).await;
    let (starling, client) = (Starling::of(&cluster), cluster.client().await);
    let carts = client.bucket("carts").unwrap();
    for n in 0..50 {
        carts.put(format!("k{n}"), "apples").w(level("all")).pw(level("all")).await.unwrap();
    }
    let before = cluster.status(2).await.unwrap();
    let plan = starling.json(0, &["cluster", "rename", "n2", "db-2"]);
    assert_eq!((&plan["moves"], text(&plan["changes"][0])), (&0.into(), "n2 is renamed to db-2"));
    starling.json(0, &["cluster", "commit", "--wait"]);
    cluster.wait_serving(2).await;
    eventually("n2 has noted its new name", || {
        let log = cluster.log_of(2);
        async move { log.contains("start it again with its new name").then_some(()).ok_or("not yet".to_owned()) }
    })
    .await;

    cluster.stop(2);
    let _renamed = NodeByHand::start(&cluster, 2, "db-2", before.zone.as_str(), &cluster.data_dir(2));
    cluster.wait_serving(2).await;
    let after = cluster.status(2).await.unwrap();
    assert_eq!((after.name.as_str(), after.node, after.run.directory), ("db-2", before.node, before.run.directory));
    assert_eq!((after.standing, after.counters["filling_partitions"]), (NodeStanding::Serving, 0));
    for n in 0..50 {
        assert_eq!(texts(&cluster.own_copy(&client, 2, "carts", &format!("k{n}")).await.unwrap()), ["apples"]);
    }
    eventually("every node knows the member by its new name", || async {
        let status = starling.json(0, &["cluster", "status"]);
        let names: Vec<&str> = list(&status["nodes"]).iter().map(|node| text(&node["node"])).collect();
        if names == ["db-2", "n1", "n3"] { Ok(()) } else { Err(format!("{names:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_forgets_a_rename_that_was_undone_before_its_restart() {
    let cluster = Cluster::start(3).await;
    let starling = Starling::of(&cluster);
    let identity = || std::fs::read_to_string(cluster.data_dir(2).join("STARLING")).unwrap();
    for (from, to, is_noted) in [("n2", "db-2", true), ("db-2", "n2", false)] {
        starling.json(0, &["cluster", "rename", from, to]);
        starling.json(0, &["cluster", "commit", "--wait"]);
        eventually("n2 has noted which names it may use", || async {
            let text = identity();
            if text.contains("db-2") == is_noted { Ok(()) } else { Err(text) }
        })
        .await;
    }
}

#[test]
fn local_up_starts_a_renamed_member_under_its_old_name() {
    let starling = Starling::without_cluster();
    let local = Local::up_with(&starling, &["--nodes", "3"]);
    let status = local.run(&["status", "-o", "json"]).json();
    let node = text(&status["nodes"][0]["address"]);
    starling.json(0, &["cluster", "rename", "n2", "db-2", "--node", node]);
    starling.json(0, &["cluster", "commit", "--wait", "--node", node]);
    local.run(&["down"]);
    let up = local.run(&["up"]);
    assert!(up.code == Some(0) && !up.stderr.contains("not members any more"), "{}", up.stderr);
    let status = local.run(&["status", "-o", "json"]).json();
    assert_eq!(status["nodes"][1]["process"], "running", "{status}");
}
