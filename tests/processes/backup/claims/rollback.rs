//! The cluster goes back to a copy of its data directory between two points.

use serde_json::json;
use starling_tests::copy_directory;

use super::last_point;
use crate::backup::{Target, contents, run, single_node};
use crate::disk_failures::restore_directory;

#[tokio::test(flavor = "multi_thread")]
async fn the_point_after_a_rollback_has_no_undone_keys_or_buckets() {
    let (mut cluster, starling, _) = single_node().await;
    let (target, copy) = (Target::new(&starling, "backups"), starling.home().join("copy"));
    run(&starling, "put carts old 1");
    target.create(&[]);
    cluster.stop(1);
    copy_directory(&cluster.data_dir(1), &copy);
    cluster.restart(1).await;
    for bucket in ["carts", "gone", "reborn"] {
        run(&starling, &format!("put {bucket} undone 1"));
    }
    target.create(&[]);
    cluster.stop(1);
    restore_directory(&cluster, 1, &copy);
    cluster.restart(1).await;
    for line in ["put carts new 1", "put carts newer 1", "put reborn new 1"] {
        run(&starling, line);
    }

    assert_eq!(last_point(&target, 0, &[])["rescanned"], json!(["carts", "reborn"]));
    assert_eq!(target.restore(&["--replace"])["buckets"], json!(["carts", "reborn"]));
    let client = cluster.patient_client().await;
    assert_eq!(contents(&client, "carts").await, ["new=1", "newer=1", "old=1"]);
    assert_eq!(contents(&client, "reborn").await, ["new=1"]);
}
