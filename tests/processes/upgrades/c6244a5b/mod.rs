//! Upgrades from c6244a5b, the first release with ordered keys, indexes, transactions and tables.

#[path = "../../../fixtures/c6244a5b/client.rs"]
#[expect(dead_code, reason = "the tests call `run`, not `main`")]
mod program;
mod rolling;
mod signature;
pub mod stored;

use starling_tests::Cluster;

/// `rolling.rs` runs the program on nodes of its own release.
#[tokio::test(flavor = "multi_thread")]
async fn a_program_for_the_released_client_runs_with_todays_client() {
    let cluster = Cluster::builder(1).partitions(8).start().await;
    program::run(&cluster.patient_client().await).await.unwrap();
}
