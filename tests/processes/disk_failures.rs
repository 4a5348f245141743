//! Lost disks: wiped, restored from an old copy, or damaged. The node detects and reports this, rebuilds its data from its
//! peers, and no acknowledged write is lost.

use std::path::{Path, PathBuf};

use futures::{StreamExt, stream};
use starling_checker::Assertion::{AcknowledgedWriteLost, NotSuperseded, ReplicasDiffer, Resurrected, StaleRead};
use starling_client::ClientError;
use starling_core::change::Change;
use starling_proto::control::NodeStanding;
use starling_tests::{Bucket, Cluster, Load, RecordedCluster, eventually, level, short_or_soak};

/// The number of concurrent requests.
const CONCURRENCY: usize = 32;

/// An entry of the layout log registers the new directory. Without a majority there is no entry, and the peers do not accept
/// the directory.
#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_node_counts_in_no_quorum_until_a_majority_has_registered_its_directory() {
    let RecordedCluster { mut cluster, client, recorder, carts } = RecordedCluster::of(Cluster::start(3).await).await;
    carts.put("alice", "apples").pw(level("all")).await.unwrap();
    cluster.kill(3);
    cluster.wipe(3);
    recorder.replaced_disk(&cluster, &client, 3);
    cluster.kill(2);
    cluster.launch(3);
    let reason = cluster.wait_excluded_because(3, "it takes 2 of 3 members").await;
    assert!(reason.contains("which is new") && reason.contains("silent: "), "{reason}");
    let refused = cluster.own_copy(&client, 3, "carts", "alice").await.unwrap_err().to_string();
    assert!(refused.contains("which is new"), "{refused}");
    check_counts_in_no_quorum(&carts).await;

    cluster.restart(2).await;
    cluster.wait_rebuilt(3).await;
    assert!(cluster.own_copy(&client, 3, "carts", "alice").await.unwrap().is_found());
    recorder.judge_without_read_repair(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
    cluster.verify(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_node_rebuilds_all_its_data_under_load() {
    // The handoff rate is low enough that the test can kill the node during its rebuild.
    let RecordedCluster { mut cluster, client, recorder, carts } =
        RecordedCluster::of(Cluster::start_with_flags(3, &["--handoff-rate", "6KiB"]).await).await;
    let keys = 500;
    let write = |n: usize, round: usize| {
        let bucket = carts.clone();
        async move {
            let key = format!("k{n}");
            let context = bucket.get(key.clone()).pr(level("quorum")).await.ok().and_then(|got| got.context());
            let put = bucket.put(key, format!("v{n} of round {round}")).pw(level("quorum"));
            let put = if let Some(context) = context { put.context(context) } else { put };
            drop(put.await);
        }
    };
    let write_all_keys = |round| stream::iter(0..keys).for_each_concurrent(CONCURRENCY, move |n| write(n, round));
    write_all_keys(1).await;
    cluster.kill(3);
    cluster.wipe(3);
    recorder.replaced_disk(&cluster, &client, 3);
    cluster.launch(3);
    futures::future::join(
        write_all_keys(2),
        eventually("the rebuild of n3 has begun", || async {
            let counters = cluster.status(3).await?.counters;
            if counters["objects_filled"] > 0 { Ok(()) } else { Err("it has no object yet".to_owned()) }
        }),
    )
    .await;
    assert!(cluster.status(3).await.unwrap().counters["filling_partitions"] > 0, "the rebuild is already complete");
    cluster.kill(3);
    cluster.launch(3);
    write_all_keys(3).await;
    cluster.wait_rebuilt(3).await;
    recorder.judge(&mut cluster, &[StaleRead, AcknowledgedWriteLost, Resurrected, ReplicasDiffer]).await;
    for index in 1..=3 {
        cluster.verify(index).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_copy_of_a_directory_counts_in_no_quorum_and_is_rebuilt() {
    let RecordedCluster { mut cluster, client, recorder, carts } = RecordedCluster::of(Cluster::start(3).await).await;
    let saved = save_outdated_directory(&mut cluster, &carts, 3).await;

    cluster.kill(3);
    restore_directory(&cluster, 3, &saved);
    recorder.replaced_disk(&cluster, &client, 3);
    cluster.kill(2);
    cluster.launch(3);
    let reason = cluster.wait_excluded(3).await;
    assert!(reason.contains("old copy"), "{reason}");
    let refused = cluster.own_copy(&client, 3, "carts", "alice").await.unwrap_err().to_string();
    assert!(refused.contains("old copy"), "{refused}");
    // The node stays excluded after a restart, because there is still no majority.
    cluster.kill(3);
    cluster.launch(3);
    cluster.wait_excluded(3).await;
    check_counts_in_no_quorum(&carts).await;

    cluster.restart(2).await;
    cluster.wait_rebuilt(3).await;
    assert!(cluster.data_dir(3).join("db.old").exists(), "the old data is kept");
    recorder
        .judge_without_read_repair(&mut cluster, &[AcknowledgedWriteLost, NotSuperseded, Resurrected, ReplicasDiffer])
        .await;
    cluster.verify(3).await;
}

/// The old copy was started once without its peers. So the run counter of its next start is higher than the counter
/// that the peers know.
#[tokio::test(flavor = "multi_thread")]
async fn an_old_copy_is_detected_even_after_a_start_without_its_peers() {
    let RecordedCluster { mut cluster, client, recorder, carts } = RecordedCluster::of(Cluster::start(3).await).await;
    let saved = save_outdated_directory(&mut cluster, &carts, 3).await;

    cluster.kill_all();
    restore_directory(&cluster, 3, &saved);
    recorder.replaced_disk(&cluster, &client, 3);
    cluster.launch(3);
    eventually("n3 runs", || async { cluster.status(3).await.map(|_| ()) }).await;
    cluster.kill(3);
    cluster.restart(1).await;
    cluster.restart(2).await;
    cluster.launch(3);
    cluster.wait_rebuilt(3).await;
    assert!(cluster.log_of(3).contains("old copy"));
    carts.get("alice").pr(level("quorum")).await.unwrap();
    recorder.judge(&mut cluster, &[StaleRead, AcknowledgedWriteLost, Resurrected, ReplicasDiffer]).await;
}

/// All peers that the old copy knows have left. The node has to ask the members that have joined since.
#[tokio::test(flavor = "multi_thread")]
async fn an_old_copy_is_rebuilt_although_all_peers_that_it_knows_have_left() {
    let RecordedCluster { mut cluster, recorder, carts, .. } =
        RecordedCluster::of(Cluster::start_with_spares(3, 5).await).await;
    let saved = save_outdated_directory(&mut cluster, &carts, 2).await;
    let join = |index| Change::Join { name: Cluster::name(index), weight: 1 };
    let leave = |index| Change::Leave(Cluster::name(index));
    let version = cluster.change(1, vec![join(4), join(5), leave(1), leave(3)]).await;
    for index in [2, 4, 5] {
        cluster.mark_joined(index);
        cluster.wait_settled(index, version).await;
    }
    [1, 3].into_iter().for_each(|index| cluster.mark_left(index));

    cluster.kill(2);
    restore_directory(&cluster, 2, &saved);
    // The old client knows only nodes that have left.
    let client = cluster.client().await;
    recorder.replaced_disk(&cluster, &client, 2);
    cluster.launch(2);
    cluster.wait_rebuilt(2).await;
    assert!(cluster.log_of(2).contains("old copy"));
    recorder.judge_without_read_repair(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
}

/// Copies the directory of a node between two writes. The second write supersedes the first.
async fn save_outdated_directory(cluster: &mut Cluster, bucket: &Bucket, index: usize) -> PathBuf {
    bucket.put("alice", "apples").w(level("all")).await.unwrap();
    let saved = save_directory(cluster, index).await;
    let apples = bucket.get("alice").await.unwrap();
    bucket.put("alice", "pears").context(apples.context()).pw(level("all")).await.unwrap();
    saved
}

/// Copies the directory while its node is stopped, and starts the node again.
pub async fn save_directory(cluster: &mut Cluster, index: usize) -> PathBuf {
    cluster.stop(index);
    let live = cluster.data_dir(index);
    let saved = live.with_extension("saved");
    copy_directory(&live, &saved);
    cluster.restart(index).await;
    saved
}

pub fn restore_directory(cluster: &Cluster, index: usize, saved: &Path) {
    let live = cluster.data_dir(index);
    std::fs::remove_dir_all(&live).unwrap();
    std::fs::rename(saved, &live).unwrap();
}

/// Checks that n3 counts in no quorum. With n2 down, only n1 is left to acknowledge.
async fn check_counts_in_no_quorum(carts: &Bucket) {
    match carts.put("alice", "plums").w(level("2")).pw(level("one")).await.unwrap_err() {
        ClientError::WriteQuorumNotMet { acknowledged, .. } => assert_eq!(acknowledged.primaries, 1),
        other => panic!("expected a missed write quorum, got {other}"),
    }
    match carts.get("alice").r(level("2")).await.unwrap_err() {
        ClientError::ReadQuorumNotMet { counted, .. } => assert_eq!(counted.primaries, 1),
        other => panic!("expected a missed read quorum, got {other}"),
    }
    assert!(carts.get("alice").r(level("1")).await.unwrap().is_found(), "n1 still serves reads");
}

async fn wait_rebuilt_in_new_database(cluster: &mut Cluster, index: usize) {
    eventually("the node has started a new database", || async {
        let has_begun = cluster.data_dir(index).join("db.old").exists();
        if has_begun { Ok(()) } else { Err("not yet".to_owned()) }
    })
    .await;
    cluster.wait_rebuilt(index).await;
}

/// One byte of an SST file changes. Most records can still be read.
#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_disk_is_detected_and_lost_records_are_copied_from_peers() {
    let RecordedCluster { mut cluster, client, recorder, carts } =
        RecordedCluster::of(Cluster::start_with_flags(3, &["--scrub-interval", "5s"]).await).await;
    let keys = short_or_soak(2_000, 50_000);
    write_all(&carts, keys).await;
    let load = Load::on(&cluster, &recorder).await;
    // A restart flushes the WAL to SST files.
    cluster.kill(3);
    cluster.restart(3).await;
    cluster.kill(3);
    flip_a_byte(&largest(&cluster.data_dir(3).join("db"), "sst"));
    recorder.replaced_disk(&cluster, &client, 3);
    cluster.launch(3);
    // No client reads the damaged record. The scrub finds it.
    wait_rebuilt_in_new_database(&mut cluster, 3).await;
    let log = cluster.log_of(3);
    assert!(log.contains("the disk is damaged") && log.contains("taken over what could be read"), "{log}");
    load.end().await;
    let filled = cluster.status(3).await.unwrap().counters["objects_filled"];
    assert!(filled < keys as u64 / 2, "{filled} of {keys} keys were copied from peers");
    recorder.judge_without_read_repair(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
    for index in 1..=3 {
        cluster.verify(index).await;
    }
}

/// A truncated WAL looks like the torn tail that a crash leaves. But the lost part contained acknowledged writes, and
/// perhaps votes, so the directory is treated as an old copy.
#[tokio::test(flavor = "multi_thread")]
async fn a_truncated_log_is_detected_and_lost_records_are_copied_from_peers() {
    let RecordedCluster { mut cluster, client, recorder, carts } = RecordedCluster::of(Cluster::start(3).await).await;
    let keys = short_or_soak(1_000, 20_000);
    write_all(&carts, keys).await;
    let load = Load::on(&cluster, &recorder).await;
    cluster.kill(3);
    let log = largest(&cluster.data_dir(3).join("db"), "log");
    let bytes = std::fs::read(&log).unwrap();
    let without_padding = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    std::fs::write(&log, &bytes[..without_padding / 2]).unwrap();
    recorder.replaced_disk(&cluster, &client, 3);
    cluster.launch(3);
    wait_rebuilt_in_new_database(&mut cluster, 3).await;
    load.end().await;
    assert!(cluster.log_of(3).contains("the end of its log is missing"));
    recorder.judge_without_read_repair(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
    cluster.verify(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_node_that_comes_back_reports_how_it_can_rejoin() {
    let mut cluster = Cluster::start_with_spares(4, 5).await;
    cluster.kill(4);
    cluster.wait_noticed_dead(4).await;
    let join = Change::Join { name: Cluster::name(5), weight: 1 };
    let version = cluster.change(1, vec![Change::Remove(Cluster::name(4)), join]).await;
    cluster.mark_joined(5);
    for index in [1, 2, 3, 5] {
        cluster.wait_settled(index, version).await;
    }
    cluster.launch(4);
    let reason = cluster.wait_excluded_because(4, "was removed").await;
    assert!(reason.contains("needs an empty data directory"), "{reason}");
    // With an empty directory the node can join again.
    cluster.kill(4);
    cluster.wipe(4);
    cluster.launch(4);
    eventually("n4 is a new node", || async {
        match cluster.status(4).await?.standing {
            NodeStanding::Uninitialised => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

async fn write_all(bucket: &Bucket, keys: usize) {
    let put = |n: usize| async move {
        bucket.put(format!("k{n}"), incompressible(n)).w(level("all")).await.unwrap();
    };
    stream::iter(0..keys).for_each_concurrent(CONCURRENCY, put).await;
}

fn incompressible(seed: usize) -> String {
    let word = |n: u64| format!("{:016x}", (seed as u64 * 100 + n).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    (1..30).map(word).collect()
}

fn largest(folder: &Path, extension: &str) -> PathBuf {
    let files = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let files = files.filter(|path| path.extension().is_some_and(|of| of == extension));
    files.max_by_key(|path| std::fs::metadata(path).unwrap().len()).unwrap()
}

fn flip_a_byte(path: &Path) {
    let mut bytes = std::fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0x10;
    std::fs::write(path, bytes).unwrap();
}

fn copy_directory(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_directory(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}
