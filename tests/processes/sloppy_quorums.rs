//! The two choices for a key without a majority of its primaries: a refusal by default, or a sloppy quorum.

use starling_client::{Client, ErrorKind};
use starling_proto::data::TOO_FEW_PRIMARIES;
use starling_tests::{Cluster, Starling, assert_too_few_primaries, eventually, level, text, texts};

const KEY: &str = "alice";
const PATH: &str = "/buckets/carts/keys/alice";

/// Five nodes, of which two primaries of [`KEY`] are down.
struct Outage {
    cluster: Cluster,
    client: Client,
    down: Vec<usize>,
}

impl Outage {
    async fn begin() -> Outage {
        let mut cluster = Cluster::start_without_anti_entropy(5).await;
        let client = cluster.client().await;
        let down = cluster.primaries(&client, "carts", KEY).split_off(1);
        cluster.kill_noticed(&down).await;
        Outage { cluster, client, down }
    }

    /// Restarts the primaries, and checks what handoff has brought them.
    async fn end(mut self, expected: &[&str]) {
        for index in &self.down {
            self.cluster.restart(*index).await;
        }
        self.cluster.wait_hints_drained().await;
        for index in self.cluster.primaries(&self.client, "carts", KEY) {
            let own = self.cluster.own_copy(&self.client, index, "carts", KEY).await.unwrap();
            assert_eq!(texts(&own), expected, "on n{index}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_without_two_primaries_is_refused_before_anything_is_stored() {
    let outage = Outage::begin().await;
    let Outage { cluster, client, down } = &outage;
    let refused = client.bucket("carts").unwrap().put(KEY, "figs").send().await.unwrap_err();
    assert_eq!((refused.kind(), refused.code()), (ErrorKind::Unavailable, Some(TOO_FEW_PRIMARIES)), "{refused}");
    let error = Starling::of(cluster).error(5, &["put", "carts", KEY, "figs"]);
    let message = text(&error["message"]);
    assert!(down.iter().all(|index| message.contains(&format!("n{index}"))) && message.contains("sloppy"), "{error}");

    for index in cluster.running() {
        assert_eq!(
            cluster.http(index).put(PATH, "figs").await.expect(503).header("X-Starling-Error"),
            TOO_FEW_PRIMARIES
        );
    }
    for index in cluster.running() {
        assert!(cluster.own_copy(client, index, "carts", KEY).await.unwrap().clock().is_empty(), "n{index} has a copy");
    }
    outage.end(&[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fallbacks_take_the_writes_of_a_sloppy_request_and_hand_them_off() {
    let outage = Outage::begin().await;
    let carts = outage.client.bucket("carts").unwrap();
    let stored = carts.put(KEY, "figs").sloppy().w(level("all")).await.unwrap();
    assert_eq!((stored.acknowledged().primaries, stored.acknowledged().fallbacks), (1, 2));
    assert_eq!(texts(&carts.get(KEY).sloppy().await.unwrap()), ["figs"]);
    assert_eq!(carts.get(KEY).send().await.unwrap_err().kind(), ErrorKind::Unavailable);
    carts.sloppy().update(KEY, |_| "figs, milk").await.expect("the read inside a sloppy write is sloppy too");
    outage.end(&["figs, milk"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sloppy_bucket_serves_default_requests_and_a_request_can_still_ask_for_primaries() {
    let outage = Outage::begin().await;
    let cluster = &outage.cluster;
    Starling::of(cluster).json(0, &["bucket", "set", "carts", "--sloppy", "on"]);
    let carts = outage.client.bucket("carts").unwrap();
    eventually("the setting has spread", || async { carts.put(KEY, "figs").await.map_err(|error| error.to_string()) })
        .await;
    assert_eq!(texts(&carts.get(KEY).await.unwrap()), ["figs"]);
    assert_too_few_primaries(carts.put(KEY, "milk").pw(level("quorum")).await);
    outage.end(&["figs"]).await;
}
