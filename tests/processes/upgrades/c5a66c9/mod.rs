//! Upgrades from c5a66c9, the first release with bucket types, the feed, backups and regions.

mod extended_ttl;
#[path = "../../../fixtures/c5a66c9/client.rs"]
#[expect(dead_code, reason = "the tests call `run`, not `main`")]
mod program;
mod rolling;
mod stored;
mod transactions;

use starling_tests::{Cluster, previous_release};

#[tokio::test(flavor = "multi_thread")]
async fn a_program_for_the_released_client_runs_with_todays_client_on_nodes_of_both_builds() {
    let builders = previous_release().map(|node| Cluster::builder(1).program(node)).into_iter();
    for builder in builders.chain([Cluster::builder(1)]) {
        let cluster = builder.partitions(8).start().await;
        program::run(&cluster.patient_client().await, cluster.address(1)).await.unwrap();
    }
}
