//! A model of writes: the put machine among nodes with random behaviour, and a checker that derives from the events
//! alone what the machine may do and has to do.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::prelude::*;
use starling_core::ids::NodeId;
use starling_core::preference::LayoutQuorum;
use starling_core::put::{Action, Answer, Candidate, Event, PutMachine, PutPlan, Verdict};
use starling_core::report::{Failure, Outcome, Refusal, Role};

use super::agenda::{Agenda, Observed, check_reported, lateness};
use super::{ensure, layouts, ms};

/// How a node answers, and after how long. Nodes without a behaviour stay silent.
#[derive(Debug, Clone, Copy)]
pub struct Behaviour {
    after: u64,
    ends: End,
}

#[derive(Debug, Clone, Copy)]
pub enum End {
    Stored,
    Failed(Failure),
    Silent,
}

#[derive(Debug, Clone)]
pub struct Scenario {
    primaries: usize,
    /// For each node, primaries first: its behaviour, whether it seems dead, and when it counts as slow.
    nodes: Vec<(Behaviour, bool, u64)>,
    coordinator: usize,
    /// The layouts, which together contain all primaries.
    layouts: Vec<LayoutQuorum>,
    deadline: u64,
    give_up_after: u64,
    /// When the store allows the write to be sent. This can be after the store has answered.
    minted_after: Option<u64>,
    lateness: Vec<u64>,
    /// Unexpected events: repeated, from the wrong node, or invented.
    noise: Vec<(u64, Event)>,
}

pub fn scenarios() -> impl Strategy<Value = Scenario> {
    let sizes = (1usize..=5, 0usize..=4);
    sizes.prop_flat_map(|(primaries, fallbacks)| {
        let all = primaries + fallbacks;
        let coordinator = prop_oneof![2 => 0..primaries, 1 => 0..all];
        let node = (behaviour(), prop::bool::weighted(0.2), 1u64..60);
        (
            prop::collection::vec(node, all),
            coordinator,
            layouts(primaries),
            (5u64..300, 5u64..200, prop::option::of(0u64..4)),
            lateness(),
            prop::collection::vec((0u64..300, noise(all)), 0..4),
        )
            .prop_map(
                move |(nodes, coordinator, layouts, (deadline, give_up_after, minted_after), lateness, noise)| {
                    Scenario {
                        primaries,
                        nodes,
                        coordinator,
                        layouts,
                        deadline,
                        give_up_after,
                        minted_after,
                        lateness,
                        noise,
                    }
                },
            )
    })
}

fn behaviour() -> impl Strategy<Value = Behaviour> {
    let ends = prop_oneof![
        6 => Just(End::Stored),
        1 => Just(End::Failed(Failure::Unreachable)),
        1 => Just(End::Failed(Failure::NoAnswer)),
        1 => Just(End::Failed(Failure::Refused(Refusal::HintsFull))),
        2 => Just(End::Silent),
    ];
    let after = prop_oneof![3 => 0u64..10, 1 => 0u64..250];
    (after, ends).prop_map(|(after, ends)| Behaviour { after, ends })
}

fn noise(nodes: usize) -> impl Strategy<Value = Event> {
    let node = || (0..nodes as u64 + 2).prop_map(NodeId);
    prop_oneof![
        node().prop_map(|by| Event::Stored { by }),
        node().prop_map(|by| Event::Failed { by, failure: Failure::Unreachable }),
        node().prop_map(|by| Event::Failed { by, failure: Failure::NoAnswer }),
        Just(Event::Minted),
        Just(Event::Coordinated),
        Just(Event::NotCoordinated(Refusal::Stopping)),
        Just(Event::Tick),
    ]
}

impl Scenario {
    /// Handles all events in order of time, and checks each step.
    pub fn run(&self) -> Result<(), String> {
        let (put, actions) = PutMachine::start(self.plan());
        ensure!(actions == [Action::Coordinate], "the first actions are {actions:?}");
        // The coordinator never reports its own store as a replica.
        let is_possible_event =
            |event: &Event| !matches!(event, Event::Stored { by } if by.0 == self.coordinator as u64);
        let mut agenda = Agenda::with(self.noise.iter().filter(|(_, event)| is_possible_event(event)));
        self.schedule_own_store(&mut agenda);
        let (lazy, _) = PutMachine::start(PutPlan { fallbacks: Vec::new(), ..self.plan() });
        let mut write = ObservedPut { put, lazy, withheld: Some(self.plan().fallbacks), checker: Checker::new(self) };
        agenda.run(&mut write, &self.lateness, &Event::Tick)?;
        ensure!(write.put.is_done(), "there are no more events, and the machine is not done");
        write.checker.check_hints()
    }

    fn plan(&self) -> PutPlan {
        let candidate = |number: usize| {
            let (_, believed_down, slow_after) = self.nodes[number];
            Candidate { node: NodeId(number as u64), believed_down, slow_after: ms(slow_after) }
        };
        PutPlan {
            coordinator: NodeId(self.coordinator as u64),
            primaries: (0..self.primaries).map(candidate).collect(),
            fallbacks: (self.primaries..self.nodes.len()).map(candidate).collect(),
            quorums: self.layouts.clone(),
            judges: None,
            deadline: ms(self.deadline),
            give_up_after: ms(self.give_up_after),
        }
    }

    /// The coordinator's own store always answers.
    fn schedule_own_store(&self, agenda: &mut Agenda<Event>) {
        let by = NodeId(self.coordinator as u64);
        let Behaviour { after, ends } = self.nodes[self.coordinator].0;
        let event = match ends {
            End::Stored | End::Silent => Event::Coordinated,
            End::Failed(Failure::Refused(refusal)) => Event::NotCoordinated(refusal),
            End::Failed(failure) => Event::Failed { by, failure },
        };
        if let Some(after) = self.minted_after {
            agenda.add(ms(after), Event::Minted);
        }
        agenda.add(ms(after), event);
    }

    fn schedule_answer(&self, now: Duration, by: NodeId, agenda: &mut Agenda<Event>) {
        let Some((Behaviour { after, ends }, _, _)) = self.nodes.get(by.0 as usize) else { return };
        match *ends {
            End::Stored => agenda.add(now + ms(*after), Event::Stored { by }),
            End::Failed(failure) => agenda.add(now + ms(*after), Event::Failed { by, failure }),
            End::Silent => {}
        }
    }
}

struct ObservedPut<'a> {
    put: PutMachine,
    /// The same write, which gets its fallbacks only when it may need them.
    lazy: PutMachine,
    withheld: Option<Vec<Candidate>>,
    checker: Checker<'a>,
}

impl Observed<Event> for ObservedPut<'_> {
    fn next_wake(&self, now: Duration) -> Option<Duration> {
        self.put.next_wake(now)
    }

    fn check_wake(&self, stepped_at: Duration, wake: Option<Duration>) -> Result<(), String> {
        self.checker.check_wake(stepped_at, wake)
    }

    fn step(&mut self, now: Duration, event: Event, agenda: &mut Agenda<Event>) -> Result<(), String> {
        self.checker.record(now, &event);
        if let Some(fallbacks) = self.withheld.take_if(|_| self.lazy.may_need_fallbacks(now, &event)) {
            self.lazy.set_fallbacks(fallbacks);
        }
        let actions = self.put.step(now, event.clone());
        ensure!(self.lazy.step(now, event) == actions, "the write acts otherwise if it gets its fallbacks late");
        for action in &actions {
            if let Action::Store { to, .. } = action {
                self.checker.scenario.schedule_answer(now, *to, agenda);
            }
        }
        self.checker.check(now, &actions)?;
        self.checker.check_machine(now, &self.put)
    }
}

/// What an observer knows from the events.
struct Checker<'a> {
    scenario: &'a Scenario,
    asked: BTreeMap<NodeId, Duration>,
    on_behalf_of: BTreeMap<NodeId, NodeId>,
    ended: BTreeMap<NodeId, Outcome>,
    /// When the machine could first know that a node will not answer.
    over_at: BTreeMap<NodeId, Duration>,
    is_minted: bool,
    answered: Option<Answer>,
}

impl<'a> Checker<'a> {
    fn new(scenario: &'a Scenario) -> Self {
        let asked = [(NodeId(scenario.coordinator as u64), Duration::ZERO)].into();
        Checker {
            scenario,
            asked,
            on_behalf_of: BTreeMap::new(),
            ended: BTreeMap::new(),
            over_at: BTreeMap::new(),
            is_minted: false,
            answered: None,
        }
    }

    fn record(&mut self, now: Duration, event: &Event) {
        self.record_outcome(event);
        let over: Vec<NodeId> = self.asked.keys().copied().filter(|node| !self.is_awaited(*node, now)).collect();
        for node in over {
            self.over_at.entry(node).or_insert(now);
        }
    }

    fn record_outcome(&mut self, event: &Event) {
        let (node, outcome) = match event {
            Event::Coordinated => (self.coordinator(), Outcome::Stored),
            Event::NotCoordinated(refusal) => (self.coordinator(), Outcome::Failed(Failure::Refused(*refusal))),
            Event::Stored { by } => (*by, Outcome::Stored),
            Event::Failed { by, failure } => (*by, Outcome::Failed(*failure)),
            Event::Minted => return self.is_minted |= !self.ended.contains_key(&self.coordinator()),
            Event::Tick => return,
        };
        // Answers count only from nodes that were asked, and only once. An answer after a timeout counts.
        let silent = matches!(self.ended.get(&node), None | Some(Outcome::Failed(Failure::NoAnswer)));
        if self.asked.contains_key(&node) && silent {
            self.ended.insert(node, outcome);
        }
    }

    fn check(&mut self, now: Duration, actions: &[Action]) -> Result<(), String> {
        for action in actions {
            match action {
                Action::Coordinate => return Err("it coordinates twice".to_owned()),
                Action::Store { to, role } => self.check_store(now, *to, *role)?,
                Action::Answer(answer) => self.check_answer(now, answer)?,
            }
        }
        Ok(())
    }

    fn check_store(&mut self, now: Duration, to: NodeId, role: Role) -> Result<(), String> {
        ensure!(self.asked.insert(to, now).is_none(), "{to} is asked twice");
        ensure!(self.may_send(), "{to} is sent the write before the store has allowed it");
        match role {
            Role::Primary => ensure!(self.is_primary(to), "{to} is not a primary"),
            Role::Fallback { stands_in_for } => {
                ensure!(!self.is_primary(to), "{to} is a primary and asked as a fallback");
                ensure!(self.is_primary(stands_in_for), "{to} replaces {stands_in_for}, which is not a primary");
                self.on_behalf_of.insert(to, stands_in_for);
            }
        }
        Ok(())
    }

    fn check_answer(&mut self, now: Duration, answer: &Answer) -> Result<(), String> {
        ensure!(self.answered.is_none(), "it answers twice");
        let (stored, met) = (self.stored(), self.is_met_by(&self.stored()));
        let reported_layout = self.scenario.layouts.iter().find(|layout| !layout.is_met(stored.iter().copied()));
        let reported_layout = reported_layout.unwrap_or(&self.scenario.layouts[0]);
        let counted = reported_layout.tally(stored.iter().copied());
        ensure!(
            answer.quorum == reported_layout.quorum,
            "it reports the quorum {:?} instead of {:?}",
            answer.quorum,
            reported_layout.quorum
        );
        ensure!(
            answer.acknowledged == counted,
            "it reports {:?}, and {counted:?} stored the write",
            answer.acknowledged
        );
        let own = self.ended.get(&self.coordinator());
        match answer.verdict {
            Verdict::Acknowledged => {
                ensure!(met, "it acknowledges below the quorum, {stored:?}");
                ensure!(own.is_some() || now >= ms(self.scenario.deadline), "it does not wait for its own sync");
            }
            Verdict::Opposed => panic!("the write has no condition"),
            Verdict::NothingDone(refusal) => {
                let refused = own == Some(&Outcome::Failed(Failure::Refused(refusal)));
                ensure!(
                    refused && self.asked.len() == 1,
                    "it reports that nothing was done, and has asked {:?}",
                    self.asked
                );
            }
            Verdict::Unknown => {
                let own_failed = matches!(own, Some(Outcome::Failed(_))) && !self.is_minted;
                let is_impossible =
                    own.is_some() && !self.is_met_by(&self.possible(now)) && !self.is_reply_expected(now);
                let late = now >= ms(self.scenario.deadline);
                ensure!(!met, "it does not acknowledge a write that {stored:?} stored");
                ensure!(
                    late || own_failed || is_impossible,
                    "it gives up at {now:?} with {:?} left",
                    self.possible(now)
                );
            }
        }
        check_reported(&answer.replicas, &self.asked)?;
        self.answered = Some(answer.clone());
        Ok(())
    }

    /// Before the answer, each node that is slow or has failed has a fallback, as long as there are any.
    fn check_fallbacks(&self, now: Duration) -> Result<(), String> {
        let all_asked = self.asked.len() == self.scenario.nodes.len();
        if all_asked || self.answered.is_some() {
            return Ok(());
        }
        for (node, asked_at) in self.asked.iter().filter(|(node, _)| **node != self.coordinator()) {
            let primary = self.on_behalf_of.get(node).unwrap_or(node);
            let replaces = |(by, of): (&NodeId, &NodeId)| of == primary && by != node && self.asked[by] >= *asked_at;
            let by_coordinator = !self.is_primary(self.coordinator()) && *primary == NodeId(0);
            let is_replaced = by_coordinator || self.on_behalf_of.iter().any(replaces);
            let (_, _, slow_after) = self.scenario.nodes[node.0 as usize];
            let slow = !self.ended.contains_key(node) && now >= *asked_at + ms(slow_after);
            let failed = matches!(self.ended.get(node), Some(Outcome::Failed(_)));
            ensure!(is_replaced || !(slow || failed), "{node} is slow or has failed, and has no fallback");
        }
        Ok(())
    }

    /// What has to hold after every step.
    fn check_machine(&self, now: Duration, put: &PutMachine) -> Result<(), String> {
        let (met, late) = (self.is_met_by(&self.stored()), now >= ms(self.scenario.deadline));
        let answered = self.answered.is_some();
        let is_syncing = !self.ended.contains_key(&self.coordinator());
        let all_primaries_asked =
            (0..self.scenario.primaries as u64).all(|node| self.asked.contains_key(&NodeId(node)));
        ensure!(all_primaries_asked || !self.may_send(), "it may send the write, and does not");
        ensure!(answered || !met || is_syncing, "{:?} stored, and it does not answer", self.stored());
        ensure!(answered || !late, "it is {now:?}, past the deadline, and it does not answer");
        let is_impossible = self.ended.contains_key(&self.coordinator()) && !self.is_met_by(&self.possible(now));
        ensure!(
            answered || !is_impossible || self.is_reply_expected(now),
            "the quorum is impossible with {:?}, and it does not answer",
            self.stored()
        );
        self.check_fallbacks(now)?;
        let waiting = self.asked.keys().any(|node| self.is_awaited(*node, now));
        ensure!(put.is_done() == (answered && !waiting), "done: {}, waiting: {waiting}", put.is_done());
        Ok(())
    }

    /// The machine wants to be woken when the next node becomes slow or is given up, and at the deadline if it has not
    /// answered.
    fn check_wake(&self, stepped_at: Duration, wake: Option<Duration>) -> Result<(), String> {
        let replicas = self.asked.iter().filter(|(node, _)| **node != self.coordinator());
        let pending = replicas.filter(|(node, _)| self.is_awaited(**node, stepped_at));
        let due = pending.flat_map(|(node, asked_at)| {
            let (_, _, slow_after) = self.scenario.nodes[node.0 as usize];
            [*asked_at + ms(slow_after), *asked_at + ms(self.scenario.give_up_after)]
        });
        let deadline = self.answered.is_none().then_some(ms(self.scenario.deadline));
        let expected = due.filter(|at| *at > stepped_at).chain(deadline).min();
        ensure!(wake == expected, "after {stepped_at:?} it wants to be woken at {wake:?}, not at {expected:?}");
        Ok(())
    }

    /// Each primary has the write, or a fallback has a hint for it, unless all fallbacks were used.
    fn check_hints(&self) -> Result<(), String> {
        let all_asked = self.asked.len() == self.scenario.nodes.len();
        // After the deadline a failed fallback is not replaced.
        let late = |(node, at): (&NodeId, &Duration)| {
            !self.is_primary(*node) && !self.has_stored(*node) && *at >= ms(self.scenario.deadline)
        };
        if all_asked || self.over_at.iter().any(late) || !self.coordinated() {
            return Ok(());
        }
        let first = (!self.is_primary(self.coordinator())).then_some(NodeId(0));
        for primary in (0..self.scenario.primaries as u64).map(NodeId).filter(|primary| Some(*primary) != first) {
            let hinted = self.on_behalf_of.iter().any(|(by, of)| *of == primary && self.has_stored(*by));
            ensure!(self.has_stored(primary) || hinted, "{primary} has neither the write nor a hint");
        }
        Ok(())
    }

    /// Whether a node is still within its usual delay.
    fn is_reply_expected(&self, now: Duration) -> bool {
        let in_time = |node: &NodeId, asked_at: &Duration| now < *asked_at + ms(self.scenario.nodes[node.0 as usize].2);
        self.asked.iter().any(|(node, asked_at)| self.is_awaited(*node, now) && in_time(node, asked_at))
    }

    fn is_met_by(&self, nodes: &BTreeSet<NodeId>) -> bool {
        self.scenario.layouts.iter().all(|layout| layout.is_met(nodes.iter().copied()))
    }

    /// The nodes that have stored the write or may still store it.
    fn possible(&self, now: Duration) -> BTreeSet<NodeId> {
        self.nodes_that(|node| {
            let given_up = self.asked.contains_key(&node) && !self.is_awaited(node, now);
            self.has_stored(node) || !given_up
        })
    }

    fn stored(&self) -> BTreeSet<NodeId> {
        self.nodes_that(|node| self.has_stored(node))
    }

    fn nodes_that(&self, of: impl Fn(NodeId) -> bool) -> BTreeSet<NodeId> {
        (0..self.scenario.nodes.len() as u64).map(NodeId).filter(|node| of(*node)).collect()
    }

    fn has_stored(&self, node: NodeId) -> bool {
        self.ended.get(&node) == Some(&Outcome::Stored)
    }

    fn is_awaited(&self, node: NodeId, now: Duration) -> bool {
        let Some(asked_at) = self.asked.get(&node) else { return false };
        let silent_too_long = node != self.coordinator() && now >= *asked_at + ms(self.scenario.give_up_after);
        !self.ended.contains_key(&node) && !silent_too_long
    }

    fn may_send(&self) -> bool {
        self.is_minted || self.coordinated()
    }

    fn coordinated(&self) -> bool {
        self.has_stored(self.coordinator())
    }

    fn coordinator(&self) -> NodeId {
        NodeId(self.scenario.coordinator as u64)
    }

    fn is_primary(&self, node: NodeId) -> bool {
        node.0 < self.scenario.primaries as u64
    }
}
