//! Changes of the layout with the commands of `starling cluster` and `starling bucket`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::Value;
use starling_checker::Assertion::{AcknowledgedWriteLost, ReplicasDiffer};
use starling_client::Client;
use starling_tests::{Cluster, CommandOutput, Load, Recorder, Starling, blocking, eventually, level, list, text};
use tokio::task::JoinSet;

#[tokio::test(flavor = "multi_thread")]
async fn a_staged_change_can_be_shown_and_unstaged() {
    let cluster = Cluster::start_with_spares(3, 4).await;
    // A staged change is known only to the node that staged it.
    let starling = Starling::of_node(&cluster, 1);
    let nothing = starling.error(1, &["cluster", "plan"]);
    assert!(text(&nothing["message"]).contains("nothing is staged on n1"), "{nothing}");
    let unknown = starling.error(1, &["cluster", "join", "n9"]);
    assert!(text(&unknown["message"]).contains("`n9`"), "{unknown}");

    let plan = starling.json(0, &["cluster", "join", "n4", "--weight", "2"]);
    assert_eq!((&plan["changes"][0], &plan["version"]), (&"n4 joins with weight 2".into(), &2.into()));
    let n4 = member(&plan, "n4");
    assert_eq!((&n4["change"], &n4["weight"], &n4["gives"]), (&"joins".into(), &2.into(), &0.into()));
    assert_eq!(plan["moves"], n4["gains"], "replicas move only to the joining node: {plan}");
    assert!(plan["bytes"].as_u64().unwrap() > 0, "{plan}");
    assert_eq!(starling.json(0, &["cluster", "plan"])["plan"], plan["plan"]);

    let elsewhere = starling.error(1, &["cluster", "plan", "--node", cluster.address(2)]);
    assert!(text(&elsewhere["message"]).contains("nothing is staged on n2"), "{elsewhere}");
    assert!(
        text(&elsewhere["hint"]).contains(cluster.address(1)),
        "the hint names the node with the staged change: {elsewhere}"
    );
    assert_eq!(
        Starling::of_node(&cluster, 2).json(0, &["cluster", "plan"])["staged_on"],
        "n1",
        "without --node, the command finds it"
    );
    let other = starling.error(1, &["cluster", "commit", "--plan", "0000000000000000"]);
    assert!(text(&other["message"]).contains("another plan"), "{other}");

    let unstaged = starling.json(0, &["cluster", "unstage"]);
    assert_eq!(unstaged["unstaged"][0], "n4 joins with weight 2");
    assert_eq!(starling.error(1, &["cluster", "commit"])["kind"], "refused");
    assert_eq!(starling.json(0, &["cluster", "history"])["entries"].as_array().map(Vec::len), Some(1));
}

/// The first address in the configuration belongs to a node outside the cluster.
#[tokio::test(flavor = "multi_thread")]
async fn commands_skip_nodes_outside_the_cluster_unless_they_are_named() {
    let cluster = Cluster::start_uninitialised(4).await;
    let starling = Starling::of(&cluster);
    starling.json(0, &["cluster", "init", "--members", "n2,n3,n4", "--node", cluster.address(2)]);
    eventually("n1 learns of the cluster", || async {
        let status = starling.json(0, &["cluster", "status"]);
        assert_eq!(list(&status["nodes"]).len(), 4, "{status}");
        if status["layout"] == 1 { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
    starling.json(0, &["put", "carts", "alice", "apples"]);
    let plan = starling.json(0, &["cluster", "weight", "n3=2"]);
    assert_eq!(plan["version"], 2);
    assert_ne!(plan["staged_on"], "n1");
    assert_eq!(starling.json(0, &["cluster", "transfers"])["phase"], "settled");

    let named = starling.error(5, &["get", "carts", "alice", "--node", cluster.address(1)]);
    assert!(text(&named["hint"]).contains("`starling cluster join n1`"), "{named}");
    let staged = starling.error(1, &["cluster", "weight", "n3=2", "--node", cluster.address(1)]);
    assert!(text(&staged["message"]).contains("n1 does not belong to a cluster yet"), "{staged}");
}

#[tokio::test(flavor = "multi_thread")]
async fn staged_changes_that_are_no_longer_possible_are_reported() {
    let mut cluster = Cluster::start_with_spares(3, 4).await;
    let starling = Starling::of_node(&cluster, 1);
    starling.json(0, &["cluster", "join", "n4"]);
    let through = ["--node", cluster.address(2)];
    starling.json(0, &[&["cluster", "join", "n4"][..], &through].concat());
    starling.json(0, &[&["cluster", "commit", "--wait"][..], &through].concat());
    cluster.mark_joined(4);

    let stale = starling.error(1, &["cluster", "weight", "n3=2"]);
    let message = text(&stale["message"]);
    assert!(message.contains("staged before are no longer possible (n4 joins: `n4` is a member already"), "{stale}");
    starling.json(0, &["cluster", "unstage"]);
    let twice = starling.error(1, &["cluster", "join", "n4"]);
    assert!(text(&twice["message"]).contains("`n4` is a member already"), "{twice}");
    starling.json(0, &["cluster", "weight", "n3=2"]);

    for index in [3, 4] {
        cluster.kill(index);
    }
    let plan = starling.json(0, &["cluster", "plan"]);
    let warnings = list(&plan["warnings"]).iter().any(|warning| text(warning).starts_with("2 of 4 members answer"));
    assert!(warnings, "{plan}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_can_add_replace_reweigh_and_remove_nodes() {
    let mut cluster = Cluster::start_with_spares(3, 5).await;
    let starling = Starling::of_node(&cluster, 1);
    for n in 0..50 {
        starling.json(0, &["put", "carts", &format!("k{n}"), "apples"]);
    }

    starling.json(0, &["cluster", "join", "n4"]);
    let committed = starling.json(0, &["cluster", "commit", "--wait"]);
    assert_eq!((&committed["version"], &committed["settled"]), (&2.into(), &true.into()));
    cluster.mark_joined(4);
    let decrees: Vec<String> = history(&starling);
    assert_eq!(decrees, ["begin 1", "begin 2", "switch 2", "end 2"]);

    let alive = starling.error(1, &["cluster", "remove", "n2"]);
    assert!(text(&alive["message"]).contains("is alive"), "{alive}");
    cluster.kill(2);
    eventually("gossip sees n2 dead", || async {
        let status = starling.json(0, &["cluster", "status"]);
        let n2 = list(&status["nodes"]).iter().find(|node| node["node"] == "n2").cloned().unwrap_or_default();
        if n2["alive"] == false { Ok(()) } else { Err(n2.to_string()) }
    })
    .await;
    let plan = starling.json(0, &["cluster", "replace", "n2", "n5"]);
    assert_eq!((&member(&plan, "n2")["change"], &member(&plan, "n5")["change"]), (&"removed".into(), &"joins".into()));
    assert!(list(&plan["warnings"]).iter().any(|warning| text(warning).contains("n2 is declared dead")), "{plan}");
    let committed = starling.json(0, &["cluster", "commit", "--wait", "--plan", text(&plan["plan"])]);
    assert_eq!(committed["version"], 3);
    cluster.mark_joined(5);
    let moves = starling.json(0, &["cluster", "transfers"]);
    assert_eq!((&moves["phase"], &moves["read"]), (&"settled".into(), &3.into()));

    let plan = starling.json(0, &["cluster", "weight", "n1=3"]);
    assert!(member(&plan, "n1")["share"].as_f64() > member(&plan, "n1")["share_before"].as_f64(), "{plan}");
    starling.json(0, &["cluster", "commit", "--wait"]);

    starling.json(0, &["cluster", "leave", "n4"]);
    starling.json(0, &["cluster", "commit", "--wait"]);
    cluster.mark_left(4);
    let status = starling.json(0, &["node", "info", cluster.address(4)]);
    assert_eq!((&status["nodes"][0]["state"], &status["nodes"][0]["hints"]), (&"left".into(), &0.into()));
    for n in 0..50 {
        assert_eq!(starling.run(&["get", "carts", &format!("k{n}"), "--raw"]).text(), "apples");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_concurrent_commits_one_is_chosen_and_the_other_stays_staged() {
    let mut cluster = Cluster::start_with_spares(3, 5).await;
    let (starling, recorder) = (Starling::of(&cluster), Recorder::default());
    let load = Load::on(&cluster, &recorder).await;
    let nodes = [cluster.address(1).to_owned(), cluster.address(2).to_owned()];
    for (node, joiner) in nodes.iter().zip(["n4", "n5"]) {
        starling.json(0, &["cluster", "join", joiner, "--node", node]);
    }
    let commit = |node: &str| starling.run(&["cluster", "commit", "--node", node, "-o", "json"]);
    let ended: Vec<CommandOutput> = blocking(|| {
        std::thread::scope(|scope| {
            let commits: Vec<_> = nodes.iter().map(|node| scope.spawn(move || commit(node))).collect();
            commits.into_iter().map(|commit| commit.join().unwrap()).collect()
        })
    });
    let refused: Vec<usize> = (0..2).filter(|index| ended[*index].code == Some(1)).collect();
    let errors: Vec<&str> = ended.iter().map(|ran| ran.stderr.as_str()).collect();
    assert_eq!((refused.len(), ended[1 - refused[0]].code), (1, Some(0)), "{errors:?}");
    let (loser, joiner) = (refused[0], ["n4", "n5"][refused[0]]);
    cluster.kill_and_restart_random(&[1, 2, 3]).await;
    assert!(ended[loser].stderr.contains(&format!("still staged on n{}", loser + 1)), "{}", ended[loser].stderr);

    // After the first change has settled, the second can be committed unchanged.
    eventually("the first change has settled on every node", || async {
        let moves = starling.json(0, &["cluster", "transfers"]);
        let is_settled = moves["phase"] == "settled" && list(&moves["nodes"]).is_empty();
        if is_settled { Ok(()) } else { Err(moves.to_string()) }
    })
    .await;
    let plan = starling.json(0, &["cluster", "plan", "--node", &nodes[loser]]);
    assert_eq!((&plan["changes"][0], &plan["version"]), (&format!("{joiner} joins").into(), &3.into()));
    let committed = starling.json(0, &["cluster", "commit", "--wait", "--node", &nodes[loser]]);
    assert_eq!(committed["settled"], true);
    assert_eq!(history(&starling), ["begin 1", "begin 2", "switch 2", "end 2", "begin 3", "switch 3", "end 3"]);
    cluster.mark_joined(4);
    cluster.mark_joined(5);
    load.end().await;
    recorder.judge(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
}

/// The removal is safe, because no read depends on the new node yet.
#[tokio::test(flavor = "multi_thread")]
async fn a_joining_node_that_fails_for_good_can_be_removed_during_the_change() {
    let mut cluster = Cluster::start_with_spares_and_flags(3, 4, &["--handoff-rate", "8KiB"]).await;
    let (starling, recorder) = (Starling::of_node(&cluster, 1), Recorder::default());
    let load = Load::on(&cluster, &recorder).await;
    let data = cluster.patient_client().await.bucket("data").unwrap();
    for n in 0..200 {
        data.put(format!("k{n}"), vec![7; 1024]).w(level("all")).await.unwrap();
    }
    starling.json(0, &["cluster", "join", "n4"]);
    starling.json(0, &["cluster", "commit"]);
    eventually("n4 has begun to copy", || async {
        let copied = cluster.status(4).await?.counters["bytes_copied"];
        if copied > 0 { Ok(()) } else { Err("nothing is copied yet".to_owned()) }
    })
    .await;
    cluster.kill(4);
    cluster.wait_noticed_dead(4).await;
    starling.json(0, &["cluster", "remove", "n4"]);
    assert_eq!(starling.json(0, &["cluster", "commit", "--wait"])["settled"], true);
    cluster.mark_left(4);
    load.end().await;
    recorder.judge(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
}

fn history(starling: &Starling) -> Vec<String> {
    let history = starling.json(0, &["cluster", "history"]);
    list(&history["entries"]).iter().map(|entry| format!("{} {}", text(&entry["decree"]), entry["version"])).collect()
}

fn member(plan: &Value, name: &str) -> Value {
    let found = list(&plan["members"]).iter().find(|member| member["node"] == name);
    found.unwrap_or_else(|| panic!("{name} is in neither layout: {plan}")).clone()
}

/// The requests go directly to the nodes, because a client would retry at another node.
#[tokio::test(flavor = "multi_thread")]
async fn listings_are_complete_while_the_layout_changes() {
    let mut cluster = Cluster::start_with_spares(3, 5).await;
    let (starling, client) = (Starling::of_node(&cluster, 1), cluster.client().await);
    let bucket = client.bucket("carts").unwrap();
    let keys: Vec<String> = (0..200).map(|n| format!("k{n:03}")).collect();
    for key in &keys {
        bucket.put(key.clone(), "apples").w(level("all")).await.unwrap();
    }
    let is_done = Arc::new(AtomicBool::new(false));
    let mut listings = JoinSet::new();
    for index in 1..=3 {
        let (is_done, keys, node) = (Arc::clone(&is_done), keys.clone(), cluster.direct(index).await);
        listings.spawn(async move {
            while !is_done.load(Ordering::Relaxed) {
                assert_eq!(node.keys("carts".parse().unwrap()).await.unwrap(), keys);
                assert_eq!(node.buckets().await.unwrap(), ["carts".parse().unwrap()]);
            }
        });
    }
    for change in [&["join", "n4", "n5"][..], &["weight", "n1=3"], &["leave", "n5"]] {
        starling.json(0, &[&["cluster"], change].concat());
        starling.json(0, &["cluster", "commit", "--wait"]);
    }
    is_done.store(true, Ordering::Relaxed);
    listings.join_all().await;
    cluster.mark_joined(4);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_number_of_replicas_of_a_bucket_can_be_reduced_and_raised() {
    let cluster = Cluster::start(4).await;
    let starling = Starling::of_node(&cluster, 1);
    let client = cluster.client().await;
    let keys: Vec<String> = (0..60).map(|n| format!("k{n}")).collect();
    for key in &keys {
        starling.json(0, &["put", "carts", key, "apples", "--w", "all"]);
        starling.json(0, &["put", "drafts", key, "a draft", "--w", "all"]);
    }
    let shown = starling.json(0, &["bucket", "show", "carts"]);
    assert_eq!((&shown["replicas"], &shown["own_rules"]), (&3.into(), &false.into()));

    let plan = starling.json(0, &["bucket", "set", "carts", "--replicas", "1"]);
    assert_eq!(plan["changes"][0], "bucket carts has 1 replica and keeps siblings");
    starling.json(0, &["cluster", "commit", "--wait"]);
    let listed = starling.json(0, &["bucket", "list"]);
    assert_eq!((&listed["buckets"][0]["bucket"], &listed["buckets"][0]["replicas"]), (&"carts".into(), &1.into()));
    wait_copies(&cluster, &client, "carts", &keys, 1).await;
    wait_copies(&cluster, &client, "drafts", &keys, 3).await;
    check_trees(&cluster, &starling).await;

    starling.json(0, &["bucket", "set", "carts", "--replicas", "cluster", "--siblings", "last-write-wins"]);
    starling.json(0, &["cluster", "commit", "--wait"]);
    let shown = starling.json(0, &["bucket", "show", "carts"]);
    assert_eq!((&shown["replicas"], &shown["siblings"]), (&3.into(), &"last-write-wins".into()));
    wait_copies(&cluster, &client, "carts", &keys, 3).await;
    check_trees(&cluster, &starling).await;
    let refused = starling.error(1, &["bucket", "set", "carts", "--replicas", "5"]);
    assert!(text(&refused["message"]).contains("carts"), "{refused}");
}

async fn wait_copies(cluster: &Cluster, client: &Client, bucket: &str, keys: &[String], copies: usize) {
    for key in keys {
        eventually("each key has the copies that its bucket asks for", || async {
            let mut held = 0;
            for index in 1..=cluster.size() {
                let own = cluster.own_copy(client, index, bucket, key).await.map_err(|error| error.to_string())?;
                held += usize::from(own.is_found());
            }
            if held == copies { Ok(()) } else { Err(format!("{bucket}/{key} has {held} copies")) }
        })
        .await;
    }
}

/// Checks that the hash trees match the records on each node, and that the roots are equal between nodes.
async fn check_trees(cluster: &Cluster, starling: &Starling) {
    for index in 1..=cluster.size() {
        cluster.verify(index).await;
    }
    let differing = || async {
        let mut differing = 0;
        for index in 1..=cluster.size() {
            differing += cluster.status(index).await?.counters["partitions_differing"];
        }
        Ok::<u64, String>(differing)
    };
    eventually("the hash trees are equal on all nodes", || async {
        let before = differing().await?;
        let report = starling.json(0, &["repair", "--wait"]);
        assert_eq!((&report["complete"], &report["differences"]), (&true.into(), &0.into()), "{report}");
        let more = differing().await? - before;
        if more == 0 { Ok(()) } else { Err(format!("the roots of {more} partitions differ, but no key does")) }
    })
    .await;
}
