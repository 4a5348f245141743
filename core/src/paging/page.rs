//! What lasts from one step of a page to the next.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use crate::ids::NodeId;
use crate::report::Failure;

pub type FailedNodes = BTreeMap<NodeId, Failure>;

/// What the steps of a page have learned about the nodes.
#[derive(Debug, Clone, Default)]
pub struct PageState {
    /// The nodes that have answered during this page, and so need no ping.
    pub(super) reachable: BTreeSet<NodeId>,
    pub(super) excluded: FailedNodes,
    pub(super) awaits_all_fallbacks: bool,
    pub(super) may_be_incomplete: bool,
    pub(super) allows_incomplete: bool,
}

impl PageState {
    pub fn new(allows_incomplete: bool) -> PageState {
        PageState { allows_incomplete, ..PageState::default() }
    }

    /// Whether any step may have missed acknowledged writes.
    pub fn may_be_incomplete(&self) -> bool {
        self.may_be_incomplete
    }

    /// Marks the page as incomplete, if the request allows that. Returns whether it does.
    pub fn accept_incomplete(&mut self) -> bool {
        self.may_be_incomplete |= self.allows_incomplete;
        self.allows_incomplete
    }

    /// Later steps treat this node as failed. Call this if a node has named a key, and then cannot send it.
    pub fn exclude(&mut self, node: NodeId, failure: Failure) {
        self.excluded.insert(node, failure);
    }

    /// Call this before a step is repeated with a newer ring, because the old ring may have caused the failures.
    pub fn forget_failures(&mut self) {
        self.excluded.clear();
    }
}

/// The time of one page. It applies once the page has advanced, so that every page moves its cursor.
#[derive(Debug, Clone)]
pub struct PageClock {
    until: Instant,
    step_began: Instant,
}

impl PageClock {
    /// A page takes at most half of the time until the request's `deadline`.
    pub fn begin(now: Instant, page_time: Duration, deadline: Instant) -> PageClock {
        PageClock { until: now + page_time.min(deadline.saturating_duration_since(now) / 2), step_began: now }
    }

    /// Whether the next step may begin. It is assumed to take as long as the previous step.
    pub fn begin_step(&mut self, now: Instant, has_advanced: bool) -> bool {
        let previous = self.step_time(now);
        self.step_began = now;
        !has_advanced || now + previous <= self.until
    }

    /// How long the current step has taken.
    pub fn step_time(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.step_began)
    }

    /// When a running step is given up.
    pub fn limit(&self, has_advanced: bool) -> Option<Instant> {
        has_advanced.then_some(self.until)
    }
}
