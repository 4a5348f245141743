//! Upgrades from the releases, and rolling restarts. The README.txt of each fixture says how it was made.
//!
//! `make test` builds only the latest release. `make old-upgrades` builds each earlier release, and runs the tests that have
//! its commit or `older_release` in their name. Tests with `much_older_release` need a release that is refused as a peer.

mod c5a66c9;
mod c6244a5b;
mod data_types;
mod old_backup;
#[path = "../fixtures/5c3b54d/client.rs"]
#[expect(dead_code, reason = "the tests call `run`, not `main`")]
mod program_of_5c3b54d;
mod protocol_1;
mod restarts;
mod too_old;
mod v0_1_5;

use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use starling_checker::Assertion::{AcknowledgedWriteLost, ReplicasDiffer};
use starling_client::{Context, Metadata};
use starling_core::change::Change;
use starling_core::ids::RequestId;
use starling_proto::RpcError;
use starling_proto::control::call;
use starling_proto::data::{GetReply, GetRequest, PutReply, PutRequest, RequestError};
use starling_tests::{
    Cluster, DirectClient, Load, Recorder, Starling, blocking, eventually, level, list, previous_release, put_request,
    texts,
};

use crate::health::wait_ready;

const ALICE: &str = "/buckets/carts/keys/alice";
const VCLOCK: &str = "X-Riak-Vclock";

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_upgrade_from_the_previous_release_fails_no_request() {
    let Some(previous_release) = previous_release() else { return };
    replace_builds(Cluster::builder(5).secure().program(previous_release).start().await, None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_downgrade_to_the_previous_release_fails_no_request() {
    let Some(previous_release) = previous_release() else { return };
    let cluster = Cluster::start(3).await;
    let retry = [("Idempotency-Key", "order-17"), ("X-Starling-Retry", "true")];
    cluster.http(1).send("PUT", "/buckets/orders/keys/17", &retry, "figs").await.expect(204);
    replace_builds(cluster, Some(previous_release)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_release_opens_the_directory_of_a_killed_node() {
    let Some(previous_release) = previous_release() else { return };
    let mut cluster = Cluster::start(1).await;
    let large = "beans ".repeat(20_000);
    cluster.client().await.bucket("carts").unwrap().put("bob", large.clone()).await.unwrap();
    // On a large disk, this start moves the large value to a blob file.
    cluster.kill(1);
    cluster.restart(1).await;
    cluster.patient_client().await.bucket("carts").unwrap().put("alice", "apples").await.unwrap();
    cluster.kill(1);
    cluster.set_build(Some(previous_release));
    cluster.restart(1).await;
    assert!(cluster.verify(1).await > 0);
    let carts = cluster.client().await.bucket("carts").unwrap();
    assert_eq!(texts(&carts.get("alice").await.unwrap()), ["apples"]);
    assert_eq!(texts(&carts.get("bob").await.unwrap()), [large.as_str()]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make old-upgrades`"]
async fn a_node_of_5c3b54d_reports_its_refused_writes() {
    let Some(previous_release) = previous_release() else { return };
    let cluster = Cluster::builder(1).program(previous_release).start().await;
    Starling::of(&cluster).json(0, &["bucket", "set", "carts", "--max-siblings", "2"]);
    let carts = cluster.patient_client().await.bucket("carts").unwrap();
    carts.put("alice", "apples").await.unwrap();
    carts.put("alice", "beans").await.unwrap();
    carts.put("alice", "corn").await.unwrap_err();
    let control = cluster.control(1).await.unwrap();
    let refused = control.ask(call::bucket_refusals(), Duration::from_secs(30)).await.unwrap();
    let refused: Vec<_> = refused.iter().map(|refused| (refused.bucket.as_str(), refused.count)).collect();
    assert_eq!(refused, [("carts", 1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_with_nodes_of_the_previous_release_changes_its_users_and_its_ring() {
    let Some(previous_release) = previous_release() else { return };
    let mut cluster = Cluster::builder(5).secure().program(previous_release).start().await;
    cluster.set_build(None);
    for index in [1, 2] {
        cluster.stop(index);
        cluster.restart(index).await;
    }
    cluster.add_user("alice", &["read:carts", "write:carts"], None).await;
    let recorder = Recorder::default();
    let load = Load::on(&cluster, &recorder).await;
    // A node of each build proposes that a node of the other build leaves.
    for (through, leaver) in [(1, 5), (3, 2)] {
        load.wait_for_rounds(100).await;
        let version = cluster.change(through, vec![Change::Leave(Cluster::name(leaver))]).await;
        cluster.wait_settled(through, version).await;
        cluster.mark_left(leaver);
    }
    load.end().await;
    recorder.judge(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_for_the_client_of_5c3b54d_runs_with_todays_client() {
    let cluster = Cluster::start_secure(3).await;
    program_of_5c3b54d::run(cluster.address(1), cluster.certs().path()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make old-upgrades`"]
async fn a_program_for_the_client_of_5c3b54d_runs_with_todays_client_on_the_released_nodes() {
    let Some(node) = previous_release() else { return };
    let cluster = Cluster::builder(3).program(node).secure().start().await;
    program_of_5c3b54d::run(cluster.address(1), cluster.certs().path()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_built_against_an_older_release_runs_on_todays_nodes() {
    let Some(previous_release) = previous_release() else { return };
    let cluster = Cluster::start_secure(3).await;
    let mut client = Command::new(previous_release.with_file_name("client"));
    let output = blocking(|| client.arg(cluster.address(1)).arg(cluster.certs().path()).output().unwrap());
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Restarts each node with another program while clients read and write.
async fn replace_builds(mut cluster: Cluster, program: Option<PathBuf>) {
    let recorder = Recorder::default();
    let load = Load::on(&cluster, &recorder).await;
    load.wait_for_rounds(100).await;
    cluster.set_build(program);
    for index in 1..=cluster.size() {
        cluster.stop(index);
        load.wait_for_rounds(50).await;
        cluster.restart(index).await;
        load.wait_for_rounds(50).await;
        check_mixed_builds(&cluster, index).await;
        check_write_options(&cluster, index).await;
        check_admin_commands(&cluster, index).await;
    }
    load.end().await;
    recorder.judge(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
    for index in 1..=cluster.size() {
        cluster.verify(index).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_of_5c3b54d_opens_with_its_users_metadata_and_contexts() {
    let cluster = Cluster::builder(1).secure().start_on_fixture("5c3b54d").await;
    let login = format!("Basic {}", BASE64_STANDARD.encode("bob:the password of bob"));
    let (https, as_bob) = (cluster.https_without_certificate(1), [("Authorization", login.as_str())]);
    assert_eq!(https.send("GET", ALICE, &as_bob, "").await.expect(200).text(), "2 apples");
    https.send("PUT", ALICE, &as_bob, "figs").await.expect(403);

    let client = cluster.client().await;
    let carts = client.bucket("carts").unwrap();
    let metadata = Metadata::new([("content-type", "text/plain"), ("meta-shop", "north")]).unwrap();
    assert_eq!(carts.get("alice").await.unwrap().metadata(0), metadata);
    assert_eq!(texts(&carts.get("bob").await.unwrap()), ["beans", "broccoli"]);
    assert!(!carts.get("carol").await.unwrap().is_found());
    let session = client.bucket("sessions").unwrap().get("alice").await.unwrap();
    assert_eq!((session.metadata(0).get("meta-device"), session.expires(0).is_some()), (Some("phone"), true));
    let signed: Context = include_str!("../fixtures/5c3b54d/context.txt").trim().parse().unwrap();
    carts.put("alice", "3 apples").context(signed).await.unwrap();
    assert_eq!(texts(&carts.get("alice").await.unwrap()), ["3 apples"]);
    let props = cluster.http(1).get("/buckets/carts/props").await.expect(200).json();
    assert_eq!(props["props"]["pw"], "one");
    cluster.verify(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn directories_of_the_first_release_open_with_all_their_data() {
    let cluster = Cluster::builder(4).start_on_fixture("227e1fb").await;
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
    let over_http = cluster.http(1).get(ALICE).await.expect(200);
    assert_eq!((over_http.text(), over_http.header("Content-Type")), ("2 apples".into(), "application/octet-stream"));
    let settings = Starling::of(&cluster).json(0, &["bucket", "show", "telemetry"]).to_string();
    assert!(settings.contains("3110400000000"), "the bucket keeps its time to live: {settings}");
    cluster.wait_hints_drained().await;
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
                let get = GetRequest::new(put.key.clone());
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

/// Checks that the two builds form one cluster until the last node is replaced.
async fn check_mixed_builds(cluster: &Cluster, replaced: usize) {
    let status = Starling::of(cluster).json(0, &["cluster", "status"]);
    let mut builds: Vec<&serde_json::Value> = list(&status["nodes"]).iter().map(|node| &node["build"]).collect();
    builds.dedup();
    assert_eq!(builds.len(), if replaced == cluster.size() { 1 } else { 2 }, "{status}");

    wait_ready(cluster.http(replaced)).await;

    let names = cluster.client().await.bucket("names").unwrap();
    eventually("replicas of both builds store a write", || async {
        names.put("alice", format!("{replaced}")).w(level("all")).pw(level("all")).await.map_err(|e| e.to_string())
    })
    .await;
    let read = names.get("alice").r(level("all")).await.unwrap();
    names.put("alice", "all of them").context(read.context()).pw(level("quorum")).await.unwrap();
    assert_eq!(texts(&names.get("alice").pr(level("quorum")).await.unwrap()), ["all of them"]);
    names.put("k".repeat(1_500), "a long key").await.unwrap();
}

/// A conditional write is forwarded to the first primary. The first and the last node differ in their build until the last step.
async fn check_write_options(cluster: &Cluster, replaced: usize) {
    let client = cluster.client().await;
    for (through, first_primary) in [(1, cluster.size()), (cluster.size(), 1)] {
        let mut keys = (0..).map(|number| format!("{replaced}-{number}"));
        let key = keys.find(|key| cluster.primaries(&client, "options", key)[0] == first_primary).unwrap();
        let (http, path) = (cluster.http(through), format!("/buckets/options/keys/{key}"));
        let if_absent = [("Content-Type", "text/plain"), ("If-None-Match", "*")];
        let written = http.send("PUT", &format!("{path}?w=all&pw=quorum&ttl=1h"), &if_absent, "figs").await.expect(204);
        http.send("PUT", &path, &if_absent, "dates").await.expect(412);
        let bucket = client.bucket("options").unwrap();
        let expires = bucket.get(key.clone()).r(level("all")).await.unwrap().expires(0);
        let headers = [("Content-Type", "text/csv"), (VCLOCK, written.header(VCLOCK))];
        http.send("PUT", &format!("{path}?w=all&pw=quorum&ttl=keep"), &headers, "figs,milk").await.expect(204);

        let read = bucket.get(key).r(level("all")).await.unwrap();
        assert_eq!((texts(&read), read.metadata(0).content_type()), (vec!["figs,milk".to_owned()], "text/csv"));
        assert!(expires.is_some() && read.expires(0) == expires, "{expires:?}, then {:?}", read.expires(0));
    }
    assert_eq!(client.bucket("options").unwrap().keys().await.unwrap().keys.len(), 2 * replaced);
    let export = Starling::of(cluster).run(&["export", "options"]);
    assert_eq!(export.code, Some(0), "{}", export.stderr);
    assert_eq!(export.text().matches("figs,milk").count(), 2 * replaced);
}

async fn check_admin_commands(cluster: &Cluster, replaced: usize) {
    for (through, other) in [(1, cluster.size()), (cluster.size(), 1)] {
        let bucket = format!("set-{replaced}-{through}");
        Starling::of_node(cluster, through).json(0, &["bucket", "set", &bucket, "--ttl", "1h"]);
        eventually("the setting reaches the other build", || async {
            let settings = cluster.control(other).await.unwrap().settings(Duration::from_secs(30)).await.unwrap();
            settings.of(&bucket.parse().unwrap()).ttl.ok_or(format!("{settings:?}"))
        })
        .await;
    }
    Starling::of(cluster).json(0, &["repair", "options", "--wait"]);
}
