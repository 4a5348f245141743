//! Queries find the values whose terms an index cannot hold, or fail.

use serde_json::json;
use starling_client::Bucket;
use starling_client::index::Scalar;
use starling_core::index::MAX_UNINDEXED;
use starling_core::metadata::{CONTENT_ENCODING, Metadata};
use starling_tests::{Cluster, PATIENT_NODES, Starling, level, list, text};

use super::numbers;

/// `{"tags":["recalled"]}`, compressed with gzip.
const GZIP: &[u8] = b"\x1f\x8b\x08\x00\x00\x00\x00\x00\x02\x03\xab\x56\x2a\x49\x4c\x2f\x56\xb2\x8a\x56\x2a\
                      \x4a\x4d\x4e\xcc\xc9\x49\x4d\x51\x8a\xad\x05\x00\x8f\xc4\xeb\xbc\x15\x00\x00\x00";

fn many_tags() -> String {
    let tags = (0..1_000).map(|number| format!("t{number:03}")).chain(["recalled".to_owned()]);
    json!({ "tags": Vec::from_iter(tags) }).to_string()
}

fn long_tag() -> String {
    "x".repeat(50_000)
}

fn encoding(name: &str) -> Metadata {
    Metadata::new([(CONTENT_ENCODING, name)]).unwrap()
}

/// The keys 0 to 4 have the tag `recalled`. Only the keys 0 and 4 are ordinary.
pub(super) async fn write_articles(bucket: &Bucket) {
    let small = json!({ "tags": ["recalled"] }).to_string();
    let long = json!({ "tags": ["recalled", long_tag()] }).to_string();
    for (key, value) in [("k0", small.clone()), ("k1", many_tags()), ("k2", long), ("k4", small)] {
        bucket.put(key, value).await.unwrap();
    }
    bucket.put("k3", GZIP).metadata(encoding("gzip")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_finds_values_with_many_terms_a_long_term_or_gzip_also_while_a_node_is_down() {
    let mut cluster = Cluster::builder(3).partitions(8).flags(&PATIENT_NODES).start().await;
    let client = cluster.patient_client().await;
    let buckets = [client.bucket("articles").unwrap(), client.strict("articles").unwrap()];
    for bucket in &buckets {
        bucket.create_index("by-tag", ["tags"]).await.unwrap();
        write_articles(bucket).await;
        let query = || bucket.query("by-tag");
        assert_eq!(numbers(query().equal("recalled")).await, [0, 1, 2, 3, 4]);
        let first = query().equal("recalled").reverse().limit(3).await.unwrap();
        assert!(!first.may_be_incomplete);
        assert_eq!(numbers(query().equal("recalled").reverse().after(first.next)).await, [1, 0]);
        assert_eq!(query().from("t990").count().await.unwrap().found, 11);
        assert_eq!(query().prefix("xx").await.unwrap().matches[0].term, [Scalar::from(long_tag())]);
        assert_eq!(numbers(query().limit(2)).await, [0, 1]);
        assert_eq!(numbers(query().left_out()).await, [1, 2]);
    }

    let route = "/v1/query?bucket=articles&index=by-tag&from=%22t999%22&reverse=true&values=false";
    let page = cluster.http(1).get(route).await.expect(200).json();
    let after_long = format!("{route}&cursor={}", text(&page["entries"][0]["cursor"]));
    let rest = cluster.http(2).get(&after_long).await.expect(200).json();
    assert_eq!(Vec::from_iter(list(&rest["entries"]).iter().map(|entry| text(&entry["term"][0]))), ["t999"]);
    assert!(cluster.http(1).metric("starling_query_unindexed_reads_total").await >= 2.0);
    Starling::of(&cluster).json(0, &["node", "verify", "n1"]);

    cluster.kill(3);
    for bucket in &buckets {
        let context = bucket.get("k1").await.unwrap().context();
        bucket.put("k1", r#"{"tags":"other"}"#).context(context).await.unwrap();
        bucket.put("k5", many_tags()).await.unwrap();
        assert_eq!(numbers(bucket.query("by-tag").equal("recalled")).await, [0, 2, 3, 4, 5]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_fails_for_too_many_or_unreadable_values_unless_it_may_be_incomplete() {
    let cluster = Cluster::builder(1).partitions(8).flags(&PATIENT_NODES).start().await;
    let client = cluster.patient_client().await;
    let many = client.bucket("many").unwrap();
    let brotli = client.bucket("brotli").unwrap();
    let long = json!({ "tags": ["recalled", "x".repeat(5_000)] }).to_string();
    for bucket in [&many, &brotli] {
        bucket.create_index("by-tag", ["tags"]).await.unwrap();
        bucket.put("k0", r#"{"tags":"recalled"}"#).await.unwrap();
    }
    for number in 1..=MAX_UNINDEXED {
        many.put(format!("k{number}"), long.clone()).await.unwrap();
    }
    assert_eq!(many.query("by-tag").equal("recalled").count().await.unwrap().found, 1 + MAX_UNINDEXED as u64);

    many.put("k999", long).await.unwrap();
    brotli.put("k999", &b"\xff"[..]).metadata(encoding("br")).await.unwrap();
    for (bucket, name) in [(&many, "many"), (&brotli, "brotli")] {
        let refused = Starling::of(&cluster).run(&["query", name, "by-tag", "recalled"]);
        assert!(refused.code == Some(1) && refused.stderr.contains("--allow-incomplete"), "{}", refused.stderr);
        let page = bucket.query("by-tag").equal("recalled").allow_incomplete().await.unwrap();
        assert_eq!((page.matches.len(), page.may_be_incomplete), (1, true));
        bucket.delete("k999").w(level("all")).await.unwrap();
        assert!(!bucket.query("by-tag").equal("recalled").await.unwrap().may_be_incomplete);
    }
}
