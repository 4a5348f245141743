//! `starling-node probe`, the health check of the image.

use std::process::Command;

use starling_tests::{Cluster, eventually, program};

fn probe(address: &str) -> Result<(), String> {
    let output = Command::new(program("starling-node")).args(["probe", "--listen", address]).output().unwrap();
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

async fn wait_alive(cluster: &Cluster) {
    eventually("the probe succeeds", || async { probe(cluster.address(1)) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_probe_fails_for_a_node_that_hangs_or_is_dead() {
    let mut cluster = Cluster::start_uninitialised(1).await;
    wait_alive(&cluster).await;
    assert!(!cluster.log_of(1).contains("refused a connection"), "{}", cluster.log_of(1));
    cluster.pause(1);
    eventually("the probe finds a hang", || async {
        probe(cluster.address(1)).err().filter(|error| error.contains("does not answer")).ok_or("not yet".to_owned())
    })
    .await;
    cluster.kill(1);
    assert!(probe(cluster.address(1)).unwrap_err().contains("no node listens"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_probe_of_a_secure_node_needs_no_certificate() {
    let cluster = Cluster::builder(1).secure().start_uninitialised().await;
    wait_alive(&cluster).await;
    assert!(cluster.audit_lines(1).is_empty(), "{:?}", cluster.audit_lines(1));
}
