//! Upgrades from c5a66c9, the first release with bucket types, the feed, backups and regions.

#[path = "../../../fixtures/c5a66c9/client.rs"]
#[expect(dead_code, reason = "the tests call `run`, not `main`")]
pub(super) mod program;
mod stored;

use starling_tests::{Builder, Cluster, previous_release};

#[tokio::test(flavor = "multi_thread")]
async fn a_program_for_the_released_client_runs_with_todays_client() {
    run_program(Cluster::builder(1)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make old-upgrades`"]
async fn a_program_for_the_released_client_runs_with_todays_client_on_the_released_nodes() {
    let Some(node) = previous_release() else { return };
    run_program(Cluster::builder(1).program(node)).await;
}

async fn run_program(builder: Builder) {
    let cluster = builder.partitions(8).start().await;
    program::run(&cluster.patient_client().await, cluster.address(1)).await.unwrap();
}
