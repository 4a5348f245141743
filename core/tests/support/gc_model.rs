//! A model of tombstone GC: one key is written, deleted, expires, and is removed for good. The network loses, repeats and
//! reorders messages. Nodes crash, lose disks and leave the cluster, and one wall clock at a time may be wrong.
//!
//! A node can send a copy long after it has read it: that is a [`DelayedCopy`]. The first three nodes are the
//! primaries. The first node leads the rounds, and the last node may leave.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::prelude::*;
use proptest::sample::Index;
use starling_core::clock::{Clock, Dot, History};
use starling_core::coordinate::Mutation;
use starling_core::dot_generator::{DotGenerator, TrustedCounters};
use starling_core::fault::{self, Fault};
use starling_core::hlc::Hlc;
use starling_core::ids::{Birth, DirectoryId, NodeId, RequestId};
use starling_core::kind::ValueKind;
use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::object::{CausalContext, Object, Value};
use starling_core::replica::{BatchContext, GcStep, Record, Rejected, Replica};
use starling_core::report::{Refusal, Role};
use starling_core::ring::Epoch;
use starling_core::token::Partition;
use starling_core::tombstone_gc::{
    ExpiryCutoff, GcFence, GcFences, GcLeader, GcPromise, GcRole, Round, RoundId, Stage, believes_gone, is_gone,
    skips_mark,
};
use starling_core::wall::WallTime;

use super::network::{NetworkStep, deliveries, losses};
use super::replica::{self, batch, owners};
use super::{UNLIMITED, ensure};

const PRIMARIES: u64 = 3;
const NODES: u64 = 5;
const LEADER: NodeId = NodeId(1);
const LEAVER: NodeId = NodeId(NODES);
const PARTITION: Partition = Partition(0);
/// How far correct clocks may differ from each other.
const MARGIN: Duration = Duration::from_millis(10);

#[derive(Debug, Clone)]
pub struct Scenario(Vec<Step>);

#[derive(Debug, Clone)]
enum Step {
    Network(NetworkStep),
    /// A client writes through a node, after a read or without a context.
    Write {
        at: Index,
        what: What,
        has_read: bool,
    },
    /// In milliseconds.
    PassTime(u8),
    /// The clock of this node is far ahead from now on. All others are correct.
    SetClockWrong(Index),
    /// A node reads its copy, to send it later.
    ReadCopy(Index),
    /// The copy of another node is merged into a delayed copy.
    AddCopy(Index, Index),
    /// A copy that was read earlier is sent.
    SendCopy(Index, Index),
    /// A node sends its copy to a primary for which it has a hint.
    HandOff(Index, Index),
    RunAntiEntropy,
    /// The leader starts a round, or repeats its requests.
    StartRound,
    /// The leader runs all stages at once with the nodes in this bit mask. Its requests to other nodes are lost.
    RunRound(u8),
    /// The leader gives up a round before all nodes have agreed.
    CallOffRound,
    /// A node restarts, and loses what is only in memory.
    Crash(Index),
    LoseDisk(Index),
    /// The layout log gets an entry: a new directory for a lost disk, the departure of the last node, or the note that this
    /// node is empty. If none of these is possible, only the epoch grows.
    Decree {
        leave: bool,
    },
    /// A node learns the whole layout log.
    LearnDecree(Index),
    /// A node that rebuilds its data compares it with another primary.
    Rebuild(Index, Index),
}

#[derive(Debug, Clone, Copy)]
enum What {
    Put,
    /// A put with a TTL in milliseconds.
    PutFor(u8),
    Delete,
}

pub fn scenarios() -> impl Strategy<Value = Scenario> {
    let which = any::<Index>;
    let what = prop_oneof![3 => Just(What::Put), 3 => (0..20u8).prop_map(What::PutFor), 6 => Just(What::Delete)];
    let step = prop_oneof![
        40 => deliveries().prop_map(Step::Network),
        2 => losses().prop_map(Step::Network),
        4 => (which(), what, prop::bool::weighted(0.8))
            .prop_map(|(at, what, has_read)| Step::Write { at, what, has_read }),
        2 => (0..30u8).prop_map(Step::PassTime),
        1 => which().prop_map(Step::SetClockWrong),
        3 => which().prop_map(Step::ReadCopy),
        3 => (which(), which()).prop_map(|(which, from)| Step::AddCopy(which, from)),
        10 => (which(), which()).prop_map(|(which, to)| Step::SendCopy(which, to)),
        6 => (which(), which()).prop_map(|(from, to)| Step::HandOff(from, to)),
        6 => Just(Step::RunAntiEntropy),
        3 => Just(Step::StartRound),
        6 => prop_oneof![Just(u8::MAX), any::<u8>()].prop_map(Step::RunRound),
        1 => Just(Step::CallOffRound),
        1 => which().prop_map(Step::Crash),
        1 => which().prop_map(Step::LoseDisk),
        1 => any::<bool>().prop_map(|leave| Step::Decree { leave }),
        4 => which().prop_map(Step::LearnDecree),
        3 => (which(), which()).prop_map(|(node, from)| Step::Rebuild(node, from)),
    ];
    prop::collection::vec(step, 0..300).prop_map(Scenario)
}

struct Node {
    directory: DirectoryId,
    epoch: Epoch,
    disk_lost: bool,
    record: Record,
    promise: Option<GcPromise>,
    fences: GcFences,
    /// The last round that this node has ended: its epoch and number.
    ended: (Epoch, u64),
    /// The primaries that a rebuild still has to be compared with.
    to_compare_with: BTreeSet<NodeId>,
    /// Only in memory.
    leader: Option<GcLeader>,
}

/// A copy that a node has read and can send at any later time, until it crashes.
struct DelayedCopy {
    by: NodeId,
    epoch: Epoch,
    fence: GcFence,
    object: Object,
}

#[derive(Debug, Clone)]
enum Message {
    Store { from: NodeId, to: NodeId, epoch: Epoch, fence: GcFence, object: Object, is_handoff: bool },
    Refused { to: NodeId, epoch: Epoch, fence: GcFence },
    Confirm { to: NodeId, by: NodeId, epoch: Epoch, clock: Clock },
    Compared { to: NodeId, by: NodeId, epoch: Epoch, fence: GcFence, object: Object },
    Ask { to: NodeId, stage: Stage, round: Round, keys: BTreeSet<ObjectKey> },
    Answer { by: NodeId, stage: Stage, id: RoundId, with: BTreeSet<ObjectKey> },
}

struct Run {
    key: ObjectKey,
    epoch: Epoch,
    nodes: BTreeMap<NodeId, Node>,
    delayed: Vec<DelayedCopy>,
    in_flight: Vec<Message>,
    births: u64,
    disks_lost: usize,
    /// The epochs in which the last node left, and in which it was noted to be empty.
    left_in: Option<Epoch>,
    empty_in: Option<Epoch>,
    /// The clocks of all objects that were deleted for good on any node.
    collected: Clock,
    /// A live value that tombstone GC has wrongly deleted.
    collected_live: Option<Dot>,
    /// The contexts of all writes.
    superseded: Clock,
    /// All values that were written, and their expiry times.
    put: BTreeMap<Dot, Option<WallTime>>,
    now: WallTime,
    wrong_clock: Option<NodeId>,
}

impl Scenario {
    pub fn run(&self) -> Result<(), String> {
        self.run_with(BucketType::Default)
    }

    /// Runs the same steps with an ordered key, whose expired objects skip the mark.
    pub fn run_ordered(&self) -> Result<(), String> {
        self.run_with(BucketType::Ordered)
    }

    fn run_with(&self, bucket_type: BucketType) -> Result<(), String> {
        let bucket = "b".parse::<BucketName>().expect("a name").with_type(bucket_type);
        let node = |number| (NodeId(number), Node::with(DirectoryId(number), Epoch(1)));
        let mut run = Run {
            key: ObjectKey::new(bucket, "k").expect("a key"),
            epoch: Epoch(1),
            nodes: (1..=NODES).map(node).collect(),
            delayed: Vec::new(),
            in_flight: Vec::new(),
            births: 0,
            disks_lost: 0,
            left_in: None,
            empty_in: None,
            collected: Clock::default(),
            collected_live: None,
            superseded: Clock::default(),
            put: BTreeMap::new(),
            now: WallTime(1_000_000),
            wrong_clock: None,
        };
        for step in &self.0 {
            run.apply_step(step);
            run.check()?;
        }
        run.end_without_failures()
    }
}

impl Node {
    fn with(directory: DirectoryId, epoch: Epoch) -> Node {
        Node {
            directory,
            epoch,
            disk_lost: false,
            record: Record::default(),
            promise: None,
            fences: GcFences::default(),
            ended: (Epoch(0), 0),
            to_compare_with: BTreeSet::new(),
            leader: None,
        }
    }
}

fn is_of_a_round(message: &Message) -> bool {
    matches!(message, Message::Ask { .. } | Message::Answer { .. })
}

fn is_primary(node: NodeId) -> bool {
    node.0 <= PRIMARIES
}

fn primaries() -> BTreeSet<NodeId> {
    (1..=PRIMARIES).map(NodeId).collect()
}

impl Run {
    fn node(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(&id).expect("the node exists")
    }

    fn apply_step(&mut self, step: &Step) {
        let all: Vec<NodeId> = self.nodes.keys().copied().collect();
        let of = |which: &Index| all[which.index(all.len())];
        let delayed_copy =
            |delayed: &[DelayedCopy], which: &Index| (!delayed.is_empty()).then(|| which.index(delayed.len()));
        match step {
            Step::Network(step) => {
                if let Some(message) = step.apply(&mut self.in_flight) {
                    self.deliver(message);
                }
            }
            Step::Write { at, what, has_read } => self.write(of(at), *what, *has_read),
            Step::PassTime(millis) => self.now.0 += u64::from(*millis),
            // If a different clock could be wrong at each step, all nodes could agree to delete a live value in a
            // single round.
            Step::SetClockWrong(_) if self.nodes[&LEADER].promise.is_some() => {}
            Step::SetClockWrong(which) => self.wrong_clock = Some(of(which)),
            Step::ReadCopy(by) => self.read_copy(of(by)),
            Step::AddCopy(which, from) => {
                if let Some(at) = delayed_copy(&self.delayed, which) {
                    self.add_copy(at, of(from));
                }
            }
            Step::SendCopy(which, to) => {
                if let Some(at) = delayed_copy(&self.delayed, which) {
                    self.send_copy(at, of(to));
                }
            }
            Step::HandOff(from, to) => self.hand_off(of(from), of(to)),
            Step::RunAntiEntropy => self.run_anti_entropy(),
            Step::StartRound => self.lead(),
            Step::RunRound(who) => {
                let is_silent = |to: NodeId| who & (1 << to.0) == 0;
                for _ in [Stage::Asking, Stage::Marking, Stage::Ending, Stage::Over] {
                    self.lead();
                    self.in_flight.retain(|message| !matches!(message, Message::Ask { to, .. } if is_silent(*to)));
                    while let Some(at) = self.in_flight.iter().position(is_of_a_round) {
                        let message = self.in_flight.swap_remove(at);
                        self.deliver(message);
                    }
                }
            }
            Step::CallOffRound => self.node(LEADER).leader.iter_mut().for_each(GcLeader::call_off),
            Step::Crash(which) => self.crash(of(which)),
            Step::LoseDisk(which) => self.lose_disk(of(which)),
            Step::Decree { leave } => self.decree(*leave),
            Step::LearnDecree(to) => self.learn_decree(of(to)),
            Step::Rebuild(node, from) => self.rebuild(of(node), of(from)),
        }
    }

    fn is_member(&self, id: NodeId, epoch: Epoch) -> bool {
        id != LEAVER || self.left_in.is_none_or(|left| epoch < left)
    }

    fn allows_tombstone_gc(&self, epoch: Epoch) -> bool {
        let is_empty = self.empty_in.is_some_and(|empty| empty <= epoch);
        is_empty || self.is_member(LEAVER, epoch) || fault::is_on(Fault::ReviveDeparted)
    }

    fn serves(&self, id: NodeId) -> bool {
        !self.nodes[&id].disk_lost && self.is_member(id, self.nodes[&id].epoch)
    }

    fn fence_of(&self, id: NodeId) -> GcFence {
        let node = &self.nodes[&id];
        node.fences.over(node.epoch, PARTITION)
    }

    fn ended(&self, id: NodeId) -> u64 {
        let (of, number) = self.nodes[&id].ended;
        if of == self.nodes[&id].epoch { number } else { 0 }
    }

    fn apply<T>(&mut self, id: NodeId, request: impl FnOnce(&mut Replica, &mut BatchContext) -> T) -> T {
        let Node { directory, epoch, record, promise, fences, .. } = self.nodes.get_mut(&id).expect("the node exists");
        let minter = DotGenerator { directory: *directory, run: 1, trusted: TrustedCounters::OfThisRun };
        let guard = promise.as_ref().and_then(|promise| promise.guard(*epoch, &self.key));
        replica::apply(record, owners(id, primaries(), *epoch, PARTITION), guard, batch(minter, fences), request)
    }

    fn clock(&self, id: NodeId) -> WallTime {
        if self.wrong_clock == Some(id) { self.now.after(MARGIN * 100) } else { self.now }
    }

    fn expired(&self, id: NodeId) -> ExpiryCutoff {
        ExpiryCutoff::By(self.clock(id).before(MARGIN))
    }

    fn write(&mut self, at: NodeId, what: What, has_read: bool) {
        if !self.serves(at) || !self.nodes[&at].to_compare_with.is_empty() {
            return;
        }
        self.births += 1;
        let (bytes, until) = ("v".into(), |millis: u8| self.now.after(Duration::from_millis(millis.into())));
        let value = match what {
            What::Put => Value::live(bytes),
            What::PutFor(millis) => Value::live(bytes).expiring_at(until(millis)),
            What::Delete => Value::Tombstone,
        };
        let write = Mutation {
            value,
            seen: if has_read { self.read(at).seen() } else { CausalContext::default() },
            request: RequestId(self.births.into()),
            condition: None,
            kind: ValueKind::Siblings,
            wall: Hlc::from_millis(self.clock(at).0),
            typed: None,
            exceeds_limits: false,
            is_retry: false,
            remembered_since: None,
            receipt_only: false,
            fresh_birth: Birth(self.births),
        };
        let (expires, seen) = (write.value.bytes().map(|_| write.value.until()), write.seen.clock.clone());
        match self.apply(at, |replica, batch| replica.coordinate(batch, write, &UNLIMITED)) {
            Ok(_) => {}
            Err(Rejected::Refused(Refusal::BeingReaped)) => return,
            Err(rejected) => panic!("unexpected: {rejected}"),
        }
        self.superseded.merge(&seen);
        let node = &self.nodes[&at];
        let own_counter = node.record.own_counter.expect("it has minted a dot");
        let history = History { directory: node.directory, birth: own_counter.birth };
        self.put.extend(expires.map(|until| (Dot { history, counter: own_counter.counter }, until)));
        self.read_copy(at);
    }

    /// What a read returns. Where a node holds nothing, this is the tombstone that it has agreed to delete.
    fn read(&self, at: NodeId) -> Object {
        let node = &self.nodes[&at];
        let guard = node.promise.as_ref().and_then(|promise| promise.guard(node.epoch, &self.key));
        guard.filter(|_| node.record.object.is_unwritten()).unwrap_or(&node.record.object).clone()
    }

    fn read_copy(&mut self, by: NodeId) {
        if self.serves(by) {
            let (node, fence) = (&self.nodes[&by], self.fence_of(by));
            self.delayed.push(DelayedCopy { by, epoch: node.epoch, fence, object: node.record.object.clone() });
        }
    }

    fn add_copy(&mut self, at: usize, from: NodeId) {
        if self.serves(from) && self.nodes[&from].epoch == self.delayed[at].epoch {
            self.delayed[at].object.merge(&self.nodes[&from].record.object);
        }
    }

    fn send_copy(&mut self, at: usize, to: NodeId) {
        let DelayedCopy { by, epoch, fence, object } = &self.delayed[at];
        if !object.is_unwritten() {
            let (epoch, fence, object) = (*epoch, *fence, object.clone());
            self.in_flight.push(Message::Store { from: *by, to, epoch, fence, object, is_handoff: false });
        }
    }

    fn hand_off(&mut self, from: NodeId, to: NodeId) {
        let node = &self.nodes[&from];
        if !node.disk_lost && node.record.hints_for.contains(&to) {
            let (epoch, fence, object) = (node.epoch, self.fence_of(from), node.record.object.clone());
            self.in_flight.push(Message::Store { from, to, epoch, fence, object, is_handoff: true });
        }
    }

    fn lead(&mut self) {
        let node = &self.nodes[&LEADER];
        if node.disk_lost || !node.to_compare_with.is_empty() || !self.allows_tombstone_gc(node.epoch) {
            return;
        }
        if node.promise.is_none() && is_gone(&node.record.object, self.expired(LEADER)) {
            let id = RoundId::next(node.epoch, PARTITION, self.fence_of(LEADER), self.ended(LEADER));
            let round = Round { id, tombstones: BTreeMap::from([(self.key.clone(), node.record.object.outline())]) };
            self.node(LEADER).promise = Some(GcPromise::by(round));
        }
        let Some(promise) = self.nodes[&LEADER].promise.clone() else { return };
        self.node(LEADER).leader.take_if(|leader| leader.id() != promise.round.id);
        if self.nodes[&LEADER].leader.is_none() {
            let members = self.nodes.keys().copied().filter(|id| self.is_member(*id, promise.round.id.epoch)).collect();
            self.node(LEADER).leader = Some(GcLeader::new(&promise, LEADER, members, |_| primaries()));
        }
        let Some(leader) = &self.nodes[&LEADER].leader else { return };
        let (stage, keys, waits_for) = (leader.stage(), leader.keys().clone(), leader.waits_for());
        if stage == Stage::Ending {
            self.node(LEADER).promise = Some(GcPromise { ending: Some(keys.clone()), ..promise.clone() });
        }
        for to in waits_for {
            self.in_flight.push(Message::Ask { to, stage, round: promise.round.clone(), keys: keys.clone() });
        }
    }

    fn crash(&mut self, id: NodeId) {
        self.delayed.retain(|delayed_copy| delayed_copy.by != id);
        self.node(id).leader = None;
    }

    /// Only one disk is lost at a time, because two lost disks can lose a write with two copies.
    fn lose_disk(&mut self, id: NodeId) {
        let has_all_data = |node: &Node| !node.disk_lost && node.to_compare_with.is_empty();
        if self.nodes.values().all(has_all_data) && self.is_member(id, self.epoch) {
            self.crash(id);
            self.disks_lost += 1;
            let directory = DirectoryId(100 + self.disks_lost as u64);
            let node = self.node(id);
            *node = Node { disk_lost: true, ..Node::with(directory, node.epoch) };
        }
    }

    fn decree(&mut self, leave: bool) {
        self.epoch.0 += 1;
        let epoch = self.epoch;
        let lost: Vec<NodeId> = self.nodes.keys().copied().filter(|id| self.nodes[id].disk_lost).collect();
        if let Some(id) = lost.into_iter().next() {
            let others = primaries().into_iter().filter(|other| *other != id).collect();
            let node = self.node(id);
            (node.disk_lost, node.epoch) = (false, epoch);
            node.to_compare_with = if is_primary(id) { others } else { BTreeSet::new() };
        } else if self.left_in.is_none() {
            // No disk is lost, so the last node can leave.
            self.left_in = leave.then_some(epoch);
        } else if self.nodes[&LEAVER].epoch.0 + 1 == epoch.0 && self.nodes[&LEAVER].record.object.is_unwritten() {
            self.empty_in =
                self.empty_in.or_else(|| (!self.is_member(LEAVER, self.nodes[&LEAVER].epoch)).then_some(epoch));
        }
    }

    fn learn_decree(&mut self, id: NodeId) {
        let epoch = self.epoch;
        let node = self.node(id);
        if node.disk_lost || node.epoch == epoch {
            return;
        }
        node.epoch = epoch;
        (node.leader, node.promise) = (None, None);
        let marked_by = node.record.marked_by;
        self.apply(id, |replica, batch| {
            marked_by.map(|id| replica.collect(batch, &GcStep::Unmark { id }));
            replica.retarget_hints(batch)
        });
    }

    fn rebuild(&mut self, id: NodeId, from: NodeId) {
        let (node, source) = (&self.nodes[&id], &self.nodes[&from]);
        if node.to_compare_with.contains(&from) && self.serves(from) && source.epoch == node.epoch {
            let (epoch, fence, object) = (node.epoch, self.fence_of(id), source.record.object.clone());
            self.in_flight.push(Message::Compared { to: id, by: from, epoch, fence, object });
        }
    }

    /// Merges an object into the copy of a node. If the node refuses it, the error is the fence that the sender has to learn.
    fn merge(&mut self, id: NodeId, epoch: Epoch, fence: GcFence, object: &Object) -> Result<(), GcFence> {
        let role = if is_primary(id) { Role::Primary } else { Role::Fallback { stands_in_for: LEADER } };
        match self.apply(id, |replica, batch| replica.merge(batch, fence, object, role)) {
            Ok(()) => Ok(()),
            Err(Rejected::Refused(Refusal::Reaped)) => Err(self.nodes[&id].fences.over(epoch, PARTITION)),
            Err(Rejected::Refused(Refusal::BeingReaped)) => Err(fence),
            Err(rejected) => panic!("unexpected: {rejected}"),
        }
    }

    fn deliver(&mut self, message: Message) {
        match message {
            Message::Store { from, to, epoch, fence, object, is_handoff } => {
                if !self.serves(to) || self.nodes[&to].epoch != epoch {
                    return;
                }
                let answer = match self.merge(to, epoch, fence, &object) {
                    Ok(()) => {
                        is_handoff.then(|| Message::Confirm { to: from, by: to, epoch, clock: object.clock().clone() })
                    }
                    Err(fence) => Some(Message::Refused { to: from, epoch, fence }),
                };
                self.in_flight.extend(answer);
            }
            Message::Refused { to, epoch, fence } => {
                let node = self.node(to);
                if node.epoch == epoch && !node.disk_lost {
                    node.fences.learn(epoch, PARTITION, fence);
                }
            }
            Message::Confirm { to, by, epoch, clock } => {
                if self.nodes[&to].epoch == epoch {
                    self.apply(to, |replica, batch| replica.confirm(batch, by, &clock));
                }
            }
            Message::Compared { to, by, epoch, fence, object } => {
                if self.nodes[&to].epoch == epoch && self.merge(to, epoch, fence, &object).is_ok() {
                    self.node(to).to_compare_with.remove(&by);
                }
            }
            Message::Ask { to, stage, round, keys } => {
                let id = round.id;
                if self.serves(to) && self.nodes[&to].epoch == id.epoch {
                    let with = self.answer_round(to, stage, round, &keys);
                    self.in_flight.extend(with.map(|with| Message::Answer { by: to, stage, id, with }));
                }
            }
            Message::Answer { by, stage, id, with } => {
                let node = self.node(LEADER);
                if let Some(leader) = node.leader.as_mut().filter(|leader| leader.id() == id) {
                    leader.heard(stage, by, &with);
                    if leader.stage() == Stage::Over {
                        node.leader = None;
                    }
                }
            }
        }
    }

    /// Carries out a request of the leader. Returns the keys for which that succeeded, and none if the node does not answer.
    fn answer_round(
        &mut self,
        id: NodeId,
        stage: Stage,
        round: Round,
        keys: &BTreeSet<ObjectKey>,
    ) -> Option<BTreeSet<ObjectKey>> {
        let (key, fence, ended, expired) = (self.key.clone(), self.fence_of(id), self.ended(id), self.expired(id));
        let tombstone = round.tombstones.get(&key).cloned()?;
        let node = self.node(id);
        let has_promised = node.promise.as_ref().is_some_and(|promise| promise.round.id == round.id);
        let is_over = fence.0.max(ended) >= round.id.number && !has_promised;
        let is_done = match stage {
            Stage::Asking => {
                if is_over || (node.promise.is_some() && !has_promised) {
                    return None;
                }
                let standing = match (is_primary(id), node.to_compare_with.is_empty()) {
                    (true, true) => GcRole::Primary,
                    (true, false) => GcRole::RebuildingPrimary,
                    (false, _) => GcRole::Other,
                };
                if !has_promised {
                    node.promise = Some(GcPromise::by(round));
                }
                self.apply(id, |replica, batch| replica.collect(batch, &GcStep::Agree { standing, tombstone, expired }))
            }
            Stage::Marking if skips_mark(&key, &tombstone) => {
                has_promised && is_primary(id) && keys.contains(&key) && believes_gone(&tombstone, expired)
            }
            Stage::Marking => {
                let mark = GcStep::Mark { id: round.id, tombstone, expired };
                !is_over && keys.contains(&key) && self.apply(id, |replica, batch| replica.collect(batch, &mark))
            }
            Stage::Ending => {
                if !keys.is_empty() {
                    node.fences.learn(round.id.epoch, PARTITION, round.id.over());
                }
                node.promise.take_if(|promise| promise.round.id == round.id);
                node.ended = (round.id.epoch, round.id.number.max(ended));
                // A real node knows the object only from its promise, which a repeated request no longer finds.
                let delete = if has_promised && skips_mark(&key, &tombstone) {
                    GcStep::DeleteUnchanged { tombstone }
                } else {
                    GcStep::Delete { id: round.id }
                };
                let collected = node.record.object.clone();
                if keys.contains(&key) && self.apply(id, |replica, batch| replica.collect(batch, &delete)) {
                    self.collected.merge(collected.clock());
                    let live = collected.siblings().iter().find(|sibling| sibling.is_live(self.now)).map(|s| s.dot);
                    self.collected_live = self.collected_live.or(live);
                }
                true
            }
            Stage::Over => return None,
        };
        Some(if is_done { BTreeSet::from([key]) } else { BTreeSet::new() })
    }

    /// No deleted value comes back, no live value is deleted, and every node holds each live value that its clock covers.
    fn check(&self) -> Result<(), String> {
        ensure!(self.collected_live.is_none(), "{:?} was live when it was deleted for good", self.collected_live);
        for (id, node) in &self.nodes {
            let siblings = node.record.object.siblings();
            let returned = siblings.iter().find(|s| s.is_live(self.now) && self.collected.covers(&s.dot));
            ensure!(returned.is_none(), "{} has come back on {id}", returned.map(|s| s.dot).expect("there is one"));
            let valueless = siblings.iter().find(|s| s.value.bytes().is_some_and(|bytes| bytes.is_empty()));
            ensure!(valueless.is_none(), "{id} holds {:?} without its value", valueless.map(|s| s.dot));
            let is_live = |until: &Option<WallTime>| until.is_none_or(|until| self.now < until);
            let is_hidden =
                |dot: &Dot| node.record.object.clock().covers(dot) && siblings.iter().all(|s| s.dot != *dot);
            let mut live = self.put.iter().filter(|(_, until)| is_live(until)).map(|(dot, _)| dot);
            let hidden = live.find(|dot| is_hidden(dot) && !self.superseded.covers(dot));
            ensure!(hidden.is_none(), "the clock of {id} covers the live {hidden:?}, which it does not hold");
        }
        Ok(())
    }

    /// Runs on without failures. In the end all primaries have the live values, and nothing is left of deleted and
    /// expired values.
    fn end_without_failures(&mut self) -> Result<(), String> {
        self.deliver_all()?;
        self.now = self.now.after(MARGIN * 10);
        self.wrong_clock = None;
        let all: Vec<NodeId> = self.nodes.keys().copied().collect();
        for _ in 0..8 {
            if self.nodes.values().any(|node| node.disk_lost) || !self.allows_tombstone_gc(self.epoch) {
                self.decree(false);
            }
            all.iter().for_each(|id| self.learn_decree(*id));
            for id in &all {
                for other in primaries() {
                    self.rebuild(*id, other);
                    self.hand_off(*id, other);
                }
            }
            self.deliver_all()?;
            self.run_anti_entropy();
            for _ in 0..4 {
                self.lead();
                self.deliver_all()?;
            }
        }
        let lost = |dot: &&Dot| {
            !self.superseded.covers(dot) && !self.nodes[&LEADER].record.object.siblings().iter().any(|s| s.dot == **dot)
        };
        let missing = self.put.iter().filter(|(_, until)| until.is_none()).map(|(dot, _)| dot).find(lost);
        ensure!(missing.is_none() || self.disks_lost > 0, "{missing:?} is lost");
        let of_leader = self.nodes[&LEADER].record.object.clone();
        let is_live = of_leader.siblings().iter().any(|sibling| sibling.is_live(self.now));
        ensure!(is_live || of_leader.is_unwritten(), "a tombstone or an expired value is left");
        for (id, node) in &self.nodes {
            let due = if is_primary(*id) { of_leader.clone() } else { Object::default() };
            ensure!(node.record.object == due, "{id} holds {:?} instead of {due:?}", node.record.object);
        }
        Ok(())
    }

    /// Anti-entropy between the primaries. It ignores objects that are marked for deletion.
    fn run_anti_entropy(&mut self) {
        let alive: Vec<NodeId> = primaries().into_iter().filter(|id| self.serves(*id)).collect();
        let shown =
            |id: &NodeId| self.nodes[id].record.marked_by.is_none().then(|| self.nodes[id].record.object.clone());
        let all: Vec<Object> = alive.iter().filter_map(shown).collect();
        for id in alive {
            let (epoch, fence) = (self.nodes[&id].epoch, self.fence_of(id));
            for object in &all {
                self.merge(id, epoch, fence, object).unwrap_or_default();
            }
        }
    }

    fn deliver_all(&mut self) -> Result<(), String> {
        while let Some(message) = self.in_flight.pop() {
            self.deliver(message);
            self.check()?;
        }
        Ok(())
    }
}
