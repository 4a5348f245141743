//! The options of a query, and where indexes meet other features.

use std::time::Duration;

use futures::TryStreamExt as _;
use starling_client::index::{Scalar, Source};
use starling_client::{BucketType, Client, ErrorKind};
use starling_proto::region::BUCKET_FILLING;
use starling_tests::{Cluster, PATIENT_NODES, eventually, previous_release};

use super::*;
use crate::regions::{drained, link, link_with_own_settings, wait_for_links};

#[tokio::test(flavor = "multi_thread")]
async fn all_four_types_have_queries_with_contexts_and_ttls_and_a_collected_key_can_return() {
    let flags = [&PATIENT_NODES[..], &["--reap-after", "1s"]].concat();
    let cluster = Cluster::builder(1).partitions(8).flags(&flags).start().await;
    let client = cluster.patient_client().await;
    let all =
        [client.bucket("b"), client.strict("b"), client.ordered("b"), client.ordered_strict("b")].map(Result::unwrap);
    for bucket in &all {
        fill(bucket, 0..12, "red", "all").await;
        bucket.put("k0099", "not JSON").await.unwrap();
        assert_eq!(bucket.query("i").await.unwrap_err().code(), Some("no_such_index"));
        bucket.create_index("i", ["colour", "n"]).await.unwrap();
        let red = || bucket.query("i").equal("red");
        assert_eq!(numbers(red().from(9).to(11).reverse()).await, [10, 9]);
        assert_eq!(numbers(red().after(red().limit(10).await.unwrap().next)).await, [10, 11]);
        assert_eq!(numbers(bucket.query("i").left_out()).await, [99]);
        assert_eq!(bucket.query("i").prefix("re").count().await.unwrap().found, 12);

        let first = red().keys_only().contexts().limit(1).await.unwrap().matches.remove(0);
        assert_eq!((first.term, first.entry.values().count()), (vec![Scalar::from("red"), 0.into()], 0));
        let put = bucket.put("k0000", r#"{"colour":"blue","n":0}"#).context(first.entry.context());
        put.ttl(Duration::from_secs(1)).await.unwrap();
        assert_eq!(numbers(red().limit(1)).await, [1]);
    }
    all[0].delete("k0001").await.unwrap();
    let rejected = async || cluster.http(1).metric("starling_query_candidates_rejected_total").await as u64;
    for bucket in &all {
        eventually("the value has expired, and the replaced entry is gone", || async {
            let (blue, before) = (numbers(bucket.query("i").equal("blue")).await, rejected().await);
            bucket.query("i").equal("red").await.unwrap();
            if blue.is_empty() && rejected().await == before { Ok(()) } else { Err(format!("{blue:?}")) }
        })
        .await;
    }
    eventually("GC has removed the tombstone", || async {
        if all[0].get("k0001").await.unwrap().context().is_none() { Ok(()) } else { Err("it is there".to_owned()) }
    })
    .await;
    fill(&all[0], [1], "red", "all").await;
    assert_eq!(numbers(all[0].query("i").limit(2)).await, [1, 2]);
    assert!(cluster.http(1).get("/metrics").await.expect(200).text().contains("\nstarling_index_retained_entries"));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_two_conflicting_definitions_wins_and_many_keys_of_one_term_span_pages() {
    let cluster = Cluster::builder(1).partitions(8).flags(&PATIENT_NODES).start().await;
    let client = cluster.patient_client().await;
    let bucket = client.bucket("b").unwrap();
    fill(&bucket, 0..2_100, "red", "all").await;
    let begin = |field| bucket.begin_index("rival", Source::of_fields([field]).unwrap());
    let (one, other, index) = tokio::join!(begin("a"), begin("b"), bucket.create_index("i", ["colour"]));
    assert_eq!(one.err().xor(other.err()).unwrap().code(), Some("index_exists"));
    assert!(index.unwrap().is_built() && bucket.indexes().await.unwrap().len() == 2);

    let pages: Vec<_> = bucket.query("i").equal("red").pages().try_collect().await.unwrap();
    assert!(pages.iter().all(|page| page.matches.len() <= 1_000));
    assert_eq!(numbers(bucket.query("i").equal("red").reverse()).await, Vec::from_iter((0..2_100).rev()));

    assert!(client.buckets_of(BucketType::OrderedStrict).await.unwrap().is_empty());
    let refused = client.ordered_strict("$catalog").unwrap().delete("indexes/default/b").await.unwrap_err();
    assert!(refused.to_string().contains("only nodes write"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_has_the_keys_and_siblings_that_a_link_brings_during_and_after_its_build_and_a_query_fails_over() {
    let throttled = [&PATIENT_NODES[..], &["--handoff-rate", "1"]].concat();
    let region = || Cluster::builder(1).partitions(8);
    let (mut eu, mut us) = tokio::join!(region().flags(&PATIENT_NODES).start(), region().flags(&throttled).start());
    stall_builds(&us).await;
    let [in_eu, in_us] = [eu.patient_client().await, us.patient_client().await].map(|it| it.bucket("carts").unwrap());
    fill(&in_eu, 0..5, "red", "all").await;
    link(&us, "eu", &eu).await;
    in_us.begin_index("i", Source::of_fields(["colour"]).unwrap()).await.unwrap();
    assert_eq!(in_us.query("i").await.unwrap_err().code(), Some(BUCKET_FILLING));
    link_with_own_settings(&eu, "us", &us).await;
    wait_for_links(&us, "the fill has ended", |link| link.link.filling.is_empty()).await;
    assert_eq!(in_us.query("i").await.unwrap_err().code(), Some("index_building"));

    us.kill(1);
    us.set_flags(&PATIENT_NODES);
    us.restart(1).await;
    in_us.wait_for_index("i", |_| ()).await.unwrap();
    fill(&in_eu, [3], "blue", "all").await;
    in_eu.delete("k0000").await.unwrap();
    tokio::join!(drained(&eu), drained(&us));
    assert_eq!(numbers(in_us.query("i")).await, [3, 1, 2, 3, 4], "each sibling has a term");
    assert_eq!(in_eu.query("i").await.unwrap_err().code(), Some("no_such_index"));

    in_eu.create_index("i", ["colour"]).await.unwrap();
    let cursor = in_eu.query("i").limit(2).await.unwrap().next;
    assert_eq!(numbers(in_us.query("i").after(cursor)).await, [2, 3, 4], "a cursor works in the other region");

    let builder = |region: &Cluster| Client::builder(region.addresses().to_vec()).network(region.network());
    let client = builder(&eu).failover(["carts"], [builder(&us)]).connect().await.unwrap();
    eu.kill_all();
    assert_eq!(numbers(client.bucket("carts").unwrap().query("i").equal("blue")).await, [3]);
}

/// Stalls all builds of a node whose rate is one byte per second. After its second step, a build waits for the bytes of the first.
async fn stall_builds(cluster: &Cluster) {
    let bucket = cluster.patient_client().await.bucket("ballast").unwrap();
    for key in ["a", "b"] {
        bucket.put(key, vec![7; 10_000]).await.unwrap();
    }
    bucket.begin_index("i", Source::of_fields(["n"]).unwrap()).await.unwrap();
    eventually("the build has read both keys", || async {
        let index = bucket.indexes().await.unwrap().remove(0);
        let has_read = index.status().builds.iter().any(|(_, build)| build.as_ref().is_some_and(|it| it.records == 2));
        if has_read { Ok(()) } else { Err(format!("{index:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make old-upgrades`"]
async fn riak_metadata_that_c5a66c9_has_stored_is_indexed_after_the_upgrade() {
    let Some(previous_release) = previous_release() else { return };
    let mut cluster = Cluster::builder(1).partitions(8).program(previous_release).start().await;
    cluster.http(1).send("PUT", "/buckets/b/keys/k0007", &[("X-Riak-Index-Age_int", "41")], "v").await.expect(204);
    let refused = cluster.patient_client().await.bucket("b").unwrap().begin_index("riak", Source::Riak).await;
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::Unsupported);
    cluster.set_build(None);
    cluster.stop(1);
    cluster.restart(1).await;
    let bucket = cluster.patient_client().await.bucket("b").unwrap();
    bucket.begin_index("riak", Source::Riak).await.unwrap();
    bucket.wait_for_index("riak", |_| ()).await.unwrap();
    assert_eq!(numbers(bucket.query("riak").equal("age_int").from(9)).await, [7]);
}
