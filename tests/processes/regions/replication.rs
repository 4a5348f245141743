//! What a link carries, and which regions can be linked.

use starling_client::Action;
use starling_core::kind::SiblingMode;
use starling_core::layout::BucketRules;
use starling_core::metadata::Metadata;
use starling_proto::region::BUCKET_FILLING;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_writes_in_two_regions_merge_and_a_context_is_valid_in_both() {
    let (eu, us) = linked_pair((3, 1)).await;
    let clients = [eu.patient_client().await, us.patient_client().await];
    change(&eu, "us", LinkChange::Pause).await;
    for (client, fruit) in clients.iter().zip(["figs", "pears"]) {
        client.bucket("carts").unwrap().put("alice", fruit).await.unwrap();
        client.bucket("private").unwrap().put("alice", fruit).await.unwrap();
        client.counters("carts").unwrap().add("visits", 2).await.unwrap();
    }
    assert_eq!(links(&eu).await.concat().iter().map(|link| link.unshipped).sum::<u64>(), 2);
    change(&eu, "us", LinkChange::Resume).await;
    tokio::join!(drained(&eu), drained(&us));
    for (client, fruit) in clients.iter().zip(["figs", "pears"]) {
        assert_eq!(texts(&client.bucket("carts").unwrap().get("alice").await.unwrap()), ["figs", "pears"]);
        assert_eq!(texts(&client.bucket("private").unwrap().get("alice").await.unwrap()), [fruit]);
        assert_eq!(client.counters("carts").unwrap().get("visits").await.unwrap().value, 4);
    }

    let [in_eu, in_us] = clients.map(|client| client.bucket("carts").unwrap());
    let read = in_eu.get("alice").await.unwrap();
    in_us.put("alice", "both").context(read.context()).regions(2).await.unwrap();
    assert_eq!(texts(&in_eu.get("alice").await.unwrap()), ["both"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_and_the_expiry_time_travel_with_a_value() {
    let (eu, us) = linked_pair((1, 1)).await;
    let metadata = Metadata::new([("content-type", "text/plain"), ("shop", "berlin")]).unwrap();
    let (in_eu, in_us) = (eu.patient_client().await, us.patient_client().await);
    let put = in_eu.bucket("carts").unwrap().put("alice", "figs").metadata(metadata.clone());
    put.ttl(Duration::from_secs(3600)).await.unwrap();
    let expires = in_eu.bucket("carts").unwrap().get("alice").await.unwrap().expires(0).unwrap();
    drained(&eu).await;
    let read = in_us.bucket("carts").unwrap().get("alice").await.unwrap();
    assert_eq!((read.metadata(0), read.expires(0)), (metadata, Some(expires)));
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_and_their_names_stay_in_their_region_although_all_buckets_are_linked() {
    let (eu, us) = tokio::join!(region(1, &[]), region(1, &[]));
    try_link_buckets(&eu, "us", &us, "*").await.unwrap();
    try_link_buckets(&us, "eu", &eu, "*").await.unwrap();
    for cluster in [&eu, &us] {
        tokio::join!(drained(&eu), drained(&us));
        let client = cluster.patient_client().await;
        let buckets = [client.strict("carts").unwrap(), client.ordered_strict("carts").unwrap()];
        let puts = buckets.iter().map(|bucket| Action::put(bucket, "alice/1", "figs").if_absent());
        assert!(!client.transaction().name("order").actions(puts).await.unwrap().repeated);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_keys_of_a_bulk_write_wait_for_the_other_region_in_shared_shipments() {
    let (eu, us) = linked_pair((2, 1)).await;
    let value: Vec<u8> = (0..=u8::MAX).collect();
    let puts = (0..1000).map(|key| (key.to_string(), value.clone()));
    let carts = eu.patient_client().await.bucket("carts").unwrap();
    assert!(carts.put_many(puts).each(|put| put.regions(2)).await.iter().all(Result::is_ok));
    let read = us.patient_client().await.bucket("carts").unwrap().get_many((0..1000).map(|key| key.to_string())).await;
    assert!(read.into_iter().all(|read| read.unwrap().is_found()));
    // The value compresses only if several copies of it are in one shipment.
    let sent: u64 = links(&eu).await.concat().iter().map(|link| link.sent_bytes).sum();
    assert!(sent < 1000 * 256, "{sent} bytes");
}

#[tokio::test(flavor = "multi_thread")]
async fn linking_fills_both_sides_and_a_bucket_that_was_missing_is_refused_until_it_is_complete() {
    let (eu, us) = tokio::join!(region(2, &[]), region(1, &[]));
    tokio::join!(put_keys(&eu, "carts", 0..50), put_keys(&us, "carts", 50..100), put_keys(&eu, "carts-old", 0..50));
    link(&us, "eu", &eu).await;
    let refused = us.http(1).get("/buckets/carts-old/keys/1").await.expect(503);
    assert_eq!(refused.header("X-Starling-Error"), BUCKET_FILLING);
    assert_keys(&us, "carts", 50..100).await;

    link(&eu, "us", &us).await;
    drained(&us).await;
    assert_keys(&us, "carts-old", 0..50).await;
    tokio::join!(assert_keys(&eu, "carts", 0..100), assert_keys(&us, "carts", 0..100));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_with_another_sibling_mode_is_set_aside_and_does_not_block_the_link() {
    let (eu, us) = linked_pair((1, 1)).await;
    let overwrite = || {
        call::change_rules(
            "carts-new".parse().unwrap(),
            BucketRules { replicas: None, mode: SiblingMode::LastWriteWins },
        )
    };
    ask(&eu, overwrite()).await.unwrap().unwrap();
    let refused = try_link(&eu, "us", &us).await.unwrap_err();
    assert!(refused.to_string().contains("last-write-wins in only one"), "{refused}");
    put_keys(&eu, "carts-new", 0..3).await;
    put_keys(&eu, "carts", 0..3).await;
    wait_for_links(&eu, "the rest is shipped", |link| {
        (link.set_aside, link.unshipped, link.mismatches.len()) == (3, 0, 1)
    })
    .await;
    assert_keys(&us, "carts", 0..3).await;

    ask(&us, overwrite()).await.unwrap().unwrap();
    drained(&eu).await;
    assert_keys(&us, "carts-new", 0..3).await;
}
