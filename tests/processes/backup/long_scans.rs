//! A backup follows the feeds while it scans, and reads each log once for all buckets.

use std::fs::{self, File};
use std::process::Stdio;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::future::join_all;
use serde_json::{Value, json};
use starling_client::{Bucket, ErrorKind};
use starling_tests::{Cluster, PATIENT_NODES, Process, Starling, eventually, rate_limit, short_or_soak};

use super::{Target, contents, path_in, run, single_node, wait_for_checkpoint};

const LOG_ITEMS_READ: &str = "starling_feed_log_items_read_total";
/// With this length of a key, a log of 1 MiB holds about 1,000 changes.
const KEY_BYTES: usize = 1000;
const CHANGES_IN_LOG: usize = 1000;

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_that_outlasts_the_log_completes_after_a_kill_and_restores_exactly() {
    let cluster = Cluster::start_with_flags(1, &[&PATIENT_NODES[..], &["--feed-log-size", "1MiB"]].concat()).await;
    let starling = Starling::of(&cluster);
    let client = cluster.patient_client().await;
    let target = Target::new(&starling, "backups");
    let large = client.bucket("large").unwrap();
    let values = short_or_soak(40, 120);
    for number in 0..values {
        large.put(vec![number], Bytes::from(vec![number; 1 << 20])).await.unwrap();
    }
    // This bucket is scanned first, and its cursor has to last until the end of the other scan.
    let busy = client.strict("busy").unwrap();
    change_keys(&busy, 0).await;

    let checkpoint = path_in(&starling, "checkpoint");
    let create = target.backup_args("create", &["--rate", "1MiB", "--checkpoint", &checkpoint, "-o", "json"]);
    let first_run = Process(starling.command(&create).stdout(Stdio::null()).spawn().unwrap());
    wait_for_checkpoint(&checkpoint, |saved| saved["scans"]["large"]["part"]["scan"][0].is_object()).await;
    drop(first_run);
    let first_cursor = busy.watch().wait(Duration::ZERO).page().await.unwrap().cursor;
    let printed = path_in(&starling, "points");
    let mut second_run = Process(starling.command(&create).stdout(File::create(&printed).unwrap()).spawn().unwrap());

    // Each round fills a third of the log, and waits until the backup has read it.
    let mut rounds = 0;
    while second_run.0.try_wait().unwrap().is_none() {
        rounds += 1;
        let read = cluster.http(1).metric(LOG_ITEMS_READ).await + (CHANGES_IN_LOG / 3) as f64;
        change_keys(&busy, rounds).await;
        let mut pace = rate_limit();
        while cluster.http(1).metric(LOG_ITEMS_READ).await < read && second_run.0.try_wait().unwrap().is_none() {
            pace.tick().await;
        }
    }
    assert!(second_run.0.wait().unwrap().success());
    let points = fs::read_to_string(&printed).unwrap();
    let point: Value = serde_json::from_str(points.lines().next().unwrap()).unwrap();
    assert!(point["resumed"] == true && point["rescanned"] == json!([]), "{point}");
    let expired = busy.watch().after(first_cursor).fail_fast().page().await.map(drop).unwrap_err();
    assert_eq!(expired.kind(), ErrorKind::CursorExpired, "the scan has outlasted the log, in {rounds} rounds");

    assert_eq!(target.create(&["--checkpoint", &checkpoint])["rescanned"], json!([]));
    let (_copy, copy_cli, copy) = single_node().await;
    Target { starling: &copy_cli, path: target.path.clone() }.restore(&[]);
    assert_eq!(entries(&copy.strict("busy").unwrap()).await, entries(&busy).await);
    assert!(contents(&copy, "large").await == contents(&client, "large").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_point_decodes_the_log_once_for_256_buckets() {
    const WRITES: usize = 2000;
    let buckets = short_or_soak(100, 1000);
    let mut decoded = Vec::new();
    for buckets in [10, buckets] {
        let (cluster, starling, client) = single_node().await;
        let target = Target::new(&starling, "backups");
        let write = async |writes: usize| {
            for number in 0..buckets {
                let bucket = client.bucket(&format!("bucket{number}")).unwrap();
                let puts = (0..writes / buckets).map(|key| (format!("{writes}/{key}"), "value"));
                assert!(bucket.put_many(puts).await.iter().all(Result::is_ok));
            }
        };
        write(buckets).await;
        target.create(&[]);
        write(WRITES).await;
        let before = cluster.http(1).metric(LOG_ITEMS_READ).await;
        assert_eq!(target.create(&[])["changes"], WRITES);
        decoded.push(cluster.http(1).metric(LOG_ITEMS_READ).await - before);
    }
    println!("decoded log items: {decoded:?}");
    assert!(decoded[1] <= 1.25 * buckets.div_ceil(256) as f64 * decoded[0], "{decoded:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_is_slower_than_the_writes_says_how_many_workers_it_needs() {
    let (_cluster, starling, client) = single_node().await;
    let target = Target::new(&starling, "backups");
    let busy = client.bucket("busy").unwrap();
    busy.put("first", "value").await.unwrap();
    target.create(&[]);
    let said = path_in(&starling, "stderr");
    let mut follow = starling.command(&target.backup_args("create", &["--follow", "--rate", "256KiB"]));
    let _follower = Process(follow.stdout(Stdio::null()).stderr(File::create(&said).unwrap()).spawn().unwrap());
    let writer = tokio::spawn(async move {
        let mut pace = rate_limit();
        for number in 0..u64::MAX {
            pace.tick().await;
            busy.put(number.to_string(), vec![0; short_or_soak(64, 2) << 10]).await.unwrap();
        }
    });
    eventually("the backup warns", || async {
        let said = fs::read_to_string(&said).unwrap();
        if said.contains("workers with --partitions") { Ok(()) } else { Err(said) }
    })
    .await;
    writer.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_that_matches_no_bucket_fails_the_backup() {
    let (_cluster, starling, _) = single_node().await;
    let target = Target::new(&starling, "backups");
    run(&starling, "put carts alice figs");
    let refused = starling.error(1, &target.backup_args("create", &["--bucket", "carts", "--bucket", "crats"]));
    assert!(refused["message"].to_string().contains("no bucket or table crats"), "{refused}");
    run(&starling, "bucket set crats --feed on");
    assert_eq!(target.create(&["--bucket", "crats"])["buckets"], json!(["crats"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_name_fails_the_first_backup_that_can_list_all_buckets() {
    let mut cluster = Cluster::start(3).await;
    let starling = Starling::of_node(&cluster, 1);
    let target = Target::new(&starling, "backups");
    run(&starling, "put carts alice figs");
    // With this quorum, one unreachable node may hide a write.
    run(&starling, "bucket set carts --w 1");
    let create = target.backup_args("create", &["--bucket", "carts", "--bucket", "crats"]);
    cluster.kill(3);
    cluster.wait_noticed_dead(3).await;
    assert_eq!(starling.run(&create).code, Some(4));
    cluster.restart(3).await;
    let refused = starling.run(&create);
    assert!(refused.code == Some(1) && refused.stderr.contains("no bucket or table crats"), "{}", refused.stderr);
}

/// Writes a third of a log. Each round deletes some of the keys that the last round has written.
async fn change_keys(bucket: &Bucket, round: usize) {
    let change = async |number: usize| {
        let key = format!("{number:0KEY_BYTES$}");
        if (number + round).is_multiple_of(7) && round > 0 {
            bucket.delete(key).await.map(drop).unwrap();
        } else {
            bucket.put(key, round.to_string()).await.map(drop).unwrap();
        }
    };
    join_all((0..CHANGES_IN_LOG / 3).map(change)).await;
}

async fn entries(bucket: &Bucket) -> Vec<(Bytes, Bytes)> {
    let entries: Vec<_> = bucket.scan().values().ordered(None).try_concat().await.unwrap();
    let mut entries =
        Vec::from_iter(entries.iter().map(|entry| (entry.key().clone(), entry.siblings()[0].value.clone())));
    entries.sort();
    entries
}
