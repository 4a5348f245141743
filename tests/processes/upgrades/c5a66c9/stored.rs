//! What the release has stored. `tests/fixtures/c5a66c9/make.sh` shows how.

use std::path::Path;
use std::time::Duration;

use starling_client::Client;
use starling_client::watch::Event;
use starling_tests::{Cluster, Starling, texts};

use super::program::{check_mergeable, check_regional};
use crate::regions::{drained, link};
use crate::upgrades::old_backup::copy_as_recent;

const CURSOR: &str = include_str!("../../../fixtures/c5a66c9/cursor.txt");
const TOKEN: &str = include_str!("../../../fixtures/c5a66c9/token.txt");

#[tokio::test(flavor = "multi_thread")]
async fn linked_regions_open_with_all_types_and_ship_what_they_had_not_shipped() {
    let (eu, us) = tokio::join!(open("eu", 2), open("us", 1));
    let (in_eu, in_us) = (eu.patient_client().await, us.patient_client().await);
    for (client, sum) in [(&in_eu, 11), (&in_us, 111)] {
        check_mergeable(client).await.unwrap();
        assert_eq!(client.counters("carts").unwrap().add("both", 1000).await.unwrap().value, Some(1000 + sum));
    }
    check_regional(&in_eu).await.unwrap();
    check_lock(&in_eu).await;

    for (region, name, other) in [(&eu, "us", &us), (&us, "eu", &eu)] {
        // The nodes have other ports than in the fixture.
        link(region, name, other).await;
        Starling::of(region).json(0, &["region", "resume", name]);
    }
    tokio::join!(drained(&eu), drained(&us));
    for client in [&in_eu, &in_us] {
        check_contents(client, &["dates", "eggs", "figs"], 2111).await;
    }
    for (region, index) in [(&eu, 1), (&eu, 2), (&us, 1)] {
        assert!(region.verify(index).await > 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cursor_continues_with_exactly_the_later_changes() {
    let eu = open("eu", 2).await;
    let carts = eu.patient_client().await.bucket("carts").unwrap();
    carts.put("gina", "grapes").await.unwrap();
    let mut watch = carts.watch().after(CURSOR.trim().to_owned().into()).wait(Duration::ZERO);
    let (mut changed, mut is_caught_up) = (Vec::new(), false);
    while !is_caught_up {
        let page = watch.page().await.unwrap();
        is_caught_up = page.is_caught_up;
        for event in page.events {
            let Event::Change(entry) = event else { panic!("{event:?}") };
            changed.push(entry.into_key());
        }
    }
    changed.sort();
    changed.dedup();
    assert_eq!(changed, ["erin", "gina"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_restores_with_all_types_and_its_cluster_continues_it() {
    let eu = open("eu", 2).await;
    let starling = Starling::of(&eu);
    let backup = starling.home().join("backup");
    copy_as_recent(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../fixtures/c5a66c9/backup"), &backup);
    let target = backup.to_str().unwrap();
    check_restore(target, &["dates"]).await;

    starling.json(0, &["backup", "create", target]);
    assert_eq!(backup.read_dir().unwrap().count(), 1, "the backup stays in its generation");
    check_restore(target, &["dates", "eggs"]).await;
}

/// The age of the fixture does not matter, because a node keeps its change log for some minutes after a start.
async fn open(region: &str, nodes: usize) -> Cluster {
    Cluster::builder(nodes).start_on_fixture(&format!("c5a66c9/{region}")).await
}

async fn check_lock(client: &Client) {
    let (locks, token) = (client.locks("carts").unwrap(), TOKEN.trim().parse::<u64>().unwrap());
    let acquire = || locks.try_acquire("nightly", "carol", Duration::from_secs(60));
    assert_eq!(acquire().await.unwrap_err().code(), Some("lock_held"));
    locks.renew("nightly", token).await.unwrap();
    locks.release("nightly", token).await.unwrap();
    assert!(acquire().await.unwrap() > token);
}

async fn check_restore(target: &str, later_values: &[&str]) {
    let cluster = Cluster::builder(1).partitions(8).start().await;
    let starling = Starling::of(&cluster);
    starling.json(0, &["backup", "verify", target]);
    starling.json(0, &["restore", target]);
    let client = cluster.patient_client().await;
    check_contents(&client, later_values, 11).await;
    check_regional(&client).await.unwrap();
}

/// `later_values` were written after the client program. Both regions have added to `sum`.
async fn check_contents(client: &Client, later_values: &[&str], sum: i64) {
    check_mergeable(client).await.unwrap();
    let carts = client.bucket("carts").unwrap();
    let later = carts.get_many(carts.keys().after("bob").await.unwrap().keys).await;
    assert_eq!(Vec::from_iter(later.into_iter().flat_map(|read| texts(&read.unwrap()))), later_values);
    assert_eq!(client.counters("carts").unwrap().get("both").await.unwrap().value, sum);
}
