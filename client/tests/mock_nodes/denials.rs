//! How the client reacts to a node that denies calls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use starling_client::{Bucket, Client, ControlClient};
use starling_core::layout::NextLayout;
use starling_core::quorum::ReplicaCount;
use starling_proto::login::{Denied, DeniedKind};

use crate::node::{MockNode, layout, listener, member, view};

const WITHIN: Duration = Duration::from_secs(30);
const MAY_NOT: &str = "permission denied: alice may not read `b`";

fn denied(kind: DeniedKind) -> Denied {
    Denied { kind, message: MAY_NOT.to_owned() }
}

/// Starts a cluster of one node. Returns its address, and the number of its connections.
async fn node_with(
    guard: impl Fn(usize, &str) -> Option<Denied> + Send + Sync + 'static,
) -> (String, Arc<AtomicUsize>) {
    let (listener, address) = listener().await;
    let node = MockNode { guard: Arc::new(guard), ..MockNode::new(view(layout(vec![member(1, address.clone())]))) };
    let connections = Arc::clone(&node.connections);
    tokio::spawn(node.serve(listener));
    (address, connections)
}

async fn bucket_at(address: &str) -> Bucket {
    Client::connect([address]).await.unwrap().with_timeout(WITHIN).bucket("b").unwrap()
}

fn is_layout(method: &str) -> bool {
    method == "DataService.layout"
}

#[tokio::test]
async fn a_forbidden_request_is_sent_once_and_fails_with_the_words_of_the_node() {
    let calls = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&calls);
    let (address, _) = node_with(move |_, method| {
        (!is_layout(method)).then(|| {
            counted.fetch_add(1, Ordering::Relaxed);
            denied(DeniedKind::Forbidden)
        })
    })
    .await;
    let error = bucket_at(&address).await.put("k", "v").await.unwrap_err();
    assert!(error.is_denied() && error.to_string() == MAY_NOT, "{error}");
    assert_eq!(calls.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn requests_on_a_connection_whose_login_has_ended_succeed_on_one_new_connection() {
    let ended =
        |connection, method: &str| (connection == 0 && !is_layout(method)).then(|| denied(DeniedKind::Unauthenticated));
    let (address, connections) = node_with(ended).await;
    let bucket = bucket_at(&address).await;
    // Send more reads than the retry budget could pay for.
    for read in join_all((0..100).map(|_| bucket.get("k").into_future())).await {
        read.unwrap();
    }
    assert_eq!(connections.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn a_login_that_has_ended_for_good_is_denied_after_one_new_connection() {
    let ended = |_, method: &str| (!is_layout(method)).then(|| denied(DeniedKind::Unauthenticated));
    let (address, connections) = node_with(ended).await;
    assert!(bucket_at(&address).await.get("k").await.unwrap_err().is_denied());
    assert_eq!(connections.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn a_node_that_is_not_ready_is_asked_again_when_connecting_and_when_reading() {
    let calls = AtomicUsize::new(0);
    let every_other = move |_, method: &str| {
        let is_refused = method.starts_with("DataService") && calls.fetch_add(1, Ordering::Relaxed).is_multiple_of(2);
        is_refused.then(|| denied(DeniedKind::NotReady))
    };
    let (address, _) = node_with(every_other).await;
    assert!(!bucket_at(&address).await.get("k").await.unwrap().is_found());
}

#[tokio::test]
async fn a_denied_control_call_is_a_denial_and_not_a_silent_node() {
    let (address, _) = node_with(|_, _| Some(denied(DeniedKind::Forbidden))).await;
    let control = ControlClient::connect(&address).await.unwrap();
    assert!(control.status(WITHIN).await.unwrap_err().is_denied());
    assert!(ControlClient::connect_any([address], WITHIN).await.err().unwrap().is_denied());
}

#[tokio::test]
async fn a_user_who_may_not_see_the_cluster_follows_a_new_layout() {
    let ((old_listener, old), (new_listener, new)) = (listener().await, listener().await);
    let first = layout(vec![member(1, old.clone())]);
    let next =
        NextLayout { replicas: ReplicaCount::DEFAULT, members: vec![member(1, new.clone())], buckets: BTreeMap::new() };
    let reader = |_, method: &str| method.starts_with("ControlService").then(|| denied(DeniedKind::Forbidden));
    let moved = MockNode { guard: Arc::new(reader), ..MockNode::new(view(first.successor(next).unwrap())) };
    // This node has the first layout, and denies every other call.
    let stuck = |_, method: &str| (!is_layout(method)).then(|| denied(DeniedKind::NotReady));
    tokio::spawn(MockNode { guard: Arc::new(stuck), ..MockNode::new(view(first)) }.serve(old_listener));
    let client = Client::connect([old, new.clone()]).await.unwrap().with_timeout(WITHIN);
    // The second seed answers only after the client has connected.
    tokio::spawn(moved.serve(new_listener));
    assert_eq!(client.bucket("b").unwrap().get("k").await.unwrap().via(), new);
}
