//! A rolling upgrade of two linked regions, one region after the other.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use starling_client::watch::{Event, Watch};
use starling_client::{Action, Client};
use starling_core::layout::LayoutVersion;
use starling_tests::{Cluster, eventually, previous_release, text, texts};

use super::program;
use crate::regions::{drained, link};
use crate::upgrades::c5a66c9::program as earlier_program;

#[tokio::test(flavor = "multi_thread")]
async fn all_types_a_consumer_and_a_link_continue_through_a_rolling_upgrade() {
    let Some(previous_release) = previous_release() else { return };
    let start = |nodes| Cluster::builder(nodes).partitions(8).program(previous_release.clone()).start();
    let (mut eu, mut us) = tokio::join!(start(3), start(1));
    link(&eu, "us", &us).await;
    link(&us, "eu", &eu).await;
    let client = eu.patient_client().await;
    program::run(&client).await.unwrap();
    client.ordered("carts").unwrap().create_index("by-round", ["round"]).await.unwrap();
    let token = earlier_program::run(&client, eu.address(1)).await.unwrap();
    // That program changes the ring. A cursor that is taken during that change may have to scan again.
    for index in 1..=3 {
        eu.wait_settled(index, LayoutVersion(2)).await;
    }
    let mut watch = client.bucket("carts").unwrap().watch().prefix("round").retry_for(Duration::from_secs(60));
    watch.page().await.unwrap();
    let consumed = Arc::<Mutex<BTreeSet<Bytes>>>::default();
    let consumer = tokio::spawn(consume(watch, Arc::clone(&consumed)));

    let mut writes = Writes { rounds: 0, token };
    eu.set_build(None);
    for index in 1..=3 {
        eu.stop(index);
        writes.add_round(&eu, &us).await;
        eu.restart(index).await;
        writes.add_round(&eu, &us).await;
        writes.check(&eu, &us).await;
        pass_cursor_around(&eu).await;
    }
    us.set_build(None);
    us.stop(1);
    us.restart(1).await;
    writes.add_round(&eu, &us).await;
    writes.check(&eu, &us).await;
    earlier_program::check_regional(&eu.patient_client().await).await.unwrap();

    let written: BTreeSet<Bytes> = writes.names().into_iter().map(Bytes::from).collect();
    eventually("the consumer has all writes of both regions", || async {
        assert!(!consumer.is_finished(), "the consumer has failed");
        let consumed = consumed.lock().unwrap();
        (*consumed == written).then_some(()).ok_or(format!("{consumed:?}"))
    })
    .await;
    consumer.abort();
}

/// Fails at a reset, because an upgrade must not cost a scan.
async fn consume(mut watch: Watch, consumed: Arc<Mutex<BTreeSet<Bytes>>>) {
    loop {
        for event in watch.page().await.unwrap().events {
            let Event::Change(entry) = event else { panic!("{event:?}") };
            consumed.lock().unwrap().insert(entry.into_key());
        }
    }
}

/// Nodes 1 and 3 differ in their build until the last step, and each has to accept the cursor of the other.
async fn pass_cursor_around(cluster: &Cluster) {
    let mut from = "now".to_owned();
    for index in [1, 3, 1, 3] {
        let path = format!("/v1/feed?bucket=carts&prefix=unused&wait=0&from={from}");
        let page = cluster.http(index).get(&path).await.expect(200).json();
        assert_eq!(page["events"], serde_json::json!([]), "n{index}");
        from = text(&page["cursor"]).to_owned();
    }
}

/// In each round, both regions write to each type.
struct Writes {
    rounds: i64,
    /// Of the lock that is held in eu.
    token: u64,
}

impl Writes {
    async fn add_round(&mut self, eu: &Cluster, us: &Cluster) {
        self.rounds += 1;
        let (in_eu, in_us) = (eu.patient_client().await, us.patient_client().await);
        tokio::join!(self.write(&in_eu, "eu"), self.write(&in_us, "us"));
        in_eu.locks("carts").unwrap().renew("nightly", self.token).await.unwrap();
    }

    async fn write(&self, client: &Client, region: &str) {
        let name = name(self.rounds, region);
        client.bucket("carts").unwrap().put(name.clone(), name.clone()).await.unwrap();
        client.counters("carts").unwrap().add("rounds", 1).await.unwrap();
        let order = format!(r#"{{"round":{}}}"#, self.rounds);
        client.ordered("carts").unwrap().put(format!("rounds/{name}"), order).await.unwrap();
        client.sets("carts").unwrap().add("rounds", [name]).await.unwrap();
        client.maps("carts").unwrap().update("rounds").add("sum", 1).await.unwrap();
        let strict = client.strict("carts").unwrap();
        client.transaction().actions(["rounds", "sum"].map(|key| Action::add(&strict, key, 1))).await.unwrap();
        assert_eq!(strict.add("rounds", 1).await.unwrap(), 2 * self.rounds);
    }

    async fn check(&self, eu: &Cluster, us: &Cluster) {
        tokio::join!(drained(eu), drained(us));
        let in_eu = eu.patient_client().await;
        program::check(&in_eu).await.unwrap();
        let indexed = in_eu.ordered("carts").unwrap().query("by-round").await.unwrap();
        assert_eq!(indexed.matches.len(), self.names().len());
        for region in [eu, us] {
            let client = region.patient_client().await;
            earlier_program::check_mergeable(&client).await.unwrap();
            for name in self.names() {
                assert_eq!(texts(&client.bucket("carts").unwrap().get(name.clone()).await.unwrap()), [name]);
            }
            let orders = client.ordered("carts").unwrap().range("rounds").await.unwrap();
            assert_eq!(orders.entries.len(), self.names().len());
            assert_eq!(client.counters("carts").unwrap().get("rounds").await.unwrap().value, 2 * self.rounds);
            assert_eq!(client.sets("carts").unwrap().get("rounds").await.unwrap().value, self.names());
            assert_eq!(
                client.maps("carts").unwrap().get("rounds").await.unwrap().value.counters["sum"],
                2 * self.rounds
            );
        }
    }

    fn names(&self) -> BTreeSet<String> {
        (1..=self.rounds).flat_map(|round| [name(round, "eu"), name(round, "us")]).collect()
    }
}

fn name(round: i64, region: &str) -> String {
    format!("round {round} in {region}")
}
