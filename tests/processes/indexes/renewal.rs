//! A node renews the index entries that another release has stored.

use starling_client::Client;
use starling_client::index::Source;
use starling_core::index::MAX_UNINDEXED;
use starling_core::metadata::Metadata;
use starling_tests::{Cluster, Starling, eventually, level, previous_release, short_or_soak};

use super::numbers;
use super::unindexed::write_articles;

/// Each value has a term on which the releases differ, in each of two indexes.
async fn write(client: &Client, numbers: std::ops::Range<u64>) {
    let place = Metadata::new([("index-place_bin", "47.37,8.54")]).unwrap();
    for bucket in [client.bucket("shops").unwrap(), client.strict("shops").unwrap()] {
        let puts =
            bucket.put_many(numbers.clone().map(|number| (format!("k{number}"), r#"{"rating":NaN,"city":"Bern"}"#)));
        puts.each(|put| put.metadata(place.clone())).await.into_iter().for_each(|put| drop(put.unwrap()));
    }
}

async fn wait_for_renewal(cluster: &Cluster, node: usize) {
    // The log spans restarts, and the metric is 0 before the renewal begins.
    let is_renewed = || async {
        let log = cluster.log_of(node);
        let this_run = log.rsplit("--- starling local").next().unwrap();
        if this_run.contains("renewed the index entries") { Ok(()) } else { Err(this_run.to_owned()) }
    };
    eventually("the entries are renewed", is_renewed).await;
}

async fn check_renewed(cluster: &Cluster, keys: u64) {
    wait_for_renewal(cluster, 1).await;
    let client = cluster.patient_client().await;
    for bucket in [client.bucket("shops").unwrap(), client.strict("shops").unwrap()] {
        let place = |term| bucket.query("riak").equal("place_bin").equal(term);
        for (query, expected) in
            [(place("47.37,8.54"), keys), (place("8.54"), 0), (bucket.query("by-city").equal("Bern"), keys)]
        {
            assert_eq!(query.count().await.unwrap().found, expected);
        }
    }
    // This fails for a stale or a missing entry.
    Starling::of(cluster).json(0, &["node", "verify", "n1"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make old-upgrades`"]
async fn the_entries_of_c6244a5b_are_renewed_after_a_kill_and_after_a_downgrade() {
    let Some(previous_release) = previous_release() else { return };
    let mut cluster = Cluster::start_build(1, previous_release.clone()).await;
    let (client, keys) = (cluster.patient_client().await, short_or_soak(1_500, 150_000));
    write(&client, 0..keys).await;
    for bucket in [client.bucket("shops").unwrap(), client.strict("shops").unwrap()] {
        bucket.begin_index("riak", Source::Riak).await.unwrap();
        bucket.wait_for_index("riak", |_| ()).await.unwrap();
        bucket.create_index("by-city", ["city"]).await.unwrap();
        assert_eq!(bucket.query("by-city").equal("Bern").count().await.unwrap().found, 0);
    }
    let restart = async |cluster: &mut Cluster, build, flags: &[&str]| {
        cluster.stop(1);
        match build {
            Some(build) => cluster.set_build(Some(build)),
            None => cluster.set_flags(flags),
        }
        cluster.restart(1).await;
    };
    // At this rate, the renewal cannot end before the kill.
    restart(&mut cluster, None, &["--allow-downgrade", "on", "--handoff-rate", "1KiB"]).await;
    let shops = cluster.patient_client().await.bucket("shops").unwrap();
    shops.delete("k0").w(level("all")).await.unwrap();
    shops.wait_for_index("by-city", |_| ()).await.unwrap();
    shops.query("by-city").equal("Bern").await.expect("the index answers during the renewal");
    write(&cluster.patient_client().await, 0..1).await;
    cluster.kill(1);
    cluster.set_flags(&["--allow-downgrade", "on"]);
    cluster.restart(1).await;
    check_renewed(&cluster, keys).await;

    restart(&mut cluster, Some(previous_release), &[]).await;
    write(&cluster.patient_client().await, keys..keys + 1).await;
    restart(&mut cluster, None, &[]).await;
    check_renewed(&cluster, keys + 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_upgrade_finds_the_values_that_0_1_5_has_left_out_and_a_downgrade_removes_their_markers() {
    let Some(previous_release) = previous_release() else { return };
    let mut cluster = Cluster::start_build(3, previous_release.clone()).await;
    let client = cluster.patient_client().await;
    let buckets = [client.bucket("articles").unwrap(), client.strict("articles").unwrap()];
    for bucket in &buckets {
        bucket.create_index("by-tag", ["tags"]).await.unwrap();
        write_articles(bucket).await;
        assert_eq!(numbers(bucket.query("by-tag").equal("recalled")).await, [0, 4]);
    }
    let restart = async |cluster: &mut Cluster, node: usize| {
        cluster.stop(node);
        cluster.restart(node).await;
        wait_for_renewal(cluster, node).await;
        for bucket in &buckets {
            let found = numbers(bucket.query("by-tag").limit(5)).await;
            assert!(found.contains(&0) && found.contains(&4), "{found:?}");
        }
        Starling::of(cluster).json(0, &["node", "verify", &format!("n{node}")]);
    };
    cluster.set_flags(&["--allow-downgrade", "on"]);
    for node in 1..=3 {
        restart(&mut cluster, node).await;
    }
    for bucket in &buckets {
        assert_eq!(numbers(bucket.query("by-tag").equal("recalled")).await, [0, 1, 2, 3, 4]);
    }
    cluster.set_build(Some(previous_release));
    restart(&mut cluster, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_find_the_values_that_0_1_5_has_left_out_long_before_the_renewal_ends() {
    let Some(previous_release) = previous_release() else { return };
    let mut cluster = Cluster::start_build(1, previous_release).await;
    let client = cluster.patient_client().await;
    let buckets = |client: &Client| [client.bucket("articles").unwrap(), client.strict("sparse").unwrap()];
    let [articles, sparse] = buckets(&client);
    for bucket in [&articles, &sparse] {
        bucket.create_index("by-tag", ["tags"]).await.unwrap();
        write_articles(bucket).await;
    }
    let without_tags = (0..=MAX_UNINDEXED).map(|number| (format!("other{number}"), "{}"));
    sparse.put_many(without_tags).await.into_result().unwrap();

    // At this rate, the renewal cannot end during the test.
    cluster.stop(1);
    cluster.set_flags(&["--handoff-rate", "1"]);
    cluster.restart(1).await;
    let [articles, sparse] = buckets(&cluster.patient_client().await);
    assert_eq!(numbers(articles.query("by-tag").equal("recalled")).await, [0, 1, 2, 3, 4]);
    sparse.wait_for_index("by-tag", |_| ()).await.unwrap();
    assert_eq!(numbers(sparse.query("by-tag").equal("recalled")).await, [0, 1, 2, 3, 4]);
    assert!(!cluster.log_of(1).contains("renewed the index entries"));
}
