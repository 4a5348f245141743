//! The estimated keys and bytes of buckets.

use std::time::Duration;

use serde_json::{Value, json};
use starling_client::Bucket;
use starling_core::name::{BucketName, BucketType};
use starling_tests::{Cluster, Starling, eventually, level, list, previous_release, short_or_soak};

use crate::tables::{create_table, put_item};

/// Each key has 10 bytes, and each value has 90.
async fn fill(bucket: &Bucket, keys: std::ops::Range<u64>) {
    let puts = bucket.put_many(keys.map(|n| (format!("g/{n:08}"), vec![b'v'; 90]))).each(|put| put.w(level("all")));
    puts.await.into_iter().for_each(|put| drop(put.unwrap()));
}

/// The size of each bucket, with its name.
fn sizes_of(overview: &Value) -> Vec<Value> {
    let named = |summary: &Value| {
        let mut size = summary["size"].clone();
        size["bucket"] = summary["bucket"].clone();
        size
    };
    list(&overview["buckets"]).iter().map(named).collect()
}

/// Waits until no partition is missing.
async fn complete_sizes(starling: &Starling) -> Vec<Value> {
    eventually("all partitions are sampled", || async {
        let sizes = starling.json(0, &["bucket", "list", "--allow-minority"])["overview"].clone();
        if sizes["missing_partitions"] == 0 { Ok(sizes_of(&sizes)) } else { Err(sizes.to_string()) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn each_key_counts_once_while_any_of_its_primaries_is_up() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.patient_client().await;
    let (carts, emptied) = (client.bucket("carts").unwrap(), client.bucket("emptied").unwrap());
    fill(&carts, 0..300).await;
    fill(&emptied, 0..1).await;
    for bucket in [&carts, &emptied] {
        bucket.delete("g/00000000").w(level("all")).await.unwrap();
    }
    let expected = [json!({ "bucket": "carts", "keys": 299, "bytes": 29_900, "accuracy": "exact" })];
    let starling = Starling::of_node(&cluster, 1);
    assert_eq!(complete_sizes(&starling).await, expected);
    assert_eq!(sizes_of(&cluster.http(2).get("/v1/buckets?overview=true").await.json()["overview"]), expected);
    assert_eq!(cluster.http(2).get("/v1/buckets").await.json()["overview"], Value::Null);
    cluster.kill(2);
    cluster.kill(3);
    assert_eq!(complete_sizes(&starling).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_without_a_readable_definition_hides_no_other_bucket() {
    // With this setting, nodes keep no copies of the definitions.
    let mut cluster = Cluster::start_with_flags(3, &["--allow-downgrade", "on"]).await;
    let client = cluster.patient_client().await;
    fill(&client.bucket("carts").unwrap(), 0..300).await;
    create_table(&client, "orders", &[("id", "N")]).await;
    for id in 0..20 {
        put_item(&client, "orders", json!({ "id": { "N": id.to_string() } })).await;
    }
    cluster.kill_all();
    cluster.restart(1).await;
    let sizes = complete_sizes(&Starling::of_node(&cluster, 1)).await;
    let shown: Vec<_> = sizes.iter().map(|size| json!([size["bucket"], size["keys"], size["accuracy"]])).collect();
    assert_eq!(shown, [json!(["carts", 300, "exact"]), json!(["orders", 0, "at_least"])]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_strict_key_does_not_count() {
    let cluster = Cluster::start(1).await;
    let client = cluster.patient_client().await;
    let (sessions, clock) = (client.strict("sessions").unwrap(), client.bucket("clock").unwrap());
    sessions.put("kept", "v").await.unwrap();
    // A strict read would delete the expired key, so a later plain key shows when it has expired.
    for bucket in [&sessions, &clock] {
        bucket.put("brief", "v").ttl(Duration::from_secs(1)).await.unwrap();
    }
    eventually("the keys have expired", || async {
        if clock.get("brief").await.unwrap().is_found() { Err("the key is live".to_owned()) } else { Ok(()) }
    })
    .await;
    let sizes = complete_sizes(&Starling::of(&cluster)).await;
    assert!(sizes.len() == 1 && sizes[0]["keys"] == 1, "{sizes:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make old-upgrades`"]
async fn an_upgraded_primary_counts_the_partitions_of_primaries_of_c6244a5b() {
    let Some(previous_release) = previous_release() else { return };
    let mut cluster = Cluster::start_build(3, previous_release).await;
    fill(&cluster.patient_client().await.bucket("carts").unwrap(), 0..300).await;
    cluster.set_build(None);
    cluster.stop(1);
    cluster.restart(1).await;
    let sizes = complete_sizes(&Starling::of_node(&cluster, 1)).await;
    assert_eq!(sizes, [json!({ "bucket": "carts", "keys": 300, "bytes": 30_000, "accuracy": "exact" })]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_whose_only_replicas_are_down_has_a_lower_bound() {
    let one = starling_core::layout::BucketRules { replicas: Some(1.try_into().unwrap()), ..Default::default() };
    let mut cluster = Cluster::start_with_buckets(3, [("cache".parse().unwrap(), one)].into()).await;
    fill(&cluster.patient_client().await.bucket("cache").unwrap(), 0..300).await;
    cluster.kill(3);
    let sizes = complete_sizes(&Starling::of_node(&cluster, 1)).await;
    assert!(sizes[0]["accuracy"] == "at_least" && sizes[0]["keys"].as_u64() < Some(300), "{sizes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_group_is_estimated_within_a_tenth_from_a_fixed_number_of_leaves() {
    let cluster = Cluster::start_without_anti_entropy(1).await;
    let name = "readings".parse::<BucketName>().unwrap().with_type(BucketType::Ordered);
    let keys = short_or_soak(10_000, 1_000_000);
    fill(&cluster.patient_client().await.bucket_named(name), 0..keys).await;
    let leaves_read = || cluster.http(1).metric("starling_tree_leaves_read_total");
    let sizes = complete_sizes(&Starling::of(&cluster)).await;
    assert_eq!(sizes[0]["accuracy"], "estimated");
    assert!(sizes[0]["keys"].as_u64().unwrap().abs_diff(keys) < keys / 10, "{sizes:?}");
    assert!(sizes[0]["bytes"].as_u64().unwrap().abs_diff(100 * keys) < 10 * keys, "{sizes:?}");
    assert_eq!(leaves_read().await, 1024.0);
}
