//! With its default settings, a client of five nodes in three zones fails no request while a zone with two nodes fails.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::try_join_all;
use starling_client::Client;
use starling_core::layout::Member;
use starling_core::quorum::{Level, Quorum, ReplicaCount, Tally};
use starling_proto::data::{Effect, RequestError, TOO_FEW_PRIMARIES};

use crate::bulk::{Answer, Call};
use crate::node::{Behaviour, MockNode, layout, listener, member, view};

/// More than the retry budget of a new client pays for.
const AT_ONCE: usize = 400;
/// A listing begins at a random node. This many clients almost certainly include one that begins with both failed nodes.
const CLIENTS: usize = 30;

/// Starts the cluster, with `fail` applied to the nodes of one zone. Returns a healthy seed.
async fn start(fail: impl Fn(MockNode) -> MockNode) -> String {
    let mut listeners = Vec::new();
    let mut members = Vec::new();
    for (number, zone) in (1..).zip(["a", "a", "b", "b", "c"]) {
        let (listener, address) = listener().await;
        listeners.push((listener, zone));
        members.push(Member { zone: zone.parse().unwrap(), ..member(number, address) });
    }
    let seed = members[4].address.clone();
    let script = |call: Call| Some(Ok(vec![Ok(()); call.keys.len()]));
    let healthy = MockNode { script: Some(Arc::new(script)), ..MockNode::new(view(layout(members))) };
    for (listener, zone) in listeners {
        let node = if zone == "a" { fail(healthy.clone()) } else { healthy.clone() };
        tokio::spawn(node.serve(listener));
    }
    seed
}

fn answer_when_cut_off(call: &Call) -> Answer {
    let quorum = Quorum::of_read(Level::Default, Level::Default, ReplicaCount::DEFAULT).unwrap();
    Some(Err(match call.ids.is_empty() {
        true => RequestError::ReadQuorumNotMet { quorum, counted: Tally::default(), replicas: Vec::new() },
        false => RequestError::other(TOO_FEW_PRIMARIES, Effect::TryElsewhere, "it is cut off".to_owned()),
    }))
}

async fn list_with_new_clients(seed: &str) {
    let list = async |_| Client::connect([seed]).await?.bucket("b")?.keys().await;
    try_join_all((0..CLIENTS).map(list)).await.unwrap();
}

#[tokio::test]
async fn a_zone_that_is_cut_off_fails_no_request_and_is_then_avoided() {
    let refusals = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&refusals);
    let script = Arc::new(move |call: Call| {
        counted.fetch_add(1, Ordering::Relaxed);
        answer_when_cut_off(&call)
    });
    let seed = start(|node| MockNode { lacks_keys: true, script: Some(script.clone()), ..node }).await;
    let new_bucket = async || Client::connect([&seed]).await.unwrap().bucket("b").unwrap();
    let keys = || (0..AT_ONCE).map(|key| key.to_string());

    let bucket = new_bucket().await;
    try_join_all(keys().map(|key| bucket.get(key).send())).await.unwrap();
    let at_first = refusals.swap(0, Ordering::Relaxed);
    try_join_all(keys().map(|key| bucket.get(key).send())).await.unwrap();
    assert!(refusals.load(Ordering::Relaxed) < at_first / 2, "{refusals:?} refusals after {at_first}");

    let bucket = new_bucket().await;
    try_join_all(keys().map(|key| bucket.put(key, "v").send())).await.unwrap();
    assert!(new_bucket().await.get_many(keys()).await.iter().all(Result::is_ok));
    assert!(new_bucket().await.put_many(keys().map(|key| (key, "v"))).await.iter().all(Result::is_ok));
    list_with_new_clients(&seed).await;
}

#[tokio::test]
async fn a_frozen_zone_fails_no_listing() {
    for behaviour in [Behaviour::IsFrozen, Behaviour::IsSilent] {
        list_with_new_clients(&start(|node| MockNode { behaviour, ..node }).await).await;
    }
}
