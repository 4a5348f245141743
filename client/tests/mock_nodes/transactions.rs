//! When the client sends a transaction again, and what it tells the caller.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use starling_client::{Action, Bucket, Client, ErrorKind, Transaction};
use starling_core::name::ObjectKey;
use starling_core::strict::Version;
use starling_core::transaction::{ActionFailure, FailureReason};
use starling_proto::data::{Effect, RequestError};
use starling_proto::transaction::{ActionKind, KEY_BUSY, TransactOutcome, TransactRequest};
use tokio::sync::{Notify, mpsc, oneshot};

use crate::node::{MockNode, layout, listener, member, view};

/// A waiting transaction pings its node after a fifteenth of this time.
const PATIENCE: Duration = Duration::from_secs(6);
const SHORT_TIMEOUT: Duration = Duration::from_secs(3);
const COMMITTED: TransactOutcome = TransactOutcome::Committed { repeated: false };

/// A transaction that a node has received. It is never answered if this is dropped.
pub struct Received {
    pub request: TransactRequest,
    pub reply: oneshot::Sender<Result<TransactOutcome, RequestError>>,
    /// Silences the open connections of that node.
    pub forgotten: Arc<Notify>,
}

struct Nodes {
    client: Client,
    bucket: Bucket,
    received: mpsc::Receiver<Received>,
    /// Notified at each call, including pings.
    called: Arc<Notify>,
    /// See [`MockNode::version`].
    version: Arc<AtomicU64>,
}

impl Nodes {
    async fn start() -> Nodes {
        Nodes::with_timeout(10 * PATIENCE).await
    }

    async fn with_timeout(timeout: Duration) -> Nodes {
        let version = Arc::new(AtomicU64::new(0));
        let listeners = [listener().await, listener().await, listener().await];
        let members: Vec<_> = (1..).zip(&listeners).map(|(number, (_, at))| member(number, at.clone())).collect();
        let ((sender, received), called) = (mpsc::channel(8), Arc::new(Notify::new()));
        for (listener, _) in listeners {
            let (mut node, called) = (MockNode::new(view(layout(members.clone()))), Arc::clone(&called));
            node.transactions = Some(sender.clone());
            node.version = Arc::clone(&version);
            node.guard = Arc::new(move |_, _| {
                called.notify_waiters();
                None
            });
            tokio::spawn(node.serve(listener));
        }
        let builder = Client::builder([members[0].address.clone()]).timeout(timeout).patience(PATIENCE);
        let client = builder.connect().await.unwrap();
        Nodes { bucket: client.strict("b").unwrap(), client, received, called, version }
    }

    fn transfer(&self) -> Transaction {
        self.client.transaction().actions([Action::add(&self.bucket, "z", -1), Action::add(&self.bucket, "a", 1)])
    }

    async fn answer(&mut self, answer: Result<TransactOutcome, RequestError>) -> TransactRequest {
        let Received { request, reply, .. } = self.received.recv().await.unwrap();
        reply.send(answer).unwrap();
        request
    }

    async fn fall_silent(&mut self) -> TransactRequest {
        let Received { request, forgotten, .. } = self.received.recv().await.unwrap();
        forgotten.notify_waiters();
        request
    }
}

fn not_met(action: usize) -> TransactOutcome {
    TransactOutcome::Failed(ActionFailure { action, reason: FailureReason::ConditionNotMet })
}

fn busy() -> RequestError {
    RequestError::other(KEY_BUSY, Effect::TryElsewhere, "blocked".to_owned())
}

#[tokio::test]
async fn a_transaction_stays_with_the_first_primary_of_its_last_key_while_that_node_answers_pings() {
    let mut nodes = Nodes::start().await;
    let sent = tokio::spawn(nodes.transfer().send());
    let waiting = nodes.received.recv().await.unwrap();
    // A single write would have been hedged by the time of the second ping.
    for _ in 0..3 {
        nodes.called.notified().await;
    }
    waiting.reply.send(Ok(COMMITTED)).unwrap();
    let layout = nodes.client.layout();
    let first = layout.primaries_of(&ObjectKey::new(nodes.bucket.name().clone(), "z").unwrap())[0];
    assert_eq!(sent.await.unwrap().unwrap().via, layout.member(first).unwrap().address);
    assert!(nodes.received.try_recv().is_err());
}

#[tokio::test]
async fn a_transaction_leaves_a_silent_node_with_its_id_and_the_failure_of_the_retry_is_definite() {
    let mut nodes = Nodes::start().await;
    let sent = tokio::spawn(nodes.transfer().name("order").send());
    let first = nodes.fall_silent().await;
    assert!(first.first_attempt && first.request_id.date().is_some());
    assert_eq!(nodes.answer(Ok(not_met(1))).await, TransactRequest { first_attempt: false, ..first });
    let error = sent.await.unwrap().unwrap_err();
    assert_eq!((error.kind(), error.failed_action().unwrap().index), (ErrorKind::ConditionNotMet, 1));
    assert_eq!(error.to_string(), "action 2 has failed: the condition is not met");
}

#[tokio::test]
async fn a_second_node_is_asked_before_the_deadline_and_its_refusal_leaves_the_outcome_unknown() {
    let mut nodes = Nodes::start().await;
    let sent = tokio::spawn(nodes.transfer().timeout(Duration::from_secs(2)).send());
    drop(nodes.received.recv().await);
    nodes.answer(Err(busy())).await;
    assert_eq!(sent.await.unwrap().unwrap_err().kind(), ErrorKind::OutcomeUnknown);
}

#[tokio::test]
async fn a_busy_key_is_reported_without_a_retry() {
    let mut nodes = Nodes::start().await;
    let (of_transaction, _) = tokio::join!(nodes.transfer().send(), nodes.answer(Err(busy())));
    let cluster = crate::bulk::cluster(2, 10 * PATIENCE, |_, _| Some(Err(busy()))).await;
    let of_addition = cluster.client.strict("b").unwrap().add("k", 1).await;
    for error in [of_transaction.unwrap_err(), of_addition.unwrap_err()] {
        assert_eq!((error.kind(), error.code()), (ErrorKind::Unavailable, Some(KEY_BUSY)));
    }
    assert_eq!(cluster.calls().len(), 1);
}

/// The mock's keys stay missing, as if another client had created and deleted them between two snapshots.
#[tokio::test]
async fn the_helper_starts_again_only_if_a_key_that_was_read_has_changed() {
    let mut nodes = Nodes::start().await;
    let (client, bucket) = (nodes.client.clone(), nodes.bucket.clone());
    let sent = tokio::spawn(async move {
        let keys = [(&bucket, "only read"), (&bucket, "written")];
        let helper = client.transact_with(keys, |_, actions| {
            actions.extend(["written", "not read"].map(|key| Action::put(&bucket, key, "v").if_absent()));
            Ok(())
        });
        helper.await
    });
    let first = nodes.answer(Ok(not_met(0))).await;
    assert_eq!((first.actions.len(), &first.actions[2].kind), (3, &ActionKind::Check));
    assert_eq!(first.actions[2].precondition.one_of, Some(vec![Version::ABSENT]));
    assert_ne!(nodes.answer(Ok(not_met(2))).await.request_id, first.request_id);
    nodes.answer(Ok(not_met(1))).await;
    assert_eq!(sent.await.unwrap().unwrap_err().failed_action().unwrap().index, 1);
}

#[tokio::test]
async fn the_helper_starts_again_if_an_action_has_failed_because_of_an_outdated_value() {
    let mut nodes = Nodes::start().await;
    let (client, bucket, version) = (nodes.client.clone(), nodes.bucket.clone(), Arc::clone(&nodes.version));
    version.store(7, Ordering::Relaxed);
    let helper = client.transact_with([(&bucket, "next order")], |read, actions| {
        // A rival takes order 7 after the first snapshot.
        version.store(8, Ordering::Relaxed);
        let order = read[0].values().next().unwrap().clone();
        actions.push(Action::put(&bucket, order.clone(), "mine").if_absent());
        Ok(order)
    });
    tokio::spawn(async move {
        nodes.answer(Ok(not_met(0))).await;
        nodes.answer(Ok(COMMITTED)).await;
    });
    assert_eq!(helper.await.unwrap(), "8");
}

#[tokio::test]
async fn the_helper_sends_no_commit_after_its_timeout() {
    let mut nodes = Nodes::with_timeout(SHORT_TIMEOUT).await;
    let (client, bucket) = (nodes.client.clone(), nodes.bucket.clone());
    let helper = client.transact_with([(&bucket, "k")], |_, actions| {
        std::thread::sleep(SHORT_TIMEOUT);
        actions.push(Action::add(&bucket, "k", 1));
        Ok(())
    });
    assert_eq!(helper.await.unwrap_err().kind(), ErrorKind::Unavailable);
    assert!(nodes.received.try_recv().is_err());
}

#[tokio::test]
async fn endless_conflicts_end_the_helper_with_a_definite_error() {
    let Nodes { client, bucket, mut received, .. } = Nodes::with_timeout(SHORT_TIMEOUT).await;
    tokio::spawn(async move {
        while let Some(Received { reply, .. }) = received.recv().await {
            drop(reply.send(Ok(not_met(0))));
        }
    });
    let helper = client.transact_with([(&bucket, "k")], |_, actions| {
        actions.push(Action::add(&bucket, "k", 1));
        Ok(())
    });
    let error = helper.await.unwrap_err();
    assert_eq!((error.kind(), error.failed_action()), (ErrorKind::ConditionNotMet, None));
}

#[tokio::test]
async fn another_name_is_advised_only_if_the_first_transaction_has_failed() {
    let mut nodes = Nodes::start().await;
    for has_committed in [false, true] {
        let sent = tokio::spawn(nodes.transfer().name("order").send());
        nodes.answer(Ok(TransactOutcome::NameInUse { has_committed })).await;
        let advice = sent.await.unwrap().unwrap_err().advice();
        assert_eq!((advice.contains("twice"), advice.contains("another name")), (has_committed, !has_committed));
    }
}
