//! The rules for quorums change when the last member is upgraded, and change back at a downgrade.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use starling_checker::Assertion::{AcknowledgedWriteLost, ReplicasDiffer};
use starling_tests::{Cluster, Load, PATIENT_NODES, Recorder, Reply, Starling, eventually, previous_release, texts};

use super::program;
use crate::tables::{create_table, increment};

/// In a cluster of four or five, these two nodes are in different zones, and share partitions.
const TWO_PRIMARIES: [usize; 2] = [2, 3];
/// In a cluster of four, these two nodes are the zone z1.
const ZONE: [usize; 2] = [1, 4];
const LISTING: &str = "/v1/keys?bucket=carts";

#[tokio::test(flavor = "multi_thread")]
async fn fallbacks_count_until_the_last_member_is_upgraded_and_then_only_in_a_sloppy_bucket() {
    let Some(previous_release) = previous_release() else { return };
    let mut cluster = Cluster::builder(5).partitions(8).program(previous_release).start().await;
    let recorder = Recorder::default();
    program::run(&cluster.patient_client().await).await.unwrap();
    replace(&mut cluster, &[1, 2, 3, 4], None).await;
    make_sloppy(&cluster, "cache").await;
    let paths = [path_on_two_primaries(&cluster, "carts").await, path_on_two_primaries(&cluster, "cache").await];

    cluster.kill_noticed(&TWO_PRIMARIES).await;
    for through in [1, 5] {
        for path in &paths {
            cluster.http(through).put(path, "during the upgrade").await.expect(204);
        }
    }
    restart(&mut cluster, &TWO_PRIMARIES).await;

    replace_under_load(&mut cluster, &recorder, &[5], None).await;
    cluster.kill_noticed(&TWO_PRIMARIES).await;
    let [default, sloppy] = &paths;
    for through in [1, 5] {
        let refused = cluster.http(through).put(default, "afterwards").await.expect(503);
        assert_eq!(refused.header("X-Starling-Error"), "too_few_primaries");
        cluster.http(through).put(sloppy, "afterwards").await.expect(204);
    }
    restart(&mut cluster, &TWO_PRIMARIES).await;
    program::check(&cluster.patient_client().await).await.unwrap();
    recorder.judge(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_downgrade_needs_no_setting_keeps_all_data_and_brings_the_old_rules_back() {
    let Some(previous_release) = previous_release() else { return };
    let mut cluster = Cluster::builder(5).partitions(8).start().await;
    let recorder = Recorder::default();
    let client = cluster.patient_client().await;
    program::run(&client).await.unwrap();
    create_table(&client, "orders", &[("id", "S")]).await;
    crate::tables::call(&client, "UpdateItem", increment("orders", "a")).await;
    let own_id = [("Idempotency-Key", "order-17"), ("Content-Type", "application/json")];
    let increment_by_one = r#"{"increment":1}"#;
    cluster
        .http(1)
        .send("POST", "/types/counters/buckets/sales/datatypes/figs", &own_id, increment_by_one)
        .await
        .expect(204);
    make_sloppy(&cluster, "cache").await;
    let paths = [path_on_two_primaries(&cluster, "carts").await, path_on_two_primaries(&cluster, "cache").await];

    replace_under_load(&mut cluster, &recorder, &[2, 3, 5], Some(previous_release.clone())).await;
    cluster.kill_noticed(&TWO_PRIMARIES).await;
    for through in [1, 5] {
        for path in &paths {
            cluster.http(through).put(path, "during the downgrade").await.expect(204);
        }
    }
    restart(&mut cluster, &TWO_PRIMARIES).await;
    replace(&mut cluster, &[1, 4], Some(previous_release)).await;

    program::check(&client).await.unwrap();
    assert_eq!(crate::tables::count(&client, "orders", "a").await, 1);
    assert_eq!(client.counters("sales").unwrap().get("figs").await.unwrap().value, 1);
    recorder.judge(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
    for index in 1..=5 {
        cluster.verify(index).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_listing_calls_itself_complete_while_hints_from_before_the_upgrade_may_exist() {
    let Some(previous_release) = previous_release() else { return };
    let mut cluster = Cluster::builder(4).partitions(8).program(previous_release).start().await;
    cluster.kill_noticed(&TWO_PRIMARIES).await;
    cluster.http(1).put("/buckets/carts/keys/alice", "figs").await.expect(204);

    // Only z1 has the write. The other nodes have not seen its upgrade.
    replace(&mut cluster, &ZONE, None).await;
    cluster.kill_noticed(&ZONE[..1]).await;
    cluster.kill(ZONE[1]);
    restart(&mut cluster, &TWO_PRIMARIES).await;
    let listing = wait_for_listing(&cluster, 200).await;
    assert!(may_be_incomplete(&listing) && !listing.text().contains("alice"), "{}", listing.text());

    // All members are upgraded now. With long timeouts, z1 is killed before it announces that its old hints are gone.
    cluster.set_flags(&PATIENT_NODES);
    restart(&mut cluster, &ZONE).await;
    cluster.wait_hints_drained().await;
    cluster.kill_noticed(&ZONE).await;
    wait_for_listing(&cluster, 503).await;
    let allowed = cluster.http(2).get(&format!("{LISTING}&allow_incomplete=true")).await.expect(200);
    assert!(may_be_incomplete(&allowed), "{}", allowed.text());

    cluster.set_flags(&[]);
    restart(&mut cluster, &ZONE).await;
    let listing = wait_for_listing_without_zone(&mut cluster).await;
    assert!(!may_be_incomplete(&listing) && listing.text().contains("alice"), "{}", listing.text());
    let carts = cluster.patient_client().await.bucket("carts").unwrap();
    assert_eq!(texts(&carts.get("alice").await.unwrap()), ["figs"]);
}

/// Restarts these nodes in turn with another program.
async fn replace(cluster: &mut Cluster, nodes: &[usize], program: Option<PathBuf>) {
    cluster.set_build(program);
    for index in nodes {
        cluster.stop(*index);
        cluster.restart(*index).await;
    }
}

/// Like [`replace`], while clients read and write. The test fails if a request of the load fails.
async fn replace_under_load(cluster: &mut Cluster, recorder: &Recorder, nodes: &[usize], program: Option<PathBuf>) {
    let load = Load::on(cluster, recorder).await;
    cluster.set_build(program);
    for index in nodes {
        load.wait_for_rounds(30).await;
        cluster.stop(*index);
        load.wait_for_rounds(30).await;
        cluster.restart(*index).await;
    }
    load.wait_for_rounds(30).await;
    load.end().await;
}

async fn restart(cluster: &mut Cluster, nodes: &[usize]) {
    for index in nodes {
        cluster.restart(*index).await;
    }
}

/// Changes the setting through n1, and waits until all nodes have it.
async fn make_sloppy(cluster: &Cluster, bucket: &str) {
    Starling::of_node(cluster, 1).json(0, &["bucket", "set", bucket, "--sloppy", "on"]);
    for index in cluster.running() {
        eventually("the setting reaches the node", || async {
            let settings = cluster.control(index).await.unwrap().settings(Duration::from_secs(30)).await.unwrap();
            settings.of(&bucket.parse().unwrap()).pw.ok_or(format!("n{index} has {settings:?}"))
        })
        .await;
    }
}

/// The path of a key of which both [`TWO_PRIMARIES`] are primaries.
async fn path_on_two_primaries(cluster: &Cluster, bucket: &str) -> String {
    let client = cluster.client().await;
    let has_both =
        |key: &String| TWO_PRIMARIES.iter().all(|node| cluster.primaries(&client, bucket, key).contains(node));
    let key = (0..).map(|number| format!("k{number}")).find(has_both).unwrap();
    format!("/buckets/{bucket}/keys/{key}")
}

fn may_be_incomplete(listing: &Reply) -> bool {
    listing.json()["may_be_incomplete"] == true
}

/// Fails if a listing calls itself complete meanwhile.
async fn wait_for_listing(cluster: &Cluster, status: u16) -> Reply {
    eventually("the listing has the expected status", || async {
        let listing = cluster.http(2).get(LISTING).await;
        assert!(listing.status != 200 || may_be_incomplete(&listing), "{}", listing.text());
        if listing.status == status { Ok(listing) } else { Err(listing.text()) }
    })
    .await
}

/// Only a listing without z1 shows that the upgrade has ended. Between the attempts, z1 needs time to gossip.
async fn wait_for_listing_without_zone(cluster: &mut Cluster) -> Reply {
    let deadline = Instant::now() + Duration::from_secs(120);
    loop {
        tokio::time::sleep(Duration::from_secs(5)).await;
        for index in ZONE {
            cluster.pause(index);
        }
        let listing = cluster.http(2).get(LISTING).await;
        for index in ZONE {
            cluster.resume(index);
        }
        if listing.status == 200 {
            return listing;
        }
        assert!(Instant::now() < deadline, "the upgrade does not end: {}", listing.text());
    }
}
