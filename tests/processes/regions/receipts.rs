//! Links to regions that drop the receipts of retries.

use starling_core::request::RING_SIZE;

use super::{drained, link_both, region};

const QUICK_GC: [&str; 4] = ["--expiry-margin", "2s", "--reap-after", "3s"];

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_key_with_a_hidden_retry_is_removed_also_where_receipts_are_off() {
    assert_hidden_retry_is_removed("off").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_key_with_a_hidden_retry_is_removed_in_all_regions() {
    assert_hidden_retry_is_removed("on").await;
}

async fn assert_hidden_retry_is_removed(receipts_in_us: &str) {
    let us = region(1, &[&QUICK_GC[..], &["--retry-receipts", receipts_in_us]].concat()).await;
    let eu = region(1, &QUICK_GC).await;
    let marked = [("Idempotency-Key", "order-17"), ("X-Starling-Retry", "true")];
    for cluster in [&eu, &us] {
        cluster.http(1).send("PUT", "/buckets/carts/keys/alice", &marked, "figs").await.expect(204);
    }
    let bucket = eu.patient_client().await.bucket("carts").unwrap();
    let mut read = bucket.get("alice").await.unwrap();
    for _ in 0..=RING_SIZE {
        bucket.put("alice", "milk").context(read.context()).await.unwrap();
        read = bucket.get("alice").await.unwrap();
    }
    link_both(&eu, &us).await;
    bucket.delete("alice").context(read.context()).await.unwrap();
    let in_us = us.patient_client().await.bucket("carts").unwrap();
    tokio::join!(eu.wait_collected(&[1], &bucket, "alice"), us.wait_collected(&[1], &in_us, "alice"));
    tokio::join!(drained(&eu), drained(&us));
    for bucket in [&bucket, &in_us] {
        assert!(!bucket.get("alice").await.unwrap().is_found());
    }
}
