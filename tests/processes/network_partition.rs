//! A network partition: both sides serve sloppy reads and writes, only a majority can change the layout, and after the partition the
//! replicas converge.

use std::time::Duration;

use starling_checker::Assertion::{AcknowledgedWriteLost, HintsLeft, ReplicasDiffer};
use starling_client::{ClientError, ControlClient};
use starling_core::change::Change;
use starling_core::quorum::Level;
use starling_proto::control::{Committed, Plan};
use starling_tests::{Bucket, Cluster, Recorder, eventually, level, short_or_soak, texts};

const MINORITY: [usize; 2] = [1, 2];
const MAJORITY: [usize; 3] = [3, 4, 5];
/// The deadline of a call.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The deadline of a commit. The node itself gives up after 10 s.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(20);

fn weigh(index: usize) -> Vec<Change> {
    vec![Change::Weigh { name: Cluster::name(index), weight: 2 }]
}

async fn control(cluster: &Cluster, index: usize) -> ControlClient {
    ControlClient::connect(cluster.address(index)).await.unwrap()
}

async fn staged(cluster: &Cluster, index: usize) -> Option<Plan> {
    control(cluster, index).await.plan(CALL_TIMEOUT).await.unwrap()
}

/// Writes this many keys with a sloppy quorum, and reads each of them back. The reads use `r=one`, because a side can lack a read quorum while the
/// layout changes.
async fn write_and_read(bucket: &Bucket, side: &str, count: usize) {
    for n in 0..count {
        let (key, value) = (format!("{side}{n}"), format!("of {side}, {n}"));
        bucket.put(key.clone(), value.clone()).pw(Level::SLOPPY).await.unwrap();
        eventually("the write can be read", || async {
            let read =
                bucket.get(key.clone()).r(level("one")).pr(Level::SLOPPY).await.map_err(|error| error.to_string())?;
            if texts(&read) == [value.clone()] { Ok(()) } else { Err(format!("{:?}", texts(&read))) }
        })
        .await;
    }
}

/// Waits until gossip on one side sees all other nodes alive, or all dead.
pub(super) async fn wait_seen(cluster: &Cluster, side: &[usize], others: &[usize], alive: bool) {
    for (observer, peer) in side.iter().flat_map(|observer| others.iter().map(move |peer| (*observer, *peer))) {
        eventually("gossip notices", || async move {
            let is_alive = cluster.sees_alive(observer, peer).await?;
            if is_alive == alive { Ok(()) } else { Err(format!("n{observer} sees n{peer} alive: {is_alive}")) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn both_sides_of_a_partition_serve_sloppy_requests_and_only_the_majority_changes_the_layout() {
    let mut cluster = Cluster::start_with_relay(5).await;
    let recorder = Recorder::default();
    let [here, there] = [cluster.client_reaching(&MINORITY).await, cluster.client_reaching(&MAJORITY).await];
    let [here, there] = [&here, &there].map(|client| recorder.session(client).bucket("carts"));
    let keys = short_or_soak(100, 1000);
    write_and_read(&here, "before", keys).await;
    cluster.cut(&MINORITY);
    // Even the first writes after the cut succeed.
    tokio::join!(write_and_read(&here, "here", keys), write_and_read(&there, "there", keys));
    wait_seen(&cluster, &MINORITY, &MAJORITY, false).await;
    wait_seen(&cluster, &MAJORITY, &MINORITY, false).await;

    // The minority cannot commit its change, and the error names the missing members. The majority can commit.
    let minority = control(&cluster, 1).await;
    let plan = minority.stage(weigh(1), CALL_TIMEOUT).await.unwrap();
    match minority.commit(plan.after.checksum(), COMMIT_TIMEOUT).await {
        Err(ClientError::Incomplete(reason)) => {
            assert!(reason.contains("not chosen yet") && reason.contains("3 of 5"), "{reason}");
        }
        other => panic!("{other:?}"),
    }
    let majority = control(&cluster, 4).await;
    let chosen = majority.stage(weigh(4), CALL_TIMEOUT).await.unwrap();
    let committed = majority.commit(chosen.after.checksum(), COMMIT_TIMEOUT).await.unwrap();
    assert_eq!(committed, Committed::Chosen(chosen.after.version()));
    tokio::join!(write_and_read(&here, "during", keys), write_and_read(&there, "meanwhile", keys));
    cluster.kill(5);
    write_and_read(&there, "with two nodes", keys).await;
    cluster.launch(5);
    cluster.mark_joined(5);

    cluster.heal();
    for index in MINORITY.into_iter().chain(MAJORITY) {
        cluster.wait_settled(index, chosen.after.version()).await;
    }
    // The change of the minority is still staged. Applied to the new layout, it gives a different plan.
    let again = staged(&cluster, 1).await.expect("the change is still staged");
    assert_eq!((again.changes, again.after.version().0), (weigh(1), chosen.after.version().0 + 1));
    let stale = minority.commit(plan.after.checksum(), COMMIT_TIMEOUT).await;
    assert!(matches!(&stale, Err(ClientError::Invalid(reason)) if reason.contains("another plan")), "{stale:?}");
    let committed = minority.commit(again.after.checksum(), COMMIT_TIMEOUT).await.unwrap();
    assert_eq!(committed, Committed::Chosen(again.after.version()));
    for index in MINORITY.into_iter().chain(MAJORITY) {
        cluster.wait_settled(index, again.after.version()).await;
    }
    recorder.judge(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer, HintsLeft]).await;
    for index in MINORITY.into_iter().chain(MAJORITY) {
        cluster.verify(index).await;
    }
}
