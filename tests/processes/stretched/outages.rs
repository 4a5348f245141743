//! A region is lost under load, and returns.

use std::cell::Cell;
use std::time::Duration;

use futures::future::join_all;
use serde_json::json;
use starling_client::{Action, Bucket, Client};
use starling_tests::{Cluster, PATIENT_NODES, eventually, short_or_soak};

use super::{SAFE, stretched, until_doctor_says};
use crate::tables::{count, create_table, increment, items};

#[derive(Clone, Copy)]
enum Loss {
    Killed,
    Frozen,
    CutOff,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_region_loses_nothing() {
    lose_two_regions_in_turn(Loss::Killed, "10ms,70ms,80ms").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_region_loses_nothing() {
    lose_two_regions_in_turn(Loss::Frozen, "80ms").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_that_is_cut_off_loses_nothing() {
    lose_two_regions_in_turn(Loss::CutOff, "10ms,70ms,80ms").await;
}

/// Loses z1, waits until z1 is back and has caught up, and then kills z2.
async fn lose_two_regions_in_turn(loss: Loss, round_trips: &str) {
    let mut cluster = stretched(Cluster::builder(3).partitions(8), round_trips, &[]).await;
    create_table(&cluster.patient_client().await, "orders", &[("id", "S")]).await;
    let shop = Shop::new(cluster.client().await);
    let outages = async {
        shop.progress().await;
        let mut cut = Vec::new();
        match loss {
            Loss::Killed => cluster.kill(1),
            Loss::Frozen => cluster.pause(1),
            Loss::CutOff => cut = cluster.cut_pairs(&[[1, 2], [1, 3]]).await,
        }
        shop.progress().await;
        // In a soak test, the region misses five minutes of writes. No assertion depends on this time.
        tokio::time::sleep(short_or_soak(Duration::ZERO, Duration::from_mins(5))).await;
        until_doctor_says(&cluster, 3, "the loss of zone z2 would stop 100").await;
        let missed = shop.orders.get() - 1;
        match loss {
            Loss::Killed => cluster.restart(1).await,
            Loss::Frozen => cluster.resume(1),
            Loss::CutOff => drop(cut),
        }
        for order in 0..=missed {
            eventually("the returned region has the transfers that it has missed", || async {
                let own = shop.bank.get_replica(cluster.address(1), format!("order {order}")).await;
                own.is_ok_and(|own| own.is_found()).then_some(()).ok_or(format!("it lacks order {order}"))
            })
            .await;
        }
        until_doctor_says(&cluster, 3, SAFE).await;
        cluster.kill(2);
        shop.progress().await;
        shop.is_closed.set(true);
    };
    tokio::join!(shop.run(), outages);
    shop.check(&cluster.patient_client().await).await;
}

/// A client that repeats each request until it is acknowledged, and knows the result.
struct Shop {
    client: Client,
    bank: Bucket,
    orders: Cell<u64>,
    is_closed: Cell<bool>,
}

impl Shop {
    fn new(client: Client) -> Shop {
        Shop { bank: client.strict("bank").unwrap(), client, orders: Cell::new(0), is_closed: Cell::new(false) }
    }

    async fn run(&self) {
        while !self.is_closed.get() {
            let order = format!("order {}", self.orders.get());
            let transfer = eventually("the transfer is acknowledged", || async {
                let actions = [Action::add(&self.bank, "buyer", -1), Action::add(&self.bank, order.clone(), 1)];
                self.client.transaction().actions(actions).name(order.clone()).await.map_err(|error| error.to_string())
            });
            let put = json!({ "TableName": "orders", "Item": { "id": { "S": order } } });
            let tally =
                json!({ "TransactItems": [{ "Update": increment("orders", "all") }], "ClientRequestToken": order });
            let call = async |operation, request| {
                let send =
                    || async { self.client.dynamodb(operation, request).await.map_err(|error| error.to_string()) };
                eventually("the call is acknowledged", send).await
            };
            tokio::join!(transfer, call("PutItem", &put), call("TransactWriteItems", &tally));
            self.orders.update(|orders| orders + 1);
        }
    }

    async fn progress(&self) {
        let goal = self.orders.get() + 3;
        eventually("orders continue", || async { (self.orders.get() >= goal).then_some(()).ok_or_else(String::new) })
            .await;
    }

    async fn check(&self, client: &Client) {
        let (bank, orders) = (client.strict("bank").unwrap(), self.orders.get());
        let balance = |key: String| {
            let bank = &bank;
            eventually("the balance is read", move || {
                let read = bank.add(key.clone(), 0);
                async { read.await.map_err(|error| error.to_string()) }
            })
        };
        assert_eq!(balance("buyer".to_owned()).await, -i64::try_from(orders).unwrap());
        let paid = join_all((0..orders).map(|order| balance(format!("order {order}")))).await;
        assert!(paid.iter().all(|amount| *amount == 1), "{paid:?}");
        assert_eq!(count(client, "orders", "all").await, orders);
        assert_eq!(items(client, "orders").await.len() as u64, orders + 1);
    }
}

/// The zones have the nodes n1 and n4, n2 and n5, and n3.
#[tokio::test(flavor = "multi_thread")]
async fn five_replicas_survive_the_loss_of_a_large_region_or_of_the_small_one_and_a_node() {
    let nodes = Cluster::builder(5).partitions(8).replicas(5);
    let mut cluster = stretched(nodes, "10ms,70ms,80ms", &PATIENT_NODES).await;
    for (transfers, lost) in (1..).zip([[1, 4], [3, 5]]) {
        lost.into_iter().for_each(|index| cluster.kill(index));
        let client = cluster.patient_client().await;
        let bank = client.strict("bank").unwrap();
        client.transaction().actions([Action::add(&bank, "a", -1), Action::add(&bank, "b", 1)]).await.unwrap();
        assert_eq!([bank.add("a", 0).await.unwrap(), bank.add("b", 0).await.unwrap()], [-transfers, transfers]);
        for index in lost {
            cluster.restart(index).await;
        }
        until_doctor_says(&cluster, 3, SAFE).await;
    }
}
