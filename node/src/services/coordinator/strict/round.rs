//! One attempt to decide a batch of commands for a key.

use std::sync::Arc;

use starling_core::cut::CutId;
use starling_core::fault::{self, Fault};
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::report::{Failure, Refusal, ReplicaReport};
use starling_core::strict::{Ballot, Declined, Moment, Outcome, Register, Version, retry_window};
use starling_core::token::Token;
use starling_core::transaction::{Obstacle, Reply};
use starling_dynamodb::edit;
use starling_proto::data::{Effect, RequestError};
use starling_proto::strict::{Command, Decision, PARTITION_CLOSED};

use super::acceptors::Acceptors;
use super::batch::Batch;
use super::get::Absence;
use super::{damaged, majority, tally};
use crate::runtime::lock;
use crate::services::coordinator::{Coordinator, Request};

/// The limit on the number of requests is enough to bound the memory of smaller items.
const LARGE_ITEM: usize = 64 << 10;
/// A round holds the old item, the new item, and one output beyond the budget for outputs.
const COPIES_OF_ITEM: usize = 3;

pub(super) struct Chosen {
    pub object: Object,
    /// One result for each command of the batch.
    pub results: Vec<CommandResult>,
    pub replicas: Vec<ReplicaReport>,
}

pub(super) enum CommandResult {
    /// The answer is the chosen state.
    Read,
    Decided(Decision),
    Blocked(Obstacle),
    /// The command was not applied, because the round has no room for its output, its value or its receipt.
    Deferred,
}

pub(super) struct NotChosen {
    /// The error for the commands that were never proposed.
    pub error: RequestError,
    /// Whether another proposer, a GC round or a new epoch came in between. Another round may then succeed.
    pub was_overtaken: bool,
    /// See [`Acceptors::is_cut_off`].
    pub is_cut_off: bool,
}

impl CommandResult {
    fn put_after(&mut self, cut: Option<CutId>) {
        if let CommandResult::Decided(Decision::Step(reply)) = self {
            *reply = std::mem::replace(reply, Reply::Done).after(cut);
        }
    }

    /// Only the replies to a proposal name the open cut, so a repeated prepare needs a round too (R63).
    fn needs_cut(&self) -> bool {
        matches!(self, CommandResult::Decided(Decision::Step(reply)) if reply.as_prepared().is_some())
            && !fault::is_on(Fault::RepeatPrepareWithoutCut)
    }
}

impl From<RequestError> for NotChosen {
    fn from(error: RequestError) -> NotChosen {
        NotChosen { error, was_overtaken: false, is_cut_off: false }
    }
}

impl Coordinator {
    pub(super) async fn decide(
        self: &Arc<Self>,
        request: &Request,
        key: &ObjectKey,
        batch: &mut Batch,
    ) -> Result<Chosen, NotChosen> {
        let mut acceptors = Acceptors::of(self, request, key, Absence::Unfenced).await;
        acceptors.asks_all = self.needs_all_acceptors(request, key);
        self.admit_large_item(key, &acceptors.known, batch)?;
        // This node's copy predicts whether the commands change anything. If they do not, a read can decide them.
        if let Some(is_blocked) = self.apply_if_unchanged(key, &acceptors.known, batch).as_deref().map(is_any_blocked) {
            if is_blocked && !self.trip_to_all(request, key).is_zero() {
                acceptors.announce_conflict();
            }
            if let Some(object) = acceptors.read().await
                && let Some(results) = self.apply_if_unchanged(key, &object, batch)
            {
                self.watch_lease(key, &object);
                return Ok(Chosen { object, results, replicas: acceptors.replicas });
            }
            // A prepare would fail too. Across regions it would waste a trip, and this node's own promise would force
            // the next read into a round.
            if acceptors.has_epoch_ended && !self.trip_to_all(request, key).is_zero() {
                return Err(not_chosen(request, key, acceptors));
            }
        }
        self.counters.strict_rounds.add(1);
        let Some((ballot, highest)) = acceptors.prepare(&batch.full_disks).await else {
            return Err(not_chosen(request, key, acceptors));
        };
        self.watch_lease(key, &highest);
        let is_chosen = acceptors.is_proven || batch.last_chosen == Some(Ballot::of(&highest));
        let mut register = self.open_register(key, &highest)?.with_chosen_base(is_chosen);
        // Commands that have arrived during the prepare may join, because the state is chosen only after their arrival.
        batch.fill();
        // Admission is checked again, because the newest state can be large even if this node's copy was missing or small.
        self.admit_large_item(key, &highest, batch)?;
        let doubted: Vec<u64> = batch.commands().filter_map(|command| doubt_about(&register, command)).collect();
        if !doubted.is_empty() {
            register.note_recalled(Box::pin(self.recall(request, key, doubted)).await);
        }
        let is_overfull = register.is_overfull();
        let lacks_room = !batch.full_disks.is_empty();
        let Ok(mut results) = batch.apply_or_defer::<!>(&self.proposer.output_budget, |command| {
            let must_wait = is_overfull || (lacks_room && command.needs_room());
            Ok(if must_wait { CommandResult::Deferred } else { apply(&mut register, command, ballot) })
        });
        self.counters.strict_write_backs.add(u64::from(!register.has_changed()));
        let object = register.into_object(ballot);
        batch.note_proposed(&results);
        if !acceptors.accept(&object).await {
            return Err(not_chosen(request, key, acceptors));
        }
        self.watch_lease(key, &object);
        if acceptors.cut.is_some() {
            results.iter_mut().for_each(|result| result.put_after(acceptors.cut));
        }
        Ok(Chosen { object, results, replicas: acceptors.replicas })
    }

    /// # Errors
    /// The object is damaged, or its value has expired only by a clock that was never compared (R12).
    pub(super) fn open_register(&self, key: &ObjectKey, object: &Object) -> Result<Register, RequestError> {
        let time = self.cluster.expiry_time();
        if Register::value_of(object).is_some_and(|value| time.doubts(value)) {
            return Err(RequestError::Refused(Refusal::ClockDrift));
        }
        let retry_window = retry_window(self.cluster.config.reap_after);
        let moment = Moment { now: time.now, retry_window, lapsed: self.lapsed_lease(key) };
        let register = Register::open(key.bucket().bucket_type(), object, moment).map_err(damaged)?;
        Ok(register.with_interpreter(edit::interpret).with_closed_cut(self.cluster.store.cut().last_closed()))
    }

    /// A short program can rewrite a large item, so the sizes of the commands do not bound the memory of this round. A round
    /// that ends a transaction is never refused, because other requests wait for it.
    fn admit_large_item(&self, key: &ObjectKey, known: &Object, batch: &mut Batch) -> Result<(), RequestError> {
        if batch.memory.item.is_some()
            || !key.bucket().properties().holds_items()
            || known.weight() < LARGE_ITEM
            || batch.commands().any(Command::ends_transaction)
        {
            return Ok(());
        }
        let mut admitted = self.admission.admit(0)?;
        self.admission.enlarge(&mut admitted, COPIES_OF_ITEM * known.weight())?;
        batch.memory.item = Some(admitted);
        Ok(())
    }

    /// The results of the commands on this state. None if the commands need a round.
    fn apply_if_unchanged(&self, key: &ObjectKey, object: &Object, batch: &mut Batch) -> Option<Vec<CommandResult>> {
        let mut register = self.open_register(key, object).ok()?;
        let unchanging = |command: &Command| {
            if doubt_about(&register, command).is_some() {
                return Err(());
            }
            let result = apply(&mut register, command, Ballot::of(object));
            let needs_round = register.has_changed() || *command == Command::WriteBack || result.needs_cut();
            if needs_round { Err(()) } else { Ok(result) }
        };
        batch.apply_or_defer(&self.proposer.output_budget, unchanging).ok()
    }

    fn watch_lease(&self, key: &ObjectKey, object: &Object) {
        if is_lock(key) {
            lock(&self.proposer.leases).observe(Token::of(key), object, self.cluster.uptime());
        }
    }

    fn lapsed_lease(&self, key: &ObjectKey) -> Option<Version> {
        is_lock(key).then(|| lock(&self.proposer.leases).lapsed(Token::of(key), self.cluster.uptime()))?
    }
}

fn apply(register: &mut Register, command: &Command, ballot: Ballot) -> CommandResult {
    match command {
        Command::Read | Command::WriteBack => CommandResult::Read,
        Command::ReadAfter(attempt) => {
            let awaited = register.blocking_intent().filter(|intent| intent.attempt() == *attempt);
            awaited.map_or(CommandResult::Read, CommandResult::Blocked)
        }
        Command::Write(write) => {
            let (applied, output) = register.apply_with_output(write);
            let decision = if output.is_empty() { Decision::Write(applied) } else { Decision::Output(applied, output) };
            let intent = register.blocking_intent().filter(|_| applied.outcome == Outcome::Blocked);
            intent.map_or(CommandResult::Decided(decision), CommandResult::Blocked)
        }
        Command::Step { step, .. } => match register.take_step(step, ballot) {
            Reply::Blocked(obstacle) => CommandResult::Blocked(obstacle),
            reply => CommandResult::Decided(Decision::Step(reply)),
        },
    }
}

fn is_any_blocked(results: &[CommandResult]) -> bool {
    results.iter().any(|result| matches!(result, CommandResult::Blocked(_)))
}

fn doubt_about(register: &Register, command: &Command) -> Option<u64> {
    register.doubt_about(command.as_write()?)
}

fn is_lock(key: &ObjectKey) -> bool {
    key.bucket().properties().holds_locks()
}

fn not_chosen(request: &Request, key: &ObjectKey, acceptors: Acceptors) -> NotChosen {
    let Acceptors { declined, replicas, is_cut_off, .. } = acceptors;
    let was_overtaken = declined.iter().any(|declined| match declined {
        Declined::Overtaken(_) | Declined::Collected(_) => true,
        Declined::Failed(failure) => *failure == Failure::Refused(Refusal::OtherLayout),
        Declined::Closed => false,
    });
    let error = if declined.contains(&Declined::Closed) {
        let message = format!(
            "partition {} is closed for strict keys, because a majority of its primaries has lost data: \
             `starling cluster reopen-strict` continues with the data that is left",
            request.ring.read().partition_of(key)
        );
        RequestError::other(PARTITION_CLOSED, Effect::NothingDone, message)
    } else {
        RequestError::ReadQuorumNotMet { quorum: majority(&request.ring, key), counted: tally(&replicas), replicas }
    };
    NotChosen { error, was_overtaken, is_cut_off }
}
