//! Neither a drain nor the readiness probe lets an operator take a second primary of a partition.

use serde_json::json;
use starling_tests::{Cluster, Starling, list, text};

use crate::health::wait_ready;

fn drain(starling: &Starling, node: &str, code: i32) -> serde_json::Value {
    let timeout = if code == 0 { "60s" } else { "1s" };
    starling.json(code, &["node", "drain", node, "--timeout", timeout])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_not_safe_to_stop_while_another_primary_of_its_partitions_is_drained_or_down() {
    let mut cluster = Cluster::builder(4).partitions(8).start().await;
    let starling = Starling::of_node(&cluster, 3);
    drain(&starling, "n1", 0);
    assert_eq!(drain(&starling, "n2", 1)["waits_for"], json!(["n1"]));
    starling.json(0, &["node", "drain", "n2", "--undo"]);

    cluster.stop(1);
    assert_eq!(drain(&starling, "n2", 1)["waits_for"], json!(["n1"]));
    starling.json(0, &["node", "drain", "n2", "--undo"]);
    // n4 is in the zone of n1, so they share no partition.
    drain(&starling, "n4", 0);
    starling.json(0, &["node", "drain", "n4", "--undo"]);

    cluster.restart(1).await;
    drain(&starling, "n2", 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_not_ready_until_it_is_rebuilt_and_doctor_reports_the_outage() {
    let mut cluster = Cluster::builder(5).partitions(8).start().await;
    let starling = Starling::of_node(&cluster, 1);
    // The rebuild of n3 cannot end without n2.
    cluster.kill_noticed(&[2, 3]).await;
    cluster.wipe(3);
    cluster.launch(3);
    cluster.wait_serving(3).await;
    cluster.http(3).get("/readyz").await.expect_saying(503, "[-] member: it still rebuilds");
    assert_eq!(drain(&starling, "n5", 1)["waits_for"], json!(["n3"]));
    starling.json(0, &["node", "drain", "n5", "--undo"]);

    let report = starling.json(1, &["doctor"]);
    let outage = list(&report["findings"]).iter().find(|finding| finding["check"] == "quorums");
    assert!(outage.is_some_and(|outage| text(&outage["finding"]).contains("default requests fail now")), "{report}");

    cluster.restart(2).await;
    cluster.wait_rebuilt(3).await;
    wait_ready(cluster.http(3)).await;
}
