//! With five nodes in three zones and the clients' default settings, no get, put or listing fails while one node or one zone is
//! killed, frozen or cut off, or during a rolling restart, a join or a replacement.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use starling_checker::Assertion::{ReplicasDiffer, StaleRead};
use starling_client::Bucket;
use starling_core::change::Change;
use starling_tests::{Cluster, Load, Recorder, level, short_or_soak, texts};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::network_partition::wait_seen;

/// One node, and then a zone of two nodes.
const VICTIMS: [&[usize]; 2] = [&[1], &[2, 5]];
const LISTING_EVERY: Duration = Duration::from_millis(200);
const LISTED_KEYS: usize = 10;
/// More than a key has receipts.
const HOT_WRITERS: usize = 48;

/// Clients with default settings. The test fails if one of their requests does.
struct Clients {
    recorder: Recorder,
    load: Load,
    stop_listing: oneshot::Sender<()>,
    lister: JoinHandle<()>,
}

impl Clients {
    async fn start(cluster: &Cluster) -> Clients {
        let recorder = Recorder::default();
        let load = Load::on(cluster, &recorder).await;
        let (stop_listing, stopped) = oneshot::channel();
        let lister = tokio::spawn(write_and_list(cluster.client().await.bucket("listed").unwrap(), stopped));
        let clients = Clients { recorder, load, stop_listing, lister };
        clients.progress().await;
        clients
    }

    async fn progress(&self) {
        self.load.wait_for_rounds(short_or_soak(100, 10_000)).await;
    }

    async fn end(self, cluster: &mut Cluster) {
        self.progress().await;
        self.load.end().await;
        drop(self.stop_listing);
        self.lister.await.unwrap();
        self.recorder.judge(cluster, &[StaleRead, ReplicasDiffer]).await;
    }
}

/// Each round adds a key and deletes the oldest. The listing must then have exactly the keys that are left.
async fn write_and_list(bucket: Bucket, mut stopped: oneshot::Receiver<()>) {
    let mut written = VecDeque::new();
    for round in 0_u32.. {
        let key = Bytes::from(format!("k{round:08}"));
        let context = bucket.put(key.clone(), "listed").await.unwrap().context();
        written.push_back((key, context));
        if written.len() > LISTED_KEYS {
            let (oldest, context) = written.pop_front().unwrap();
            bucket.delete(oldest).context(context).await.unwrap();
        }
        let expected: Vec<Bytes> = written.iter().map(|(key, _)| key.clone()).collect();
        assert_eq!(list_completely(&bucket).await, expected);
        if tokio::time::timeout(LISTING_EVERY, &mut stopped).await.is_ok() {
            return;
        }
    }
}

async fn list_completely(bucket: &Bucket) -> Vec<Bytes> {
    let mut keys = Vec::new();
    let mut request = bucket.keys();
    loop {
        let page = request.listing().await.unwrap();
        assert!(!page.may_be_incomplete);
        keys.extend(page.found.keys);
        let Some(next) = page.found.next else { return keys };
        request = bucket.keys().after(next);
    }
}

fn others_than(victims: &[usize]) -> Vec<usize> {
    (1..=5).filter(|index| !victims.contains(index)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_request_fails_while_a_node_or_a_zone_is_killed() {
    let mut cluster = Cluster::start(5).await;
    let clients = Clients::start(&cluster).await;
    for victims in VICTIMS {
        cluster.kill_noticed(victims).await;
        clients.progress().await;
        for index in victims {
            cluster.restart(*index).await;
        }
    }
    clients.end(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_request_fails_while_a_node_or_a_zone_is_frozen() {
    let mut cluster = Cluster::start(5).await;
    let clients = Clients::start(&cluster).await;
    for victims in VICTIMS {
        victims.iter().for_each(|index| cluster.pause(*index));
        wait_seen(&cluster, &others_than(victims), victims, false).await;
        clients.progress().await;
        victims.iter().for_each(|index| cluster.resume(*index));
        wait_reunited(&cluster, victims).await;
    }
    clients.end(&mut cluster).await;
}

/// All writers wait for the frozen node, so their retries overtake each other.
#[tokio::test(flavor = "multi_thread")]
async fn no_put_of_a_hot_key_fails_or_applies_twice_while_its_first_primary_is_frozen() {
    let mut cluster = Cluster::start(5).await;
    let client = cluster.client().await;
    let frozen = cluster.primaries(&client, "scores", "top")[0];
    let scores = client.bucket("scores").unwrap();
    let write_often = || async {
        for _ in 0..10 {
            let context = scores.get("top").await.unwrap().context();
            scores.put("top", "1").context(context).send().await.unwrap();
        }
    };
    write_often().await;
    let context = scores.put("top", "1").w(level("all")).await.unwrap().context();
    cluster.pause(frozen);
    let waiting = (0..HOT_WRITERS).map(|_| async {
        scores.put("top", "1").context(context.clone()).send().await.unwrap();
        write_often().await;
    });
    join_all(waiting).await;
    wait_seen(&cluster, &others_than(&[frozen]), &[frozen], false).await;
    let context = scores.get("top").await.unwrap().context();
    scores.put("top", "last").context(context).await.unwrap();

    // The node now reads the first attempts.
    cluster.resume(frozen);
    wait_reunited(&cluster, &[frozen]).await;
    assert_eq!(texts(&scores.get("top").r(level("all")).await.unwrap()), ["last"]);
}

/// The clients still reach the nodes that are cut off.
#[tokio::test(flavor = "multi_thread")]
async fn no_request_fails_while_a_node_or_a_zone_is_cut_off() {
    let mut cluster = Cluster::start_with_relay(5).await;
    let clients = Clients::start(&cluster).await;
    for victims in VICTIMS {
        cluster.cut(victims);
        wait_seen(&cluster, &others_than(victims), victims, false).await;
        clients.progress().await;
        cluster.heal();
        wait_reunited(&cluster, victims).await;
    }
    clients.end(&mut cluster).await;
}

/// The next fault must not begin before this one has ended for all nodes.
async fn wait_reunited(cluster: &Cluster, victims: &[usize]) {
    wait_seen(cluster, &others_than(victims), victims, true).await;
    wait_seen(cluster, victims, &others_than(victims), true).await;
    cluster.wait_connected().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_request_fails_during_a_rolling_restart() {
    let mut cluster = Cluster::start(5).await;
    let clients = Clients::start(&cluster).await;
    for index in 1..=5 {
        cluster.stop(index);
        cluster.restart(index).await;
    }
    clients.end(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_request_fails_during_a_join_or_a_replacement() {
    let mut cluster = Cluster::start_with_spares(5, 7).await;
    let client = cluster.client().await;
    let clients = Clients::start(&cluster).await;
    let join = |index| Change::Join { name: Cluster::name(index), weight: 1 };
    let version = cluster.change(2, vec![join(6)]).await;
    cluster.wait_settled(2, version).await;
    cluster.mark_joined(6);

    // n7 is in the zone of n1.
    cluster.kill(1);
    clients.recorder.lost_disk(&cluster, &client, 1);
    cluster.wait_noticed_dead(1).await;
    let version = cluster.change(2, vec![Change::Remove(Cluster::name(1)), join(7)]).await;
    cluster.wait_settled(2, version).await;
    cluster.mark_left(1);
    cluster.mark_joined(7);
    clients.end(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_request_fails_while_a_node_rebuilds_a_replaced_disk() {
    let mut cluster = Cluster::start(5).await;
    let client = cluster.client().await;
    let clients = Clients::start(&cluster).await;
    cluster.kill(3);
    cluster.wipe(3);
    clients.recorder.replaced_disk(&cluster, &client, 3);
    cluster.launch(3);
    cluster.wait_rebuilt(3).await;
    clients.end(&mut cluster).await;
}
