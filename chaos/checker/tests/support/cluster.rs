//! Three replicas of one key, which run the production code of `starling-core`, and clients with random interleavings.
//!
//! The input is a sequence of bytes. Each byte chooses one step: a session invokes an operation, a message arrives
//! (possibly after the client has given up), a replica is read, or an operation ends.

use std::collections::BTreeSet;

use starling_checker::{
    Acknowledgement, Change, ContextId, FinalState, Found, Operation, OperationKind, Read, ReadOutcome, Replica,
    RequestedQuorum, Session, StoredCopy, ValueId, Write, WriteOutcome,
};
use starling_core::context::Context;
use starling_core::coordinate::{self, ObjectLimits, coordinate};
use starling_core::dot_generator::{DotGenerator, OwnCounter, TrustedCounters};
use starling_core::hlc::Hlc;
use starling_core::ids::{Birth, ClusterId, DirectoryId, NodeId, RequestId};
use starling_core::object::{CausalContext, Object, SiblingMode, Value};
use starling_core::token::Token;
use starling_core::wall::WallTime;

use super::key;

/// Nothing expires here.
const NOW: WallTime = WallTime(0);
const REPLICAS: usize = 3;
const SESSIONS: usize = 4;
const LIMITS: ObjectLimits = ObjectLimits { siblings: usize::MAX, bytes: usize::MAX };

/// Which operations the clients use, and which bug the replicas have.
#[derive(Debug, Clone, Copy)]
pub struct RunOptions {
    pub mode: SiblingMode,
    pub deletes: bool,
    pub retries: bool,
    pub fault: Fault,
}

/// A deliberate bug that the checker must find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    None,
    /// A write is acknowledged before a replica has stored it.
    AcknowledgesEarly,
    /// A write removes nothing that its context covers.
    IgnoresContexts,
    /// A write removes everything that its coordinator holds, also values that the client has not read.
    RemovesUnread,
    /// A read asks one replica, whatever its quorum is.
    ReadsOne,
    /// A merge replaces the stored object with the incoming one.
    ReplacesOnMerge,
}

/// The operations in the order in which they ended, and the final state.
#[derive(Debug, Clone)]
pub struct Run {
    pub operations: Vec<Operation>,
    pub end: FinalState,
}

/// A context that a client holds.
#[derive(Clone)]
struct Held {
    id: ContextId,
    seen: CausalContext,
}

impl Held {
    fn of(object: &Object) -> Held {
        let seen = object.seen();
        let id = ContextId::of(&Context::new(ClusterId(1), Token(1), seen.clone()).encode());
        Held { id, seen }
    }
}

enum Running {
    Write { write: Write, request: RequestId },
    Read { read: Read, contacted: BTreeSet<usize>, merged: Object },
}

struct Call {
    invoked: u64,
    running: Running,
}

/// A message to a replica.
enum Message {
    Coordinate { to: usize, request: RequestId, change: Change, seen: Option<CausalContext> },
    Merge { to: usize, request: RequestId, object: Object },
}

/// The progress of a write on the replicas.
#[derive(Default, Clone)]
struct Progress {
    stored_by: BTreeSet<usize>,
    siblings: usize,
    context: Option<Held>,
}

struct Cluster<I> {
    options: RunOptions,
    choices: I,
    now: u64,
    replicas: [(Object, Option<OwnCounter>); REPLICAS],
    messages: Vec<Message>,
    calls: [Option<Call>; SESSIONS],
    contexts: Vec<Held>,
    progress: Vec<Progress>,
    births: u64,
    done: Vec<Operation>,
}

pub fn run(options: RunOptions, choices: &[u8]) -> Run {
    let mut cluster = Cluster {
        options,
        choices: choices.iter().copied(),
        now: 0,
        replicas: Default::default(),
        messages: Vec::new(),
        calls: [const { None }; SESSIONS],
        contexts: Vec::new(),
        progress: Vec::new(),
        births: 0,
        done: Vec::new(),
    };
    while let Some(choice) = cluster.choices.next() {
        cluster.step(choice);
    }
    cluster.finish()
}

impl<I: Iterator<Item = u8>> Cluster<I> {
    fn step(&mut self, choice: u8) {
        // Let time stand still now and then, so that some events have equal times.
        self.now += u64::from(!choice.is_multiple_of(7));
        let session = self.choose(SESSIONS);
        match (choice % 3, self.messages.len(), self.calls[session].take()) {
            (0, 1.., call) => {
                self.calls[session] = call;
                let next = self.choose(self.messages.len());
                let message = self.messages.swap_remove(next);
                self.deliver(message);
            }
            (_, _, None) => self.calls[session] = Some(self.invoke()),
            (_, _, Some(call)) => self.calls[session] = self.go_on(session, call),
        }
    }

    fn choose(&mut self, among: usize) -> usize {
        usize::from(self.choices.next().unwrap_or(0)) % among
    }

    fn invoke(&mut self) -> Call {
        let copies = 3;
        let quorum = u8::try_from(1 + self.choose(REPLICAS)).unwrap();
        let quorum = RequestedQuorum { replicas: quorum, primaries: quorum, copies };
        let running = match self.choose(8) {
            0..4 => {
                let waits_for_repair = self.choose(2) == 0;
                let read = Read { quorum, waits_for_repair, outcome: ReadOutcome::Failed };
                Running::Read { read, contacted: BTreeSet::new(), merged: Object::default() }
            }
            4 if self.options.deletes => self.write(true, quorum),
            _ => self.write(false, quorum),
        };
        Call { invoked: self.now, running }
    }

    fn write(&mut self, is_delete: bool, quorum: RequestedQuorum) -> Running {
        let number = self.progress.len() as u64;
        self.progress.push(Progress::default());
        let held = match self.choose(4) {
            0 => None,
            // Prefer recent contexts.
            back => self.contexts.iter().rev().nth(back * back / 2).or(self.contexts.last()).cloned(),
        };
        let (context, seen) = held.map(|held| (held.id, held.seen)).unzip();
        let change =
            if is_delete { Change::Delete { context } } else { Change::Put { value: ValueId(number), context } };
        let seen = if change.is_blind_delete() { None } else { Some(seen.unwrap_or_default()) };
        let request = RequestId(number.into());
        let refused = self.choose(12) == 0;
        let attempts = if self.options.retries { 1 + self.choose(2) } else { 1 };
        let first = self.choose(REPLICAS);
        let attempts: Vec<usize> = (first..first + attempts).map(|at| at % REPLICAS).collect();
        let outcome = if refused { WriteOutcome::Failed } else { WriteOutcome::Unknown };
        if !refused {
            let send = |to: &usize| Message::Coordinate { to: *to, request, change, seen: seen.clone() };
            self.messages.extend(attempts.iter().map(send));
        }
        let write = Write {
            change,
            quorum,
            attempts: u32::try_from(attempts.len()).unwrap(),
            settled_by: None,
            strict_read: None,
            is_conditional: false,
            applies_once: false,
            outcome,
        };
        Running::Write { write, request }
    }

    fn deliver(&mut self, message: Message) {
        match message {
            Message::Merge { to, request, object } => {
                match self.options.fault {
                    Fault::ReplacesOnMerge => self.replicas[to].0 = object,
                    _ => self.replicas[to].0.merge(&object),
                }
                self.progress_of(request).stored_by.insert(to);
            }
            Message::Coordinate { to, request, change, seen } => {
                // A blind delete reads first.
                let seen = seen.unwrap_or_else(|| {
                    let other = self.choose(REPLICAS);
                    let mut read = self.replicas[to].0.clone();
                    read.merge(&self.replicas[other].0);
                    read.seen()
                });
                self.coordinate(to, request, change, seen);
            }
        }
    }

    fn coordinate(&mut self, at: usize, request: RequestId, change: Change, seen: CausalContext) {
        self.births += 1;
        let value = match change {
            Change::Put { value, .. } => Value::live(value.0.to_le_bytes().to_vec().into()),
            Change::Delete { .. } | Change::Remove { .. } => Value::Tombstone,
        };
        // The wall clocks differ by more than the duration of an operation.
        let wall = Hlc::from_millis(self.now + 50 * at as u64);
        let (mode, fresh_birth) = (self.options.mode, Birth(self.births));
        let seen = match self.options.fault {
            Fault::IgnoresContexts => CausalContext::default(),
            Fault::RemovesUnread => self.replicas[at].0.seen(),
            _ => seen,
        };
        let write = coordinate::Mutation {
            value,
            seen,
            request,
            condition: None,
            kind: mode.into(),
            wall,
            typed: None,
            exceeds_limits: false,
            is_retry: false,
            remembered_since: None,
            receipt_only: false,
            fresh_birth,
        };
        let minter = DotGenerator { directory: DirectoryId(at as u64), run: 1, trusted: TrustedCounters::OfThisRun };
        let (object, mark) = &mut self.replicas[at];
        coordinate(object, mark, write, &minter, &LIMITS).unwrap();
        let object = object.clone();

        let others = (0..REPLICAS).filter(|to| *to != at);
        self.messages.extend(others.map(|to| Message::Merge { to, request, object: object.clone() }));
        let alone = matches!(object.siblings(), [only] if only.request == request);
        let context = alone.then(|| Held::of(&object));
        let siblings = object.present(mode, NOW).len();
        let progress = self.progress_of(request);
        progress.stored_by.insert(at);
        (progress.context, progress.siblings) = (context, siblings);
    }

    fn progress_of(&mut self, request: RequestId) -> &mut Progress {
        &mut self.progress[usize::try_from(request.0).unwrap()]
    }

    fn go_on(&mut self, session: usize, call: Call) -> Option<Call> {
        let invoked = call.invoked;
        match call.running {
            Running::Read { mut read, mut contacted, mut merged } => {
                let enough = if self.options.fault == Fault::ReadsOne { 1 } else { usize::from(read.quorum.replicas) };
                if contacted.len() < enough {
                    let next =
                        (self.choose(REPLICAS)..).map(|at| at % REPLICAS).find(|at| !contacted.contains(at)).unwrap();
                    merged.merge(&self.replicas[next].0);
                    contacted.insert(next);
                    return Some(Call { invoked, running: Running::Read { read, contacted, merged } });
                }
                if read.waits_for_repair {
                    contacted.iter().for_each(|at| self.replicas[*at].0.merge(&merged));
                }
                read.outcome = ReadOutcome::Found(self.found(&merged));
                self.end(session, invoked, OperationKind::Read(read));
                None
            }
            Running::Write { mut write, request } => {
                let progress = self.progress_of(request).clone();
                let met = progress.stored_by.len() >= usize::from(write.quorum.replicas)
                    || self.options.fault == Fault::AcknowledgesEarly;
                let gives_up = self.choose(8) == 0;
                if !write.is_failed() && met && !gives_up {
                    let stored_by = progress.stored_by.iter().map(|at| NodeId(*at as u64)).collect();
                    let Progress { context: held, siblings, .. } = progress;
                    let context = held.as_ref().map(|held| held.id);
                    self.contexts.extend(held);
                    write.outcome = WriteOutcome::Acknowledged(Acknowledgement { context, siblings, stored_by });
                } else if !write.is_failed() && !gives_up {
                    return Some(Call { invoked, running: Running::Write { write, request } });
                }
                self.end(session, invoked, OperationKind::Write(write));
                None
            }
        }
    }

    fn found(&mut self, object: &Object) -> Found {
        let mode = self.options.mode;
        let held = (!object.is_unwritten()).then(|| Held::of(object));
        let context = held.as_ref().map(|held| held.id);
        self.contexts.extend(held);
        let values = present(object, mode);
        Found { values, context, clock: object.clock().clone(), deleted: object.is_deleted(mode, NOW) }
    }

    fn end(&mut self, session: usize, invoked: u64, kind: OperationKind) {
        let session = Session(u32::try_from(session).unwrap());
        self.done.push(Operation { session, key: key("key"), invoked, ended: self.now, kind });
    }

    /// All pending operations time out, all messages arrive, and the replicas are merged.
    fn finish(mut self) -> Run {
        self.now += 1;
        for session in 0..SESSIONS {
            match self.calls[session].take() {
                Some(Call { invoked, running: Running::Write { write, .. } }) => {
                    self.end(session, invoked, OperationKind::Write(write));
                }
                Some(Call { invoked, running: Running::Read { read, .. } }) => {
                    self.end(session, invoked, OperationKind::Read(read));
                }
                None => {}
            }
        }
        while let Some(message) = self.messages.pop() {
            self.deliver(message);
        }
        let mut merged = Object::default();
        self.replicas.iter().for_each(|(object, _)| merged.merge(object));
        let copy = StoredCopy { clock: merged.clock().clone(), values: present(&merged, self.options.mode) };
        let holds = (!merged.is_unwritten()).then_some(copy);
        let replica = |at: usize| Replica { node: NodeId(at as u64), is_primary: true, holds: holds.clone() };
        let mut end = FinalState::default();
        end.replicas.insert(key("key"), (0..REPLICAS).map(replica).collect());
        Run { operations: self.done, end }
    }
}

fn present(object: &Object, mode: SiblingMode) -> Vec<ValueId> {
    let number = |value: &Value| ValueId(u64::from_le_bytes(value.bytes().unwrap()[..].try_into().unwrap()));
    object.present(mode, NOW).into_iter().map(|sibling| number(&sibling.value)).collect()
}
