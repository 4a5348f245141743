//! Each node deletes its share of the expired items, and no single node is needed for that.

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::json;
use starling_tests::{Cluster, Starling, eventually};

use super::{call, create_table, items, put_item};

const TABLE: &str = "sessions";
const ITEMS: u64 = 60;

#[tokio::test(flavor = "multi_thread")]
async fn each_node_expires_items_and_neither_a_drain_nor_a_kill_stops_expiry() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.patient_client().await;
    let starling = Starling::of(&cluster);
    create_table(&client, TABLE, &[("id", "N")]).await;
    let ttl = json!({ "AttributeName": "until", "Enabled": true });
    call(&client, "UpdateTimeToLive", json!({ "TableName": TABLE, "TimeToLiveSpecification": ttl })).await;

    for name in ["n1", "n2", "n3"] {
        starling.json(0, &["node", "drain", name]);
        expire_items(&cluster).await;
        starling.json(0, &["node", "drain", name, "--undo"]);
    }
    for index in 1..=3 {
        wait_for_counter(&cluster, index, "table_items_expired").await;
    }
    cluster.kill(1);
    cluster.wait_noticed_dead(1).await;
    expire_items(&cluster).await;
}

/// Puts items that are due at once, and waits until they are gone.
async fn expire_items(cluster: &Cluster) {
    // A client from before the last drain would still avoid the node that was drained then.
    let client = &cluster.patient_client().await;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    for id in 0..ITEMS {
        put_item(client, TABLE, json!({ "id": { "N": id.to_string() }, "until": { "N": now.to_string() } })).await;
    }
    eventually("the items have expired", || async {
        let left = items(client, TABLE).await.len();
        if left == 0 { Ok(()) } else { Err(format!("{left} items are left")) }
    })
    .await;
}

async fn wait_for_counter(cluster: &Cluster, index: usize, counter: &str) {
    eventually(&format!("n{index} counts {counter}"), || async {
        let count = cluster.status(index).await?.counters[counter];
        if count > 0 { Ok(()) } else { Err("the counter is 0".to_owned()) }
    })
    .await;
}
