//! What happens to the ring, in random order.

use proptest::prelude::*;
use proptest::sample::Index;

use crate::support::network::{NetworkStep, deliveries, losses};

#[derive(Debug, Clone)]
pub struct Scenario {
    pub(super) members: u64,
    pub(super) replicas: usize,
    pub(super) key: u8,
    pub(super) steps: Vec<Step>,
}

#[derive(Debug, Clone)]
pub(super) enum Step {
    Network(NetworkStep),
    Write(Index),
    Read(Index),
    /// A node that knows the whole log proposes a change of the layout.
    Change {
        by: Index,
        change: Change,
        /// Dead members are removed without the vote of a majority.
        by_force: bool,
    },
    /// A node appends the next phase of the change if nothing is missing for it.
    Advance(Index),
    /// The first node sends the second the next entry of the log.
    LearnDecree(Index, Index),
    AskProgress(Index),
    Pull(Index),
    Offer(Index),
    /// A node restarts, and loses what is only in memory.
    Crash(Index),
    /// A disk is lost.
    LoseDisk(Index),
    /// The log gets a new directory for a member that has lost its disk.
    Register {
        by: Index,
    },
    /// A node that rebuilds its data compares it with other primaries.
    Compare(Index),
}

#[derive(Debug, Clone)]
pub(super) enum Change {
    Join(Index),
    Leave(Index),
    Replace(Index, Index),
    Replicas(usize),
    BucketReplicas(usize),
    /// Declares members with a lost disk dead, and changes nothing else. Every other change also declares these members
    /// dead.
    RemoveDead,
}

pub fn scenarios() -> impl Strategy<Value = Scenario> {
    let which = any::<Index>;
    let change = prop_oneof![
        3 => which().prop_map(Change::Join),
        2 => which().prop_map(Change::Leave),
        3 => (which(), which()).prop_map(|(old, new)| Change::Replace(old, new)),
        1 => (1usize..=3).prop_map(Change::Replicas),
        1 => (1usize..=3).prop_map(Change::BucketReplicas),
        2 => Just(Change::RemoveDead),
    ];
    let step = prop_oneof![
        60 => deliveries().prop_map(Step::Network),
        4 => losses().prop_map(Step::Network),
        8 => which().prop_map(Step::Write),
        8 => which().prop_map(Step::Read),
        3 => (which(), change, prop::bool::weighted(0.3))
            .prop_map(|(by, change, by_force)| Step::Change { by, change, by_force }),
        6 => which().prop_map(Step::Advance),
        10 => (which(), which()).prop_map(|(from, to)| Step::LearnDecree(from, to)),
        3 => which().prop_map(Step::AskProgress),
        4 => which().prop_map(Step::Pull),
        2 => which().prop_map(Step::Offer),
        1 => which().prop_map(Step::Crash),
        1 => which().prop_map(Step::LoseDisk),
        2 => which().prop_map(|by| Step::Register { by }),
        4 => which().prop_map(Step::Compare),
    ];
    (1u64..=4, 1usize..=3, any::<u8>(), prop::collection::vec(step, 0..600))
        .prop_map(|(members, replicas, key, steps)| Scenario { members, replicas, key, steps })
}
