//! The options of a range, and where ranges meet other features.

use std::time::Duration;

use futures::TryStreamExt as _;
use starling_client::watch::Event;
use starling_client::{Client, ErrorKind};
use starling_core::change::Change;
use starling_tests::{Cluster, PATIENT_NODES, Starling, eventually};

use super::*;
use crate::regions::{drained, linked_pair};

#[tokio::test(flavor = "multi_thread")]
async fn both_types_have_bounds_contexts_and_ttls_and_a_cursor_survives_a_ring_change() {
    let cluster = Cluster::builder(4).partitions(8).flags(&PATIENT_NODES).start().await;
    let client = cluster.patient_client().await;
    let mut rests = Vec::new();
    for bucket in [client.ordered("b").unwrap(), client.ordered_strict("b").unwrap()] {
        fill(&bucket, 0..25, "quorum").await;
        bucket.put("g", "not in the range").await.unwrap();
        let range = || bucket.range("g");
        assert_eq!(range().to("g/0003").delete().await.unwrap_err().kind(), ErrorKind::Invalid);
        assert_eq!(numbers(range().from("0008").to("0011")).await, [8, 9, 10]);
        assert_eq!(numbers(range().prefix("001").to("0012").reverse()).await, [11, 10]);
        assert_eq!((range().count().await.unwrap(), range().limit(7).count().await.unwrap()), (25, 7));

        let first = range().keys_only().contexts().limit(1).await.unwrap().entries.remove(0);
        assert_eq!(first.values().count(), 0);
        let put = bucket.put(first.key().clone(), "99").context(first.context());
        put.ttl(Duration::from_secs(1)).pw(level("quorum")).await.unwrap();
        eventually("the first key has expired", || async {
            let found = numbers(range().limit(1)).await;
            if found == [1] { Ok(()) } else { Err(format!("{found:?}")) }
        })
        .await;
        rests.push(range().after(range().limit(4).await.unwrap().next));
    }
    cluster.wait_settled(1, cluster.change(1, vec![Change::Leave(Cluster::name(4))]).await).await;
    for rest in rests {
        assert_eq!(numbers(rest).await, Vec::from_iter(5..25));
    }
    assert_eq!(client.bucket("b").unwrap().range("g").await.unwrap_err().kind(), ErrorKind::Invalid);
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_end_at_their_limits_and_the_client_continues() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let bucket = cluster.patient_client().await.ordered("b").unwrap();
    fill(&bucket, 0..4_000, "all").await;
    let pages: Vec<_> = bucket.range("g").limit(2_500).pages().try_collect().await.unwrap();
    assert!(pages.iter().all(|page| page.entries.len() <= 1_000));
    assert!(pages.iter().flat_map(|page| numbers_of(&page.entries)).eq(0..2_500));
    assert_eq!(bucket.range("g").limit(1).delete().await.unwrap_err().kind(), ErrorKind::Invalid);
    // These are more tombstones than one step reads.
    assert_eq!(bucket.range("g").to("3998").delete().await.unwrap().deleted, 3_998);
    assert_eq!(numbers(bucket.range("g").limit(1)).await, [3_998]);
    assert!(cluster.http(1).metric("starling_range_keys_skipped_total").await >= 3_998.0);

    let sizes = [700_000, 700_000, 2_000_000, 1];
    for (number, size) in sizes.into_iter().enumerate() {
        bucket.put(format!("large/{number}"), vec![7; size]).await.unwrap();
    }
    let pages: Vec<_> = bucket.range("large").pages().try_collect().await.unwrap();
    assert!(pages.len() >= 3);
    assert!(pages.iter().flat_map(|page| &page.entries).flat_map(Entry::values).map(|value| value.len()).eq(sizes));
}

#[tokio::test(flavor = "multi_thread")]
async fn ordered_keys_reach_a_linked_region_and_its_feed_and_support_last_write_wins_and_failover() {
    let (mut eu, us) = linked_pair((1, 1)).await;
    Starling::of(&us).json(0, &["bucket", "set", "carts", "--type", "ordered", "--feed", "on"]);
    let [in_eu, in_us] = [eu.patient_client().await, us.patient_client().await].map(|it| it.ordered("carts").unwrap());
    let mut feed = in_us.watch().pages();
    feed.try_next().await.unwrap();
    fill(&in_eu, [0, 1, 2, 2], "all").await;
    in_eu.range("g").to("0001").delete().await.unwrap();
    drained(&eu).await;
    assert_eq!(numbers(in_us.range("g")).await, [1, 2, 2], "a second put without a context adds a sibling");

    let mut unseen = vec!["g/0000", "g/0001", "g/0002"];
    while !unseen.is_empty() {
        for event in feed.try_next().await.unwrap().unwrap().events {
            unseen.retain(|key| !matches!(&event, Event::Change(entry) if entry.key() == key));
        }
    }
    assert!(in_us.ensure_overwriting(None).await.unwrap());
    assert_eq!(numbers(in_us.range("g")).await, [1, 2]);

    let builder = |region: &Cluster| Client::builder(region.addresses().to_vec()).network(region.network());
    let client = builder(&eu).failover(["carts"], [builder(&us)]).connect().await.unwrap();
    eu.kill_all();
    assert_eq!(numbers(client.ordered("carts").unwrap().range("g")).await, [1, 2]);
}
