//! The fast path of a read: the replicas of one quorum agree, so there is nothing to merge and nothing to repair.
//!
//! In a healthy cluster nearly all reads end here. Such reads cost less than a run of the [get machine](crate::get),
//! and they ask no more replicas than the quorum needs. For the same replies, the machine gives the same [`Answer`].
//! Full reads and anti-entropy repair the replicas that were not asked.
//!
//! Equal clocks mean equal objects, so only one replica has to provide the values.

use std::time::Duration;

use crate::clock::Clock;
use crate::fault::{self, Fault};
use crate::get::{Answer, ReplicaState};
use crate::ids::NodeId;
use crate::kind::ValueKind;
use crate::object::Object;
use crate::quorum::{Quorum, Tally};
use crate::report::{Outcome, Repair, ReplicaReport, Role};
use crate::wall::WallTime;

/// What a primary has replied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrimaryReply {
    pub node: NodeId,
    pub state: ReplicaState,
    /// The clock of the primary's copy; none if the primary has no copy.
    pub clock: Option<Clock>,
    pub took: Duration,
}

/// Returns the answer of the read if the replies meet the quorum and all have the clock of `object`. Returns `None` if
/// a full read is needed. Each reply comes from a different primary, and `object` is the copy of one of these
/// primaries.
pub fn agreed(object: Option<Object>, replies: Vec<PrimaryReply>, quorum: Quorum, wall: WallTime) -> Option<Answer> {
    let counted = Tally { primaries: replies.len(), fallbacks: 0 };
    let is_same = replies.iter().all(|reply| reply.clock.as_ref() == object.as_ref().map(Object::clock));
    let counts = |state| state == ReplicaState::Complete || fault::is_on(Fault::CountRebuilding);
    let is_complete = replies.iter().all(|reply| counts(reply.state));
    if !is_same || !is_complete || !quorum.is_met(counted) {
        return None;
    }
    let outcome = match &object {
        Some(object) => Outcome::Found { siblings: object.present(ValueKind::Siblings, wall).len() },
        None => Outcome::NotFound,
    };
    let report = |PrimaryReply { node, took, .. }| ReplicaReport {
        node,
        role: Role::Primary,
        hedge: false,
        outcome,
        took,
        repair: Repair::NotNeeded,
    };
    let replicas = replies.into_iter().map(report).collect();
    Some(Answer { met: true, object: object.unwrap_or_default(), counted, replicas, left_out: Vec::new() })
}
