//! `starling cluster apply` makes the ring match a list of members.

use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};
use starling_checker::Assertion::{AcknowledgedWriteLost, ReplicasDiffer};
use starling_proto::control::call;
use starling_tests::{Cluster, Load, Process, Recorder, Starling, blocking, eventually, list, text};

fn apply(starling: &Starling, args: &[&str]) -> Value {
    starling.json(0, &[&["cluster", "apply"], args].concat())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_created_only_on_request_and_only_once() {
    let cluster = Cluster::start_uninitialised(3).await;
    let starling = Starling::of(&cluster);
    let refused = starling.error(5, &["cluster", "apply", "n1,n2,n3"]);
    assert!(text(&refused["hint"]).contains("lost or not mounted"), "{refused}");
    starling.error(2, &["cluster", "apply", "n1,n2,n3", "--replicas", "2"]);

    let created = apply(&starling, &["n1,n2,n3", "--init", "--partitions", "16"]);
    assert_eq!((list(&created["changes"]).len(), &created["members"]), (1, &json!(["n1", "n2", "n3"])));
    starling.json(0, &["put", "carts", "alice", "figs", "--w", "all"]);
    let again = apply(&starling, &["n3", "n2", "n1", "--init"]);
    assert_eq!((&again["changes"], &again["version"]), (&json!([]), &json!(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn members_leave_and_join_again_with_their_old_directories_under_load() {
    let mut cluster = Cluster::start_with_spares(3, 5).await;
    let (recorder, starling) = (Recorder::default(), Starling::of(&cluster));
    let load = Load::on(&cluster, &recorder).await;
    load.wait_for_rounds(200).await;
    assert_eq!(apply(&starling, &["n1,n2,n3,n4,n5"])["changes"], json!(["n4 joins", "n5 joins"]));
    assert_eq!(apply(&starling, &["n1,n2,n3,n9", "--only-leave"])["changes"], json!(["n4 leaves", "n5 leaves"]));
    cluster.kill(4);
    cluster.launch(4);
    // The command begins at a node that is not a member.
    let again = apply(&starling, &["n1,n2,n3,n4,n5", "--node", cluster.address(5)]);
    assert_eq!((&again["changes"], &again["version"]), (&json!(["n4 joins", "n5 joins"]), &json!(4)));
    assert!(!cluster.data_dir(5).join("db.old").exists(), "`db.old` must be deleted, or `doctor` warns of lost data");
    load.end().await;
    (4..=5).for_each(|index| cluster.mark_joined(index));
    recorder.judge(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_command_is_finished_by_two_commands_at_once() {
    let mut cluster = Cluster::start_with_spares(3, 5).await;
    let starling = Starling::of(&cluster);
    let start =
        |members| Process(starling.command(&["cluster", "apply", members]).stdout(Stdio::null()).spawn().unwrap());
    // The change cannot end while n3 is paused.
    cluster.pause(3);
    let killed = start("n1,n2,n3,n4");
    eventually("the change has begun", || async {
        let version = cluster.status(4).await?.layout;
        version.map(drop).ok_or("n4 has no layout".to_owned())
    })
    .await;
    drop(killed);
    let both = [start("n1,n2,n3,n4,n5"), start("n1,n2,n3,n4,n5")];
    cluster.resume(3);
    for mut command in both {
        assert!(blocking(|| command.0.wait().unwrap()).success());
    }
    let done = apply(&starling, &["n1,n2,n3,n4,n5"]);
    assert_eq!((&done["changes"], &done["version"]), (&json!([]), &json!(3)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_misspelt_name_a_dead_member_and_a_staged_change_leave_the_ring_as_it_is() {
    let mut cluster = Cluster::start(4).await;
    let starling = Starling::of_node(&cluster, 1);
    let message =
        |code, members| starling.error(code, &["cluster", "apply", members, "--within", "2s"])["message"].clone();
    assert!(text(&message(4, "n1,n2,n3,n44")).ends_with("no running node is named n44"));

    starling.json(0, &["cluster", "weight", "n2=2"]);
    assert_eq!(message(1, "n1,n2,n3"), "another change is staged on n1: n2 has weight 2");
    starling.json(0, &["cluster", "unstage"]);

    let member = cluster.control(4).await.unwrap();
    let refused = member.try_ask(call::start_as_new_node(), Duration::from_secs(60)).await.unwrap_err();
    assert!(refused.to_string().contains("n4 keeps its store"), "{refused}");
    cluster.kill(4);
    assert!(text(&message(4, "n1,n2,n3")).contains("n4 has to hand off its data, but does not serve"));
    assert_eq!(apply(&starling, &["n1,n2,n3,n4"])["version"], 1);
}
