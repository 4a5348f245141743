//! A coordinator replicates a write while its own sync is still running, and may die before that sync ends.

use std::time::Duration;

use starling_client::ControlClient;
use starling_core::ids::RequestId;
use starling_proto::control::InjectedFaults;
use starling_proto::data::PutRequest;
use starling_tests::{Cluster, eventually, level, put_request, texts};

#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_that_is_killed_during_its_sync_keeps_its_directory_and_mints_no_dot_twice() {
    let mut cluster = Cluster::start_with_flags(3, &["--chaos"]).await;
    let directory = cluster.status(1).await.unwrap().run.directory;
    // After the restart, `alice` gets a new write before the lost write comes back from a peer, and `bob` gets a new
    // write afterwards.
    for (key, is_written_first) in [("alice", true), ("bob", false)] {
        let put =
            |value, request| PutRequest { w: level("all"), ..put_request("carts", key, value, RequestId(request)) };
        write(&cluster, put("apples", 1)).await;
        let hangs = InjectedFaults { slow_disk: Duration::from_secs(60), ..InjectedFaults::default() };
        let control = ControlClient::connect(cluster.address(1)).await.unwrap();
        control.inject_faults(Some(hangs), Duration::from_secs(30)).await.unwrap();
        let (coordinator, lost) = (cluster.direct(1).await, put("lost", 2));
        let writing = tokio::spawn(async move { coordinator.try_put(lost).await });
        wait_for(&cluster, key, &["apples", "lost"]).await;
        cluster.kill(1);
        drop(writing.await);
        cluster.restart(1).await;
        if !is_written_first {
            // Retrying the lost write sends the whole object to all replicas.
            eventually("the lost write returns", || try_write(&cluster, 2, put("lost", 2))).await;
        }
        write(&cluster, put("pears", 3)).await;
        wait_for(&cluster, key, &["apples", "lost", "pears"]).await;
    }
    assert_eq!(cluster.status(1).await.unwrap().run.directory, directory);
    cluster.verify(1).await;
}

async fn write(cluster: &Cluster, put: PutRequest) {
    eventually("the first node coordinates a write", || try_write(cluster, 1, put.clone())).await;
}

async fn try_write(cluster: &Cluster, node: usize, put: PutRequest) -> Result<(), String> {
    let answer = cluster.try_direct(node).await?.try_put(put).await.map_err(|error| error.to_string())?;
    answer.map(drop).map_err(|error| error.to_string())
}

async fn wait_for(cluster: &Cluster, key: &'static str, expected: &[&str]) {
    let carts = cluster.client().await.bucket("carts").unwrap();
    let has_all = async || {
        let mut values = texts(&carts.get(key).r(level("all")).await.map_err(|error| error.to_string())?);
        values.sort();
        if values == expected { Ok(()) } else { Err(format!("{values:?}")) }
    };
    eventually("a read returns all values", has_all).await;
}
