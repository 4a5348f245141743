//! Several replicas of one key, next to a model that keeps exact causal histories as plain sets.
//!
//! For each write, the model knows which other writes its client had seen. A replica *knows* a set of writes. A known
//! write is live if no other known write has seen it. These sets define causality: clocks, dots, births and own
//! counters only encode these sets in few bytes. After every step, the object of each replica has to match the sets.

use std::collections::{BTreeMap, BTreeSet};

use starling_core::clock::{Dot, History};
use starling_core::coordinate::{Coordinated, Mutation, WriteRefused};
use starling_core::dot_generator::{DotGenerator, OwnCounter, TrustedCounters};
use starling_core::hlc::Hlc;
use starling_core::ids::{Birth, DirectoryId, NodeId, RequestId, Run, RunVerdict};
use starling_core::kind::ValueKind;
use starling_core::object::{CausalContext, Object, Value};
use starling_core::replica::{BatchContext, Confirmed, Minted, Record, Rejected, Replica};
use starling_core::report::Role;
use starling_core::request::RING_SIZE;
use starling_core::ring::Epoch;
use starling_core::token::Partition;
use starling_core::tombstone_gc::{GcFence, GcFences};

use super::replica::{self, batch, owners};
use super::{NOW, UNLIMITED, ensure};

/// The first replicas are the primaries of the key. The others are fallbacks.
pub const PRIMARIES: usize = 3;
pub const REPLICAS: usize = 5;

/// A step of a history. All indices except those of replicas are taken modulo the number of candidates.
#[derive(Debug, Clone)]
pub enum Step {
    /// A client reads from two replicas, or twice from one, and keeps the context.
    Read {
        at: usize,
        and: usize,
    },
    /// A client merges two contexts.
    JoinContexts {
        one: usize,
        other: usize,
    },
    /// A client writes with any earlier context, or without one.
    Write {
        at: usize,
        context: Option<usize>,
        what: What,
        wall: u64,
    },
    /// A replica sends a write during its sync, and crashes before the sync ends.
    SendAndCrash {
        at: usize,
        context: Option<usize>,
        wall: u64,
    },
    /// A client repeats a request at the same replica or at another.
    Retry {
        request: usize,
        at: usize,
        wall: u64,
    },
    /// A replica sends its object. The message can arrive late, repeatedly, or never.
    Send {
        from: usize,
    },
    Deliver {
        message: usize,
        to: usize,
    },
    /// A replica sends its object, which arrives at once.
    Exchange {
        from: usize,
        to: usize,
    },
    /// A fallback hands its copy off to every primary and deletes it.
    HandOff {
        fallback: usize,
    },
    Restart {
        at: usize,
        after: Stop,
    },
    /// An administrator copies a directory in use.
    Snapshot {
        at: usize,
    },
    /// The replica restarts on its latest snapshot.
    RollBack {
        at: usize,
    },
    /// A disk is lost. The replica restarts empty, with a new directory id.
    LoseDisk {
        at: usize,
    },
}

#[derive(Debug, Clone, Copy)]
pub enum What {
    Put,
    Delete,
}

#[derive(Debug, Clone, Copy)]
pub enum Stop {
    Clean,
    Crash,
}

/// Rules of own counters that a test can break, to prove that the checks notice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sabotage {
    /// A fallback deletes its copy and keeps its own counter.
    CounterOutlivesTheCopy,
    /// Every start trusts all own counters, even after a crash.
    EveryCounterTrusted,
    /// After a clean stop all own counters are trusted, even those from before an earlier crash.
    CleanStopTrustsEarlierCrashes,
    /// A replica without an own counter continues the highest counter of its directory in the object.
    CounterLearntFromObject,
    /// After a disk loss, the new directory has the old id and the old own counters.
    WipedDirectoryKeepsItsCounters,
}

/// An index into [`CausalityModel::writes`].
type WriteIndex = usize;
type Known = BTreeSet<WriteIndex>;

/// A write as the model records it.
#[derive(Debug)]
struct ModelWrite {
    dot: Dot,
    request: usize,
    value: Value,
    /// The writes that it supersedes.
    seen: Known,
}

/// A context, and the writes that it stands for.
#[derive(Debug, Clone, Default)]
struct Context {
    seen: CausalContext,
    known: Known,
}

#[derive(Debug, Clone)]
struct Request {
    id: RequestId,
    value: Value,
    context: Context,
}

/// The contents of a data directory, and the writes that they stand for.
#[derive(Debug, Clone)]
struct Directory {
    run: Run,
    trusted: TrustedCounters,
    record: Record,
    known: Known,
}

#[derive(Debug)]
struct Node {
    disk: Directory,
    snapshot: Option<Directory>,
}

#[derive(Debug)]
pub struct CausalityModel {
    replicas: Vec<Node>,
    writes: Vec<ModelWrite>,
    /// The dots that have only added a receipt.
    receipt_dots: BTreeSet<Dot>,
    contexts: Vec<Context>,
    messages: Vec<(Object, Known)>,
    /// The messages that carry writes that their senders lost in a crash. They are delivered at the end of the run at
    /// the latest.
    unsynced: Vec<usize>,
    requests: Vec<Request>,
    /// The latest run of each directory, as its peers remember it.
    runs: BTreeMap<DirectoryId, Run>,
    /// Directories that were ever restored from an older copy.
    rolled_back: BTreeSet<DirectoryId>,
    /// A disk was lost or restored. Traces of requests can be lost with it.
    has_lost_data: bool,
    kind: ValueKind,
    sabotage: Option<Sabotage>,
    drawn: u64,
}

/// The first failed check.
pub type Violation = String;

impl CausalityModel {
    pub fn new(kind: ValueKind, sabotage: Option<Sabotage>) -> CausalityModel {
        let mut model = CausalityModel {
            replicas: Vec::new(),
            writes: Vec::new(),
            receipt_dots: BTreeSet::new(),
            contexts: Vec::new(),
            messages: Vec::new(),
            unsynced: Vec::new(),
            requests: Vec::new(),
            runs: BTreeMap::new(),
            rolled_back: BTreeSet::new(),
            has_lost_data: false,
            kind,
            sabotage,
            drawn: 0,
        };
        for _ in 0..REPLICAS {
            let disk = model.new_directory();
            model.replicas.push(Node { disk, snapshot: None });
        }
        model
    }

    /// Runs all steps and checks the replicas after each. Then all replicas exchange their objects and have to agree.
    pub fn run(steps: &[Step], kind: ValueKind, sabotage: Option<Sabotage>) -> Result<CausalityModel, Violation> {
        let mut model = CausalityModel::new(kind, sabotage);
        for (number, step) in steps.iter().enumerate() {
            let checked = model.step(step).and_then(|()| model.check());
            checked.map_err(|violation| format!("after step {number}, {step:?}: {violation}"))?;
        }
        model.exchange_all()?;
        model.check()?;
        model.check_agreement().map_err(|violation| format!("after the final exchange: {violation}"))?;
        Ok(model)
    }

    pub fn step(&mut self, step: &Step) -> Result<(), Violation> {
        match *step {
            Step::Read { at, and } => {
                let context = self.read(at, and);
                self.contexts.push(context);
            }
            Step::JoinContexts { one, other } => self.join_contexts(one, other),
            Step::Write { at, context, what, wall } => {
                let request = self.new_request(context, what);
                self.coordinate(at, request, wall)?;
            }
            Step::SendAndCrash { at, context, wall } => self.send_and_crash(at, context, wall)?,
            Step::Retry { request, at, wall } => {
                if let Some(request) = request.checked_rem(self.requests.len()) {
                    self.coordinate(at, request, wall)?;
                }
            }
            Step::Send { from } => self.messages.extend(self.message_of(from)),
            Step::Deliver { message, to } => {
                if let Some(message) = message.checked_rem(self.messages.len()) {
                    self.receive(to, &self.messages[message].clone())?;
                }
            }
            Step::Exchange { from, to } => self.exchange(from, to)?,
            Step::HandOff { fallback } => self.hand_off(fallback)?,
            Step::Restart { at, after } => self.restart(at, after),
            Step::Snapshot { at } => self.replicas[at].snapshot = Some(self.replicas[at].disk.clone()),
            Step::RollBack { at } => self.roll_back(at),
            Step::LoseDisk { at } => self.lose_disk(at),
        }
        Ok(())
    }

    /// The number of siblings that a read of this replica returns.
    pub fn siblings_shown(&self, at: usize) -> usize {
        self.object(at).present(ValueKind::Siblings, NOW).len()
    }

    pub fn object(&self, at: usize) -> Object {
        self.replicas[at].disk.record.object.clone()
    }

    /// The dots of all writes in the order of the writes.
    pub fn dots(&self) -> Vec<Dot> {
        self.writes.iter().map(|write| write.dot).collect()
    }

    fn read(&self, at: usize, and: usize) -> Context {
        let mut object = self.object(at);
        object.merge(&self.object(and));
        let known = self.known(at).union(self.known(and)).copied().collect();
        Context { seen: object.seen(), known }
    }

    fn join_contexts(&mut self, one: usize, other: usize) {
        let Some(one) = one.checked_rem(self.contexts.len()) else { return };
        let mut joined = self.contexts[one].clone();
        let other = &self.contexts[other % self.contexts.len()];
        joined.seen.merge(&other.seen);
        joined.known.extend(&other.known);
        self.contexts.push(joined);
    }

    fn new_request(&mut self, context: Option<usize>, what: What) -> usize {
        let context = context.and_then(|context| context.checked_rem(self.contexts.len()));
        let context = context.map(|context| self.contexts[context].clone()).unwrap_or_default();
        let number = self.requests.len();
        let value = match what {
            What::Put => Value::live(format!("v{number}").into()),
            What::Delete => Value::Tombstone,
        };
        self.requests.push(Request { id: RequestId(number as u128), value, context });
        number
    }

    fn coordinate(&mut self, at: usize, request: usize, wall: u64) -> Result<(), Violation> {
        let Request { id, value, context } = self.requests[request].clone();
        let fresh_birth = Birth(self.draw());
        let disk = &mut self.replicas[at].disk;
        if self.sabotage == Some(Sabotage::CounterLearntFromObject) {
            disk.record.own_counter =
                disk.record.own_counter.or_else(|| learn_own_counter(&disk.record.object, &disk.run));
        }
        let write = Mutation {
            value: value.clone(),
            seen: context.seen,
            request: id,
            condition: None,
            kind: self.kind,
            wall: Hlc::from_millis(wall),
            typed: None,
            exceeds_limits: false,
            is_retry: wall % 3 == 1,
            remembered_since: None,
            receipt_only: false,
            fresh_birth,
        };
        let (directory, counter_before) = (disk.run.directory, disk.record.own_counter);
        match self.apply(at, |replica, batch| replica.coordinate(batch, write, &UNLIMITED)) {
            Ok(Minted { how: Coordinated::Repeated, .. }) => {
                let disk = &self.replicas[at].disk;
                let known = disk.known.iter().any(|write| self.writes[*write].request == request);
                ensure!(known, "replica {at} treats a new request as a repeated one");
                if let Some(own) = disk.record.own_counter.filter(|own| Some(*own) != counter_before) {
                    let dot = Dot { history: History { directory, birth: own.birth }, counter: own.counter };
                    ensure!(!self.is_minted(dot), "dot {dot} has two values");
                    self.receipt_dots.insert(dot);
                }
            }
            Ok(Minted { how: Coordinated::Minted, .. }) => {
                let own_counter =
                    self.replicas[at].disk.record.own_counter.ok_or("a minted write has left no own counter")?;
                let history = History { directory, birth: own_counter.birth };
                let dot = Dot { history, counter: own_counter.counter };
                self.note_write(at, ModelWrite { dot, request, value, seen: self.superseded_by(at, context.known) })?;
            }
            Err(Rejected::Write(WriteRefused::DirectoryCopied(_))) => self.retire(at)?,
            Err(refused) => return Err(format!("replica {at} refuses a write: {refused}")),
        }
        Ok(())
    }

    fn send_and_crash(&mut self, at: usize, context: Option<usize>, wall: u64) -> Result<(), Violation> {
        let (synced, writes) = (self.replicas[at].disk.clone(), self.writes.len());
        let request = self.new_request(context, What::Put);
        self.coordinate(at, request, wall)?;
        if self.writes.len() > writes {
            self.unsynced.push(self.messages.len());
            self.messages.extend(self.message_of(at));
            self.replicas[at].disk = synced;
            self.restart(at, Stop::Crash);
        }
        Ok(())
    }

    /// The writes that a new write supersedes: all that its client had seen, and with last-write-wins also all that its
    /// coordinator holds.
    fn superseded_by(&self, at: usize, seen_by_writer: Known) -> Known {
        match self.kind {
            ValueKind::Typed(_) | ValueKind::Strict => unreachable!("typed keys have a model of their own"),
            ValueKind::Siblings => seen_by_writer,
            ValueKind::LastWriteWins => seen_by_writer.union(self.known(at)).copied().collect(),
        }
    }

    fn is_minted(&self, dot: Dot) -> bool {
        self.receipt_dots.contains(&dot) || self.writes.iter().any(|write| write.dot == dot)
    }

    fn note_write(&mut self, at: usize, write: ModelWrite) -> Result<(), Violation> {
        ensure!(!self.is_minted(write.dot), "dot {} has two values", write.dot);
        let known = &mut self.replicas[at].disk.known;
        let duplicate = live(&self.writes, known).into_iter().find(|held| self.writes[*held].request == write.request);
        ensure!(duplicate.is_none(), "replica {at} mints a second dot for a request that it still holds");
        known.extend(&write.seen);
        known.insert(self.writes.len());
        self.writes.push(write);
        Ok(())
    }

    fn message_of(&self, from: usize) -> Option<(Object, Known)> {
        let disk = &self.replicas[from].disk;
        let object = &disk.record.object;
        (!object.is_unwritten()).then(|| (object.clone(), disk.known.clone()))
    }

    fn receive(&mut self, to: usize, (object, known): &(Object, Known)) -> Result<(), Violation> {
        let role = if to < PRIMARIES { Role::Primary } else { Role::Fallback { stands_in_for: node(0) } };
        match self.apply(to, |replica, batch| replica.merge(batch, GcFence(0), object, role)) {
            Ok(()) => self.replicas[to].disk.known.extend(known),
            Err(Rejected::Write(WriteRefused::DirectoryCopied(_))) => self.retire(to)?,
            Err(refused) => return Err(format!("replica {to} refuses a merge: {refused}")),
        }
        Ok(())
    }

    fn exchange(&mut self, from: usize, to: usize) -> Result<(), Violation> {
        match self.message_of(from) {
            Some(message) if from != to => self.receive(to, &message),
            _ => Ok(()),
        }
    }

    fn hand_off(&mut self, fallback: usize) -> Result<(), Violation> {
        let own_counter = self.replicas[fallback].disk.record.own_counter;
        for primary in 0..PRIMARIES {
            self.exchange(fallback, primary)?;
            if !self.confirm(fallback, primary) {
                // The primary was an old copy and has restarted empty.
                self.exchange(fallback, primary)?;
                self.confirm(fallback, primary);
            }
        }
        let disk = &mut self.replicas[fallback].disk;
        ensure!(
            disk.record == Record::default(),
            "replica {fallback} keeps its copy after all primaries have confirmed it"
        );
        if self.sabotage == Some(Sabotage::CounterOutlivesTheCopy) {
            disk.record.own_counter = own_counter;
        }
        disk.known.clear();
        Ok(())
    }

    /// A primary confirms with its clock. False if the clock does not cover the copy of the fallback.
    fn confirm(&mut self, fallback: usize, primary: usize) -> bool {
        let clock = self.object(primary).clock().clone();
        let confirmed = self.apply(fallback, |replica, batch| replica.confirm(batch, node(primary), &clock));
        confirmed != Confirmed::Outdated
    }

    fn apply<T>(&mut self, at: usize, request: impl FnOnce(&mut Replica, &mut BatchContext) -> T) -> T {
        let owners = owners(node(at), (0..PRIMARIES).map(node).collect(), Epoch(1), Partition(0));
        let fences = GcFences::default();
        let disk = &mut self.replicas[at].disk;
        let batch = batch(disk.minter(), &fences);
        replica::apply(&mut disk.record, owners, None, batch, request)
    }

    fn restart(&mut self, at: usize, after: Stop) {
        let drawn = self.draw() as u32;
        let sabotage = self.sabotage;
        let disk = &mut self.replicas[at].disk;
        let nonce = Run::nonce_after(Some(disk.run.nonce), drawn);
        let run = Run { counter: disk.run.counter + 1, nonce, ..disk.run };
        match run.judge(self.runs.get(&run.directory)) {
            RunVerdict::Newer => {}
            RunVerdict::Known | RunVerdict::OldCopy => return self.lose_disk(at),
        }
        self.runs.insert(run.directory, run);
        disk.run = run;
        disk.trusted = match (sabotage, after, disk.trusted) {
            (Some(Sabotage::EveryCounterTrusted), _, _) => TrustedCounters::Since(0),
            (Some(Sabotage::CleanStopTrustsEarlierCrashes), Stop::Clean, _) => TrustedCounters::Since(0),
            (_, Stop::Clean, TrustedCounters::OfThisRun) => TrustedCounters::Since(run.counter - 1),
            (_, Stop::Clean, since @ TrustedCounters::Since(_)) => since,
            (_, Stop::Crash, _) => TrustedCounters::OfThisRun,
        };
    }

    fn roll_back(&mut self, at: usize) {
        let replica = &mut self.replicas[at];
        let Some(snapshot) = replica.snapshot.clone() else { return };
        self.rolled_back.insert(snapshot.run.directory);
        self.has_lost_data = true;
        replica.disk = snapshot;
        self.restart(at, Stop::Crash);
    }

    fn lose_disk(&mut self, at: usize) {
        self.has_lost_data = true;
        let old = self.replicas[at].disk.clone();
        let mut disk = self.new_directory();
        if self.sabotage == Some(Sabotage::WipedDirectoryKeepsItsCounters) {
            disk.run = old.run;
            disk.record.own_counter = old.record.own_counter;
        }
        self.replicas[at].disk = disk;
    }

    /// A directory that meets a dot above its own counter is an old copy, so it must have been rolled back before.
    fn retire(&mut self, at: usize) -> Result<(), Violation> {
        let directory = self.replicas[at].disk.run.directory;
        ensure!(
            self.rolled_back.contains(&directory),
            "replica {at} is retired as an old copy, but was never rolled back"
        );
        self.lose_disk(at);
        Ok(())
    }

    /// All replicas exchange their objects.
    fn exchange_all(&mut self) -> Result<(), Violation> {
        for message in self.unsynced.clone() {
            self.step(&Step::Deliver { message, to: 0 })?;
        }
        for _ in 0..2 {
            for from in 0..REPLICAS {
                for to in 0..REPLICAS {
                    self.exchange(from, to)?;
                }
            }
        }
        Ok(())
    }

    fn new_directory(&mut self) -> Directory {
        let run = Run { directory: DirectoryId(self.draw()), counter: 1, nonce: self.draw() };
        self.runs.insert(run.directory, run);
        Directory { run, trusted: TrustedCounters::OfThisRun, record: Record::default(), known: Known::new() }
    }

    /// A number that was not used before. It stands in for a random number.
    fn draw(&mut self) -> u64 {
        self.drawn += 1;
        self.drawn
    }

    fn known(&self, at: usize) -> &Known {
        &self.replicas[at].disk.known
    }

    /// The object of every replica matches the sets.
    fn check(&self) -> Result<(), Violation> {
        for at in 0..REPLICAS {
            self.check_clock(at)?;
            self.check_siblings(at)?;
            match self.kind {
                ValueKind::Typed(_) | ValueKind::Strict => unreachable!("typed keys have a model of their own"),
                ValueKind::Siblings => self.check_shown(at)?,
                ValueKind::LastWriteWins => self.check_winner(at)?,
            }
            self.check_own_counter(at)?;
        }
        self.check_equality()
    }

    /// Replicas with equal clocks are equal, including the requests that they remember.
    fn check_equality(&self) -> Result<(), Violation> {
        for (one, other) in (0..REPLICAS).flat_map(|one| (0..one).map(move |other| (one, other))) {
            let (object, peer) = (self.object(one), self.object(other));
            ensure!(
                object.clock() != peer.clock() || object == peer,
                "replicas {one} and {other} have equal clocks and differ"
            );
        }
        Ok(())
    }

    /// A read of a last-write-wins bucket returns at most one value, and never a value that the client of a live write
    /// had seen.
    fn check_winner(&self, at: usize) -> Result<(), Violation> {
        let object = self.object(at);
        let shown = object.present(ValueKind::LastWriteWins, NOW);
        ensure!(shown.len() <= 1, "replica {at} shows {} values", shown.len());
        let live = live(&self.writes, self.known(at));
        let in_window = self.known(at).len() - live.len() <= RING_SIZE;
        if self.has_lost_data || !in_window {
            return Ok(());
        }
        for sibling in shown {
            let request_of = |write: &WriteIndex| self.writes[*write].request;
            let was_seen_by = |request: usize| {
                let seen = &self.requests[request].context.known;
                seen.iter().any(|write| self.requests[self.writes[*write].request].id == sibling.request)
            };
            let newer = live.iter().map(request_of).find(|request| was_seen_by(*request));
            ensure!(newer.is_none(), "replica {at} shows {sibling:?}, which the writer of request {newer:?} had seen");
        }
        Ok(())
    }

    /// A clock covers exactly the known writes.
    fn check_clock(&self, at: usize) -> Result<(), Violation> {
        let object = self.object(at);
        for (index, write) in self.writes.iter().enumerate() {
            let (covers, knows) = (object.clock().covers(&write.dot), self.known(at).contains(&index));
            ensure!(!covers || knows, "replica {at} covers dot {}, which it has not received", write.dot);
            ensure!(covers || !knows, "replica {at} does not cover dot {}, which it has received", write.dot);
        }
        for (history, counter) in object.clock().entries() {
            let minted = self.is_minted(Dot { history: *history, counter });
            ensure!(minted, "replica {at} has counter {counter} of {history:?}, which was never minted");
        }
        Ok(())
    }

    /// The siblings are exactly the known writes that no known write has seen.
    fn check_siblings(&self, at: usize) -> Result<(), Violation> {
        let object = self.object(at);
        let live = live(&self.writes, self.known(at));
        for index in &live {
            let write = &self.writes[*index];
            let sibling = object.siblings().iter().find(|sibling| sibling.dot == write.dot);
            let sibling = sibling.ok_or(format!("replica {at} has lost {write:?}, which was not superseded"))?;
            let same = sibling.value == write.value && sibling.request == self.requests[write.request].id;
            ensure!(same, "replica {at} holds another value under dot {}", write.dot);
            ensure!(sibling.value_hash == write.value.hash(), "replica {at} has a wrong hash at dot {}", write.dot);
        }
        let dots: Vec<Dot> = object.siblings().iter().map(|sibling| sibling.dot).collect();
        ensure!(dots.is_sorted(), "replica {at} has its siblings out of order");
        ensure!(dots.len() == live.len(), "replica {at} shows superseded writes again: {dots:?}");
        Ok(())
    }

    /// A read returns each request once, and hides only requests that were superseded.
    fn check_shown(&self, at: usize) -> Result<(), Violation> {
        let object = self.object(at);
        let shown = object.present(ValueKind::Siblings, NOW);
        let requests: BTreeSet<RequestId> = shown.iter().map(|sibling| sibling.request).collect();
        ensure!(requests.len() == shown.len(), "replica {at} shows a request twice");
        let superseded = self.superseded_requests(at);
        for sibling in object.siblings().iter().filter(|sibling| sibling.is_live(NOW)) {
            let hidden = !requests.contains(&sibling.request);
            ensure!(!hidden || superseded.contains(&sibling.request), "replica {at} hides {sibling:?} for no reason");
        }
        Ok(())
    }

    /// A replica's own counter matches its entry in the clock. The check is skipped for a sabotaged counter, because
    /// the other checks have to catch its consequences.
    fn check_own_counter(&self, at: usize) -> Result<(), Violation> {
        let disk = &self.replicas[at].disk;
        let Record { object, own_counter: Some(own_counter), .. } = &disk.record else { return Ok(()) };
        if self.sabotage.is_some() {
            return Ok(());
        }
        let history = History { directory: disk.run.directory, birth: own_counter.birth };
        let counter = object.clock().counter(&history);
        ensure!(
            counter == own_counter.counter,
            "replica {at} has own counter {own_counter:?} and counter {counter} in its clock"
        );
        Ok(())
    }

    /// All replicas agree, and superseded requests stay hidden as long as their traces fit into the request ring.
    fn check_agreement(&self) -> Result<(), Violation> {
        let first = self.object(0);
        for at in 1..REPLICAS {
            let other = self.object(at);
            ensure!(other.clock() == first.clock(), "replicas 0 and {at} have different clocks");
            ensure!(other.siblings() == first.siblings(), "replicas 0 and {at} have different siblings");
        }
        let superseded = self.known(0).len() - live(&self.writes, self.known(0)).len();
        if self.kind == ValueKind::Siblings && !self.has_lost_data && superseded <= RING_SIZE {
            let gone = self.superseded_requests(0);
            for sibling in first.present(ValueKind::Siblings, NOW) {
                ensure!(!gone.contains(&sibling.request), "a retry of the superseded {sibling:?} is visible");
            }
        }
        ensure!(self.has_lost_data || self.known(0).len() == self.writes.len(), "writes are lost, but no disk was");
        Ok(())
    }

    /// Requests with a write that this replica knows to be superseded.
    fn superseded_requests(&self, at: usize) -> BTreeSet<RequestId> {
        let live = live(&self.writes, self.known(at));
        let superseded = self.known(at).difference(&live);
        superseded.map(|write| self.requests[self.writes[*write].request].id).collect()
    }
}

impl Directory {
    fn minter(&self) -> DotGenerator {
        DotGenerator { directory: self.run.directory, run: self.run.counter, trusted: self.trusted }
    }
}

fn node(replica: usize) -> NodeId {
    NodeId(replica as u64)
}

/// The known writes that no other known write has seen.
fn live(writes: &[ModelWrite], known: &Known) -> Known {
    let superseded: Known = known.iter().flat_map(|write| &writes[*write].seen).copied().collect();
    known.difference(&superseded).copied().collect()
}

fn learn_own_counter(object: &Object, run: &Run) -> Option<OwnCounter> {
    let mut own = object.clock().entries().filter(|(history, _)| history.directory == run.directory);
    own.next().map(|(history, counter)| OwnCounter { birth: history.birth, counter, run: run.counter })
}
