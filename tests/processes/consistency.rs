//! Checks the tables of reads and writes in `docs/reference/consistency.md` row by row: in a healthy cluster, with one primary of the key
//! down, and with all of them down.

use std::collections::BTreeMap;

use starling_checker::Assertion::{
    AcknowledgedWriteLost, ContextWentBackwards, ReplicasDiffer, Resurrected, SeveralWinners, StaleRead,
};
use starling_client::{Client, ClientError};
use starling_core::ids::RequestId;
use starling_core::layout::BucketRules;
use starling_core::object::SiblingMode;
use starling_core::quorum::ReplicaCount;
use starling_tests::{Bucket, Cluster, Recorder, eventually, level, miss_write_quorum, short_or_soak, texts};

const KEY: &str = "alice";

/// A column of the tables.
#[derive(Debug, Clone, Copy)]
enum Column {
    Healthy,
    OnePrimaryDown,
    AllPrimariesDown,
}

const COLUMNS: [Column; 3] = [Column::Healthy, Column::OnePrimaryDown, Column::AllPrimariesDown];

/// A cell of the table of writes.
#[derive(Debug, Clone, Copy)]
enum Promise {
    /// The write is stored on at least `disks` nodes, including at least `primaries` primaries.
    Durable { disks: usize, primaries: usize },
    /// The write misses its quorum, and may survive.
    Unknown,
}

const fn on_disks(disks: usize) -> Promise {
    Promise::Durable { disks, primaries: 0 }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missed_read_quorum_reports_how_many_replicas_answered() {
    let mut cluster = Cluster::start(3).await;
    let bucket = cluster.client().await.bucket("carts").unwrap();
    bucket.put(KEY, "apples").w(level("all")).await.unwrap();
    cluster.kill(2);
    cluster.kill(3);
    match bucket.get(KEY).r(level("2")).await.unwrap_err() {
        ClientError::ReadQuorumNotMet { counted, .. } => assert_eq!(counted.primaries, 1),
        other => panic!("expected a missed read quorum, got {other}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn w_quorum_is_durable_on_two_disks_even_without_primaries() {
    check_writes("quorum", "default", [on_disks(2), on_disks(2), on_disks(2)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn w_one_is_durable_on_one_disk_even_without_primaries() {
    check_writes("1", "default", [on_disks(1), on_disks(1), on_disks(1)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn w_all_is_durable_on_three_disks_including_fallbacks() {
    check_writes("all", "default", [on_disks(3), on_disks(3), on_disks(3)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pw_quorum_is_durable_on_two_primaries_or_unknown() {
    let on_primaries = Promise::Durable { disks: 2, primaries: 2 };
    check_writes("default", "quorum", [on_primaries, on_primaries, Promise::Unknown]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn w_all_is_unknown_without_a_third_node() {
    let mut cluster = Cluster::start(3).await;
    let bucket = cluster.client().await.bucket("carts").unwrap();
    cluster.kill(2);
    miss_write_quorum(2, || bucket.put(KEY, "apples").request(RequestId(1)).w(level("all"))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn levels_one_and_all_apply_to_replicas_and_to_primaries() {
    let mut test = TableTest::start().await;
    let bucket = test.client.bucket("carts").unwrap();
    // The fallbacks are down, so that none of them stands in for a slow primary.
    let fallbacks = test.cluster.fallbacks(&test.client, "carts", KEY);
    fallbacks.iter().for_each(|fallback| test.cluster.kill(*fallback));
    bucket.put(KEY, "apples").w(level("all")).pw(level("all")).await.unwrap();
    for fallback in fallbacks {
        test.cluster.restart(fallback).await;
    }
    for (r, pr) in [("all", "all"), ("one", "one")] {
        assert_eq!(texts(&bucket.get(KEY).r(level(r)).pr(level(pr)).await.unwrap()), ["apples"]);
    }

    test.advance_to(Column::OnePrimaryDown);
    let missed = bucket.get(KEY).r(level("all")).await.unwrap_err();
    assert!(matches!(missed, ClientError::ReadQuorumNotMet { .. }), "no fallback holds the key yet: {missed}");
    let missed = bucket.put(KEY, "broccoli").pw(level("all")).await.unwrap_err();
    assert!(matches!(missed, ClientError::WriteQuorumNotMet { .. }), "{missed}");
    bucket.put(KEY, "corn").w(level("all")).pw(level("one")).await.unwrap();
    let read = bucket.get(KEY).r(level("all")).pr(level("one")).await.unwrap();
    assert!(texts(&read).contains(&"corn".to_owned()), "a fallback holds the key now");
    let missed = bucket.get(KEY).pr(level("all")).await.unwrap_err();
    assert!(matches!(missed, ClientError::ReadQuorumNotMet { .. }), "{missed}");

    test.advance_to(Column::AllPrimariesDown);
    let missed = bucket.get(KEY).r(level("one")).pr(level("one")).await.unwrap_err();
    assert!(matches!(missed, ClientError::ReadQuorumNotMet { .. }), "{missed}");
    let missed = bucket.put(KEY, "figs").pw(level("one")).await.unwrap_err();
    assert!(matches!(missed, ClientError::WriteQuorumNotMet { .. }), "{missed}");
}

/// A cluster that steps through the columns of a table, with more primaries of [`KEY`] down in each. It has six nodes,
/// so that three fallbacks remain in the last column.
struct TableTest {
    cluster: Cluster,
    client: Client,
    recorder: Recorder,
    primaries: Vec<usize>,
    down: Vec<usize>,
}

impl TableTest {
    async fn start() -> TableTest {
        let cluster = Cluster::start(6).await;
        let client = cluster.client().await;
        let primaries = cluster.primaries(&client, "carts", KEY);
        TableTest { cluster, client, recorder: Recorder::default(), primaries, down: Vec::new() }
    }

    fn bucket(&self) -> Bucket {
        self.recorder.session(&self.client).bucket("carts")
    }

    fn advance_to(&mut self, column: Column) {
        let down = match column {
            Column::Healthy => 0,
            Column::OnePrimaryDown => 1,
            Column::AllPrimariesDown => 3,
        };
        for primary in &self.primaries[self.down.len()..down] {
            self.cluster.kill(*primary);
            self.down.push(*primary);
        }
    }

    /// The running nodes that hold this value. Asks the fallbacks first, so that handoff cannot hide a copy.
    async fn holders(&self, value: &str) -> Vec<usize> {
        let mut holders = Vec::new();
        let fallbacks = self.cluster.fallbacks(&self.client, "carts", KEY);
        for index in fallbacks.iter().chain(&self.primaries).copied().filter(|index| !self.down.contains(index)) {
            let own = self.cluster.own_copy(&self.client, index, "carts", KEY).await.unwrap();
            if texts(&own).iter().any(|held| held == value) {
                holders.push(index);
            }
        }
        holders
    }
}

/// Checks one row of the table of writes.
async fn check_writes(w: &str, pw: &str, row: [Promise; 3]) {
    let mut test = TableTest::start().await;
    for (column, promise) in COLUMNS.into_iter().zip(row) {
        test.advance_to(column);
        let value = format!("{column:?}");
        let written = test.bucket().put(KEY, value.clone()).w(level(w)).pw(level(pw)).await;
        match (promise, written) {
            (Promise::Durable { disks, primaries }, Ok(_)) => {
                let holders = test.holders(&value).await;
                let on_primaries = holders.iter().filter(|holder| test.primaries.contains(holder)).count();
                assert!(
                    holders.len() >= disks && on_primaries >= primaries,
                    "{column:?}: the write is only on {holders:?}"
                );
                wait_for_three_copies(&test, &value).await;
            }
            (Promise::Unknown, Err(ClientError::WriteQuorumNotMet { .. })) => {}
            (promise, written) => panic!("{column:?}: expected {promise:?}, got {written:?}"),
        }
    }
    let verdict =
        test.recorder.judge_without_read_repair(&mut test.cluster, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
    let durable = row.iter().filter(|promise| matches!(promise, Promise::Durable { .. })).count();
    assert_eq!(verdict.counts.acknowledged, durable as u64);
}

/// Waits until three nodes hold the value. A write is acknowledged before all its copies are stored.
async fn wait_for_three_copies(test: &TableTest, value: &str) {
    eventually("three nodes hold the write", || async {
        let holders = test.holders(value).await;
        if holders.len() >= 3 { Ok(()) } else { Err(format!("only {holders:?} hold it")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn r_quorum_sees_the_latest_write_of_w_quorum_in_a_healthy_cluster() {
    let mut cluster = Cluster::start(5).await;
    let recorder = Recorder::default();
    // A hedged read can miss a write that only its slow coordinator and a fallback have.
    let [writer, reader] = [cluster.patient_client().await, cluster.patient_client().await]
        .map(|client| recorder.session(&client).bucket("carts"));
    let mut context = None;
    for number in 0..short_or_soak(200, 10_000) {
        let value = number.to_string();
        let written = writer.put(KEY, value.clone()).context(context).w(level("quorum")).await.unwrap();
        context = written.context();
        if written.acknowledged().primaries < 2 {
            // A fallback stood in for a slow primary, so a quorum read could miss the write until handoff.
            cluster.wait_hints_drained().await;
        }
        assert_eq!(texts(&reader.get(KEY).r(level("quorum")).await.unwrap()), [value]);
    }
    recorder.judge(&mut cluster, &[AcknowledgedWriteLost, Resurrected, ReplicasDiffer]).await;
}

/// One primary is down during the write, and another during the read. The two quorums still have a primary in common.
#[tokio::test(flavor = "multi_thread")]
async fn r_and_pr_quorum_see_the_latest_write_of_pw_quorum_or_are_refused() {
    let mut test = TableTest::start().await;
    let quorum = || level("quorum");
    let [first, second, third] = test.primaries[..] else { panic!("expected three primaries") };
    let bucket = test.bucket();
    let mut context = bucket.put(KEY, "healthy").pw(quorum()).await.unwrap().context();
    bucket.get(KEY).r(quorum()).pr(quorum()).await.unwrap();

    for (down_for_write, down_for_read) in [(first, second), (second, third), (third, first)] {
        let value = format!("without n{down_for_write}");
        test.cluster.kill(down_for_write);
        context = bucket.put(KEY, value).context(context).pw(quorum()).await.unwrap().context();
        test.cluster.restart(down_for_write).await;
        test.cluster.kill(down_for_read);
        bucket.get(KEY).r(quorum()).pr(quorum()).await.unwrap();
        test.cluster.restart(down_for_read).await;
    }

    test.advance_to(Column::AllPrimariesDown);
    let refused = bucket.get(KEY).r(quorum()).pr(quorum()).await.unwrap_err();
    assert!(matches!(refused, ClientError::ReadQuorumNotMet { .. }), "{refused}");
    let required = [StaleRead, AcknowledgedWriteLost, Resurrected];
    let verdict = test.recorder.judge(&mut test.cluster, &required).await;
    assert_eq!(verdict.of(StaleRead).times, 4, "each successful read is checked once: {verdict}");
}

/// Three nodes have no fallbacks, and anti-entropy is off, so n3 does not get the write that it missed.
#[tokio::test(flavor = "multi_thread")]
async fn r_one_can_return_a_stale_value() {
    let mut cluster = Cluster::start_without_anti_entropy(3).await;
    let recorder = Recorder::default();
    let bucket = recorder.session(&cluster.client().await).bucket("carts");
    let context = bucket.put(KEY, "old").w(level("all")).await.unwrap().context();
    cluster.kill(3);
    bucket.put(KEY, "new").context(context).w(level("2")).await.unwrap();
    assert!(bucket.get(KEY).r(level("1")).await.unwrap().is_found(), "one node is down");
    cluster.kill(1);
    cluster.kill(2);
    cluster.restart(3).await;
    assert_eq!(texts(&bucket.get(KEY).r(level("1")).await.unwrap()), ["old"]);
    let refused = bucket.get(KEY).r(level("quorum")).await.unwrap_err();
    assert!(matches!(refused, ClientError::ReadQuorumNotMet { .. }), "{refused}");
    recorder.judge(&mut cluster, &[AcknowledgedWriteLost, Resurrected, ReplicasDiffer]).await;
}

/// The new value is on one disk only. The first read copies it to a second disk, so it stays readable without the first
/// disk.
#[tokio::test(flavor = "multi_thread")]
async fn reads_after_wait_repair_return_nothing_older_when_another_node_is_down() {
    let mut cluster = Cluster::start_without_anti_entropy(3).await;
    let recorder = Recorder::default();
    let bucket = recorder.session(&cluster.client().await).bucket("carts");
    let context = bucket.put(KEY, "old").w(level("all")).await.unwrap().context();
    cluster.kill(2);
    cluster.kill(3);
    bucket.put(KEY, "new").context(context).w(level("1")).await.unwrap();
    cluster.restart(2).await;
    // Quorums of primaries always overlap. Quorums with fallbacks need not.
    let quorum = || bucket.get(KEY).r(level("quorum")).pr(level("quorum"));
    let repaired = quorum().wait_for_repair(true).await.unwrap();
    assert_eq!(texts(&repaired), ["new"]);
    cluster.kill(1);
    cluster.restart(3).await;
    assert_eq!(texts(&quorum().await.unwrap()), ["new"]);
    recorder.judge(&mut cluster, &[ContextWentBackwards, AcknowledgedWriteLost, Resurrected]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_after_wait_repair_return_nothing_older_without_primaries() {
    let mut test = TableTest::start().await;
    test.advance_to(Column::AllPrimariesDown);
    let bucket = test.bucket();
    bucket.put(KEY, "new").w(level("1")).await.unwrap();
    wait_for_three_copies(&test, "new").await;
    let repaired = bucket.get(KEY).r(level("quorum")).wait_for_repair(true).await.unwrap();
    assert_eq!(texts(&repaired), ["new"]);
    let fallback = test.cluster.fallbacks(&test.client, "carts", KEY)[0];
    test.cluster.kill(fallback);
    assert_eq!(texts(&bucket.get(KEY).r(level("quorum")).await.unwrap()), ["new"]);
    test.recorder.judge_without_read_repair(&mut test.cluster, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn buckets_can_use_last_write_wins_or_fewer_replicas() {
    let rules = |replicas: Option<u8>, mode| BucketRules {
        replicas: replicas.map(|replicas| ReplicaCount::try_from(replicas).unwrap()),
        mode,
    };
    let sessions = ("sessions".parse().unwrap(), rules(None, SiblingMode::LastWriteWins));
    let drafts = ("drafts".parse().unwrap(), rules(Some(2), SiblingMode::Keep));
    let mut cluster = Cluster::start_with_buckets(3, BTreeMap::from([sessions, drafts])).await;
    check_last_write_wins(&mut cluster).await;
    check_two_replicas(&mut cluster).await;
}

/// Each of two nodes accepts a write while the other is down. The writes are concurrent, and the later write wins
/// everywhere.
async fn check_last_write_wins(cluster: &mut Cluster) {
    let client = cluster.client().await;
    let recorder = Recorder::default();
    let sessions = recorder.session(&client).bucket("sessions");
    let [first, second, third] = cluster.primaries(&client, "sessions", KEY)[..] else {
        panic!("expected three primaries")
    };
    cluster.kill(second);
    cluster.kill(third);
    sessions.put(KEY, "earlier").w(level("1")).await.unwrap();
    cluster.kill(first);
    cluster.restart(second).await;
    sessions.put(KEY, "later").w(level("1")).await.unwrap();
    cluster.restart(first).await;
    cluster.restart(third).await;

    let read = sessions.get(KEY).r(level("all")).wait_for_repair(true).await.unwrap();
    assert_eq!(read.clock().len(), 2, "the writes were not concurrent");
    assert_eq!(texts(&read), ["later"]);
    recorder.judge_without_read_repair(cluster, &[SeveralWinners, ReplicasDiffer, AcknowledgedWriteLost]).await;
}

async fn check_two_replicas(cluster: &mut Cluster) {
    let client = cluster.client().await;
    let recorder = Recorder::default();
    let drafts = recorder.session(&client).bucket("drafts");
    let written = drafts.put(KEY, "a draft").w(level("all")).pw(level("all")).await.unwrap();
    assert_eq!(written.acknowledged().primaries, 2, "`all` means two replicas");
    assert_eq!(cluster.primaries(&client, "drafts", KEY).len(), 2);
    let refused = drafts.put(KEY, "another").w(level("3")).await.unwrap_err();
    assert!(matches!(refused, ClientError::Invalid(_)), "{refused}");
    recorder.judge_without_read_repair(cluster, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
}
