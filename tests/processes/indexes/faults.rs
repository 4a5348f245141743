//! Queries and builds while nodes are down, frozen or behind.

use starling_client::ErrorKind;
use starling_client::index::Source;
use starling_core::change::Change;
use starling_core::name::ObjectKey;
use starling_tests::{Cluster, eventually, previous_release};

use super::*;

async fn wait_built_everywhere(bucket: &Bucket) {
    eventually("every member has built the index", || async {
        let index = bucket.wait_for_index("i", |_| ()).await.unwrap();
        if index.status().builds.iter().all(|(_, build)| build.is_some()) { Ok(()) } else { Err(format!("{index:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_has_missed_changes_of_terms_adds_no_result_and_hides_none() {
    let slow_repairs = ["--handoff-rate", "1", "--anti-entropy-interval", "1day"];
    let mut cluster = Cluster::builder(3).partitions(8).flags(&slow_repairs).start().await;
    let client = cluster.patient_client().await;
    let both = [client.bucket("b").unwrap(), client.strict("b").unwrap()];
    both[0].ensure_overwriting(None).await.unwrap();
    for bucket in &both {
        bucket.create_index("i", ["colour", "n"]).await.unwrap();
        wait_built_everywhere(bucket).await;
        fill(bucket, 0..30, "red", "all").await;
    }
    cluster.pause(3);
    // One of these coordinators asks the frozen node first.
    for index in [1, 2] {
        assert_eq!(cluster.http(index).get("/v1/query?bucket=b&index=i&limit=3").await.expect(200).json()["count"], 3);
    }
    cluster.kill(3);
    cluster.wait_noticed_dead(3).await;
    for bucket in &both {
        fill(bucket, 0..24, "blue", "quorum").await;
        bucket.delete("k0024").await.unwrap();
    }
    cluster.restart(3).await;
    cluster.kill(1);
    for bucket in &both {
        assert_eq!(numbers(bucket.query("i").equal("red").limit(3)).await, [25, 26, 27]);
        assert_eq!(numbers(bucket.query("i").equal("blue").reverse()).await, Vec::from_iter((0..24).rev()));
    }
    cluster.kill(2);
    assert_eq!(both[0].query("i").await.unwrap_err().kind(), ErrorKind::Unavailable);
    cluster.http(3).get("/v1/indexes?bucket=b").await.expect_saying(503, "the index definitions need 2");
}

/// n3 is the only running node with the keys, so a quorum read of n1 and n2 finds nothing.
#[tokio::test(flavor = "multi_thread")]
async fn a_query_finds_the_keys_that_only_one_running_node_has() {
    let mut cluster = Cluster::builder(4).partitions(8).start().await;
    let bucket = cluster.patient_client().await.bucket("b").unwrap();
    bucket.create_index("i", ["n"]).await.unwrap();
    wait_built_everywhere(&bucket).await;
    cluster.set_flags(&["--handoff-rate", "1", "--anti-entropy-interval", "1day"]);
    cluster.kill_all();
    cluster.restart_all().await;
    for index in [1, 2] {
        cluster.kill(index);
        cluster.wait_noticed_dead(index).await;
    }
    fill(&bucket, 0..40, "red", "0").await;
    cluster.kill(4);
    cluster.wait_noticed_dead(4).await;
    for index in [1, 2] {
        cluster.restart(index).await;
    }
    // A query repairs what it reads, so each key is asked for once.
    for number in 0..40 {
        let route = format!("/v1/query?bucket=b&index=i&equal=%5B{number}%5D");
        let count = eventually("a query is complete", || async {
            let page = cluster.http(1 + number % 2).get(&route).await.text();
            let count = serde_json::from_str::<serde_json::Value>(&page).ok().and_then(|json| json["count"].as_u64());
            count.filter(|_| !page.contains("may_be_incomplete")).ok_or(page)
        })
        .await;
        assert_eq!(count, 1, "key {number}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_build_survives_crashes_a_lost_disk_and_a_ring_change_and_an_absent_node_learns_a_new_definition() {
    let mut cluster = Cluster::builder(4).partitions(8).flags(&["--handoff-rate", "1"]).start().await;
    let bucket = cluster.patient_client().await.bucket("b").unwrap();
    fill(&bucket, 0..300, "red", "all").await;
    assert!(bucket.begin_index("i", Source::of_fields(["colour"]).unwrap()).await.unwrap());
    let refused = bucket.query("i").await.unwrap_err();
    assert_eq!((refused.kind(), refused.code()), (ErrorKind::Unavailable, Some("index_building")));
    let over_http = cluster.http(1).get("/v1/query?bucket=b&index=i").await.expect(503);
    assert_eq!(over_http.header("X-Starling-Error"), "index_building");
    fill(&bucket, 300..310, "red", "all").await;

    cluster.kill_all();
    cluster.wipe(2);
    // n1 keeps its rate limit, at which its build would take hours.
    cluster.launch(1);
    cluster.set_flags(&[]);
    (2..=4).for_each(|index| cluster.launch(index));
    cluster.wait_rebuilt(2).await;
    let version = cluster.change(1, vec![Change::Leave(Cluster::name(4))]).await;
    assert_eq!(cluster.http(1).metric("starling_index_builds").await as u64, 1);
    // The ring change shares the rate limit, so n1 resumes both the build and the change without the limit.
    cluster.kill(1);
    cluster.launch(1);
    cluster.wait_settled(1, version).await;
    cluster.mark_left(4);
    cluster.wait_rebuilt(1).await;
    let bucket = cluster.patient_client().await.bucket("b").unwrap();
    wait_built_everywhere(&bucket).await;
    cluster.kill(3);
    assert_eq!(numbers(bucket.query("i").equal("red")).await, Vec::from_iter(0..310));

    bucket.drop_index("i").await.unwrap();
    bucket.create_index("i", ["n"]).await.unwrap();
    cluster.restart(3).await;
    cluster.kill(1);
    // A query sends no definitions, so n3 has to fetch them.
    eventually("n3 has built the new index", || async {
        bucket.query("i").limit(1).await.map_err(|it| it.to_string())
    })
    .await;
    assert_eq!(numbers(bucket.query("i").from(9).through(11)).await, [9, 10, 11]);
    assert!(numbers(bucket.query("i").equal("red")).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_of_one_group_needs_only_its_replicas_and_finds_keys_that_only_a_fallback_has() {
    let slow_repairs = ["--handoff-rate", "1", "--anti-entropy-interval", "1day"];
    let mut cluster = Cluster::builder(5).partitions(16).flags(&slow_repairs).start().await;
    let client = cluster.patient_client().await;
    let bucket = client.ordered("b").unwrap();
    bucket.create_index("i", ["$group", "n"]).await.unwrap();
    wait_built_everywhere(&bucket).await;
    let nodes = client.layout().primaries_of(&ObjectKey::new(bucket.name().clone(), "g/").unwrap());
    let primaries = [0, 1, 2].map(|rank| cluster.index_of(&client, nodes[rank]));
    let unrelated = (1..=5).find(|index| !primaries.contains(index)).unwrap();
    let absent = [primaries[1], primaries[2], unrelated];
    absent.into_iter().for_each(|index| cluster.kill(index));
    for index in absent {
        cluster.wait_noticed_dead(index).await;
    }
    for n in 0..20 {
        bucket.put(format!("g/{n}"), format!(r#"{{"n":{n}}}"#)).sloppy().await.unwrap();
    }
    cluster.restart(primaries[1]).await;
    cluster.restart(primaries[2]).await;
    cluster.kill(primaries[0]);
    assert_eq!(bucket.query("i").equal("g").from(5).count().await.unwrap().found, 15);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make old-upgrades`"]
async fn a_node_copies_indexed_strict_keys_from_members_of_c6244a5b() {
    let Some(previous_release) = previous_release() else { return };
    let mut cluster = Cluster::builder(4).members(3).partitions(8).program(previous_release).start().await;
    cluster.set_build(None);
    cluster.stop(4);
    cluster.launch(4);
    let bucket = cluster.patient_client().await.strict("b").unwrap();
    fill(&bucket, 0..12, "red", "all").await;
    bucket.create_index("i", ["colour"]).await.unwrap();
    eventually("n4 answers", || cluster.status(4)).await;
    cluster.wait_noticed_alive(4).await;
    let joined = cluster.change(1, vec![Change::Join { name: Cluster::name(4), weight: 1 }]).await;
    cluster.wait_settled(1, joined).await;
    cluster.mark_joined(4);
    // Only a node that knows the index asks for retained entries, so n4 has to copy again.
    wait_built_everywhere(&bucket).await;
    let weighed = cluster.change(1, vec![Change::Weigh { name: Cluster::name(4), weight: 3 }]).await;
    cluster.wait_settled(1, weighed).await;
    assert_eq!(numbers(bucket.query("i").equal("red")).await, Vec::from_iter(0..12));
}
