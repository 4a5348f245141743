//! Write routing: which node coordinates a write, and what the client may be told when a coordinator falls silent.
//!
//! 1. A primary coordinates the write, because it has the key's clock. A node that is not a primary, or that is still
//!    rebuilding its data (R8), forwards the write to a primary. If no primary takes the write, the node coordinates it
//!    itself, as a fallback. Its own copy then counts only towards a sloppy quorum.
//! 2. A conditional write goes to the first reachable primary, so that all conditional writes of a key pass through one
//!    node ([`crate::condition`]). An update of a typed key is routed in the same way, so that each increment sees all earlier
//!    increments.
//! 3. A coordinator that received the write and did not answer may have carried it out. From then on the client is told
//!    that the write is acknowledged or that its outcome is unknown, and never that nothing was done. The next
//!    coordinator can still be tried: the request id stays the same, so the write is applied once (R7). For an update
//!    of a typed key, the next coordinator only confirms the earlier attempt (R20).

use std::collections::VecDeque;
use std::time::Duration;

use crate::fault::{self, Fault};
use crate::ids::NodeId;
use crate::preference::move_slow_ones_last;

/// A primary as seen by the node that received the write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Primary {
    pub node: NodeId,
    pub is_available: bool,
    /// After this long, an answer of any kind is late.
    pub slow_after: Duration,
    /// After this long, an answer to a write is late.
    pub slow_write_after: Duration,
}

/// What a node knows when it routes a write. The plan is valid for one ring.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RoutingPlan {
    /// The other primaries, in the order in which to ask them.
    pub primaries: Vec<Primary>,
    /// This node's position among the primaries, if it is a primary and has all data of the partition.
    pub own_place: Option<usize>,
    /// Also true for an update or a forwarded delete of a typed key, which are routed like a conditional write.
    pub is_conditional: bool,
    /// Longest wait for the answer to a conditional write.
    pub replica_timeout: Duration,
}

impl RoutingPlan {
    /// The plan for a write that another node has forwarded. Such a write is never forwarded a second time.
    pub fn forwarded_here() -> RoutingPlan {
        RoutingPlan { own_place: Some(0), ..RoutingPlan::default() }
    }

    /// Whether the routing depends on [`RoutingPlan::primaries`].
    pub fn may_forward(&self) -> bool {
        self.own_place.is_none() || self.is_conditional
    }

    /// Primaries to ask before this node coordinates the write itself, in that order.
    fn to_ask_first(&self) -> VecDeque<Primary> {
        let (available, unavailable): (Vec<Primary>, Vec<Primary>) =
            self.primaries.iter().partition(|primary| primary.is_available);
        match (self.own_place, self.is_conditional) {
            (Some(_), false) => VecDeque::new(),
            (Some(own), true) => {
                self.primaries.iter().take(own).filter(|primary| primary.is_available).copied().collect()
            }
            (None, true) => available.into_iter().chain(unavailable).collect(),
            (None, false) => {
                let mut order: Vec<_> = available.iter().map(|primary| (*primary, primary.slow_after)).collect();
                move_slow_ones_last(&mut order, Duration::ZERO);
                order.into_iter().map(|(primary, _)| primary).chain(unavailable).collect()
            }
        }
    }
}

/// Who coordinates the write now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Coordinator {
    ThisNode,
    /// Forward the write, and wait for the answer for at most `patience`.
    Primary {
        node: NodeId,
        patience: Duration,
    },
}

/// How an attempt to have the write coordinated ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    Acknowledged,
    /// Nothing was done, and there is no point in trying another coordinator. Either the write itself is invalid, or
    /// this node was the last choice.
    NothingDone,
    /// Some replicas may have the write.
    Unknown,
    /// The primary refused to coordinate or could not be reached. Nothing was done there.
    Refused,
    /// The primary refused because it has too much to do. Nothing was done there.
    Overloaded,
    /// The primary received the write and did not answer.
    Silent,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Try(Coordinator),
    Answer(Answer),
}

/// What the client is told.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    /// What the last coordinator said.
    AsSaid,
    /// The write is acknowledged. The last coordinator may have reported a repeated request, but the retry came from
    /// this node and not from the client.
    AcknowledgedAfterRetry,
    /// The write may have been carried out.
    Unknown,
}

/// The routing of one write. It continues across ring changes that happen during the write.
#[derive(Debug, Clone, Default)]
pub struct WriteRouting {
    is_conditional: bool,
    replica_timeout: Duration,
    to_ask: VecDeque<Primary>,
    /// An earlier coordinator may have carried out the write.
    may_be_done: bool,
}

impl WriteRouting {
    /// Routes the write according to one ring. Call it again when a newer ring is in effect.
    pub fn begin(&mut self, plan: &RoutingPlan, time_left: Duration) -> Coordinator {
        self.is_conditional = plan.is_conditional;
        self.replica_timeout = plan.replica_timeout;
        self.to_ask = plan.to_ask_first();
        self.next(time_left)
    }

    pub fn step(&mut self, event: Event, time_left: Duration) -> Action {
        match event {
            Event::Acknowledged if self.may_be_done => Action::Answer(Answer::AcknowledgedAfterRetry),
            Event::Acknowledged => Action::Answer(Answer::AsSaid),
            Event::Unknown => {
                self.may_be_done = true;
                Action::Answer(Answer::AsSaid)
            }
            Event::NothingDone => self.answer_nothing_done(),
            // If this node tried another primary, that primary could accept a second conditional write while the
            // overloaded primary coordinates the first.
            Event::Overloaded if self.is_conditional => self.answer_nothing_done(),
            Event::Refused | Event::Overloaded => Action::Try(self.next(time_left)),
            Event::Silent => {
                self.may_be_done = !fault::is_on(Fault::ForgetSilentForward);
                Action::Try(self.next(time_left))
            }
        }
    }

    /// The primary to which the write may move before the patience of the present attempt ends. A write moves early
    /// only once, because the cause may be a replica for which every coordinator waits.
    pub fn substitute(&self) -> Option<NodeId> {
        self.to_ask.front().filter(|primary| primary.is_available && !self.may_be_done).map(|primary| primary.node)
    }

    /// Whether an earlier coordinator may have carried out the write.
    pub fn may_be_done(&self) -> bool {
        self.may_be_done
    }

    fn answer_nothing_done(&self) -> Action {
        Action::Answer(if self.may_be_done { Answer::Unknown } else { Answer::AsSaid })
    }

    fn next(&mut self, time_left: Duration) -> Coordinator {
        let Some(primary) = self.to_ask.pop_front() else { return Coordinator::ThisNode };
        let patience = if self.is_conditional {
            // Keep half of the time for the next primary. Switching to a second coordinator may let a concurrent write
            // through, so wait for the first coordinator as long as for a replica.
            self.replica_timeout.min(time_left / 2)
        } else {
            // In the worst case the coordinator syncs first and a replica syncs afterwards.
            (primary.slow_write_after * 2).min(time_left)
        };
        Coordinator::Primary { node: primary.node, patience }
    }
}
