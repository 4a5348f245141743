//! How the client sends many requests in bulk calls.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt as _;
use futures::channel::mpsc;
use starling_client::{Bucket, Client, ClientError, Many, Put};
use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;
use starling_core::quorum::Level;
use starling_proto::bulk::{MAX_BULK_BYTES, MAX_BULK_KEYS, Results};
use starling_proto::data::RequestError;

use crate::node::{MockNode, layout, listener, member, view};

/// So long that no answer is late.
const PATIENCE: Duration = Duration::from_secs(60);

/// A single or a bulk call that a node has received.
#[derive(Debug, Clone)]
pub struct Call {
    pub keys: Vec<ObjectKey>,
    /// Empty for reads.
    pub ids: Vec<RequestId>,
    pub bytes: usize,
    pub has_first_attempt: bool,
    pub has_retry: bool,
    pub has_receipt_only: bool,
    pub keeps_receipt: bool,
    /// The `pr` or `pw` of each key.
    pub primaries: Vec<Level>,
}

/// The results of a call, or `None` if the node does not answer.
pub type Answer = Option<Result<Results<()>, RequestError>>;
pub type Script = Arc<dyn Fn(Call) -> Answer + Send + Sync>;

pub struct Cluster {
    pub client: Client,
    bucket: Bucket,
    /// Each call, with the address of its node.
    pub calls: Arc<Mutex<Vec<(String, Call)>>>,
}

/// The script gets each call with its number, from 0.
pub async fn cluster(
    nodes: u64,
    patience: Duration,
    script: impl Fn(usize, &Call) -> Answer + Send + Sync + 'static,
) -> Cluster {
    let (mut listeners, mut members) = (Vec::new(), Vec::new());
    for number in 1..=nodes {
        let (listener, address) = listener().await;
        members.push(member(number, address.clone()));
        listeners.push((listener, address));
    }
    let (seed, node) = (members[0].address.clone(), MockNode::new(view(layout(members))));
    let (script, calls) = (Arc::new(script), Arc::new(Mutex::new(Vec::new())));
    for (listener, address) in listeners {
        let (script, calls) = (Arc::clone(&script), Arc::clone(&calls));
        let logged = move |call: Call| {
            let mut calls = calls.lock().unwrap();
            let number = calls.len();
            calls.push((address.clone(), call.clone()));
            drop(calls);
            script(number, &call)
        };
        tokio::spawn(MockNode { script: Some(Arc::new(logged)), ..node.clone() }.serve(listener));
    }
    let client = Client::builder([seed]).timeout(4 * PATIENCE).patience(patience).connect().await.unwrap();
    Cluster { bucket: client.bucket("b").unwrap(), client, calls }
}

impl Cluster {
    pub fn calls(&self) -> Vec<Call> {
        self.calls.lock().unwrap().iter().map(|(_, call)| call.clone()).collect()
    }

    fn puts(&self, count: usize) -> Many<'_, Put> {
        self.bucket.put_many((0..count).map(|key| (key.to_string(), "v")))
    }
}

fn accept(_: usize, call: &Call) -> Answer {
    Some(Ok(vec![Ok(()); call.keys.len()]))
}

#[tokio::test]
async fn puts_go_to_their_first_primaries_in_large_calls() {
    let cluster = cluster(3, PATIENCE, accept).await;
    assert!(cluster.puts(12_000).await.iter().all(|stored| stored.as_ref().unwrap().attempts() == 1));
    let (layout, calls) = (cluster.client.layout(), cluster.calls.lock().unwrap());
    assert!(calls.len() < 100, "{} calls", calls.len());
    assert_eq!(calls.iter().map(|(_, call)| call.keys.len()).sum::<usize>(), 12_000);
    for (address, call) in calls.iter() {
        assert!(call.keys.len() <= MAX_BULK_KEYS);
        assert!(call.keys.iter().all(|key| layout.member(layout.primaries_of(key)[0]).unwrap().address == *address));
    }
}

#[tokio::test]
async fn requests_with_different_quorums_share_no_call() {
    let cluster = cluster(1, PATIENCE, accept).await;
    let (bucket, keys) =
        (&cluster.bucket, [("a", Level::One), ("b", Level::All), ("c", Level::One), ("d", Level::All)]);
    Many::from(Vec::from(keys.map(|(key, w)| bucket.put(key, "v").w(w)))).await.into_result().unwrap();
    drop(Many::from(Vec::from(keys.map(|(key, r)| bucket.get(key).r(r)))).await);
    let keys_of = |call: Call| call.keys.iter().map(|key| char::from(key.key()[0])).collect();
    let mut calls: Vec<String> = cluster.calls().into_iter().map(keys_of).collect();
    calls.sort();
    assert_eq!(calls, ["ac", "ac", "bd", "bd"]);
}

#[tokio::test]
async fn a_call_has_one_bucket_no_key_twice_and_a_limited_size() {
    let cluster = cluster(1, PATIENCE, accept).await;
    let (bucket, other) = (&cluster.bucket, cluster.client.bucket("other").unwrap());
    let mut puts: Vec<Put> = ["a", "b", "a", "c", "a"].map(|key| bucket.put(key, vec![0; 3 << 19])).into();
    puts.extend([other.put("a", "v"), other.put("b", "v")]);
    let of_a = [0, 2, 4].map(|index| puts[index].request_id());
    assert!(Many::from(puts).await.iter().all(Result::is_ok));
    for call in cluster.calls() {
        assert!(call.bytes <= MAX_BULK_BYTES && call.keys.iter().all(|key| key.bucket() == call.keys[0].bucket()));
        assert_eq!(call.keys.iter().collect::<BTreeSet<_>>().len(), call.keys.len());
    }
    let sent = cluster.calls().into_iter().flat_map(|call| call.ids);
    assert_eq!(sent.filter(|id| of_a.contains(id)).collect::<Vec<_>>(), of_a);
}

#[tokio::test]
async fn each_key_has_its_own_error_and_its_own_retries() {
    let cluster = cluster(1, PATIENCE, |number, call| {
        let result = |key: &ObjectKey| match &key.key()[..] {
            b"1" => Err(RequestError::Invalid("too many siblings".to_owned())),
            b"2" if number == 0 => Err(RequestError::NotServing("it starts".to_owned())),
            _ => Ok(()),
        };
        Some(Ok(call.keys.iter().map(result).collect()))
    })
    .await;
    let results = cluster.puts(4).await;
    assert!(matches!(results[..], [Ok(_), Err(ClientError::Invalid(_)), Ok(_), Ok(_)]), "{results:?}");
    let calls = cluster.calls();
    assert_eq!((calls.len(), &calls[1].ids[..]), (2, &calls[0].ids[2..3]));
}

#[tokio::test]
async fn a_lost_call_costs_one_retry_and_leaves_the_outcome_of_a_refused_key_unknown() {
    // The call has more keys than the retry budget has retries.
    let cluster = cluster(3, Duration::from_millis(100), |number, call| {
        let result = |key: &ObjectKey| match key.key().starts_with(b"refused") {
            true => Err(RequestError::Invalid("too many siblings".to_owned())),
            false => Ok(()),
        };
        (number > 0).then(|| Ok(call.keys.iter().map(result).collect()))
    })
    .await;
    let layout = cluster.client.layout();
    let of_one_partition = |prefix: &'static str| {
        let keys = (0..).map(move |number| ObjectKey::new("b".parse().unwrap(), format!("{prefix}{number}")).unwrap());
        keys.filter(|key| layout.partition_of(key).0 == 0).map(|key| (key.key().clone(), "v"))
    };
    let results =
        cluster.bucket.put_many(of_one_partition("refused").take(1).chain(of_one_partition("k").take(60))).await;
    assert!(matches!(results[0], Err(ClientError::OutcomeUnknown { .. })), "{:?}", results[0]);
    assert!(results[1..].iter().all(|stored| stored.as_ref().unwrap().attempts() > 1));
    let calls = cluster.calls();
    assert_eq!((calls[0].ids.len(), &calls[0].ids), (61, &calls[1].ids));
}

#[tokio::test]
async fn the_retry_budget_limits_the_rounds_over_nodes_that_do_not_serve() {
    let cluster = cluster(1, PATIENCE, |_, _| Some(Err(RequestError::NotServing("it is drained".to_owned())))).await;
    let results = cluster.puts(2).await;
    assert!(results.iter().all(|result| matches!(result, Err(ClientError::RetriesSpent { .. }))), "{results:?}");
}

#[tokio::test]
async fn each_key_keeps_its_deadline() {
    let cluster = cluster(1, PATIENCE, |number, call| accept(number, call).filter(|_| call.keys[0].key() != "0")).await;
    let mut timeouts = [Duration::from_millis(200), PATIENCE, PATIENCE].into_iter();
    let results = cluster.puts(3).each(move |put| put.timeout(timeouts.next().unwrap())).await;
    assert!(matches!(results[..], [Err(ClientError::DeadlinePassed { .. }), Ok(_), Ok(_)]), "{results:?}");
}

#[tokio::test]
async fn an_overloaded_node_gets_smaller_calls_and_fails_no_key() {
    let overloaded = RequestError::Overloaded { retry_after: Duration::from_millis(1) };
    let script = move |number, call: &Call| match call.keys.len() {
        ..=4 => accept(number, call),
        _ => Some(Err(overloaded.clone())),
    };
    assert!(cluster(3, PATIENCE, script).await.puts(200).await.iter().all(Result::is_ok));
}

#[tokio::test]
async fn the_keys_that_a_reply_leaves_out_are_read_next() {
    let cluster = cluster(1, PATIENCE, |_, call| Some(Ok(vec![Ok(()); call.keys.len().min(2)]))).await;
    let keys = ["a", "b", "c", "d", "e"];
    let read = cluster.bucket.get_many(keys).await;
    // The mock returns the key as the context.
    let answered: Vec<_> = read.into_iter().map(|read| read.unwrap().context().unwrap().as_bytes().clone()).collect();
    assert_eq!(answered, keys);
    assert_eq!(cluster.calls().iter().map(|call| call.keys.len()).collect::<Vec<_>>(), [5, 3, 1]);
}

#[tokio::test]
async fn a_slow_stream_does_not_wait_for_a_batch_to_fill() {
    let cluster = cluster(1, PATIENCE, accept).await;
    let (sender, deletes) = mpsc::unbounded();
    let mut outcomes = Many::of(deletes).outcomes();
    for key in ["a", "b"] {
        sender.unbounded_send(cluster.bucket.delete(key)).unwrap();
        outcomes.next().await.unwrap().unwrap();
    }
    drop(sender);
    assert!(outcomes.next().await.is_none());
}
