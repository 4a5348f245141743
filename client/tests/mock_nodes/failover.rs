//! How the client reacts to nodes that fail in different ways.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use starling_client::{Bucket, Client, ClientError, ClientOptions, ErrorKind};
use starling_core::ids::{ClusterId, NodeId};
use starling_core::name::ObjectKey;
use starling_proto::build_id;
use starling_proto::control::{ClusterView, PeerView};
use starling_proto::data::RequestError;
use tokio::net::TcpListener;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::timeout;

use crate::bulk::Call;
use crate::node::{Behaviour, Guard, MockNode, layout, listener, member, view};

const TIMEOUT: Duration = Duration::from_secs(3);
/// Extra time for a busy machine.
const SLACK: Duration = Duration::from_millis(700);

async fn connect(seed: String) -> Client {
    let options = ClientOptions { timeout: TIMEOUT, ..ClientOptions::default() };
    Client::connect_with([seed], options).await.unwrap()
}

async fn client(seed: String) -> Bucket {
    connect(seed).await.bucket("b").unwrap()
}

/// A cluster of nodes with these behaviours, in the order in which the client tries them for the key `k`. Returns a
/// bucket, and the addresses in this order.
async fn cluster_of<const NODES: usize>(behaviours: [Behaviour; NODES]) -> (Bucket, Vec<String>) {
    let (client, addresses) = cluster_behind(Arc::default(), behaviours).await;
    (client.bucket("b").unwrap(), addresses)
}

/// Like `cluster_of`, behind a firewall that silently drops all open connections when it is notified.
async fn cluster_behind<const NODES: usize>(
    firewall: Arc<Notify>,
    behaviours: [Behaviour; NODES],
) -> (Client, Vec<String>) {
    let node = |place: usize, node| MockNode { behaviour: behaviours[place], forgotten: Arc::clone(&firewall), ..node };
    let (seed, addresses) = start(NODES, node).await;
    (connect(seed).await, addresses)
}

/// Starts nodes that `adapt` has changed, by their place in the preference list of `k`. Returns a seed, and the nodes'
/// addresses in that order.
async fn start(nodes: usize, adapt: impl Fn(usize, MockNode) -> MockNode) -> (String, Vec<String>) {
    let mut listeners = BTreeMap::new();
    let mut members = Vec::new();
    for number in 1..=nodes as u64 {
        let (listener, address) = listener().await;
        listeners.insert(NodeId(number), listener);
        members.push(member(number, address));
    }
    let layout = layout(members);
    let key = ObjectKey::new("b".parse().unwrap(), "k").unwrap();
    let list = layout.preference_list(&key);
    let order: Vec<NodeId> = list.primaries().iter().chain(list.fallbacks()).copied().collect();
    let addresses: Vec<String> = order.iter().map(|node| layout.member(*node).unwrap().address.clone()).collect();
    let healthy = MockNode::new(view(layout));
    for (place, node) in order.iter().enumerate() {
        tokio::spawn(adapt(place, healthy.clone()).serve(listeners.remove(node).unwrap()));
    }
    // The seed is not a member, so the client can always get the layout.
    let (listener, seed) = listener().await;
    tokio::spawn(healthy.serve(listener));
    (seed, addresses)
}

#[tokio::test]
async fn after_a_silent_node_the_next_one_is_tried() {
    for behaviour in [Behaviour::IsFrozen, Behaviour::IsSilent] {
        let (bucket, addresses) = cluster_of([behaviour, Behaviour::Answers]).await;
        let began = Instant::now();
        assert_eq!(bucket.get("k").await.unwrap().via(), addresses[1]);
        assert!(began.elapsed() < Duration::from_millis(750) + SLACK, "{behaviour:?}: {:?}", began.elapsed());
        let began = Instant::now();
        assert_eq!(bucket.get("k").await.unwrap().via(), addresses[1]);
        assert!(began.elapsed() < SLACK, "the silent node is tried last now: {:?}", began.elapsed());
    }
}

#[tokio::test]
async fn a_request_meets_a_short_deadline_although_all_connections_have_died_silently() {
    let firewall = Arc::new(Notify::new());
    let (client, addresses) = cluster_behind(Arc::clone(&firewall), [Behaviour::Answers; 2]).await;
    let bucket = client.bucket("b").unwrap();
    let mut connected = BTreeSet::new();
    for key in 0..100 {
        connected.insert(bucket.get(format!("k{key}")).await.unwrap().via().to_owned());
    }
    assert_eq!(connected.len(), addresses.len());
    firewall.notify_waiters();
    bucket.get("k").timeout(Duration::from_secs(2)).await.unwrap();
}

#[tokio::test]
async fn the_hedge_of_a_strict_request_replaces_its_connection_if_the_first_one_is_silent() {
    let firewall = Arc::new(Notify::new());
    let (client, _) = cluster_behind(Arc::clone(&firewall), [Behaviour::Answers; 2]).await;
    let bucket = client.strict("b").unwrap();
    for key in 0..100 {
        bucket.get(format!("k{key}")).await.unwrap();
    }
    firewall.notify_waiters();
    // The deadline comes before a retry could replace a connection, and before a ping could.
    bucket.get("k").timeout(Duration::from_millis(950)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_of_a_hedge_that_was_sent_over_two_connections_leaves_the_outcome_unknown() {
    let firewall = Arc::new(Notify::new());
    let hedged = Arc::new(OnceLock::new());
    let node = |place, node| {
        let hedged = Arc::clone(&hedged);
        let script = move |call: Call| {
            if call.ids.is_empty() {
                return Some(Ok(vec![Ok(())]));
            }
            // The first node answers only after the second copy of the hedge has arrived.
            if place == 0 {
                tokio::task::block_in_place(|| *hedged.wait());
            }
            hedged.get_or_init(|| ());
            Some(Err(RequestError::Invalid(format!("the reason of node {place}"))))
        };
        let forgotten = if place == 0 { Arc::default() } else { Arc::clone(&firewall) };
        MockNode { script: Some(Arc::new(script)), forgotten, ..node }
    };
    let (seed, addresses) = start(2, node).await;
    let options = ClientOptions { timeout: 10 * TIMEOUT, patience: TIMEOUT };
    let client = Client::connect_with([seed], options).await.unwrap();
    let (bucket, layout) = (client.strict("b").unwrap(), client.layout());
    let keys = Vec::from_iter((0..100).map(|key| format!("k{key}")));
    for key in &keys {
        bucket.get(key.clone()).await.unwrap();
    }
    // The places of the nodes are those of a plain key, so a strict key has to be chosen to match.
    let begins_at_first_node = |key: &String| {
        let key = ObjectKey::new(bucket.name().clone(), key.clone()).unwrap();
        layout.member(layout.primaries_of(&key)[0]).unwrap().address == addresses[0]
    };
    let key = keys.into_iter().find(begins_at_first_node).unwrap();
    firewall.notify_waiters();
    let result = bucket.put(key, "v").send().await;
    hedged.get_or_init(|| ());
    let error = result.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::OutcomeUnknown);
    assert!(error.to_string().contains("the reason of node 1"), "{error}");
}

/// One node is 20 ms away. The hedge always wins against it, so no request ever measures that node.
#[tokio::test(flavor = "multi_thread")]
async fn a_distant_node_that_loses_to_a_hedge_is_measured_before_it_gets_another_request() {
    let (pings, requests) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let guard: Guard = Arc::new({
        let (pings, requests) = (Arc::clone(&pings), Arc::clone(&requests));
        move |_, method| {
            tokio::task::block_in_place(|| std::thread::sleep(Duration::from_millis(20)));
            pings.fetch_add(usize::from(method == "DataService.layout"), Ordering::Relaxed);
            requests.fetch_add(usize::from(method == "DataService.get"), Ordering::Relaxed);
            None
        }
    });
    let node = |place, node| match place {
        0 => MockNode { behaviour: Behaviour::IsSilent, guard: Arc::clone(&guard), ..node },
        _ => node,
    };
    // With this patience, a stall of the machine causes no hedge.
    let client = Client::builder([start(2, node).await.0]).patience(Duration::from_secs(7)).connect().await.unwrap();
    let bucket = client.strict("b").unwrap();
    let mut turns = tokio::time::interval(Duration::from_millis(20));
    for key in (0..1000).take_while(|_| pings.load(Ordering::Relaxed) < 9) {
        turns.tick().await;
        bucket.get(format!("k{key}")).await.unwrap();
        assert!(requests.load(Ordering::Relaxed) <= 1, "after {pings:?} pings");
    }
    assert!(pings.load(Ordering::Relaxed) >= 9, "{pings:?}");
}

/// The nodes that get a conditional put before its deadline, if no node answers it.
async fn nodes_tried(bucket: &Bucket, timeout: Duration) -> Vec<String> {
    match bucket.put("k", "v").if_absent().timeout(timeout).await.unwrap_err() {
        ClientError::DeadlinePassed { tried } => tried.into_iter().map(|attempt| attempt.address).collect(),
        error => panic!("{error}"),
    }
}

#[tokio::test]
async fn a_request_stays_with_a_live_node_if_a_retry_would_have_little_time() {
    let (bucket, addresses) = cluster_of([Behaviour::IsSilent; 2]).await;
    assert_eq!(nodes_tried(&bucket, Duration::from_secs(1)).await, addresses[..1]);
}

/// The node answers a ping after it has received the request, and then its connection dies.
#[tokio::test]
async fn a_request_leaves_a_node_whose_last_sign_of_life_is_old() {
    let (firewall, (calls, mut called)) = (Arc::new(Notify::new()), mpsc::unbounded_channel());
    let node = |place, node| {
        let calls = calls.clone();
        let guard: Guard = Arc::new(move |_, method| {
            calls.send((place, method == "DataService.layout")).ok();
            None
        });
        MockNode { behaviour: Behaviour::IsSilent, forgotten: Arc::clone(&firewall), guard, ..node }
    };
    let (seed, addresses) = start(2, node).await;
    let client = Client::builder([seed]).patience(Duration::from_secs(6)).connect().await.unwrap();
    let cut = async {
        for is_ping in [false, true] {
            while timeout(TIMEOUT, called.recv()).await.unwrap() != Some((0, is_ping)) {}
        }
        firewall.notify_waiters();
    };
    let bucket = client.bucket("b").unwrap();
    assert_eq!(tokio::join!(nodes_tried(&bucket, Duration::from_secs(8)), cut).0, addresses);
}

#[tokio::test]
async fn a_live_node_is_not_avoided_because_the_deadline_has_cut_a_retry_short() {
    let (bucket, addresses) = cluster_of([Behaviour::IsSilent; 3]).await;
    assert_eq!(nodes_tried(&bucket, Duration::from_secs(2)).await, addresses[..2]);
    assert_eq!(nodes_tried(&bucket, Duration::from_secs(1)).await, addresses[1..2]);
}

/// The dial of the first node fails after a second.
#[tokio::test]
async fn a_node_is_not_avoided_because_a_failed_dial_has_left_it_little_time() {
    let behaviours = [Behaviour::IsFrozen, Behaviour::IsSilent, Behaviour::IsSilent];
    let (seed, addresses) = start(3, |place, node| MockNode { behaviour: behaviours[place], ..node }).await;
    let client = Client::builder([seed]).patience(Duration::from_secs(3)).connect().await.unwrap();
    let bucket = client.bucket("b").unwrap();
    assert_eq!(nodes_tried(&bucket, Duration::from_millis(1900)).await, addresses[..2]);
    assert_eq!(nodes_tried(&bucket, Duration::from_secs(1)).await, addresses[1..2]);
}

/// A distant node needs several round trips for its handshake, so it can seem as frozen as the second node here.
#[tokio::test]
async fn a_node_is_not_avoided_because_a_failed_dial_has_left_little_time_for_its_own_dial() {
    let behaviours = [Behaviour::IsFrozen, Behaviour::IsFrozen, Behaviour::IsSilent];
    let (seed, addresses) = start(3, |place, node| MockNode { behaviour: behaviours[place], ..node }).await;
    let client = Client::builder([seed]).patience(Duration::from_secs(3)).connect().await.unwrap();
    let bucket = client.bucket("b").unwrap();
    for (timeout, expected) in [(1900, &addresses[..2]), (500, &addresses[1..2])] {
        let error = bucket.put("k", "v").if_absent().timeout(Duration::from_millis(timeout)).await.unwrap_err();
        let ClientError::Unavailable { tried } = error else { panic!("{error}") };
        assert_eq!(Vec::from_iter(tried.into_iter().map(|attempt| attempt.address)), expected);
    }
}

#[tokio::test]
async fn a_request_ends_at_its_deadline_during_the_handshake_and_during_the_call() {
    for behaviour in [Behaviour::IsFrozen, Behaviour::IsSilent] {
        let (bucket, _) = cluster_of([behaviour, behaviour]).await;
        let (began, timeout) = (Instant::now(), Duration::from_millis(1_200));
        let error = bucket.get("k").timeout(timeout).await.unwrap_err();
        assert!(began.elapsed() < timeout + SLACK, "{behaviour:?}: {:?}", began.elapsed());
        match behaviour {
            Behaviour::IsFrozen => {
                assert!(matches!(error, ClientError::Unavailable { .. }), "nothing was sent: {error}")
            }
            _ => assert!(matches!(error, ClientError::DeadlinePassed { .. }), "{error}"),
        }
    }
}

#[tokio::test]
async fn a_member_that_restarted_at_another_address_is_found_through_a_seed() {
    let (closed, old) = listener().await;
    drop(closed);
    let (listener, new) = listener().await;
    let layout = layout(vec![member(1, old)]);
    let view = ClusterView { peers: vec![peer(1, &new)], ..view(layout) };
    tokio::spawn(MockNode::new(view).serve(listener));
    let bucket = client(new.clone()).await;
    assert_eq!(bucket.get("k").await.unwrap().via(), new);
}

/// A node that gossip sees at this address.
fn peer(number: u64, address: &str) -> PeerView {
    PeerView {
        name: format!("n{number}").parse().unwrap(),
        node: NodeId(number),
        zone: "z".parse().unwrap(),
        address: address.to_owned(),
        alive: true,
        standing: String::new(),
        cluster: Some(ClusterId(1)),
        layout: None,
        build: build_id().to_owned(),
        hints_for: Vec::new(),
    }
}

/// The order in which the client tries two nodes with these addresses for the key `k`.
fn order_of(addresses: [&str; 2]) -> [NodeId; 2] {
    let members = (1..).zip(addresses).map(|(number, address)| member(number, address.to_owned())).collect();
    let key = ObjectKey::new("b".parse().unwrap(), "k").unwrap();
    layout(members).preference_list(&key).primaries().to_vec().try_into().unwrap()
}

/// Reads until this node answers. Fails if any of the reads waits for a silent node.
async fn read_until_answered_by(bucket: &Bucket, address: &str) {
    let limit = Instant::now() + Duration::from_secs(20);
    loop {
        let began = Instant::now();
        let via = bucket.get("k").await.unwrap().via().to_owned();
        assert!(began.elapsed() < SLACK, "a request took {:?}", began.elapsed());
        if via == address {
            return;
        }
        assert!(began < limit, "the client still asks {via} only");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn the_client_returns_to_a_node_that_has_moved_although_another_one_answers() {
    let ((closed, old), (moved, new), (other, other_address)) = (listener().await, listener().await, listener().await);
    drop(closed);
    let [first, _] = order_of(["a:1", "a:2"]);
    let addresses = if first == NodeId(1) { [old, other_address.clone()] } else { [other_address.clone(), old] };
    let layout = layout((1..).zip(addresses).map(|(number, address)| member(number, address)).collect());
    let node = MockNode::new(ClusterView { peers: vec![peer(first.0, &new)], ..view(layout) });
    tokio::spawn(node.clone().serve(moved));
    tokio::spawn(node.serve(other));
    let bucket = client(other_address.clone()).await;
    assert_eq!(bucket.get("k").await.unwrap().via(), other_address);
    read_until_answered_by(&bucket, &new).await;
}

#[tokio::test]
async fn the_client_returns_to_a_node_that_answers_again_and_no_request_waits_for_it_before() {
    let ((first, first_address), (other, other_address)) = (listener().await, listener().await);
    let [first_id, _] = order_of(["a:1", "a:2"]);
    let mut addresses = [first_address.clone(), other_address.clone()];
    addresses.rotate_left(usize::from(first_id != NodeId(1)));
    let layout = layout((1..).zip(addresses).map(|(number, address)| member(number, address)).collect());
    let node = MockNode::new(view(layout));
    let frozen = MockNode { behaviour: Behaviour::IsFrozen, ..node.clone() };
    let (resume, resumed) = oneshot::channel::<()>();
    tokio::spawn(serve_once_resumed(frozen, node.clone(), first, resumed));
    tokio::spawn(node.serve(other));
    let bucket = client(other_address.clone()).await;
    assert_eq!(bucket.get("k").await.unwrap().via(), other_address);
    // Keep reading beyond the 2 s penalty, to show that only an answered probe brings the node back.
    let began = Instant::now();
    while began.elapsed() < Duration::from_millis(2_500) {
        let request = Instant::now();
        assert_eq!(bucket.get("k").await.unwrap().via(), other_address);
        assert!(request.elapsed() < SLACK, "a request took {:?}", request.elapsed());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    resume.send(()).unwrap();
    read_until_answered_by(&bucket, &first_address).await;
}

async fn serve_once_resumed(
    frozen: MockNode,
    healthy: MockNode,
    listener: TcpListener,
    resumed: oneshot::Receiver<()>,
) {
    tokio::select! {
        () = frozen.serve(&listener) => {}
        _ = resumed => {}
    }
    healthy.serve(listener).await;
}

#[tokio::test]
async fn a_timeout_may_be_longer_than_any_clock_can_count() {
    let (bucket, _) = cluster_of([Behaviour::Answers]).await;
    bucket.get("k").timeout(Duration::MAX).await.unwrap();
    bucket.get("k").timeout(Duration::from_secs(1_000 * 24 * 60 * 60)).await.unwrap();
}
