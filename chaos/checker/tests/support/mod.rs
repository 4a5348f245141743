//! A short notation for histories: operations follow each other unless a test gives their times.

// This is test code, which reports failures by panicking.
#![allow(clippy::unwrap_used)]

pub mod cluster;

use std::ops::Range;

use starling_checker::{
    Acknowledgement, Assertion, Change, ContextId, DiskFate, Expiry, FinalState, Found, HeldHints, History, Item,
    LostDisk, Operation, OperationKind, OperationNumber, Read, ReadOutcome, Recovery, Replica, RequestedQuorum,
    Session, StoredCopy, ValueId, Verdict, Write, WriteOutcome,
};
use starling_core::clock::{Clock, History as ClockHistory};
use starling_core::ids::{Birth, DirectoryId, NodeId};
use starling_core::name::{BucketType, ObjectKey};
use starling_core::object::SiblingMode;

/// An operation. By default it belongs to session 1, has a strict quorum of 2 out of 3 primaries, and is acknowledged
/// by nodes 1 and 2.
pub struct Step {
    session: u32,
    key: &'static str,
    kind: OperationKind,
}

const STRICT: RequestedQuorum = RequestedQuorum { replicas: 2, primaries: 2, copies: 3 };

pub fn put(value: u64) -> Step {
    write(Change::Put { value: ValueId(value), context: None })
}

/// A delete without a context.
pub fn delete() -> Step {
    write(Change::Delete { context: None })
}

/// A removal of items without a context.
pub fn remove<const N: usize>(items: [u8; N]) -> Step {
    write(Change::Remove { items: items.into_iter().map(Item).collect(), context: None })
}

pub fn read<const N: usize>(values: [u64; N]) -> Step {
    let values = values.map(ValueId).to_vec();
    let found = Found { deleted: false, context: None, clock: Clock::default(), values };
    step(OperationKind::Read(Read { quorum: STRICT, waits_for_repair: false, outcome: ReadOutcome::Found(found) }))
}

pub fn failed_read() -> Step {
    step(OperationKind::Read(Read { quorum: STRICT, waits_for_repair: false, outcome: ReadOutcome::Failed }))
}

fn write(change: Change) -> Step {
    let stored_by = vec![NodeId(1), NodeId(2)];
    let outcome = WriteOutcome::Acknowledged(Acknowledgement { context: None, siblings: 1, stored_by });
    step(OperationKind::Write(Write {
        change,
        quorum: STRICT,
        attempts: 1,
        settled_by: None,
        strict_read: None,
        is_conditional: false,
        applies_once: false,
        outcome,
    }))
}

fn step(kind: OperationKind) -> Step {
    Step { session: 1, key: "key", kind }
}

impl Step {
    pub fn by(mut self, session: u32) -> Step {
        self.session = session;
        self
    }

    pub fn on(mut self, key: &'static str) -> Step {
        self.key = key;
        self
    }

    /// The write uses the context with this name.
    pub fn using(mut self, name: &str) -> Step {
        match &mut self.written().change {
            Change::Put { context, .. } | Change::Delete { context } | Change::Remove { context, .. } => {
                *context = Some(ContextId::of(name.as_bytes()))
            }
        }
        self
    }

    /// The answer had a context with this name.
    pub fn returns(mut self, name: &str) -> Step {
        let returned = Some(ContextId::of(name.as_bytes()));
        match &mut self.kind {
            OperationKind::Write(Write { outcome: WriteOutcome::Acknowledged(answer), .. }) => {
                answer.context = returned
            }
            OperationKind::Read(Read { outcome: ReadOutcome::Found(found), .. }) => found.context = returned,
            OperationKind::Write(_) | OperationKind::Read(_) => panic!("a failed or unknown operation returns nothing"),
        }
        self
    }

    pub fn unknown(mut self) -> Step {
        self.written().outcome = WriteOutcome::Unknown;
        self
    }

    pub fn failed(mut self) -> Step {
        self.written().outcome = WriteOutcome::Failed;
        self
    }

    pub fn attempts(mut self, attempts: u32) -> Step {
        self.written().attempts = attempts;
        self
    }

    pub fn conditional(mut self) -> Step {
        self.written().is_conditional = true;
        self
    }

    pub fn applying_once(mut self) -> Step {
        self.written().applies_once = true;
        self
    }

    pub fn settled_by(mut self, moment: u64) -> Step {
        self.written().settled_by = Some(moment);
        self
    }

    /// Two of three primaries answered the read of this removal.
    pub fn reading_strictly(mut self) -> Step {
        self.written().strict_read = Some(STRICT);
        self
    }

    pub fn stored_by<const N: usize>(mut self, nodes: [u64; N]) -> Step {
        if let WriteOutcome::Acknowledged(answer) = &mut self.written().outcome {
            answer.stored_by = nodes.map(NodeId).to_vec();
        }
        self
    }

    /// A quorum of 2 out of 3 nodes that need not be primaries.
    pub fn sloppy(mut self) -> Step {
        let (OperationKind::Write(Write { quorum, .. }) | OperationKind::Read(Read { quorum, .. })) = &mut self.kind;
        quorum.primaries = 0;
        self
    }

    /// A quorum of all three primaries.
    pub fn by_all(mut self) -> Step {
        let (OperationKind::Write(Write { quorum, .. }) | OperationKind::Read(Read { quorum, .. })) = &mut self.kind;
        (quorum.replicas, quorum.primaries) = (3, 3);
        self
    }

    pub fn waiting(mut self) -> Step {
        if let OperationKind::Read(read) = &mut self.kind {
            read.waits_for_repair = true;
        }
        self
    }

    pub fn clock<const N: usize>(mut self, entries: [(u64, u64); N]) -> Step {
        if let OperationKind::Read(Read { outcome: ReadOutcome::Found(found), .. }) = &mut self.kind {
            found.clock = clock(entries);
        }
        self
    }

    fn written(&mut self) -> &mut Write {
        let OperationKind::Write(write) = &mut self.kind else { panic!("this is a read") };
        write
    }
}

pub fn clock<const N: usize>(entries: [(u64, u64); N]) -> Clock {
    let history = |node| ClockHistory { directory: DirectoryId(node), birth: Birth(1) };
    entries.into_iter().map(|(node, counter)| (history(node), counter)).collect()
}

pub fn key(name: &'static str) -> ObjectKey {
    ObjectKey::new("bucket".parse().unwrap(), name.as_bytes()).unwrap()
}

#[derive(Default)]
pub struct Scenario {
    pub history: History,
    pub end: Option<FinalState>,
    now: u64,
    bucket_type: BucketType,
}

impl Scenario {
    /// Its keys are maps, so a put adds an item.
    pub fn typed() -> Scenario {
        Scenario { bucket_type: BucketType::Maps, ..Scenario::default() }
    }

    pub fn key(&self, name: &'static str) -> ObjectKey {
        ObjectKey::new(key(name).bucket().clone().with_type(self.bucket_type), name.as_bytes()).unwrap()
    }

    pub fn last_write_wins() -> Scenario {
        let mut scenario = Scenario::default();
        scenario.history.set_mode("bucket".parse().unwrap(), SiblingMode::LastWriteWins);
        scenario
    }

    /// Makes the value expire at the start of `within` by the fastest clock, and at its end by the slowest clock.
    pub fn expires(&mut self, value: u64, within: Range<u64>) {
        self.history.expires(ValueId(value), Expiry { earliest: within.start, latest: within.end });
    }

    /// Adds an operation after all earlier ones.
    pub fn then(&mut self, step: Step) -> OperationNumber {
        let begin = self.now + 10;
        self.at(begin..begin + 10, step)
    }

    pub fn at(&mut self, when: Range<u64>, step: Step) -> OperationNumber {
        self.now = self.now.max(when.end);
        let (session, key) = (Session(step.session), self.key(step.key));
        let operation = Operation { session, key, invoked: when.start, ended: when.end, kind: step.kind };
        self.history.record(operation).unwrap()
    }

    /// At the end nodes 1 to 3, the primaries, hold these values, and node 4 holds nothing.
    pub fn ends_with<const N: usize>(mut self, values: [u64; N]) -> Scenario {
        let copy = StoredCopy { clock: clock([(1, 9)]), values: values.map(ValueId).to_vec() };
        let replica =
            |node| Replica { node: NodeId(node), is_primary: node <= 3, holds: (node <= 3).then(|| copy.clone()) };
        let (key, end) = (self.key("key"), self.end.get_or_insert_default());
        end.at = self.now + 1;
        end.replicas.insert(key, (1..=4).map(replica).collect());
        self
    }

    pub fn with_copy<const N: usize>(mut self, node: u64, copy: Option<(Clock, [u64; N])>) -> Scenario {
        let replicas = self.end.as_mut().and_then(|end| end.replicas.get_mut(&key("key"))).unwrap();
        let replica = replicas.iter_mut().find(|replica| replica.node == NodeId(node)).unwrap();
        replica.holds = copy.map(|(clock, values)| StoredCopy { clock, values: values.map(ValueId).to_vec() });
        self
    }

    pub fn with_hints(mut self, holder: u64, target: u64, count: u64) -> Scenario {
        let hints = HeldHints { holder: NodeId(holder), target: NodeId(target), count };
        self.end.get_or_insert_default().hints.push(hints);
        self
    }

    pub fn with_lost_disk(self, node: u64, at: u64) -> Scenario {
        self.with_loss(node, at, DiskFate::NodeGone)
    }

    /// At time `at` the disk was rolled back to its state at time `to`.
    pub fn with_rolled_back_disk(self, node: u64, at: u64, to: u64) -> Scenario {
        self.with_loss(node, at, DiskFate::RolledBack(to))
    }

    pub fn with_recovery(mut self, covers_until: u64, at: u64) -> Scenario {
        self.end.get_or_insert_default().recoveries.push(Recovery { covers_until, at });
        self
    }

    pub fn with_loss(mut self, node: u64, at: u64, fate: DiskFate) -> Scenario {
        let lost = LostDisk { node: NodeId(node), at, fate };
        self.end.get_or_insert_default().lost_disks.push(lost);
        self
    }

    pub fn verdict(&self) -> Verdict {
        self.history.check(self.end.as_ref()).unwrap()
    }

    #[track_caller]
    pub fn passes(&self) {
        let verdict = self.verdict();
        assert!(verdict.passed(), "{verdict}");
    }

    /// Asserts that the history passes, and that `assertion` was tested.
    #[track_caller]
    pub fn passes_test_of(&self, assertion: Assertion) {
        self.passes();
        assert!(self.verdict().of(assertion).times > 0, "{}", self.verdict());
    }

    #[track_caller]
    pub fn passes_by_excuse(&self, assertion: Assertion) {
        self.passes();
        assert!(self.verdict().of(assertion).excused > 0, "{}", self.verdict());
    }

    /// Asserts that the history has exactly one violation, with these culprits.
    #[track_caller]
    pub fn breaks<const N: usize>(&self, assertion: Assertion, culprits: [OperationNumber; N]) {
        let verdict = self.verdict();
        let found: Vec<_> = verdict.violations.iter().map(|v| (v.assertion, v.culprits.as_slice())).collect();
        assert_eq!(found, [(assertion, &culprits[..])], "{verdict}");
    }
}
