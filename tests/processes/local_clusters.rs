//! `starling local` protects running nodes and their data, and restarts clusters after interrupted commands.

use std::fs;

use rustix::process::{Pid, Signal, kill_process};
use starling_tests::{Local, Starling, list, text};

#[test]
fn up_refuses_other_rules_and_says_when_the_nodes_are_not_optimised() {
    let starling = Starling::without_cluster();
    let local = Local::up_with(&starling, &["--nodes", "1", "--replicas", "1"]);
    let other_rules = local.run(&["up", "--bucket", "cache:lww"]);
    assert!(other_rules.code == Some(2) && other_rules.stderr.contains("created with other"), "{}", other_rules.stderr);
    let other_flags = local.run(&["up", "--", "--chaos"]);
    assert!(other_flags.code == Some(1) && other_flags.stderr.contains("other flags"), "{}", other_flags.stderr);
    let up = local.run(&["up", "--replicas", "1"]);
    assert_eq!(up.code, Some(0), "{}", up.stderr);
    assert_eq!(up.stderr.contains("`make install`"), cfg!(debug_assertions), "{}", up.stderr);
}

#[test]
fn without_its_cluster_file_the_data_of_running_nodes_is_not_overwritten() {
    let starling = Starling::without_cluster();
    let local = Local::up(&starling);
    let status = local.run(&["status", "-o", "json"]).json();
    let node = text(&status["nodes"][0]["address"]);
    assert_eq!(starling.run(&["put", "carts", "alice", "apples", "--node", node]).code, Some(0));
    let file = format!("{}/cluster.toml", local.dir());
    let kept = fs::read(&file).unwrap();
    fs::remove_file(&file).unwrap();

    let refused = local.run(&["up", "--nodes", "4", "--base-port", "19001"]);
    assert!(refused.code == Some(1) && refused.stderr.contains("n1, n2, n3, n4 are at work"), "{}", refused.stderr);
    // A `cluster.toml` with wrong process ids does not allow a wipe either.
    fs::write(&file, String::from_utf8(kept.clone()).unwrap().replace("pid = ", "pid = 9")).unwrap();
    let refused = local.run(&["wipe", "-y"]);
    assert!(refused.code == Some(1) && refused.stderr.contains("n1, n2, n3, n4 are at work"), "{}", refused.stderr);

    fs::write(&file, kept).unwrap();
    assert!(starling.run(&["get", "carts", "alice", "--node", node]).text().starts_with("apples\n"));
}

#[test]
fn a_cluster_starts_after_one_of_its_nodes_was_wiped() {
    let starling = Starling::without_cluster();
    let local = Local::up(&starling);
    for words in [&["down"][..], &["wipe", "n2", "-y"], &["up"]] {
        let ran = local.run(words);
        assert_eq!(ran.code, Some(0), "{words:?}: {}", ran.stderr);
    }
}

/// This happens if ctrl-C ends `starling local down` before the nodes have stopped.
#[test]
fn a_cluster_starts_although_its_nodes_are_still_stopping() {
    let starling = Starling::without_cluster();
    let local = Local::up(&starling);
    let nodes = || list(&local.run(&["status", "-o", "json"]).json()["nodes"]).to_vec();
    for node in nodes() {
        let pid = Pid::from_raw(i32::try_from(node["pid"].as_i64().unwrap()).unwrap()).unwrap();
        kill_process(pid, Signal::TERM).unwrap();
    }
    let ran = local.run(&["up"]);
    assert_eq!(ran.code, Some(0), "{}", ran.stderr);
    assert!(nodes().iter().all(|node| node["state"] == "serving"), "{:?}", nodes());
}
