//! Coordinates many writes on this node. Each key has its own [`Replication`]. All results that arrive together are
//! passed to their state machines, and the copies that the machines send then share one message for each node.
//!
//! A bulk write hedges late, because it has no usual latency, and hedging copies all its keys once more. A fallback
//! replaces a replica that is believed to be down, has failed, or is still silent after a third of the request's time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_core::coordinate::Mutation;
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::put::{Action, Candidate, Event, PutPlan};
use starling_core::replica::Minted;
use starling_core::report::{Failure, Refusal};
use starling_proto::bulk::Results;
use starling_proto::data::{PutReply, PutRequest, RequestError};
use starling_proto::hello::Class;
use starling_proto::peer::Store;
use starling_storage::StoreError;
use tokio::sync::oneshot;

use super::extra_time_for;
use crate::cluster::Cluster;
use crate::services::coordinator::calls_in_flight::CallsInFlight;
use crate::services::coordinator::coordinate::WriteTerms;
use crate::services::coordinator::replicate::{Outcome, Replication, StepResult, failure_of_store};
use crate::services::coordinator::{Coordinator, Request, Task};
use crate::support::admission::AdmittedBulk;
use crate::support::telemetry::labels::LegCall;

/// The writes of a bulk while they are replicated. A key is known by its index in `writes`.
struct BulkWrite {
    request: Request,
    begun: Instant,
    nodes: Nodes,
    /// None once the store has refused the write as invalid.
    writes: Vec<Option<Replication>>,
    outcomes: Vec<Option<Outcome>>,
    /// The copies that are not sent yet, with their keys, by receiver.
    outbox: BTreeMap<NodeId, (Vec<usize>, Vec<Store>)>,
}

/// What is known of the nodes. Each node is looked up once for all keys.
struct Nodes {
    known: BTreeMap<NodeId, Candidate>,
    /// A node that is silent for this long has failed.
    timeout: Duration,
    /// A write that still needs a silent node after this time asks a fallback. A node that has forwarded the write
    /// waits for half of the request's time, so this time is shorter.
    slow_after: Duration,
}

/// What a call has returned, for each of its keys.
enum Arrival {
    Unsynced(Vec<Option<Minted>>),
    OwnCopies(Results<Minted, StoreError>),
    Stored { by: NodeId, keys: Vec<usize>, results: Results<(), Failure> },
}

impl Coordinator {
    /// [`Coordinator::coordinate`] for many writes. Returns when each write is decided.
    pub(super) async fn coordinate_many(
        self: &Arc<Self>,
        request: &Request,
        admitted: Arc<AdmittedBulk>,
        puts: Vec<PutRequest>,
    ) -> Results<PutReply> {
        let mut bulk = BulkWrite::new(&self.cluster, request, puts.len());
        if bulk.begun >= request.deadline {
            return vec![Err(RequestError::Refused(Refusal::DeadlinePassed)); puts.len()];
        }
        let (time, mut changes) = (self.cluster.expiry_time(), Vec::with_capacity(puts.len()));
        let add = |put: PutRequest| {
            let key = put.key.clone();
            let (terms, change) = self.prepare_write(request, put, time)?;
            bulk.add(&self.cluster, key.clone(), &terms)?;
            changes.push((key, change));
            Ok(terms)
        };
        let terms: Results<WriteTerms> = puts.into_iter().map(add).collect();
        self.counters.writes_coordinated.add(changes.len() as u64);
        let (reply, answer) = oneshot::channel();
        let work = bulk.replicate(Arc::clone(self), admitted, changes, reply).boxed();
        let mut outcomes = self.cluster.tasks.run_until_answered(work, answer).await.unwrap_or_default().into_iter();
        let reply_to = |terms: Result<WriteTerms, RequestError>| {
            let terms = terms?;
            let decided = outcomes.next().flatten().unwrap_or_else(|| Err(terms.outcome_unknown()))?;
            self.reply_to_put(&request.ring, terms, decided)
        };
        terms.into_iter().map(reply_to).collect()
    }
}

impl BulkWrite {
    fn new(cluster: &Cluster, request: &Request, keys: usize) -> BulkWrite {
        let timeout = cluster.config.replica_timeout + extra_time_for(keys);
        BulkWrite {
            request: request.clone(),
            begun: Instant::now(),
            nodes: Nodes { known: BTreeMap::new(), timeout, slow_after: timeout.min(request.time_left() / 3) },
            writes: Vec::with_capacity(keys),
            outcomes: Vec::with_capacity(keys),
            outbox: BTreeMap::new(),
        }
    }

    fn add(&mut self, cluster: &Cluster, key: ObjectKey, terms: &WriteTerms) -> Result<(), RequestError> {
        let task = Task { request: self.request.clone(), key, begun: self.begun, times: None, has_budget: false };
        let plan = task.write_plan(cluster, terms, |node| self.nodes.candidate(cluster, &task, node))?;
        // The first action is always to coordinate. `replicate` does that for all keys at once.
        let (replication, _coordinate) =
            Replication::start(task, PutPlan { give_up_after: self.nodes.timeout, ..plan });
        self.writes.push(Some(replication));
        self.outcomes.push(None);
        Ok(())
    }

    /// Replies as soon as all writes are decided, and continues until all calls have ended. The request stays admitted,
    /// because its values stay in memory until then.
    async fn replicate(
        mut self,
        coordinator: Arc<Coordinator>,
        _admitted: Arc<AdmittedBulk>,
        changes: Vec<(ObjectKey, Mutation)>,
        reply: oneshot::Sender<Vec<Option<Outcome>>>,
    ) {
        let coordinator = &*coordinator;
        let (mut running, mut reply, mut now) = (CallsInFlight::new(self.begun), Some(reply), Duration::ZERO);
        self.apply_to_own_copies(coordinator, changes).into_iter().for_each(|call| running.push(call));
        while !running.is_empty() {
            let wake = self.writes.iter().flatten().filter_map(|write| write.machine.next_wake(now)).min();
            let arrival = running.next(wake.map(|at| self.begun + at)).await;
            now = self.begun.elapsed();
            self.take_in(coordinator, now, arrival);
            for (to, (keys, copies)) in std::mem::take(&mut self.outbox) {
                running.push(self.send_to_replica(coordinator, to, keys, copies));
            }
            if let Some(reply) = reply.take_if(|_| self.outcomes.iter().all(Option::is_some)) {
                // The writes continue if the caller has gone.
                drop(reply.send(std::mem::take(&mut self.outcomes)));
            }
        }
    }

    /// Passes the results to the state machines. Without an arrival, time has passed.
    fn take_in(&mut self, coordinator: &Coordinator, now: Duration, arrival: Option<Arrival>) {
        let count = self.writes.len();
        let mut step = |key, result| self.step(coordinator, now, key, result);
        match arrival {
            None => (0..count).for_each(|key| step(key, StepResult::Replica(Event::Tick))),
            Some(Arrival::Unsynced(copies)) => {
                let unsynced = copies.into_iter().enumerate().filter_map(|(key, copy)| Some((key, copy?)));
                unsynced.for_each(|(key, copy)| step(key, StepResult::Unsynced(copy)));
            }
            Some(Arrival::OwnCopies(copies)) => {
                copies.into_iter().enumerate().for_each(|(key, copy)| step(key, StepResult::OwnCopy(copy)));
            }
            Some(Arrival::Stored { by, keys, results }) => {
                keys.into_iter().zip(results).for_each(|(key, stored)| step(key, StepResult::of_replica(by, stored)));
            }
        }
    }

    fn step(&mut self, coordinator: &Coordinator, now: Duration, key: usize, result: StepResult) {
        let count = self.writes.len();
        let Some(write) = self.writes[key].as_mut().filter(|write| !write.machine.is_done()) else { return };
        let candidate = |task: &Task, node| self.nodes.candidate(&coordinator.cluster, task, node);
        let actions = match write.step(coordinator, now, result, candidate) {
            Ok(actions) => actions,
            Err(invalid) => {
                self.writes[key] = None;
                // The deadline may have decided the write before the store did.
                if let Some(outcome) = self.outcomes.get_mut(key) {
                    outcome.get_or_insert(Err(invalid));
                }
                return;
            }
        };
        for action in actions {
            match action {
                Action::Coordinate => unreachable!("the machine coordinates only at its start"),
                Action::Store { to, role } => {
                    let new = || (Vec::with_capacity(count - key), Vec::with_capacity(count - key));
                    let (keys, copies) = self.outbox.entry(to).or_insert_with(new);
                    keys.push(key);
                    copies.push(write.copy_for(role));
                }
                Action::Answer(answer) => self.outcomes[key] = Some(Ok(write.decided(answer))),
            }
        }
    }

    fn apply_to_own_copies<'a>(
        &self,
        coordinator: &'a Coordinator,
        changes: Vec<(ObjectKey, Mutation)>,
    ) -> [BoxFuture<'a, Arrival>; 2] {
        let Request { ring, deadline, trace, .. } = &self.request;
        let leg = coordinator.telemetry.leg(*trace, LegCall::Store, coordinator.cluster.id());
        let (unsynced, synced) = coordinator.cluster.store.coordinate_many(ring.epoch(), changes, Some(*deadline));
        let synced = synced.map(|copies| {
            leg.end(copies.iter().find_map(|copy| copy.as_ref().err().and_then(failure_of_store)));
            Arrival::OwnCopies(copies)
        });
        [synced.boxed(), unsynced.map(Arrival::Unsynced).boxed()]
    }

    fn send_to_replica<'a>(
        &self,
        coordinator: &'a Coordinator,
        to: NodeId,
        keys: Vec<usize>,
        copies: Vec<Store>,
    ) -> BoxFuture<'a, Arrival> {
        let (leg, timeout) = (coordinator.telemetry.leg(self.request.trace, LegCall::Store, to), self.nodes.timeout);
        async move {
            let results = match coordinator.cluster.links.get(to, Class::Peer) {
                Some(link) => link.store_many(copies, leg.trace(), timeout).await,
                None => vec![Err(Failure::Unreachable); keys.len()],
            };
            let mut failures: Vec<Failure> = results.iter().filter_map(|stored| stored.err()).collect();
            failures.dedup();
            leg.end(failures.first().copied());
            failures.into_iter().for_each(|failure| coordinator.cluster.note_failure(to, failure));
            Arrival::Stored { by: to, keys, results }
        }
        .boxed()
    }
}

impl Nodes {
    fn candidate(&mut self, cluster: &Cluster, task: &Task, node: NodeId) -> Candidate {
        let look_up = || Candidate { slow_after: self.slow_after, ..task.candidate(cluster, node) };
        *self.known.entry(node).or_insert_with(look_up)
    }
}
