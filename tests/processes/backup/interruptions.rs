//! A backup or a restore is killed, or a prune runs beside a backup.

use std::fs;
use std::process::Stdio;

use bytes::Bytes;
use serde_json::json;
use starling_tests::{Process, Starling, eventually, text};

use super::{Target, contents, path_in, set, single_node, wait_for_checkpoint};

/// Values of 1 MiB. They fill five files, and take ten seconds at [`RATE`].
const VALUES: u8 = 40;
const RATE: [&str; 2] = ["--rate", "4MiB"];

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_and_a_restore_continue_after_sigkill() {
    let (_cluster, starling, client) = single_node().await;
    let (target, large) = (Target::new(&starling, "backups"), client.bucket("large").unwrap());
    for n in 0..VALUES {
        large.put(vec![n], value(n)).await.unwrap();
    }
    let file = path_in(&starling, "checkpoint");

    let create = target.backup_args("create", &["--checkpoint", file.as_str()]);
    let running = spawn(&starling, &[&create[..], &RATE].concat());
    let saved = wait_for_checkpoint(&file, |saved| saved["scans"]["large"]["part"]["scan"][0].is_object()).await;
    drop(running);
    assert_eq!(target.generations(0, "list", &[])[0]["points"], 0, "there is no half point");
    let first_file = text(&saved["scans"]["large"]["part"]["scan"][0]["name"]);
    let point = starling.json(0, &create);
    assert!(point["resumed"] == true && first_file.starts_with(text(&point["generation"])), "{point}");
    assert_eq!(point["keys"], VALUES, "no key is scanned twice");

    let restore = target.restore_args(&["--into", "copy", "--checkpoint", file.as_str()]);
    let running = spawn(&starling, &[&restore[..], &RATE].concat());
    wait_for_checkpoint(&file, |saved| saved["files_done"].as_u64() > Some(0)).await;
    drop(running);
    let resumed = starling.json(0, &restore);
    assert!(resumed["resumed"] == true && resumed["created"].as_u64() < Some(VALUES.into()), "{resumed}");
    let copy = client.bucket("copy").unwrap();
    for n in 0..VALUES {
        let found = copy.get(vec![n]).await.unwrap();
        assert!(found.values().eq([&value(n)]), "key {n} has {} siblings", found.siblings().len());
    }
    assert!(!fs::exists(&file).unwrap(), "the next restore starts over");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prune_keeps_the_times_within_keep_and_the_files_of_a_running_backup() {
    let (_cluster, starling, client) = single_node().await;
    let (target, carts) = (Target::new(&starling, "backups"), client.bucket("carts").unwrap());
    set(&carts, "alice", "apples").await;
    let old = target.create(&[])["generation"].clone();
    set(&carts, "alice", "beans").await;
    target.create(&[]);
    let current = target.create(&["--full"])["generation"].clone();

    // This backup uploads the file of `carts`, and then waits for many minutes because of its rate.
    client.bucket("large").unwrap().put("key", value(0)).await.unwrap();
    let file = path_in(&starling, "checkpoint");
    let create = target.backup_args("create", &["--full", "--checkpoint", file.as_str()]);
    let running = spawn(&starling, &[&create[..], &["--rate", "1KiB"]].concat());
    wait_for_checkpoint(&file, |saved| saved["point"]["buckets"]["carts"].is_object()).await;

    assert!(target.generations(0, "prune", &["--keep", "14d"]).is_empty());
    eventually("the old generation is older than a second", || async {
        let obsolete = target.generations(0, "prune", &["--keep", "1s", "--dry-run"]);
        if obsolete.is_empty() { Err("it is still needed".to_owned()) } else { Ok(()) }
    })
    .await;
    assert_eq!(target.generations(0, "list", &[]).len(), 3, "a dry run deletes nothing");
    let directory = format!("{}/{}", target.path, text(&old));
    fs::write(format!("{directory}/data/half-written#1"), "as a killed backup leaves it").unwrap();
    let pruned = target.generations(0, "prune", &["--keep", "1s"]);
    assert!(pruned.len() == 1 && pruned[0]["name"] == old, "{pruned:?}");
    assert!(!fs::exists(directory).unwrap());
    let left = target.generations(0, "verify", &[]);
    assert!(left.len() == 2 && left.iter().any(|generation| generation["name"] == current), "{left:?}");

    drop(running);
    assert_eq!(starling.json(0, &create)["resumed"], true, "the files of the running backup are still there");
    target.restore(&["--bucket", "carts", "--into", "copy"]);
    assert_eq!(contents(&client, "copy").await, ["alice=beans"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prune_keeps_a_generation_whose_successor_is_damaged() {
    let (_cluster, starling, client) = single_node().await;
    let target = Target::new(&starling, "backups");
    set(&client.bucket("carts").unwrap(), "alice", "apples").await;
    target.create(&[]);
    let newer = text(&target.create(&["--full"])["generation"]).to_owned();
    let prune = |flags: &[&str]| target.generations(0, "prune", &[&["--keep", "1ms"], flags].concat());
    eventually("the old generation is obsolete", || async {
        prune(&["--dry-run"]).pop().ok_or("it is needed".to_owned())
    })
    .await;

    let file =
        target.files().into_iter().find(|file| file.parent().unwrap().ends_with(format!("{newer}/data"))).unwrap();
    fs::write(&file, vec![0; fs::read(&file).unwrap().len()]).unwrap();
    assert!(prune(&[]).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_writes_the_other_keys_if_a_value_is_refused_and_completes_it_in_the_next_run() {
    let (_cluster, starling, client) = single_node().await;
    let (target, carts) = (Target::new(&starling, "backups"), client.bucket("carts").unwrap());
    for (key, value) in [("alice", "apples"), ("alice", "beans"), ("bob", "figs")] {
        carts.put(key, value).await.unwrap();
    }
    starling.json(0, &["bucket", "set", "idle", "--ttl", "1h"]);
    assert_eq!(target.create(&[])["buckets"], json!(["carts", "idle"]), "a bucket without keys keeps its settings");

    starling.json(0, &["bucket", "set", "copy", "--max-siblings", "1"]);
    let flags = ["--bucket", "carts", "--into", "copy"];
    for _ in 0..2 {
        assert!(target.refusal(&flags).contains("has refused 1 of the values"));
    }
    assert!(contents(&client, "copy").await.contains(&"bob=figs".to_owned()));
    starling.json(0, &["bucket", "set", "copy", "--max-siblings", "2"]);
    target.restore(&flags);
    assert_eq!(contents(&client, "copy").await, contents(&client, "carts").await);
}

fn value(n: u8) -> Bytes {
    vec![n; 1 << 20].into()
}

fn spawn(starling: &Starling, args: &[&str]) -> Process {
    Process(starling.command(args).stdout(Stdio::null()).spawn().unwrap())
}
