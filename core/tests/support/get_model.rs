//! A model of reads: the get machine among nodes with random behaviour, and a checker that derives from the events
//! alone what the machine may do and has to do.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::prelude::*;
use starling_core::get::{Action, Answer, Candidate, Event, GetMachine, GetPlan, HintHolder, ReplicaState};
use starling_core::ids::NodeId;
use starling_core::object::Object;
use starling_core::preference::LayoutQuorum;
use starling_core::quorum::{Quorum, Tally};
use starling_core::report::{Failure, Refusal, Role};

use super::agenda::{Agenda, Observed, check_reported, lateness};
use super::versions::{hot_version, merged, rival, version};
use super::{NOW, ensure, includes, layouts, ms};

#[derive(Debug, Clone)]
struct Node {
    holds: Holding,
    standing: ReplicaState,
    /// The delay of the answer, and the failure if the answer is a failure. None means that the node stays silent.
    answer: Option<(u64, Option<Failure>)>,
    /// The delay of a repair, and whether it succeeds.
    repair: (u64, bool),
    believed_down: bool,
    slow_after: u64,
}

#[derive(Debug, Clone, Copy)]
enum Holding {
    Nothing,
    Version(u64),
    Rival,
    VersionAndRival(u64),
}

#[derive(Debug, Clone)]
pub struct Scenario {
    primaries: usize,
    /// Primaries first.
    nodes: Vec<Node>,
    /// Pairs of a primary and a fallback. The index of the fallback is taken modulo the number of fallbacks.
    hinted: Vec<(usize, usize)>,
    quorum: Quorum,
    wait_for_repair: bool,
    /// Whether the versions are those of a hot key.
    is_hot: bool,
    /// The quorum in a layout that receives writes but serves no reads.
    other_layout: Option<LayoutQuorum>,
    deadline: u64,
    give_up_after: u64,
    lateness: Vec<u64>,
    /// Unexpected events: repeated, or from the wrong node.
    noise: Vec<(u64, Event)>,
}

pub fn scenarios() -> impl Strategy<Value = Scenario> {
    (1usize..=5, 0usize..=5).prop_flat_map(|(primaries, fallbacks)| {
        let all = primaries + fallbacks;
        let times = (prop_oneof![1 => 1u64..50, 2 => 50u64..300], 5u64..200);
        (
            prop::collection::vec(node(), all),
            prop::collection::vec((0..primaries, 0usize..5), 0..3),
            layouts(primaries),
            (any::<bool>(), prop::bool::weighted(0.3)),
            times,
            lateness(),
            prop::collection::vec((0u64..300, noise(all)), 0..4),
        )
            .prop_map(
                move |(
                    mut nodes,
                    hinted,
                    layouts,
                    (wait_for_repair, is_hot),
                    (deadline, give_up_after),
                    lateness,
                    noise,
                )| {
                    let (read, other_layout) = (&layouts[0], layouts.get(1).cloned());
                    for node in &mut nodes[read.primaries.len()..primaries] {
                        node.standing = ReplicaState::Rebuilding;
                    }
                    let quorum = read.quorum;
                    Scenario {
                        primaries,
                        nodes,
                        hinted,
                        quorum,
                        wait_for_repair,
                        is_hot,
                        other_layout,
                        deadline,
                        give_up_after,
                        lateness,
                        noise,
                    }
                },
            )
    })
}

fn node() -> impl Strategy<Value = Node> {
    let failure =
        prop_oneof![Just(Failure::Unreachable), Just(Failure::NoAnswer), Just(Failure::Refused(Refusal::Overloaded)),];
    let delay = || prop_oneof![3 => 0u64..10, 1 => 0u64..250];
    (
        holding(),
        prop_oneof![5 => Just(ReplicaState::Complete), 1 => Just(ReplicaState::Rebuilding)],
        prop::option::weighted(0.85, (delay(), prop::option::weighted(0.2, failure))),
        (delay(), prop::bool::weighted(0.8)),
        prop::bool::weighted(0.2),
        1u64..60,
    )
        .prop_map(|(holds, standing, answer, repair, believed_down, slow_after)| Node {
            holds,
            standing,
            answer,
            repair,
            believed_down,
            slow_after,
        })
}

fn holding() -> impl Strategy<Value = Holding> {
    prop_oneof![
        2 => Just(Holding::Nothing),
        4 => (1u64..=3).prop_map(Holding::Version),
        1 => Just(Holding::Rival),
        1 => (1u64..=3).prop_map(Holding::VersionAndRival),
    ]
}

fn noise(nodes: usize) -> impl Strategy<Value = Event> {
    let node = || (0..nodes as u64 + 2).prop_map(NodeId);
    prop_oneof![
        node().prop_map(|by| Event::Failed { by, failure: Failure::Unreachable }),
        node().prop_map(|by| Event::Failed { by, failure: Failure::NoAnswer }),
        node().prop_map(|from| Event::Reply { from, standing: ReplicaState::Complete, object: Some(version(1)) }),
        node().prop_map(|from| Event::Reply { from, standing: ReplicaState::Complete, object: None }),
        Just(Event::Tick),
    ]
}

impl Node {
    fn object(&self, is_hot: bool) -> Option<Object> {
        let version = if is_hot { hot_version } else { version };
        match self.holds {
            Holding::Nothing => None,
            Holding::Version(last) => Some(version(last)),
            Holding::Rival => Some(rival()),
            Holding::VersionAndRival(last) => Some(merged([version(last), rival()])),
        }
    }
}

impl Scenario {
    /// Handles all events in order of time, and checks each step.
    pub fn run(&self) -> Result<(), String> {
        let (get, actions) = GetMachine::start(self.plan());
        let (mut read, mut agenda) = (Read { get, checker: Checker::new(self) }, Agenda::with(&self.noise));
        self.answer(Duration::ZERO, &actions, &mut agenda);
        read.checker.check(Duration::ZERO, &actions)?;
        agenda.run(&mut read, &self.lateness, &Event::Tick)?;
        ensure!(read.get.is_done(), "there are no more events, and the machine is not done");
        read.checker.check_repairs()
    }

    fn plan(&self) -> GetPlan {
        let candidate = |number: usize| {
            let Node { believed_down, slow_after, .. } = self.nodes[number];
            Candidate { node: NodeId(number as u64), believed_down, slow_after: ms(slow_after) }
        };
        GetPlan {
            primaries: (0..self.primaries).map(candidate).collect(),
            fallbacks: (self.primaries..self.nodes.len()).map(candidate).collect(),
            hinted: self.hinted(),
            quorum: self.quorum,
            holders: self.wait_for_repair.then_some(self.quorum),
            repair_quorums: self.other_layout.iter().cloned().collect(),
            may_skip_repairs: true,
            deadline: ms(self.deadline),
            wall: NOW,
            give_up_after: ms(self.give_up_after),
        }
    }

    fn hinted(&self) -> Vec<HintHolder> {
        let fallbacks = self.nodes.len() - self.primaries;
        let pair = |(primary, holder): &(usize, usize)| {
            let holder = holder.checked_rem(fallbacks)? + self.primaries;
            Some(HintHolder { primary: NodeId(*primary as u64), holder: NodeId(holder as u64) })
        };
        self.hinted.iter().filter_map(pair).collect()
    }

    fn answer(&self, now: Duration, actions: &[Action], agenda: &mut Agenda<Event>) {
        for action in actions {
            match action {
                Action::Ask { node } => self.schedule_reply(now, *node, agenda),
                Action::Repair { node, .. } => {
                    let (after, works) = self.nodes[node.0 as usize].repair;
                    let failed = Event::RepairFailed { node: *node, failure: Failure::NoAnswer };
                    agenda.add(now + ms(after), if works { Event::Repaired { node: *node } } else { failed });
                }
                Action::Answer(_) => {}
            }
        }
    }

    fn schedule_reply(&self, now: Duration, from: NodeId, agenda: &mut Agenda<Event>) {
        let node = &self.nodes[from.0 as usize];
        match node.answer {
            Some((after, Some(failure))) => agenda.add(now + ms(after), Event::Failed { by: from, failure }),
            Some((after, None)) => {
                let reply = Event::Reply { from, standing: node.standing, object: node.object(self.is_hot) };
                agenda.add(now + ms(after), reply);
            }
            None => {}
        }
    }

    fn all(&self) -> impl Iterator<Item = NodeId> {
        (0..self.nodes.len() as u64).map(NodeId)
    }

    fn is_primary(&self, node: NodeId) -> bool {
        node.0 < self.primaries as u64
    }
}

struct Read<'a> {
    get: GetMachine,
    checker: Checker<'a>,
}

impl Observed<Event> for Read<'_> {
    fn next_wake(&self, now: Duration) -> Option<Duration> {
        self.get.next_wake(now)
    }

    fn check_wake(&self, stepped_at: Duration, wake: Option<Duration>) -> Result<(), String> {
        self.checker.check_wake(stepped_at, wake)
    }

    fn step(&mut self, now: Duration, event: Event, agenda: &mut Agenda<Event>) -> Result<(), String> {
        self.checker.record(now, &event);
        let actions = self.get.step(now, event);
        self.checker.scenario.answer(now, &actions, agenda);
        self.checker.check(now, &actions)?;
        self.checker.check_machine(now, &self.get)
    }
}

#[derive(Debug, Clone)]
enum Ending {
    Reply { standing: ReplicaState, object: Option<Object> },
    Failed(Failure),
}

/// What an observer knows from the events.
struct Checker<'a> {
    scenario: &'a Scenario,
    asked: BTreeMap<NodeId, Duration>,
    ended: BTreeMap<NodeId, Ending>,
    ended_at: BTreeMap<NodeId, Duration>,
    /// The objects that were sent as repairs.
    repairs: BTreeMap<NodeId, Object>,
    repaired: BTreeSet<NodeId>,
    repairs_ended: BTreeSet<NodeId>,
    /// The replies that are part of the result: those that arrived before the end of the read and before the first
    /// repair.
    replies: BTreeMap<NodeId, Object>,
    reading: bool,
    answered: Option<Answer>,
}

impl<'a> Checker<'a> {
    fn new(scenario: &'a Scenario) -> Self {
        Checker {
            scenario,
            asked: BTreeMap::new(),
            ended: BTreeMap::new(),
            ended_at: BTreeMap::new(),
            repairs: BTreeMap::new(),
            repaired: BTreeSet::new(),
            repairs_ended: BTreeSet::new(),
            replies: BTreeMap::new(),
            reading: true,
            answered: None,
        }
    }

    fn record(&mut self, now: Duration, event: &Event) {
        let (node, ending) = match event.clone() {
            Event::Reply { from, standing, object } => (from, Ending::Reply { standing, object }),
            Event::Failed { by, failure } => (by, Ending::Failed(failure)),
            Event::Repaired { node } => {
                self.repaired.insert(node);
                self.repairs_ended.insert(node);
                return;
            }
            Event::RepairFailed { node, .. } => {
                self.repairs_ended.insert(node);
                return;
            }
            Event::Tick => return,
        };
        // Answers count only from nodes that were asked, and only once. An answer after a timeout counts.
        let silent = matches!(self.ended.get(&node), None | Some(Ending::Failed(Failure::NoAnswer)));
        if self.asked.contains_key(&node) && silent {
            if let (Ending::Reply { object, .. }, true) = (&ending, self.reading) {
                self.replies.insert(node, object.clone().unwrap_or_default());
            }
            self.ended.insert(node, ending);
            self.ended_at.insert(node, now);
        }
    }

    fn check(&mut self, now: Duration, actions: &[Action]) -> Result<(), String> {
        for action in actions {
            match action {
                Action::Ask { node } => {
                    ensure!(self.asked.insert(*node, now).is_none(), "{node} is asked twice");
                    ensure!(self.scenario.all().any(|known| known == *node), "{node} is asked and does not exist");
                }
                Action::Repair { node, role, object } => self.check_repair(*node, *role, object)?,
                Action::Answer(answer) => self.check_answer(now, answer)?,
            }
        }
        let waited_for = self.asked.keys().any(|node| self.is_awaited(*node, now));
        let over = self.answered.as_ref().is_some_and(|a| !a.met || self.scenario.wait_for_repair || !waited_for);
        self.reading &= self.repairs.is_empty() && !over;
        Ok(())
    }

    fn check_repair(&mut self, node: NodeId, role: Role, object: &Object) -> Result<(), String> {
        ensure!(self.scenario.is_primary(node) == (role == Role::Primary), "{node} is repaired in the wrong role");
        let Some(Ending::Reply { object: held, .. }) = self.ended.get(&node) else {
            return Err(format!("{node} is repaired and has not replied"));
        };
        ensure!(self.keeps(node, held.as_ref()), "{node} is a fallback without a copy, and is repaired");
        ensure!(self.answered.is_none() || !object.is_hot(NOW), "{node} is repaired after the answer for a hot key");
        let held = held.clone().unwrap_or_default();
        ensure!(!includes(&held, object), "{node} is repaired and lacks nothing");
        ensure!(self.repairs.insert(node, object.clone()).is_none(), "{node} is repaired twice");
        Ok(())
    }

    fn check_answer(&mut self, now: Duration, answer: &Answer) -> Result<(), String> {
        ensure!(self.answered.is_none(), "it answers twice");
        let replies = merged(self.replies.values().cloned());
        if answer.met && answer.object != replies && self.scenario.wait_for_repair {
            ensure!(self.is_stable(&answer.object), "the result lacks a reply, and is not stable");
            let is_due = replies.is_hot(NOW) || now >= ms(self.scenario.deadline) || self.is_impossible(now);
            ensure!(is_due, "it leaves out a reply too early");
            self.answered = Some(answer.clone());
            return Ok(());
        }
        ensure!(answer.object == replies, "the result is not the merge of the replies");
        let counts_holders = self.scenario.wait_for_repair && self.scenario.quorum.is_met(self.counted());
        let counted = if counts_holders { self.up_to_date(&replies) } else { self.counted() };
        ensure!(answer.counted == counted, "it counts {:?} instead of {counted:?}", answer.counted);
        let quorum = self.scenario.quorum;
        if answer.met {
            ensure!(quorum.is_met(counted), "it answers below the quorum, with {counted:?}");
            let held = !self.scenario.wait_for_repair || self.is_held_in_other_layout(&replies);
            ensure!(held, "a quorum of another layout does not hold the result");
            ensure!(
                !replies.is_unwritten() || self.others_have_replied(now),
                "it answers \"not found\" before the nodes with hints have replied"
            );
        } else {
            let impossible = self.is_impossible(now) && !self.is_reply_expected(now);
            let late = now >= ms(self.scenario.deadline);
            ensure!(late || impossible, "it gives up at {now:?} with {:?} left", self.possible(now));
            ensure!(
                self.scenario.wait_for_repair || !quorum.is_met(counted),
                "it fails although {counted:?} have replied"
            );
        }
        check_reported(&answer.replicas, &self.asked)?;
        self.answered = Some(answer.clone());
        Ok(())
    }

    /// Whether the copy includes the replies of a quorum of primaries, and a quorum of primaries has replied with all of it.
    fn is_stable(&self, copy: &Object) -> bool {
        let reply_of = |node| match self.ended.get(&node) {
            Some(Ending::Reply { object, .. }) if self.counts(node) => Some(object.clone().unwrap_or_default()),
            _ => None,
        };
        let included = self.count(|node| reply_of(node).is_some_and(|reply| includes(copy, &reply)));
        let holding = self.count(|node| reply_of(node).is_some_and(|reply| includes(&reply, copy)));
        let quorum = self.scenario.quorum;
        !quorum.is_sloppy() && self.scenario.other_layout.is_none() && quorum.is_met(included) && quorum.is_met(holding)
    }

    /// What has to hold after every step.
    fn check_machine(&self, now: Duration, get: &GetMachine) -> Result<(), String> {
        let (quorum, late) = (self.scenario.quorum, now >= ms(self.scenario.deadline));
        let answered = self.answered.is_some();
        ensure!(answered || !late, "it is {now:?}, past the deadline, and it does not answer");
        let enough = quorum.is_met(self.counted()) && (self.known_stale().is_empty() || self.others_have_replied(now));
        ensure!(
            answered || self.scenario.wait_for_repair || !enough,
            "{:?} count, and it does not answer",
            self.counted()
        );
        let replies = merged(self.replies.values().cloned());
        let up_to_date = self.up_to_date(&replies);
        let held = quorum.is_met(up_to_date) && self.is_held_in_other_layout(&replies);
        let everything_holds = enough && self.known_stale().is_empty() && held;
        ensure!(answered || !everything_holds, "{up_to_date:?} hold the result, and it does not answer");
        ensure!(
            answered || !self.is_impossible(now) || self.is_reply_expected(now),
            "the quorum is impossible with {:?}, and it does not answer",
            self.possible(now)
        );
        let waiting = self.asked.keys().any(|node| self.is_awaited(*node, now)) || !self.repairs_sent_have_ended();
        ensure!(get.is_done() || waiting, "it waits for no node, and is not done");
        Ok(())
    }

    /// The machine wants to be woken when the next node becomes slow or is given up, at the deadline if it has not
    /// answered, and when the repairs begin.
    fn check_wake(&self, stepped_at: Duration, wake: Option<Duration>) -> Result<(), String> {
        let pending = self.asked.iter().filter(|(node, _)| self.is_awaited(**node, stepped_at));
        let due = pending.flat_map(|(node, asked_at)| {
            let slow_after = self.scenario.nodes[node.0 as usize].slow_after;
            [*asked_at + ms(slow_after), *asked_at + ms(self.scenario.give_up_after)]
        });
        let deadline = self.answered.is_none().then_some(ms(self.scenario.deadline));
        let expected = due.filter(|at| *at > stepped_at).chain(deadline).min();
        let or_before = self.repair_time().filter(|at| *at > stepped_at && Some(*at) < expected);
        let as_expected = wake == expected || (or_before.is_some() && wake == or_before);
        ensure!(as_expected, "after {stepped_at:?} it wants to be woken at {wake:?}, not at {expected:?}");
        Ok(())
    }

    /// When a read that waits for its repair and has its quorum stops waiting for more replies.
    fn repair_time(&self) -> Option<Duration> {
        let waits =
            self.scenario.wait_for_repair && self.answered.is_none() && self.scenario.quorum.is_met(self.counted());
        let counting = self.ended_at.iter().filter(|(node, _)| self.counts(**node));
        counting.map(|(_, at)| *at * 2).max().filter(|_| waits)
    }

    /// After a successful read, each replica that replied with stale data was repaired, unless the key is hot.
    fn check_repairs(&self) -> Result<(), String> {
        let met = self.answered.as_ref().is_some_and(|answer| answer.met);
        let all = merged(self.replies.values().cloned());
        let stale = |(node, held): &(&NodeId, &Object)| self.keeps(**node, Some(*held)) && !includes(held, &all);
        let unrepaired = self.replies.iter().filter(stale).find(|(node, _)| !self.repairs.contains_key(node));
        ensure!(!met || self.scenario.is_hot || unrepaired.is_none(), "{unrepaired:?} is stale and was not repaired");
        Ok(())
    }

    /// Whether a node should have the result: it is a primary, or a fallback with a copy.
    fn keeps(&self, node: NodeId, held: Option<&Object>) -> bool {
        self.scenario.is_primary(node) || held.is_some_and(|held| !held.is_unwritten())
    }

    fn known_stale(&self) -> BTreeSet<NodeId> {
        self.scenario.hinted().into_iter().map(|hinted| hinted.primary).collect()
    }

    /// Whether all nodes that are not known to lack writes have replied or are overdue.
    fn others_have_replied(&self, now: Duration) -> bool {
        let known_stale = self.known_stale();
        known_stale.is_empty()
            || self.asked.iter().filter(|(node, _)| !known_stale.contains(node)).all(|(node, asked_at)| {
                let slow = now >= *asked_at + ms(self.scenario.nodes[node.0 as usize].slow_after);
                !self.is_awaited(*node, now) || slow || now >= ms(self.scenario.deadline)
            })
    }

    fn counted(&self) -> Tally {
        self.count(|node| self.counts(node))
    }

    /// The counting nodes that hold the result.
    fn up_to_date(&self, returned: &Object) -> Tally {
        self.count(|node| self.counts(node) && self.holds(node, returned))
    }

    fn is_held_in_other_layout(&self, returned: &Object) -> bool {
        let holders = || self.scenario.all().filter(|node| self.holds(*node, returned));
        self.scenario.other_layout.iter().all(|layout| layout.is_met(holders()))
    }

    /// Whether a node has replied with the result, or was repaired.
    fn holds(&self, node: NodeId, returned: &Object) -> bool {
        let replied_with_all = matches!(self.ended.get(&node), Some(Ending::Reply { object, .. })
            if includes(object.as_ref().unwrap_or(&Object::default()), returned));
        replied_with_all || self.repaired.contains(&node)
    }

    fn counts(&self, node: NodeId) -> bool {
        match self.ended.get(&node) {
            Some(Ending::Reply { standing: ReplicaState::Complete, object }) => {
                object.is_some() || self.scenario.is_primary(node)
            }
            Some(Ending::Reply { standing: ReplicaState::Rebuilding, .. } | Ending::Failed(_)) | None => false,
        }
    }

    fn is_impossible(&self, now: Duration) -> bool {
        !self.scenario.quorum.is_met(self.possible(now)) || !self.can_be_held_in_other_layout(now)
    }

    fn can_be_held_in_other_layout(&self, now: Duration) -> bool {
        let replies = merged(self.replies.values().cloned());
        let may_hold = |node: &NodeId| match self.ended.get(node) {
            None if self.asked.contains_key(node) => self.is_awaited(*node, now),
            None => self.may_be_asked(*node),
            Some(Ending::Failed(_)) => false,
            Some(Ending::Reply { object, .. }) => {
                let repair_failed = self.repairs_ended.contains(node) && !self.repaired.contains(node);
                self.holds(*node, &replies) || (self.keeps(*node, object.as_ref()) && !repair_failed)
            }
        };
        let is_met = |layout: &LayoutQuorum| layout.is_met(self.scenario.all().filter(may_hold));
        !self.scenario.wait_for_repair || self.scenario.other_layout.iter().all(is_met)
    }

    /// The nodes that count or may still count. At most two fallbacks for each primary are asked.
    fn possible(&self, now: Duration) -> Tally {
        self.count(|node| {
            let open = match self.asked.contains_key(&node) {
                true => self.is_awaited(node, now),
                false => self.may_be_asked(node),
            };
            let repair_failed = self.repairs_ended.contains(&node) && !self.repaired.contains(&node);
            self.counts(node) && !(self.scenario.wait_for_repair && repair_failed) || open
        })
    }

    /// Whether a node is still within its usual delay.
    fn is_reply_expected(&self, now: Duration) -> bool {
        let in_time = |node: &NodeId, asked_at: &Duration| {
            now < *asked_at + ms(self.scenario.nodes[node.0 as usize].slow_after) && now < ms(self.scenario.deadline)
        };
        self.asked.iter().any(|(node, asked_at)| self.is_awaited(*node, now) && in_time(node, asked_at))
    }

    fn may_be_asked(&self, node: NodeId) -> bool {
        let mut fallbacks: Vec<NodeId> = self.scenario.all().filter(|node| !self.scenario.is_primary(*node)).collect();
        fallbacks.sort_by_key(|node| self.scenario.nodes[node.0 as usize].believed_down);
        fallbacks.truncate(2 * self.scenario.primaries);
        fallbacks.contains(&node)
    }

    fn count(&self, of: impl Fn(NodeId) -> bool) -> Tally {
        let (primaries, fallbacks): (Vec<_>, Vec<_>) =
            self.scenario.all().filter(|node| of(*node)).partition(|node| self.scenario.is_primary(*node));
        Tally { primaries: primaries.len(), fallbacks: fallbacks.len() }
    }

    fn is_awaited(&self, node: NodeId, now: Duration) -> bool {
        let Some(asked_at) = self.asked.get(&node) else { return false };
        !self.ended.contains_key(&node) && now < *asked_at + ms(self.scenario.give_up_after)
    }

    fn repairs_sent_have_ended(&self) -> bool {
        self.repairs.keys().all(|node| self.repairs_ended.contains(node))
    }
}
