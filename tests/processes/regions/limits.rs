//! The bandwidth limit, and objects that are too large for a link.

use std::time::Instant;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn the_nodes_of_a_region_together_stay_within_the_bandwidth_limit() {
    const RATE: u64 = 128 << 10;
    const VALUE_BYTES: usize = 16 << 10;
    let (eu, _us) = linked_pair((2, 1)).await;
    change(&eu, "us", LinkChange::Limit(Some(RATE))).await;
    change(&eu, "us", LinkChange::Pause).await;
    let carts = eu.patient_client().await.bucket("carts").unwrap();
    for key in 0..40 {
        carts.put(key.to_string(), incompressible(key, VALUE_BYTES)).await.unwrap();
    }
    let sent = async || links(&eu).await.concat().iter().map(|link| link.sent_bytes).sum::<u64>() as f64;
    let (before, resumed) = (sent().await, Instant::now());
    change(&eu, "us", LinkChange::Resume).await;
    drained(&eu).await;

    let (bytes, took) = (sent().await - before, resumed.elapsed());
    assert!(bytes >= (40 * VALUE_BYTES) as f64, "{bytes} bytes");
    // Each node may exceed the limit by one shipment, because a node pauses only after sending.
    assert!(bytes <= RATE as f64 * took.as_secs_f64() + (4 * VALUE_BYTES) as f64, "{bytes} bytes in {took:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_that_is_too_large_is_set_aside_until_a_write_shrinks_it() {
    let (eu, us) = tokio::join!(region(1, &["--max-object-size", "64MiB"]), region(1, &[]));
    link_both(&eu, &us).await;
    change(&eu, "us", LinkChange::Pause).await;
    let carts = eu.patient_client().await.bucket("carts").unwrap();
    for sibling in 0..4_u8 {
        carts.put("large", vec![sibling; 8 << 20]).await.unwrap();
    }
    put_keys(&eu, "carts", 0..3).await;
    change(&eu, "us", LinkChange::Resume).await;
    wait_for_links(&eu, "the rest is shipped", |link| (link.set_aside, link.unshipped) == (1, 0)).await;
    assert_keys(&us, "carts", 0..3).await;

    carts.put("large", "small").context(carts.get("large").await.unwrap().context()).await.unwrap();
    drained(&eu).await;
    assert_eq!(texts(&us.patient_client().await.bucket("carts").unwrap().get("large").await.unwrap()), ["small"]);
}
