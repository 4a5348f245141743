//! What the transcripts of reads and writes share.
//!
//! Unless a test says otherwise, the primaries are n1, n2 and n3, and the fallbacks are n4, n5 and n6.

use starling_core::get::{Candidate, GetPlan};
use starling_core::ids::NodeId;
use starling_core::quorum::{Quorum, Tally};
use starling_core::report::{Outcome, ReplicaReport};

use super::{NOW, ms};

/// This constant and the next two are in milliseconds.
pub const SLOW: u64 = 20;
pub const GIVEN_UP: u64 = 100;
pub const DEADLINE: u64 = 1000;

pub fn primaries() -> Vec<Candidate> {
    (1..=3).map(candidate).collect()
}

pub fn fallbacks() -> Vec<Candidate> {
    (4..=6).map(candidate).collect()
}

pub fn candidate(node: u64) -> Candidate {
    Candidate { node: NodeId(node), believed_down: false, slow_after: ms(SLOW) }
}

/// A read of a healthy cluster.
pub fn read_plan(quorum: Quorum) -> GetPlan {
    GetPlan {
        primaries: primaries(),
        fallbacks: fallbacks(),
        hinted: vec![],
        quorum,
        holders: None,
        repair_quorums: vec![],
        may_skip_repairs: true,
        deadline: ms(DEADLINE),
        wall: NOW,
        give_up_after: ms(GIVEN_UP),
    }
}

/// Node 3 is `n3`.
pub fn name(node: NodeId) -> String {
    format!("n{}", node.0)
}

pub fn describe<A>(actions: &[A], describe_action: impl Fn(&A) -> String) -> String {
    actions.iter().map(describe_action).collect::<Vec<_>>().join(", ")
}

/// For instance `2+0 (n1 stored, n2 pending, n3 stored)`: the primaries and the fallbacks that count, and the outcome of
/// each replica.
pub fn describe_result(counted: Tally, replicas: &[ReplicaReport]) -> String {
    let replicas =
        describe(replicas, |replica| format!("{} {}", name(replica.node), describe_outcome(replica.outcome)));
    format!("{}+{} ({replicas})", counted.primaries, counted.fallbacks)
}

fn describe_outcome(outcome: Outcome) -> String {
    match outcome {
        Outcome::Pending => "pending".to_owned(),
        Outcome::Stored => "stored".to_owned(),
        Outcome::Found { .. } => "found".to_owned(),
        Outcome::NotFound => "not found".to_owned(),
        Outcome::Failed(failure) => failure.to_string(),
    }
}
