//! Upgrades from the first release, and rolling restarts.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use starling_checker::Assertion::{AcknowledgedWriteLost, ReplicasDiffer};
use starling_core::ids::RequestId;
use starling_proto::RpcError;
use starling_proto::data::{GetReply, GetRequest, PutReply, PutRequest, RequestError};
use starling_tests::{
    Cluster, DirectClient, Load, Recorder, Starling, eventually, first_release, level, list, put_request, texts,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_upgrade_from_the_first_release_fails_no_request() {
    let Some(first_release) = first_release() else { return };
    let cluster = Cluster::start_build(5, first_release).await;
    replace_builds(cluster, None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_downgrade_to_the_first_release_fails_no_request() {
    let Some(first_release) = first_release() else { return };
    let cluster = Cluster::start(5).await;
    replace_builds(cluster, Some(first_release)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_release_opens_the_directory_of_a_killed_node_only_after_a_clean_stop() {
    let Some(first_release) = first_release() else { return };
    let mut cluster = Cluster::start(1).await;
    cluster.client().await.bucket("carts").unwrap().put("alice", "apples").await.unwrap();
    cluster.kill(1);
    let mut older = std::process::Command::new(&first_release);
    older.args(["--name", "n1", "--listen", cluster.address(1), "--data-dir"]).arg(cluster.data_dir(1));
    let refused = older.output().unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("newer than this build"), "{refused:?}");
    cluster.restart(1).await;
    cluster.stop(1);
    cluster.set_build(Some(first_release));
    cluster.restart(1).await;
    assert!(cluster.verify(1).await > 0);
}

/// Restarts each node with another program while clients read and write.
async fn replace_builds(mut cluster: Cluster, program: Option<PathBuf>) {
    let recorder = Recorder::default();
    let load = Load::on(&cluster, &recorder).await;
    load.wait_for_rounds(100).await;
    cluster.set_build(program);
    for index in 1..=5 {
        cluster.stop(index);
        load.wait_for_rounds(50).await;
        cluster.restart(index).await;
        load.wait_for_rounds(50).await;
        check_mixed_builds(&cluster, index).await;
    }
    load.end().await;
    recorder.judge(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
    for index in 1..=5 {
        cluster.verify(index).await;
    }
}

/// `first_release/README.txt` lists the commands that wrote the directories.
#[tokio::test(flavor = "multi_thread")]
async fn directories_of_the_first_release_open_with_all_their_data() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fixtures/227e1fb");
    let cluster = Cluster::start_on_copy_of(&folder, 4).await;
    let client = cluster.client().await;
    let read = async |bucket: &str, key: String| {
        let bucket = client.bucket(bucket).unwrap();
        let mut values = texts(&bucket.get(key).r(level("all")).await.unwrap());
        values.sort();
        values
    };
    // Node 4 was down when these were written, and gets them from the nodes that hold hints for it.
    for number in 1..=8 {
        assert_eq!(read("carts", format!("dave {number}")).await, [format!("{number} dates")]);
    }
    assert_eq!(read("carts", "alice".into()).await, ["2 apples"]);
    assert_eq!(read("carts", "bob".into()).await, ["beans", "broccoli"]);
    assert!(read("carts", "carol".into()).await.is_empty());
    assert_eq!(read("carts", "k".repeat(1500)).await, ["a long key"]);
    assert_eq!(read("profiles", "alice".into()).await, ["user 18"]);
    assert_eq!(read("cache", "page".into()).await, ["<p>hello</p>"]);
    assert_eq!(read("sessions", "alice".into()).await, ["logged in"]);
    assert_eq!(read("telemetry", "sensor-1".into()).await, ["21.5"]);
    let settings = Starling::of(&cluster).json(0, &["bucket", "show", "telemetry"]).to_string();
    assert!(settings.contains("3110400000000"), "the bucket keeps its time to live: {settings}");
    eventually("all hints are delivered", || cluster.hints_are_delivered()).await;
    for index in 1..=4 {
        cluster.verify(index).await;
    }
}

/// These clients use no library. They send each request to one node, and once more to the next if it fails.
#[tokio::test(flavor = "multi_thread")]
async fn during_a_rolling_restart_one_retry_is_enough() {
    let mut cluster = Cluster::start(5).await;
    let addresses: Arc<[String]> = cluster.addresses().into();
    let (rounds, stop) = (Arc::<AtomicUsize>::default(), Arc::<AtomicBool>::default());
    let client = |number: usize| {
        let (addresses, rounds, stop) = (Arc::clone(&addresses), Arc::clone(&rounds), Arc::clone(&stop));
        tokio::spawn(async move {
            let mut round = 0;
            while !stop.load(Ordering::Relaxed) {
                let (key, request) = (format!("{number}/{round}"), RequestId((number * 1_000_000 + round) as u128));
                let put = put_request("carts", &key, &key, request);
                let get = GetRequest { r: level("quorum"), ..GetRequest::new(put.key.clone()) };
                let put = PutRequest { w: level("quorum"), ..put };
                let nodes = [number + round, number + round + 1].map(|turn| addresses[turn % addresses.len()].as_str());
                with_one_retry(nodes, |node| put_at(node, put.clone())).await;
                let got = with_one_retry(nodes, |node| get_at(node, get.clone())).await;
                let values: Vec<&[u8]> = got.siblings.iter().map(|sibling| sibling.value.as_ref()).collect();
                assert_eq!(values, [key.as_bytes()]);
                round += 1;
                rounds.fetch_add(1, Ordering::Relaxed);
            }
            round
        })
    };
    let clients: Vec<_> = (0..4).map(client).collect();
    let wait_for_rounds = async |least: usize| {
        let before = rounds.load(Ordering::Relaxed);
        let clients_continue = async || {
            let done = rounds.load(Ordering::Relaxed) - before;
            if done >= least { Ok(()) } else { Err(format!("{done} rounds")) }
        };
        eventually("the clients continue", clients_continue).await;
    };
    for index in 1..=5 {
        wait_for_rounds(50).await;
        cluster.stop(index);
        wait_for_rounds(50).await;
        cluster.restart(index).await;
    }
    stop.store(true, Ordering::Relaxed);
    let bucket = cluster.client().await.bucket("carts").unwrap();
    for (number, client) in clients.into_iter().enumerate() {
        for round in 0..client.await.unwrap() {
            let key = format!("{number}/{round}");
            assert_eq!(texts(&bucket.get(key.clone()).r(level("quorum")).await.unwrap()), [key]);
        }
    }
}

/// Sends the request to the first node, and to the second if that fails.
///
/// # Panics
/// If both fail.
async fn with_one_retry<T, F>(nodes: [&str; 2], ask: impl Fn(DirectClient) -> F) -> T
where
    F: Future<Output = Result<Result<T, RequestError>, RpcError>>,
{
    let mut failures = Vec::new();
    for address in nodes {
        match DirectClient::dial(address).await {
            Ok(node) => match ask(node).await {
                Ok(Ok(answer)) => return answer,
                Ok(Err(refused)) => failures.push(refused.to_string()),
                Err(lost) => failures.push(lost.to_string()),
            },
            Err(unreachable) => failures.push(unreachable.to_string()),
        }
    }
    panic!("both nodes have failed: {failures:?}");
}

async fn put_at(node: DirectClient, put: PutRequest) -> Result<Result<PutReply, RequestError>, RpcError> {
    node.try_put(put).await
}

async fn get_at(node: DirectClient, get: GetRequest) -> Result<Result<GetReply, RequestError>, RpcError> {
    node.try_get(get).await
}

/// Two builds form one cluster until the last node is replaced.
async fn check_mixed_builds(cluster: &Cluster, replaced: usize) {
    let status = Starling::of(cluster).json(0, &["cluster", "status"]);
    let mut builds: Vec<&serde_json::Value> = list(&status["nodes"]).iter().map(|node| &node["build"]).collect();
    builds.dedup();
    assert_eq!(builds.len(), if replaced == 5 { 1 } else { 2 }, "{status}");

    let names = cluster.client().await.bucket("names").unwrap();
    eventually("replicas of both builds store a write", || async {
        names.put("alice", format!("{replaced}")).w(level("all")).pw(level("all")).await.map_err(|e| e.to_string())
    })
    .await;
    let read = names.get("alice").r(level("all")).await.unwrap();
    names.put("alice", "all of them").context(read.context()).await.unwrap();
    assert_eq!(texts(&names.get("alice").await.unwrap()), ["all of them"]);
    names.put("k".repeat(1_500), "a long key").await.unwrap();
}
