//! All nodes log a request under the same trace id.

use starling_core::ids::RequestId;
use starling_proto::data::PutRequest;
use starling_tests::{Cluster, eventually, level, put_request};

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_log_a_write_under_one_trace_id() {
    let flags = ["--log", "info,starling_node=debug", "--log-format", "json"];
    let cluster = Cluster::start_with_flags(4, &flags).await;
    let client = cluster.client().await;
    let fallback = cluster.fallbacks(&client, "carts", "alice")[0];
    let (request, value) = (RequestId(0x0123_4567_89ab_cdef), "a value that no log may show");
    let put = PutRequest { w: level("all"), ..put_request("carts", "alice", value, request) };
    cluster.direct(fallback).await.put(put).await.unwrap();

    let (coordinator, line) = eventually("the coordinator has logged the write", || async {
        let of_the_write = |line: &String| line.contains("coordinated a write") && line.contains(&request.to_string());
        let found = (1..=4).find_map(|index| Some((index, lines_of(&cluster, index).into_iter().find(of_the_write)?)));
        found.ok_or("no line names the request".to_owned())
    })
    .await;
    assert_ne!(coordinator, fallback, "the write was forwarded to a primary");
    let trace = line.split_once(r#""trace":""#).and_then(|(_, rest)| rest.split_once('"')).expect("it has a trace").0;
    assert!(trace.chars().any(|digit| digit != '0'), "the trace id is zero");

    // A slow primary causes hedges, so the number of copies depends on timing.
    let others = cluster.primaries(&client, "carts", "alice").into_iter().filter(|primary| *primary != coordinator);
    let others: Vec<usize> = others.collect();
    assert_eq!(others.len(), 2);
    for primary in others {
        eventually("each other primary has logged the write under its trace id", || async {
            let is_copy = |line: &String| line.contains("storing a copy") && line.contains(trace);
            lines_of(&cluster, primary).into_iter().find(is_copy).ok_or(format!("n{primary} has no such line"))
        })
        .await;
    }
    assert!((1..=4).all(|index| !cluster.log_of(index).contains(value)));
}

fn lines_of(cluster: &Cluster, index: usize) -> Vec<String> {
    cluster.log_of(index).lines().map(str::to_owned).collect()
}
