//! Decides the next step from the current ring towards the wanted members.

use std::collections::{BTreeMap, BTreeSet};

use starling_core::change::Change;
use starling_core::layout::LayoutVersion;
use starling_core::name::NodeName;
use starling_core::ring::{Phase, Ring};
use starling_proto::control::NodeStanding;

/// The nodes that answer, by name.
pub type Running = BTreeMap<NodeName, NodeStanding>;

/// What the decision needs to know of a ring.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Membership {
    pub version: LayoutVersion,
    /// The members of the newest layout.
    pub members: BTreeSet<NodeName>,
    pub is_settled: bool,
    /// The members, and the former members that may still hold data.
    pub holders: BTreeSet<NodeName>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    Done(Membership),
    /// No node belongs to a cluster, and no node is awaited.
    Create,
    /// This former member has to restart as a new node before it can join.
    Reset(NodeName),
    Commit(Vec<Change>),
    /// Data is moving.
    Settle,
    Wait(String),
    /// Only an operator can help.
    Refuse(String),
}

impl Membership {
    pub fn of(ring: &Ring) -> Membership {
        let in_any_layout = ring.members().into_values().filter(|member| !ring.is_dead(member.node));
        Membership {
            version: ring.newest().version(),
            members: ring.newest().members().iter().map(|member| member.name.clone()).collect(),
            is_settled: ring.phase() == Phase::Settled,
            holders: in_any_layout.map(|member| &member.name).chain(ring.handing_off().values()).cloned().collect(),
        }
    }
}

/// The wanted members, and what the command has seen of the ring so far.
pub struct Goal {
    wanted: BTreeSet<NodeName>,
    only_leaves: bool,
    has_seen_ring: bool,
    /// The latest layout that had the wanted members.
    matched_in: Option<LayoutVersion>,
}

impl Goal {
    pub fn new(wanted: BTreeSet<NodeName>, only_leaves: bool) -> Goal {
        Goal { wanted, only_leaves, has_seen_ring: false, matched_in: None }
    }

    pub fn has_seen_ring(&self) -> bool {
        self.has_seen_ring
    }

    pub fn next_step(&mut self, ring: Option<Membership>, running: &Running) -> Step {
        let Some(ring) = ring else { return self.without_ring(running) };
        self.has_seen_ring = true;
        let is_wanted = |name: &&NodeName| !self.only_leaves || ring.members.contains(name);
        let wanted: BTreeSet<NodeName> = self.wanted.iter().filter(is_wanted).cloned().collect();
        if ring.members == wanted {
            self.matched_in = Some(ring.version);
        } else if self.matched_in.is_some_and(|matched| matched < ring.version) {
            // Continuing would undo the other change.
            return Step::Refuse("the ring had these members, and somebody else has changed it since".to_owned());
        }
        if self.only_leaves && ring.members == wanted && ring.holders.is_subset(&self.wanted) {
            return Step::Done(ring);
        }
        with_ring(&wanted, ring, running)
    }

    fn without_ring(&self, running: &Running) -> Step {
        if let Some((name, _)) = running.iter().find(|(_, standing)| **standing != NodeStanding::Uninitialised) {
            return Step::Wait(format!("{name} knows of a cluster, but no member of that cluster answers"));
        }
        let is_awaited = |name: &&NodeName| !self.only_leaves && !running.contains_key(name);
        self.wanted.iter().find(is_awaited).map_or(Step::Create, is_missing)
    }
}

/// All joins and departures are one change, so that data moves once, and nobody leaves while a joining node is missing.
fn with_ring(wanted: &BTreeSet<NodeName>, ring: Membership, running: &Running) -> Step {
    let mut former = ring.holders.difference(&ring.members).peekable();
    if former.peek().is_some() || !ring.is_settled {
        return former.find(|name| !running.contains_key(name)).map_or(Step::Settle, cannot_hand_off);
    }
    let (joining, leaving) = (wanted.difference(&ring.members), ring.members.difference(wanted));
    let is_down = |name: &&NodeName| running.get(name) != Some(&NodeStanding::Serving);
    let obstacle = joining.clone().find_map(|name| before_join(name, running.get(name)));
    if let Some(step) = obstacle.or_else(|| leaving.clone().find(is_down).map(cannot_hand_off)) {
        return step;
    }
    let joins = joining.map(|name| Change::Join { name: name.clone(), weight: 1 });
    let changes: Vec<Change> = joins.chain(leaving.cloned().map(Change::Leave)).collect();
    if changes.is_empty() { Step::Done(ring) } else { Step::Commit(changes) }
}

/// None if the node can join now.
fn before_join(name: &NodeName, standing: Option<&NodeStanding>) -> Option<Step> {
    Some(match standing {
        Some(NodeStanding::Uninitialised) => return None,
        Some(NodeStanding::Left) => Step::Reset(name.clone()),
        Some(NodeStanding::Serving) => Step::Wait(format!("{name} serves, but is not a member of this ring")),
        Some(NodeStanding::Excluded(reason) | NodeStanding::Failed(reason)) => {
            Step::Refuse(format!("{name} cannot join: {reason}"))
        }
        Some(NodeStanding::Stopping) | None => is_missing(name),
    })
}

fn is_missing(name: &NodeName) -> Step {
    Step::Wait(format!("no running node is named {name}"))
}

fn cannot_hand_off(name: &NodeName) -> Step {
    Step::Wait(format!(
        "{name} has to hand off its data, but does not serve: start it, or run `starling cluster remove {name}` if its disk is lost"
    ))
}

#[cfg(test)]
mod tests {
    use NodeStanding::{Excluded, Left, Serving, Uninitialised};

    use super::*;

    fn name(number: usize) -> NodeName {
        format!("n{number}").parse().unwrap()
    }

    fn names(numbers: &[usize]) -> BTreeSet<NodeName> {
        numbers.iter().copied().map(name).collect()
    }

    /// The nodes are numbered from 1.
    fn running(standings: &[NodeStanding]) -> Running {
        (1..).map(name).zip(standings.iter().cloned()).collect()
    }

    fn ring(members: &[usize]) -> Membership {
        Membership { version: LayoutVersion(1), members: names(members), is_settled: true, holders: names(members) }
    }

    fn step(wanted: &[usize], ring: Option<&Membership>, standings: &[NodeStanding]) -> Step {
        Goal::new(names(wanted), false).next_step(ring.cloned(), &running(standings))
    }

    #[test]
    fn a_cluster_is_created_only_if_all_nodes_run_and_none_knows_of_a_cluster() {
        assert_eq!(step(&[1, 2], None, &[Uninitialised, Uninitialised]), Step::Create);
        assert_eq!(step(&[1, 2], None, &[Uninitialised]), is_missing(&name(2)));
        for other in [Serving, Left, Excluded(String::new())] {
            assert!(matches!(step(&[1, 2], None, &[Uninitialised, Uninitialised, other]), Step::Wait(_)));
        }
    }

    #[test]
    fn nobody_leaves_until_every_new_member_can_join() {
        let step = |standings: &[NodeStanding]| step(&[1, 3], Some(&ring(&[1, 2])), standings);
        let changes = vec![Change::Join { name: name(3), weight: 1 }, Change::Leave(name(2))];
        assert_eq!(step(&[Serving, Serving, Uninitialised]), Step::Commit(changes));
        assert_eq!(step(&[Serving, Serving]), is_missing(&name(3)));
        assert_eq!(step(&[Serving, Serving, Left]), Step::Reset(name(3)));
        assert!(matches!(step(&[Serving, Serving, Excluded(String::new())]), Step::Refuse(_)));
    }

    #[test]
    fn a_member_that_is_down_is_never_removed() {
        assert_eq!(step(&[1], Some(&ring(&[1, 2])), &[Serving]), cannot_hand_off(&name(2)));
        assert_eq!(step(&[1, 2], Some(&ring(&[1, 2])), &[Serving]), Step::Done(ring(&[1, 2])));
    }

    #[test]
    fn the_work_is_done_only_when_no_data_is_left_to_move() {
        let (moving, handing_off) =
            (Membership { is_settled: false, ..ring(&[1]) }, Membership { holders: names(&[1, 2]), ..ring(&[1]) });
        assert_eq!(step(&[1], Some(&moving), &[Serving]), Step::Settle);
        assert_eq!(step(&[1], Some(&handing_off), &[Serving, Left]), Step::Settle);
        assert_eq!(step(&[1], Some(&handing_off), &[Serving]), cannot_hand_off(&name(2)));
        assert_eq!(step(&[1], Some(&ring(&[1])), &[Serving, Left]), Step::Done(ring(&[1])));
    }

    #[test]
    fn only_leave_waits_for_the_other_nodes_and_for_nothing_else() {
        let step = |ring: &Membership| {
            Goal::new(names(&[1, 3]), true).next_step(Some(ring.clone()), &running(&[Serving, Serving]))
        };
        let moving = Membership { is_settled: false, ..ring(&[1]) };
        assert_eq!(step(&ring(&[1, 2])), Step::Commit(vec![Change::Leave(name(2))]));
        assert_eq!(step(&Membership { holders: names(&[1, 2]), ..moving.clone() }), Step::Settle);
        assert_eq!(step(&moving), Step::Done(moving));
    }

    #[test]
    fn a_later_change_by_somebody_else_is_not_undone() {
        let (mut goal, nodes) = (Goal::new(names(&[1, 2]), false), running(&[Serving, Left]));
        assert_eq!(goal.next_step(Some(Membership { is_settled: false, ..ring(&[1, 2]) }), &nodes), Step::Settle);
        let later = Membership { version: LayoutVersion(2), ..ring(&[1]) };
        assert!(matches!(goal.next_step(Some(later), &nodes), Step::Refuse(_)));
    }
}
