//! Each region proposes its own writes, and regions share hot keys.

use std::cell::Cell;
use std::time::SystemTime;

use futures::future::join_all;
use serde_json::json;
use starling_client::{Action, Client};
use starling_core::name::ObjectKey;
use starling_tests::{Cluster, Http, PATIENT_NODES, eventually};

use super::stretched;

#[tokio::test(flavor = "multi_thread")]
async fn each_zone_proposes_its_own_writes() {
    let cluster = stretched(Cluster::builder(3), "80ms", &PATIENT_NODES).await;
    for node in 1..=3 {
        eventually("the node has measured its peers, and forwards no write", || async {
            let forwarded = || cluster.http(node).metric("starling_writes_forwarded_total");
            let (before, batch) = (forwarded().await, starling_client::new_request_id());
            let paths = Vec::from_iter((0..20).map(|key| format!("/types/strict/buckets/stock/keys/{batch}-{key}")));
            let replies = join_all(paths.iter().map(|path| cluster.http(node).put(path, "1"))).await;
            assert!(replies.iter().all(|reply| reply.status < 300));
            let count = forwarded().await - before;
            if count == 0.0 { Ok(()) } else { Err(format!("{count} of 20 were forwarded")) }
        })
        .await;
    }
}

/// The first copy of the write may still be running, and a second proposer would overtake it.
#[tokio::test(flavor = "multi_thread")]
async fn a_retry_goes_to_a_distant_first_primary() {
    let cluster = stretched(Cluster::builder(3), "80ms", &PATIENT_NODES).await;
    let key = key_with_first_primary(&cluster, &cluster.client().await, 2);
    let (node, path) = (cluster.http(1), format!("/types/strict/buckets/stock/keys/{key}"));
    eventually("n1 forwards the retry", || async {
        let id = format!("57a1d0c5{:012x}000000000001", SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis());
        assert!(node.send("PUT", &path, &[("Idempotency-Key", &id)], "1").await.status < 300);
        (node.metric("starling_writes_forwarded_total").await > 0.0).then_some(()).ok_or_else(String::new)
    })
    .await;
}

/// A key of the strict bucket `stock`.
fn key_with_first_primary(cluster: &Cluster, client: &Client, index: usize) -> String {
    let has_first_primary = |key: &String| {
        let key = ObjectKey::new(client.strict("stock").unwrap().name().clone(), key.clone()).unwrap();
        cluster.index_of(client, client.layout().primaries_of(&key)[0]) == index
    };
    (0..1000).map(|key| key.to_string()).find(has_first_primary).unwrap()
}

/// Both n1 and n2 have a majority with n3, so they compete without hearing of each other.
#[tokio::test(flavor = "multi_thread")]
async fn a_hot_key_makes_progress_in_all_regions_while_two_cannot_reach_each_other() {
    let cluster = stretched(Cluster::builder(3), "80ms", &[]).await;
    let client = cluster.client().await;
    let stock = client.strict("stock").unwrap();
    let keys = [1, 3].map(|index| key_with_first_primary(&cluster, &client, index));
    let _cut = cluster.cut_pairs(&[[1, 2]]).await;

    let contest = async |key: &String| {
        let (added, sent): ([Cell<i64>; 3], Cell<i64>) = Default::default();
        let is_done = || added.iter().all(|count| count.get() >= 10);
        let add_through = async |index: usize| {
            eventually("each region has added ten times", || async {
                let reply =
                    cluster.http(index).send("POST", &format!("/v1/add?bucket=stock&key={key}&by=1"), &[], "").await;
                sent.update(|count| count + 1);
                added[index - 1].update(|count| count + i64::from(reply.status == 200));
                is_done().then_some(()).ok_or_else(|| format!("{added:?}, {}", reply.text()))
            })
            .await;
        };
        join_all([1, 1, 2, 2, 3, 3].map(add_through)).await;
        let sum = eventually("the sum is read", || async {
            stock.add(key.clone(), 0).await.map_err(|error| error.to_string())
        })
        .await;
        assert!((added.iter().map(Cell::get).sum()..=sent.get()).contains(&sum), "{sum} of {added:?} and {sent:?}");
    };
    join_all(keys.iter().map(contest)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_of_100_keys_commits_beside_transfers_from_three_of_them() {
    let cluster = stretched(Cluster::builder(3), "10ms,70ms,80ms", &PATIENT_NODES).await;
    let client = cluster.patient_client().await;
    let bank = client.strict("bank").unwrap();
    let has_committed = Cell::new(false);
    let transfers = async |(node, from): (Http, &str)| {
        let add = |key: &str, by: i64| json!({ "action": "add", "bucket": "bank", "key": key, "by": by });
        let transfer = json!({ "actions": [add(from, -1), add(&format!("payee of {from}"), 1)] }).to_string();
        let mut paid = 0;
        while !has_committed.get() {
            node.send("POST", "/v1/transact", &[], transfer.clone()).await.expect(200);
            paid += 1;
        }
        assert_eq!(bank.add(from.to_owned(), 0).await.unwrap(), 1000 - paid);
    };
    let large = async {
        client.transaction().actions((0..100).map(|key| Action::add(&bank, key.to_string(), 1000))).await.unwrap();
        has_committed.set(true);
    };
    let payers = [(cluster.http(1), "20"), (cluster.http(2), "50"), (cluster.http(3), "80")];
    tokio::join!(join_all(payers.map(transfers)), large);
}
