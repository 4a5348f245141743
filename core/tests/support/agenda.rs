//! Runs the state machine of a request. Events are handled by time, and in order of insertion if times are equal.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::prelude::*;
use starling_core::ids::NodeId;
use starling_core::report::ReplicaReport;

use super::{ensure, ms};

#[derive(Debug)]
pub struct Agenda<E> {
    events: BTreeMap<(Duration, usize), E>,
    added: usize,
}

/// A state machine, with an observer that checks what it does.
pub trait Observed<E> {
    /// When the machine wants to be woken.
    fn next_wake(&self, now: Duration) -> Option<Duration>;

    /// Checks the wake time that the machine has asked for. The last event was at `stepped_at`.
    fn check_wake(&self, stepped_at: Duration, wake: Option<Duration>) -> Result<(), String>;

    /// Handles an event, and adds the answers to the requests of the machine.
    fn step(&mut self, now: Duration, event: E, agenda: &mut Agenda<E>) -> Result<(), String>;
}

/// How late each tick comes, in milliseconds. The delays are used in turn. The call of `next_wake` is delayed by the
/// same time.
pub fn lateness() -> impl Strategy<Value = Vec<u64>> {
    prop::collection::vec(prop_oneof![3 => Just(0u64), 1 => 1u64..40], 1..4)
}

impl<E: Clone> Agenda<E> {
    /// Begins with these events, at times in milliseconds.
    pub fn with<'a>(events: impl IntoIterator<Item = &'a (u64, E)>) -> Agenda<E>
    where
        E: 'a,
    {
        let mut agenda = Agenda { events: BTreeMap::new(), added: 0 };
        events.into_iter().for_each(|(at, event)| agenda.add(ms(*at), event.clone()));
        agenda
    }

    pub fn add(&mut self, at: Duration, event: E) {
        self.added += 1;
        self.events.insert((at, self.added), event);
    }

    /// Handles all events, and checks each step.
    pub fn run(mut self, machine: &mut impl Observed<E>, lateness: &[u64], tick: &E) -> Result<(), String> {
        const MAX_STEPS: usize = 300;
        let mut now = Duration::ZERO;
        for late in lateness.iter().cycle().map(|late| ms(*late)).take(MAX_STEPS) {
            let wake = machine.next_wake(now + late);
            machine.check_wake(now, wake)?;
            let wake = wake.map(|wake| wake.max(now) + late);
            let Some((at, event)) = self.next(wake, tick) else { return Ok(()) };
            now = at;
            machine.step(now, event, &mut self)?;
        }
        Err("the request never ends".to_owned())
    }

    /// The next event, or `tick` if the machine has to be woken before it.
    fn next(&mut self, wake: Option<Duration>, tick: &E) -> Option<(Duration, E)> {
        let first = self.events.first_entry();
        match (first, wake) {
            (Some(event), Some(wake)) if wake < event.key().0 => Some((wake, tick.clone())),
            (Some(event), _) => Some((event.key().0, event.remove())),
            (None, Some(wake)) => Some((wake, tick.clone())),
            (None, None) => None,
        }
    }
}

/// An answer reports each node that was asked, and no other.
pub fn check_reported(replicas: &[ReplicaReport], asked: &BTreeMap<NodeId, Duration>) -> Result<(), String> {
    let reported: BTreeSet<NodeId> = replicas.iter().map(|replica| replica.node).collect();
    ensure!(reported.len() == replicas.len(), "a replica is reported twice");
    ensure!(reported.iter().eq(asked.keys()), "it reports {reported:?} of {asked:?}");
    Ok(())
}
