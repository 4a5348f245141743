//! The state machine of one step: when it asks whom, when it ends, and whether it warns or is refused.

use std::collections::BTreeSet;
use std::time::Duration;

use super::plan::{PlannedCall, Turn};
use super::{FailedNodes, PageState, Plan, Purpose};
use crate::completeness::WriteQuorums;
use crate::fault::{self, Fault};
use crate::ids::NodeId;
use crate::report::{Failure, Refusal};

#[derive(Debug, Clone, Copy)]
pub struct Patience {
    /// The pending nodes are slow once nothing has happened for this long.
    pub slow_after: Duration,
    /// After this time from its start, a covered step stops waiting for the nodes that would make it complete.
    pub warn_after: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    Ended(Ask, Outcome),
    /// Time has passed.
    Tick,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Complete,
    /// The node has sent what it has, but may lack keys of its own partitions (R8).
    Partial,
    /// The node has not built the index yet (R40).
    Building,
    Failed(Failure),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    Ask(Ask),
    /// Happens exactly once.
    End(Result<(), Uncovered>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ask {
    pub node: NodeId,
    pub purpose: Purpose,
    /// If one copy of each value is enough, only the sources have to send values. They are the best one or two
    /// primaries, and the primaries that are asked later, because these may replace a source.
    pub is_source: bool,
    /// The node is asked because another node is slow.
    pub is_hedge: bool,
}

/// Why a step has no result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Uncovered {
    /// How many primaries count.
    pub primaries: usize,
    pub failed: FailedNodes,
    /// The nodes that are building the index, if the step lacks only their answers.
    pub building: BTreeSet<NodeId>,
    /// The step lacks only slow fallbacks that it has not awaited. The further steps of the page await all fallbacks.
    pub is_worth_repeating: bool,
    /// Enough primaries have answered, but the page may be incomplete, and the request does not allow that.
    pub may_be_incomplete: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Grade {
    Uncovered,
    MayBeIncomplete,
    Complete,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Unasked,
    Pending,
    Slow,
    /// A slow fallback that was not needed when the primaries were asked.
    Abandoned,
    Ended(Outcome),
}

#[derive(Debug, Clone, Copy)]
struct Call {
    planned: PlannedCall,
    state: State,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Fallbacks,
    Primaries,
    Done,
}

/// All durations count from the start of the step. Every call must end with an [`Event`], at its timeout at the latest.
#[derive(Debug)]
pub struct StepMachine<'a> {
    plan: &'a Plan<'a>,
    page: &'a mut PageState,
    patience: Patience,
    calls: Vec<Call>,
    phase: Phase,
    slow_at: Duration,
}

impl<'a> StepMachine<'a> {
    pub fn start(plan: &'a Plan<'a>, page: &'a mut PageState, patience: Patience) -> (StepMachine<'a>, Vec<Action>) {
        let call = |planned: &PlannedCall| {
            let failure = page.excluded.get(&planned.node);
            Call { planned: *planned, state: failure.map_or(State::Unasked, |why| State::Ended(Outcome::Failed(*why))) }
        };
        let calls = plan.calls.iter().map(call).collect();
        let mut step = StepMachine { plan, page, patience, calls, phase: Phase::Fallbacks, slow_at: Duration::ZERO };
        let mut actions = Vec::new();
        step.ask(Duration::ZERO, Call::is_fallback, &mut actions);
        step.advance(Duration::ZERO, &mut actions);
        (step, actions)
    }

    /// Handles an event at time `now`, and returns what the caller has to do.
    pub fn step(&mut self, now: Duration, event: Event) -> Vec<Action> {
        match event {
            Event::Ended(ask, outcome) => self.note(now, ask, outcome),
            Event::Tick if now >= self.slow_at => self.change(|call| call.state == State::Pending, State::Slow),
            Event::Tick => {}
        }
        let mut actions = Vec::new();
        // A complete answer is what the step has expected, so it is no reason to ask more nodes.
        if self.phase == Phase::Primaries && !matches!(event, Event::Ended(_, Outcome::Complete)) {
            self.ask_more(now, &mut actions);
        }
        self.advance(now, &mut actions);
        actions
    }

    /// When the machine needs its next [`Event::Tick`], unless another event comes first.
    pub fn next_wake(&self, now: Duration) -> Option<Duration> {
        let slow = self.any(|call| call.state == State::Pending).then_some(self.slow_at);
        let warn = Some(self.patience.warn_after).filter(|at| self.plan.scope.warns() && *at > now);
        slow.into_iter().chain(warn).min()
    }

    fn note(&mut self, now: Duration, Ask { node, purpose, .. }: Ask, outcome: Outcome) {
        let is_it = |call: &Call| call.is_open() && call.planned.node == node && call.planned.purpose == purpose;
        self.change(is_it, State::Ended(outcome));
        self.slow_at = now + self.patience.slow_after;
        if self.plan.scope.warns() && !matches!(outcome, Outcome::Failed(_)) {
            self.page.reachable.insert(node);
        }
    }

    fn advance(&mut self, now: Duration, actions: &mut Vec<Action>) {
        if self.phase == Phase::Fallbacks && !self.awaits_fallbacks(now) {
            // A later answer would prove nothing, because its hints may have moved after the primaries have answered (R56).
            self.change(Call::is_open, State::Abandoned);
            self.phase = Phase::Primaries;
            self.ask(now, |call| call.planned.turn == Turn::First, actions);
            self.ask_more(now, actions);
        }
        if self.phase == Phase::Primaries && !self.awaits_primaries(now) {
            self.phase = Phase::Done;
            actions.push(Action::End(self.end()));
        }
    }

    fn awaits_fallbacks(&self, now: Duration) -> bool {
        let will_be_asked = |call: &Call| call.state == State::Unasked && call.planned.turn != Turn::LastResort;
        self.any(|call| call.state == State::Pending)
            || (self.any(Call::is_open)
                && (self.page.awaits_all_fallbacks || self.is_worth_waiting(now, will_be_asked)))
    }

    /// A primary that is not slow yet is awaited even if the step does not need it, because it may have writes that
    /// were acknowledged at a lower quorum. A failing step awaits all nodes, so that its error has each node's reason.
    fn awaits_primaries(&self, now: Duration) -> bool {
        self.any(|call| call.state == State::Pending && call.planned.purpose == Purpose::Primary)
            || (self.any(Call::is_open)
                && (self.grade(|_| false) == Grade::Uncovered || self.is_worth_waiting(now, |_| false)))
    }

    /// Whether the open calls can improve the result that the `expected` answers would give.
    fn is_worth_waiting(&self, now: Duration, expected: impl Fn(&Call) -> bool) -> bool {
        let without = self.grade(&expected);
        (without == Grade::Uncovered || now < self.patience.warn_after)
            && self.grade(|call| call.is_open() || expected(call)) > without
    }

    fn ask_more(&mut self, now: Duration, actions: &mut Vec<Action>) {
        for turn in [Turn::Spare, Turn::LastResort] {
            let is_next = |call: &Call| call.state == State::Unasked && call.planned.turn == turn;
            if !self.any(is_next) {
                continue;
            }
            let is_needed = match self.grade(|call| call.state == State::Pending) {
                Grade::Uncovered => true,
                Grade::MayBeIncomplete => {
                    turn == Turn::Spare && self.grade(|call| call.is_open() || is_next(call)) == Grade::Complete
                }
                Grade::Complete => false,
            };
            if is_needed {
                self.ask(now, is_next, actions);
            }
        }
    }

    fn ask(&mut self, now: Duration, is_selected: impl Fn(&Call) -> bool, actions: &mut Vec<Action>) {
        let has_slow = self.any(|call| call.state == State::Slow);
        let mut sources = self.plan.scope.sources();
        for call in self.calls.iter_mut().filter(|call| call.state == State::Unasked && is_selected(call)) {
            let PlannedCall { node, purpose, turn } = call.planned;
            let is_primary = purpose == Purpose::Primary;
            let is_source = is_primary && (sources > 0 || turn != Turn::First);
            let is_hedge = is_primary && has_slow && turn == Turn::Spare;
            actions.push(Action::Ask(Ask { node, purpose, is_source, is_hedge }));
            call.state = State::Pending;
            sources = sources.saturating_sub(1);
        }
        self.slow_at = now + self.patience.slow_after;
    }

    /// If the step would warn only because some nodes are still building the index, it is refused instead. A build ends
    /// soon, and a retry then gets a complete page.
    fn end(&mut self) -> Result<(), Uncovered> {
        let grade = self.grade(|_| false);
        let is_building = |call: &Call| call.state == State::Ended(Outcome::Building);
        let lacks_builds = self.any(is_building) && self.grade(is_building) > grade;
        let is_refused = grade == Grade::MayBeIncomplete && self.refuses_incomplete();
        if grade > Grade::Uncovered && !lacks_builds && !is_refused {
            self.page.may_be_incomplete |= grade == Grade::MayBeIncomplete;
            return Ok(());
        }
        let is_worth_repeating = self.grade(|call| call.state == State::Abandoned) > grade;
        self.page.awaits_all_fallbacks |= is_worth_repeating;
        let building = self.calls.iter().filter(|call| lacks_builds && is_building(call));
        let unasked = self.plan.unreachable.iter().filter(|_| is_refused).map(|node| (*node, Failure::Unreachable));
        let failed = self.calls.iter().filter_map(|call| Some((call.planned.node, call.failure()?)));
        Err(Uncovered {
            primaries: self.counting_primaries(&|_| false).len(),
            failed: unasked.chain(failed).collect(),
            building: building.map(|call| call.planned.node).collect(),
            is_worth_repeating,
            may_be_incomplete: is_refused,
        })
    }

    /// Whether the step may have missed a write of a bucket that promises complete pages, and the request minds.
    fn refuses_incomplete(&self) -> bool {
        if self.page.allows_incomplete || fault::is_on(Fault::IncompletePageAccepted) {
            return false;
        }
        let promised = self.plan.scope.quorums.as_ref().and_then(WriteQuorums::promised);
        promised.is_some_and(|quorums| self.may_miss_writes(&quorums, &self.counting_primaries(&|_| false), |_| false))
    }

    /// The result of the step if the `expected` calls succeed, and no other call does any more.
    fn grade(&self, expected: impl Fn(&Call) -> bool) -> Grade {
        let scope = self.plan.scope;
        let primaries = self.counting_primaries(&expected);
        if !scope.coverage.has(scope.needed(), &primaries) {
            return Grade::Uncovered;
        }
        // If an earlier step has set the page's warning, waiting cannot prevent that warning.
        let quorums = scope.quorums.as_ref().filter(|_| !self.page.may_be_incomplete);
        let may_miss_writes = quorums.is_some_and(|quorums| self.may_miss_writes(quorums, &primaries, expected));
        if may_miss_writes { Grade::MayBeIncomplete } else { Grade::Complete }
    }

    fn may_miss_writes(
        &self,
        quorums: &WriteQuorums,
        primaries: &BTreeSet<NodeId>,
        expected: impl Fn(&Call) -> bool,
    ) -> bool {
        let silent = self.calls.iter().filter(|call| !call.is_complete() && !expected(call));
        self.plan.may_miss_writes(quorums, primaries, silent.map(|call| call.planned.node))
    }

    fn counting_primaries(&self, expected: &dyn Fn(&Call) -> bool) -> BTreeSet<NodeId> {
        let fallbacks =
            self.calls.iter().filter(|call| call.is_fallback() && (call.has_sent_hints() || expected(call)));
        let fallbacks: BTreeSet<NodeId> = fallbacks.map(|call| call.planned.node).collect();
        let counts = |call: &&Call| {
            call.planned.purpose == Purpose::Primary
                && (call.is_complete() || expected(call))
                && self.plan.required_holders(call.planned.node).all(|holder| fallbacks.contains(&holder))
        };
        self.calls.iter().filter(counts).map(|call| call.planned.node).collect()
    }

    fn any(&self, is_selected: impl Fn(&Call) -> bool) -> bool {
        self.calls.iter().any(is_selected)
    }

    fn change(&mut self, is_selected: impl Fn(&Call) -> bool, state: State) {
        self.calls.iter_mut().filter(|call| is_selected(call)).for_each(|call| call.state = state);
    }
}

impl Call {
    fn is_fallback(&self) -> bool {
        self.planned.purpose == Purpose::Fallback
    }

    fn is_open(&self) -> bool {
        matches!(self.state, State::Pending | State::Slow)
    }

    fn is_complete(&self) -> bool {
        self.state == State::Ended(Outcome::Complete)
    }

    fn has_sent_hints(&self) -> bool {
        matches!(self.state, State::Ended(Outcome::Complete | Outcome::Partial))
    }

    fn failure(&self) -> Option<Failure> {
        match self.state {
            State::Ended(Outcome::Failed(failure)) => Some(failure),
            State::Abandoned | State::Pending | State::Slow => Some(Failure::NoAnswer),
            State::Ended(Outcome::Partial) => Some(Failure::Refused(Refusal::Filling)),
            State::Unasked | State::Ended(Outcome::Complete | Outcome::Building) => None,
        }
    }
}
