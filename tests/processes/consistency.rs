//! Checks the tables of reads and writes in `docs/reference/consistency.md` row by row: in a healthy cluster, with one primary of the key
//! down, and with all of them down.

use std::collections::BTreeMap;
use std::future::IntoFuture as _;
use std::time::Duration;

use starling_checker::Assertion::{
    AcknowledgedWriteLost, ContextWentBackwards, ReplicasDiffer, Resurrected, SeveralWinners, StaleRead,
};
use starling_client::{Client, ClientError};
use starling_core::layout::BucketRules;
use starling_core::object::SiblingMode;
use starling_core::quorum::{Level, ReplicaCount};
use starling_tests::{Bucket, Cluster, Recorder, assert_too_few_primaries, eventually, level, short_or_soak, texts};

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
    /// No node stores the write.
    Refused,
}

const fn on_primaries(primaries: usize) -> Promise {
    Promise::Durable { disks: primaries, primaries }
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
async fn a_default_write_is_durable_on_two_primaries_or_refused() {
    check_writes(Level::Default, Level::Default, [on_primaries(2), on_primaries(2), Promise::Refused]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn w_one_is_durable_on_one_primary_or_refused() {
    check_writes(Level::One, Level::Default, [on_primaries(1), on_primaries(1), Promise::Refused]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn w_all_needs_all_primaries() {
    check_writes(Level::All, Level::Default, [on_primaries(3), Promise::Refused, Promise::Refused]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sloppy_write_is_durable_on_two_disks_even_without_primaries() {
    check_writes(Level::Default, Level::SLOPPY, [on_disks(2); 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pw_and_pr_say_how_many_replicas_of_a_quorum_must_be_primaries() {
    let mut test = TableTest::start().await;
    let bucket = test.client.bucket("carts").unwrap();
    // The fallbacks are down, so that none of them takes the copy of a slow primary.
    let fallbacks = test.cluster.fallbacks(&test.client, "carts", KEY);
    fallbacks.iter().for_each(|fallback| test.cluster.kill(*fallback));
    bucket.put(KEY, "apples").w(Level::All).await.unwrap();
    for fallback in fallbacks {
        test.cluster.restart(fallback).await;
    }
    for r in [Level::All, Level::One] {
        assert_eq!(texts(&bucket.get(KEY).r(r).await.unwrap()), ["apples"]);
    }

    test.advance_to(Column::OnePrimaryDown).await;
    let missed = bucket.get(KEY).r(Level::All).sloppy().await.unwrap_err();
    assert!(matches!(missed, ClientError::ReadQuorumNotMet { .. }), "no fallback holds the key yet: {missed}");
    assert_too_few_primaries(bucket.put(KEY, "broccoli").pw(Level::All).await);
    bucket.put(KEY, "corn").w(Level::All).pw(Level::One).await.unwrap();
    let read = bucket.get(KEY).r(Level::All).pr(Level::One).await.unwrap();
    assert_eq!(texts(&read), ["apples", "corn"], "a fallback holds the key now");
    let missed = bucket.get(KEY).r(Level::All).await.unwrap_err();
    assert!(matches!(missed, ClientError::ReadQuorumNotMet { .. }), "{missed}");

    test.advance_to(Column::AllPrimariesDown).await;
    let missed = bucket.get(KEY).r(Level::One).await.unwrap_err();
    assert!(matches!(missed, ClientError::ReadQuorumNotMet { .. }), "{missed}");
    assert_too_few_primaries(bucket.put(KEY, "figs").pw(Level::One).await);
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

    async fn advance_to(&mut self, column: Column) {
        let down = match column {
            Column::Healthy => 0,
            Column::OnePrimaryDown => 1,
            Column::AllPrimariesDown => 3,
        };
        self.cluster.kill_noticed(&self.primaries[self.down.len()..down]).await;
        self.down = self.primaries[..down].to_vec();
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
async fn check_writes(w: Level, pw: Level, row: [Promise; 3]) {
    let mut test = TableTest::start().await;
    for (column, promise) in COLUMNS.into_iter().zip(row) {
        test.advance_to(column).await;
        let value = format!("{column:?}");
        let written = test.bucket().put(KEY, value.clone()).w(w).pw(pw).await;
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
            (Promise::Refused, written) => {
                assert_too_few_primaries(written);
                assert_eq!(test.holders(&value).await, [0; 0], "{column:?}");
            }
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
async fn a_default_read_sees_the_latest_write_in_a_healthy_cluster() {
    let mut cluster = Cluster::start(5).await;
    let recorder = Recorder::default();
    let [writer, reader] =
        [cluster.client().await, cluster.client().await].map(|client| recorder.session(&client).bucket("carts"));
    let mut context = None;
    for number in 0..short_or_soak(200, 10_000) {
        let value = number.to_string();
        context = writer.put(KEY, value.clone()).context(context).await.unwrap().context();
        assert_eq!(texts(&reader.get(KEY).await.unwrap()), [value]);
    }
    recorder.judge(&mut cluster, &[StaleRead, AcknowledgedWriteLost, Resurrected, ReplicasDiffer]).await;
}

/// One primary is down during the write, and another during the read. The two quorums still have a primary in common.
#[tokio::test(flavor = "multi_thread")]
async fn a_default_read_sees_the_latest_write_or_is_refused() {
    let mut test = TableTest::start().await;
    let [first, second, third] = test.primaries[..] else { panic!("expected three primaries") };
    let bucket = test.bucket();
    let mut context = bucket.put(KEY, "healthy").await.unwrap().context();
    bucket.get(KEY).await.unwrap();

    for (down_for_write, down_for_read) in [(first, second), (second, third), (third, first)] {
        let value = format!("without n{down_for_write}");
        test.cluster.kill(down_for_write);
        context = bucket.put(KEY, value).context(context).await.unwrap().context();
        test.cluster.restart(down_for_write).await;
        test.cluster.kill(down_for_read);
        bucket.get(KEY).await.unwrap();
        test.cluster.restart(down_for_read).await;
    }

    test.advance_to(Column::AllPrimariesDown).await;
    let refused = bucket.get(KEY).await.unwrap_err();
    assert!(matches!(refused, ClientError::ReadQuorumNotMet { .. }), "{refused}");
    let required = [StaleRead, AcknowledgedWriteLost, Resurrected];
    let verdict = test.recorder.judge(&mut test.cluster, &required).await;
    assert_eq!(verdict.of(StaleRead).times, 4, "each successful read is checked once: {verdict}");
}

/// The fallback takes the write during the stall. If its copy counted, the two stalled primaries could answer the next read.
#[tokio::test(flavor = "multi_thread")]
async fn a_read_after_a_stall_of_two_primaries_sees_the_write() {
    const STALL: Duration = Duration::from_millis(700);
    let mut cluster = Cluster::start(4).await;
    let client = cluster.patient_client().await;
    let recorder = Recorder::default();
    let bucket = recorder.session(&client).bucket("carts");
    let stalled = cluster.primaries(&client, "carts", KEY).split_off(1);
    let mut context = bucket.put(KEY, "old").w(Level::All).await.unwrap().context();
    for round in 0..short_or_soak(3, 50) {
        let value = format!("round {round}");
        stalled.iter().for_each(|index| cluster.pause(*index));
        let mut write = tokio::spawn(bucket.put(KEY, value.clone()).context(context).into_future());
        let early = tokio::time::timeout(STALL, &mut write).await;
        assert!(early.is_err(), "the write has ended with one primary: {early:?}");
        stalled.iter().for_each(|index| cluster.resume(*index));
        context = write.await.unwrap().unwrap().context();
        for index in &stalled {
            assert_eq!(cluster.http(*index).get("/buckets/carts/keys/alice").await.expect(200).text(), value);
        }
        bucket.get(KEY).await.unwrap();
    }
    recorder.judge(&mut cluster, &[StaleRead, AcknowledgedWriteLost, ReplicasDiffer]).await;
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
async fn default_gets_do_not_go_back_when_another_node_is_down() {
    let mut cluster = Cluster::start_without_anti_entropy(3).await;
    let recorder = Recorder::default();
    let bucket = recorder.session(&cluster.client().await).bucket("carts");
    let context = bucket.put(KEY, "old").w(level("all")).await.unwrap().context();
    cluster.kill(2);
    cluster.kill(3);
    bucket.put(KEY, "new").context(context).w(level("1")).await.unwrap();
    cluster.restart(2).await;
    assert_eq!(texts(&bucket.get(KEY).await.unwrap()), ["new"]);
    cluster.kill(1);
    cluster.restart(3).await;
    assert_eq!(texts(&bucket.get(KEY).await.unwrap()), ["new"]);
    recorder.judge(&mut cluster, &[ContextWentBackwards, AcknowledgedWriteLost, Resurrected]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sloppy_reads_after_wait_repair_return_nothing_older_without_primaries() {
    let mut test = TableTest::start().await;
    test.advance_to(Column::AllPrimariesDown).await;
    let bucket = test.bucket();
    bucket.put(KEY, "new").w(level("1")).pw(Level::SLOPPY).await.unwrap();
    wait_for_three_copies(&test, "new").await;
    let repaired = bucket.get(KEY).pr(Level::SLOPPY).wait_for_repair(true).await.unwrap();
    assert_eq!(texts(&repaired), ["new"]);
    let fallback = test.cluster.fallbacks(&test.client, "carts", KEY)[0];
    test.cluster.kill(fallback);
    assert_eq!(texts(&bucket.get(KEY).pr(Level::SLOPPY).await.unwrap()), ["new"]);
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
