//! Links to regions that drop the receipts of retries.

use starling_core::request::RING_SIZE;
use starling_tests::{Cluster, eventually};

use super::{link_both, region};

#[tokio::test(flavor = "multi_thread")]
async fn a_key_with_a_hidden_retry_stays_while_a_region_has_receipts_off() {
    assert_hidden_retry_stays(region(1, &["--retry-receipts", "off"]).await).await;
}

/// The other region could still pass the key on to a region that drops receipts.
#[tokio::test(flavor = "multi_thread")]
async fn a_key_with_a_hidden_retry_stays_although_no_region_objects() {
    assert_hidden_retry_stays(region(1, &[]).await).await;
}

async fn assert_hidden_retry_stays(us: Cluster) {
    let eu = region(1, &["--expiry-margin", "2s", "--reap-after", "3s"]).await;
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
    for later in ["bob", "carol"] {
        bucket.put(later, "tea").await.unwrap();
        bucket.delete(later).await.unwrap();
        eventually("a later tombstone is removed", || async {
            bucket.get(later).await.unwrap().context().map_or(Ok(()), |_| Err("it has a context".to_owned()))
        })
        .await;
    }
    let read = bucket.get("alice").await.unwrap();
    assert!(!read.is_found() && read.context().is_some());
}
