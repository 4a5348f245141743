//! A stretched cluster in the middle of an upgrade.

use starling_core::change::Change;
use starling_tests::{Cluster, previous_release, texts};

use super::until_doctor_says;

/// Only n1 is upgraded, so it has to fetch each new ring from a distant peer that lacks the call `layout_log`.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make old-upgrades`"]
async fn a_node_follows_a_ring_change_of_distant_nodes_of_c6244a5b() {
    let Some(previous_release) = previous_release() else { return };
    let mut cluster = Cluster::builder(3).program(previous_release).start().await;
    cluster.set_flags(&["--chaos", "--chaos-round-trip", "80ms"]);
    cluster.stop(1);
    cluster.restart(1).await;
    until_doctor_says(&cluster, 1, "the round trips between the zones").await;
    let carts = cluster.patient_client().await.bucket("carts").unwrap();
    carts.put("alice", "apples").await.unwrap();

    cluster.pause(1);
    let version = cluster.change(2, vec![Change::Weigh { name: Cluster::name(3), weight: 2 }]).await;
    cluster.resume(1);
    cluster.wait_settled(1, version).await;
    assert_eq!(texts(&carts.get("alice").await.unwrap()), ["apples"]);
}
