//! Whether this node and the other members reach each other.
//!
//! A restarted node connects to its peers at once, but the peers take longer to find the node if its address has
//! changed. If a rolling restart stops the next node meanwhile, two replicas are unavailable at once. So a restarted
//! node is ready only when each running member has connected to it.

use std::collections::BTreeSet;
use std::time::Duration;

use starling_core::ids::NodeId;

use crate::services::health::kinds::{Kind, Problem};

/// Members get this long to connect after this node begins to serve. After that, a missing connection is reported as a
/// problem. The time is ample, because nodes resolve names every 5 s and redial every 2 s.
const START_PATIENCE: Duration = Duration::from_secs(30);
/// A node must be cut off from its peers for this long before it reports unready and leaves the load balancer.
const CUT_OFF_PATIENCE: Duration = Duration::from_secs(5);

/// Another member, as this node sees it now.
#[derive(Debug, Clone)]
pub struct Member {
    pub node: NodeId,
    pub name: String,
    /// Whether this node's requests reach the member.
    pub is_reached: bool,
    /// Whether the member may be running. Also true if this node has not tried to connect to it yet.
    pub may_run: bool,
}

#[derive(Debug, Default)]
pub struct PeerContact {
    /// The members that have called this node since its start.
    callers: BTreeSet<NodeId>,
    /// Whether all running members have called this node at some point. It stays true when members start or join later.
    has_arrived: bool,
    /// How long the node had served when it last reached a quorum.
    had_quorum: Duration,
}

impl PeerContact {
    pub fn note_call(&mut self, from: NodeId) {
        self.callers.insert(from);
    }

    /// `quorum` is the number of nodes that a request needs by default. `served` is the time since this node began to serve.
    pub fn judge(&mut self, others: &[Member], quorum: usize, served: Duration) -> Option<Problem> {
        let unreached: Vec<&Member> = others.iter().filter(|member| !member.is_reached).collect();
        let reached = others.len() - unreached.len();
        // Report this only if the unreachable members could form a quorum. Otherwise a load balancer has no better node
        // to choose.
        if reached + 1 < quorum && unreached.len() >= quorum {
            let cause = format!("it does not reach {}, so requests miss their quorum of {quorum}", names(&unreached));
            return self.without_quorum(served).map(|kind| kind.because(cause));
        }
        self.had_quorum = served;
        let is_awaited = |member: &&Member| !self.has_arrived && member.may_run && !self.callers.contains(&member.node);
        let awaited: Vec<&Member> = others.iter().filter(is_awaited).collect();
        self.has_arrived = awaited.is_empty();
        let kind = match served < START_PATIENCE {
            _ if self.has_arrived => return None,
            true => Kind::AwaitingPeers,
            false if self.callers.is_empty() => Kind::Unreachable,
            false => Kind::PartlyUnreachable,
        };
        Some(kind.because(format!("it has had no connection from {} since its start", names(&awaited))))
    }

    fn without_quorum(&self, served: Duration) -> Option<Kind> {
        match self.has_arrived {
            true => (served >= self.had_quorum + CUT_OFF_PATIENCE).then_some(Kind::CutOff),
            false if served < START_PATIENCE => Some(Kind::AwaitingPeers),
            false => Some(Kind::CutOff),
        }
    }
}

fn names(members: &[&Member]) -> String {
    let mut names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
    names.sort_unstable();
    names.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const UP: bool = true;
    const DEAD: bool = false;

    /// The other members are numbered from 2, and each key has three replicas.
    fn judge(contact: &mut PeerContact, others: &[bool], seconds: u64) -> Option<Kind> {
        let member = |(number, is_up): (u64, &bool)| Member {
            node: NodeId(number),
            name: format!("n{number}"),
            is_reached: *is_up,
            may_run: *is_up,
        };
        let others: Vec<Member> = (2..).zip(others).map(member).collect();
        let quorum = if others.is_empty() { 1 } else { 2 };
        contact.judge(&others, quorum, Duration::from_secs(seconds)).map(|problem| problem.kind)
    }

    fn called_by(callers: &[u64]) -> PeerContact {
        PeerContact { callers: callers.iter().copied().map(NodeId).collect(), ..PeerContact::default() }
    }

    #[test]
    fn a_restarted_node_waits_for_each_running_member_and_for_no_later_one() {
        let mut contact = called_by(&[2]);
        assert_eq!(judge(&mut contact, &[UP, UP, DEAD], 1), Some(Kind::AwaitingPeers));
        contact.note_call(NodeId(3));
        assert_eq!(judge(&mut contact, &[UP, UP, DEAD], 2), None);
        assert_eq!(judge(&mut contact, &[UP, UP, UP], 3), None);
    }

    #[test]
    fn a_single_node_and_the_survivor_of_two_are_ready() {
        assert_eq!(judge(&mut called_by(&[]), &[], 0), None);
        assert_eq!([0, 60].map(|seconds| judge(&mut called_by(&[]), &[DEAD], seconds)), [None, None]);
    }

    #[test]
    fn one_member_that_cannot_connect_delays_a_node_only_for_a_while() {
        assert_eq!(judge(&mut called_by(&[2]), &[UP, UP], 30), Some(Kind::PartlyUnreachable));
        assert_eq!(judge(&mut called_by(&[]), &[UP, UP], 30), Some(Kind::Unreachable));
    }

    #[test]
    fn the_first_node_of_a_cold_start_still_waits_for_the_next_to_connect() {
        let mut contact = called_by(&[]);
        assert_eq!(judge(&mut contact, &[DEAD, DEAD], 1), Some(Kind::AwaitingPeers));
        assert_eq!(judge(&mut contact, &[DEAD, DEAD], 30), Some(Kind::CutOff));
        assert_eq!(judge(&mut contact, &[UP, DEAD], 31), Some(Kind::Unreachable));
        contact.note_call(NodeId(2));
        assert_eq!(judge(&mut contact, &[UP, DEAD], 32), None);
    }

    #[test]
    fn only_a_lasting_loss_of_the_quorum_cuts_a_node_off() {
        let mut contact = called_by(&[2, 3]);
        assert_eq!(judge(&mut contact, &[UP, UP], 100), None);
        assert_eq!(judge(&mut contact, &[DEAD, DEAD], 104), None);
        assert_eq!(judge(&mut contact, &[DEAD, DEAD], 105), Some(Kind::CutOff));
        assert_eq!(judge(&mut contact, &[DEAD, UP], 106), None);
    }
}
