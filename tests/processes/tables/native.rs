//! Tables as buckets. The checks share one cluster, and each has a table of its own.

use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use serde_json::{Value, json};
use starling_client::scan::Entry;
use starling_client::watch::{Event, Watch};
use starling_client::{Action, Bucket, BucketType, Client, ErrorKind, Metadata};
use starling_core::name::BucketName;
use starling_proto::table::NO_SUCH_TABLE;
use starling_tests::{Cluster, Http, PATIENT_NODES, Starling, eventually, list};

use super::{create_table, delete_table, items, put_item};

const KEYS: [&str; 6] = ["a/1", "a/2", "a/3", "b/1", "c/1", "d/1"];

#[tokio::test(flavor = "multi_thread")]
async fn native_requests_serve_a_table_by_its_item_keys() {
    let cluster = Cluster::builder(3).partitions(8).flags(&PATIENT_NODES).start().await;
    let client = cluster.patient_client().await;
    a_new_table_has_no_items_of_its_deleted_namesake(&client).await;
    all_reads_return_item_keys_and_usable_contexts(&client).await;
    only_valid_items_are_stored(&client).await;
    http_writes_items_and_resumes_a_scan_after_any_entry(&client, cluster.http(1)).await;
    an_old_cursor_leads_to_a_scan_of_the_new_table(&cluster, &client).await;
    the_busiest_keys_are_item_keys(&client, cluster.http(1)).await;
}

async fn a_new_table_has_no_items_of_its_deleted_namesake(client: &Client) {
    let table = filled(client, "reused", &KEYS).await;
    delete_table(client, "reused").await;
    assert_eq!(table.get("a/1").send().await.unwrap_err().code(), Some(NO_SUCH_TABLE));
    assert_eq!(table.put("a/1", item("a/1").to_string()).send().await.unwrap_err().code(), Some(NO_SUCH_TABLE));
    let refused = client.dynamodb("Scan", &json!({ "TableName": "reused" })).await.unwrap_err();
    assert_eq!(refused.code(), Some("ResourceNotFoundException"));
    assert!(client.buckets_of(BucketType::Tables).await.unwrap().is_empty());

    filled(client, "reused", &[]).await;
    assert_eq!(client.buckets_of(BucketType::Tables).await.unwrap(), [name("reused")]);
    assert!(!table.get("a/1").await.unwrap().is_found());
    for prefix in ["", "%%"] {
        assert!(table.keys().prefix(prefix).await.unwrap().keys.is_empty());
    }
}

async fn the_busiest_keys_are_item_keys(client: &Client, http: Http) {
    filled(client, "busy", &[]).await;
    let shown = eventually("the item is among the busiest keys", || async {
        put_item(client, "busy", item("a/1")).await;
        let report = http.get("/v1/busiest-keys").await.json();
        list(&report["keys"]).iter().find(|busy| busy["bucket"] == "busy").cloned().ok_or_else(|| report.to_string())
    })
    .await;
    assert!(shown["key"]["utf8"] == "a/" || shown["key"]["utf8"] == "a/1", "{shown}");
}

async fn all_reads_return_item_keys_and_usable_contexts(client: &Client) {
    let table = filled(client, &"t".repeat(255), &KEYS).await;
    assert_eq!(table.keys().prefix("a").after("a/1").await.unwrap().keys, ["a/2", "a/3"]);
    let found = table.get_many(["a/1", "x/1", "d/1"]).await.into_iter().map(|read| read.unwrap().is_found());
    assert_eq!(Vec::from_iter(found), [true, false, true]);
    let scanned: Vec<Entry> = table.scan().values().clocks().limit(1).ordered(None).try_concat().await.unwrap();
    assert_eq!(keys_of(&scanned), KEYS);
    let first = table.range("a").limit(1).await.unwrap();
    let rest = table.range("a").after(first.next).contexts().await.unwrap().entries;
    assert_eq!(keys_of(&rest), ["a/2", "a/3"]);

    let of_get = table.get("b/1").await.unwrap().context();
    for (key, context) in [("a/1", scanned[0].context()), ("a/2", rest[0].context()), ("b/1", of_get)] {
        let put = || table.put(key, item(key).to_string()).context(context.clone()).send();
        let stored = put().await.unwrap();
        assert_eq!(put().await.unwrap_err().kind(), ErrorKind::ConditionNotMet);
        table.delete(key).context(stored.context()).await.unwrap();
    }
    assert_eq!(table.keys().await.unwrap().keys, ["a/3", "c/1", "d/1"]);
}

async fn only_valid_items_are_stored(client: &Client) {
    let table = filled(client, "checked", &[]).await;
    let valid = r#"{"s": {"S": "1"}, "p": {"S": "a"}, "n": {"N": "1.50"}}"#;
    for (put, reason) in [
        (table.put("a/1", "text"), "not a valid item"),
        (table.put("a/2", valid), "does not match"),
        (table.put("a/1", valid).ttl(Duration::from_secs(60)), "no TTL"),
        (table.put("a/1", valid).metadata(Metadata::new([("meta-a", "b")]).unwrap()), "no metadata"),
    ] {
        let error = put.await.unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    assert!(client.transaction().action(Action::put(&table, "a/1", valid)).await.is_err());
    assert!(client.snapshot([(&table, "a/1")]).await.is_err());
    assert!(items(client, "checked").await.is_empty());

    let written = table.put_many([("a/1", valid), ("a/2", valid)]).await;
    assert!(written[0].is_ok() && written[1].is_err());
    let canonical = Bytes::from(r#"{"n":{"N":"1.5"},"p":{"S":"a"},"s":{"S":"1"}}"#);
    assert_eq!(table.get("a/1").await.unwrap().values().next(), Some(&canonical));
}

async fn http_writes_items_and_resumes_a_scan_after_any_entry(client: &Client, http: Http) {
    let (key, scan) = ("/types/tables/buckets/web/keys/a%2F1", "/v1/scan?type=tables&bucket=web");
    http.get(key).await.expect_saying(404, "does not exist");
    filled(client, "web", &KEYS[1..]).await;
    let written = http.put(&format!("{key}?returnbody=true"), r#"{"p":{"S":"a"},"s":{"S":"1"}}"#).await;
    assert_eq!(written.expect(200).json(), item("a/1"));
    let read = http.get(key).await;
    http.send("PUT", key, &[("Link", read.header("Link"))], item("a/1").to_string()).await.expect(204);
    let page = http.get(scan).await.expect(200).json();
    let entries = list(&page["entries"]);
    assert_eq!(entries.len(), KEYS.len());
    for (index, entry) in entries.iter().enumerate() {
        let rest = http.get(&format!("{scan}&cursor={}", entry["cursor"].as_str().unwrap())).await.expect(200).json();
        assert_eq!(rest["entries"], json!(entries[index + 1..]));
    }
    http.get("/v1/query?type=tables&bucket=web&index=i").await.expect_saying(400, "use Query");
}

async fn an_old_cursor_leads_to_a_scan_of_the_new_table(cluster: &Cluster, client: &Client) {
    let table = filled(client, "watched", &[]).await;
    Starling::of(cluster).json(0, &["bucket", "set", "watched", "--type", "tables", "--feed", "on"]);
    let mut feed = table.watch();
    feed.page().await.unwrap();
    put_item(client, "watched", item("a/1")).await;
    let changed = next_change(&mut feed).await;
    assert_eq!(changed.key(), "a/1");
    table.delete("a/1").if_unchanged(changed.context()).await.unwrap();

    delete_table(client, "watched").await;
    assert_eq!(feed.page().await.unwrap_err().code(), Some(NO_SUCH_TABLE));
    filled(client, "watched", &["b/1"]).await;
    assert_eq!(feed.page().await.unwrap().events, [Event::Reset]);
    assert_eq!(next_change(&mut feed).await.key(), "b/1");
}

async fn next_change(feed: &mut Watch) -> Entry {
    for _ in 0..10 {
        if let Some(Event::Change(entry)) = feed.page().await.unwrap().events.into_iter().next() {
            return entry;
        }
    }
    panic!("the feed has no change")
}

async fn filled(client: &Client, table: &str, keys: &[&str]) -> Bucket {
    create_table(client, table, &[("p", "S"), ("s", "S")]).await;
    for key in keys {
        put_item(client, table, item(key)).await;
    }
    client.bucket_named(name(table))
}

fn name(table: &str) -> BucketName {
    table.parse::<BucketName>().unwrap().with_type(BucketType::Tables)
}

fn item(key: &str) -> Value {
    let (partition, sort) = key.split_once('/').unwrap();
    json!({ "p": { "S": partition }, "s": { "S": sort } })
}

fn keys_of(entries: &[Entry]) -> Vec<Bytes> {
    entries.iter().map(|entry| entry.key().clone()).collect()
}
