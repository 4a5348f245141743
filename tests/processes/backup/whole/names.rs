//! Another cluster gets the names of the restored transactions, or the restore is refused.

use std::env;
use std::path::Path;
use std::time::Duration;

use starling_tests::{Cluster, Starling, copy_directory, previous_release, text};

use super::splits::balance;
use crate::backup::{Target, counts, run, single_node};

const DELIVERY: [&str; 7] = ["transact", "--name", "delivery", "--add", "stock", "figs", "5"];
const LATER_DELIVERY: [&str; 7] = ["transact", "--name", "later", "--add", "stock", "figs", "5"];
const FAILED_SALE: [&str; 9] = ["transact", "--name", "sale", "--add", "stock", "figs", "-7", "--min", "0"];

/// If this test fails, change the code, not the fixture.
#[tokio::test(flavor = "multi_thread")]
async fn the_golden_names_of_transactions_are_restored() {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fixtures/backup-names");
    if env::var_os("UPDATE_GOLDEN").is_some() && !fixture.exists() {
        write_fixture(&fixture).await;
    }
    let (_cluster, starling, _) = single_node().await;
    let target = Target::new(&starling, "backups");
    copy_directory(&fixture, target.path.as_ref());
    assert_eq!(target.generations(0, "verify", &[])[0]["whole_points"], 2);
    target.restore(&[]);
    for delivery in [DELIVERY, LATER_DELIVERY] {
        assert!(text(&starling.error(4, &delivery)["message"]).contains("before a restore"));
    }
    assert!(text(&starling.error(6, &FAILED_SALE)["message"]).contains("out of bounds"));
    assert_eq!(balance(&starling, "stock", "figs"), "10");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_of_the_previous_release_neither_gives_nor_takes_names_unnoticed() {
    let Some(previous_release) = previous_release() else { return };
    let old_cluster = Cluster::builder(1).partitions(8).program(previous_release).start().await;
    let old = Starling::of(&old_cluster);
    let (_new_cluster, new, _) = single_node().await;
    old.json(0, &DELIVERY);
    let of_old = Target::new(&old, "backups");
    of_old.create(&[]);
    let into_new = Target { starling: &new, path: of_old.path.clone() };
    assert!(into_new.refusal(&[]).contains("lacks the names of transactions"));
    assert_eq!(counts(&into_new.restore(&["--allow-missing-names"])), "1 created");
    assert_eq!(counts(&of_old.restore(&[])), "1 unchanged", "the cluster that was backed up has the names");

    run(&new, "transact --name sale --add stock figs -1");
    let of_new = Target::new(&new, "backups");
    of_new.create(&[]);
    let into_old = Target { starling: &old, path: of_new.path.clone() };
    assert!(into_old.refusal(&["--replace"]).contains("upgrade the nodes"));
    assert_eq!(counts(&into_old.restore(&["--replace", "--allow-missing-names"])), "1 changed");
}

/// The first point scans the names, and the second point reads their feed. The node's clock is a century ahead, so that
/// the names are still in use whenever the test runs.
async fn write_fixture(fixture: &Path) {
    let cluster = Cluster::builder(1).partitions(8).flags(&["--chaos"]).start().await;
    let _ahead = cluster.set_clock_ahead(1, Duration::from_hours(100 * 365 * 24)).await;
    let starling = Starling::of(&cluster);
    let target = Target::new(&starling, "backups");
    starling.error(6, &FAILED_SALE);
    for delivery in [DELIVERY, LATER_DELIVERY] {
        starling.json(0, &delivery);
        target.create(&[]);
    }
    copy_directory(target.path.as_ref(), fixture);
}
