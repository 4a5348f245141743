//! A node stays within its memory limit. Nothing enforces the limit here: `scripts/hardened-containers` does that.

use bytes::Bytes;
use futures::future::join_all;
use serde_json::json;
use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;
use starling_proto::data::{GetRequest, PutRequest, RequestError};
use starling_tests::{Cluster, PATIENT_NODES, eventually, put_request};

const LIMIT_MIB: u64 = 256;
const VALUE_BYTES: usize = 4 << 20;
/// The number of concurrent requests. Their values together are larger than the memory limit.
const AT_ONCE: u128 = 96;

async fn start_limited(nodes: usize, flags: &[&str]) -> Cluster {
    let limit = format!("{LIMIT_MIB}MiB");
    Cluster::builder(nodes).huge_pages().flags(&[flags, &["--memory-limit", &limit]].concat()).start().await
}

fn peak_mib(cluster: &Cluster, index: usize) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", cluster.pid(index))).unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB")).unwrap();
    peak.trim().parse::<u64>().unwrap() >> 10
}

#[tokio::test(flavor = "multi_thread")]
async fn bursts_of_large_reads_and_writes_are_refused_within_the_limit() {
    let cluster = start_limited(3, &[]).await;
    let (direct, http) = (cluster.direct(1).await, cluster.http(1));
    let key = |n: u128| ObjectKey::new("large".parse().unwrap(), n.to_string()).unwrap();
    let first = put_request("large", "0", &"v".repeat(VALUE_BYTES), RequestId(0));
    let put = |n| direct.try_put(PutRequest { key: key(n), request_id: RequestId(n), ..first.clone() });
    eventually("the first value is written", || async {
        put(0).await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    })
    .await;

    let get = GetRequest::new(key(0));
    let is_refused = async || matches!(direct.try_get(get.clone()).await, Ok(Err(RequestError::Overloaded { .. })));
    assert!(join_all((0..AT_ONCE).map(|_| is_refused())).await.contains(&true));
    // A loaded machine may be too slow for some answers, so only the memory is judged.
    join_all((1..=AT_ONCE).map(put)).await;
    let body = Bytes::from(vec![0; VALUE_BYTES]);
    let upload = async |n| http.connect().await?.send("PUT", &format!("/buckets/b/keys/{n}"), &[], body.clone()).await;
    join_all((0..AT_ONCE).map(upload)).await;

    for index in 1..=3 {
        assert!(peak_mib(&cluster, index) <= LIMIT_MIB, "n{index} took {} MiB", peak_mib(&cluster, index));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn maps_that_are_many_times_larger_than_their_json_stay_within_the_limit() {
    let cluster = start_limited(1, &PATIENT_NODES).await;
    let put_many = async |values: Vec<String>| {
        let write = |(key, value): (usize, String)| json!({ "key": key.to_string(), "value": value });
        let body = json!({ "writes": Vec::from_iter(values.into_iter().enumerate().map(write)) }).to_string();
        cluster.http(1).send("POST", "/v1/put-many?type=maps&bucket=b", &[], body).await.text()
    };
    let nested = format!("{}0{},", "[".repeat(20), "]".repeat(20)).repeat(99_000);
    let refused = put_many(vec![format!(r#"{{"a_set":[{nested}0]}}"#)]).await;
    assert!(refused.contains("the value of a map is"), "{refused}");

    // Each element is stored with the name of its field.
    let elements = Vec::from_iter((0..1000).map(|element: u32| element.to_string()));
    let stored = put_many(vec![json!({ "n".repeat(255) + "_set": elements }).to_string(); 200]).await;
    assert_eq!(stored.matches("sibling_count").count(), 200, "{stored}");
    assert!(peak_mib(&cluster, 1) <= LIMIT_MIB, "the node took {} MiB", peak_mib(&cluster, 1));
}
