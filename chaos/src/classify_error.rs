//! Groups failed requests by reason, without the names and numbers of single nodes.

use std::collections::BTreeMap;

use starling_client::ClientError;
use starling_core::quorum::Tally;
use starling_core::report::{Outcome, ReplicaReport, Role};

/// A short reason that is the same for similar errors.
pub fn classify_error(error: &ClientError) -> String {
    let text = match error {
        ClientError::ReadQuorumNotMet { replicas, .. } if replicas.is_empty() => "too few replicas",
        ClientError::ReadQuorumNotMet { counted, replicas, .. } => return missed_quorum(*counted, replicas),
        ClientError::WriteQuorumNotMet { acknowledged, replicas, .. } => return missed_quorum(*acknowledged, replicas),
        ClientError::Unavailable { .. } => "no node could serve it",
        ClientError::Overloaded { .. } => "the cluster was overloaded",
        ClientError::RetriesSpent { .. } => "no node could serve it, and the retry budget was spent",
        ClientError::DeadlinePassed { .. } => "no answer before the deadline",
        ClientError::OutcomeUnknown { .. } => "one attempt got no answer, and no other was possible",
        ClientError::Incomplete(_) => "not all required nodes answered",
        ClientError::ConditionNotMet(_) => "its condition was not met",
        ClientError::Invalid(_) if error.is_denied() => "it was denied",
        ClientError::Invalid(_) => "the request was invalid",
        ClientError::Internal { .. } => "a node had an internal error",
    };
    text.to_owned()
}

/// Summarises what the replicas did, such as `primaries: 2 could not be reached, 1 counted`.
fn missed_quorum(counted: Tally, replicas: &[ReplicaReport]) -> String {
    if replicas.is_empty() {
        return "the coordinator fell silent and may have applied the write".to_owned();
    }
    let (primaries, fallbacks): (Vec<&ReplicaReport>, Vec<&ReplicaReport>) =
        replicas.iter().partition(|replica| replica.role == Role::Primary);
    let roles = [("primaries", primaries, counted.primaries), ("fallbacks", fallbacks, counted.fallbacks)];
    let asked = roles.into_iter().filter(|(_, replicas, _)| !replicas.is_empty());
    let summaries = asked.map(|(role, replicas, counted)| format!("{role}: {}", count_results(&replicas, counted)));
    format!("too few replicas; {}", summaries.collect::<Vec<_>>().join("; "))
}

fn count_results(replicas: &[&ReplicaReport], counted: usize) -> String {
    let mut results: BTreeMap<String, usize> = BTreeMap::new();
    let mut answers = 0;
    for replica in replicas {
        let result = match replica.outcome {
            Outcome::Failed(failure) => failure.to_string(),
            Outcome::Pending => "did not answer in time".to_owned(),
            Outcome::Stored | Outcome::Found { .. } | Outcome::NotFound => {
                answers += 1;
                // An answer does not count if the replica is rebuilding, is new in the ring, or is a fallback without a
                // copy.
                if answers > counted { "answered without counting" } else { "counted" }.to_owned()
            }
        };
        *results.entry(result).or_default() += 1;
    }
    results.into_iter().map(|(result, times)| format!("{times} {result}")).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use starling_core::ids::NodeId;
    use starling_core::quorum::{Level, Quorum, ReplicaCount};
    use starling_core::report::{Failure, Repair};

    use super::*;

    #[test]
    fn a_missed_quorum_is_summarised_by_role() {
        let replica = |node, role, outcome| ReplicaReport {
            node: NodeId(node),
            role,
            hedge: false,
            outcome,
            took: Duration::ZERO,
            repair: Repair::NotNeeded,
        };
        let unreachable = Outcome::Failed(Failure::Unreachable);
        let replicas = vec![
            replica(1, Role::Primary, Outcome::Found { siblings: 1 }),
            replica(2, Role::Primary, unreachable),
            replica(3, Role::Primary, unreachable),
            replica(4, Role::Fallback { stands_in_for: NodeId(2) }, Outcome::NotFound),
        ];
        let quorum = Quorum::of_read(Level::Quorum, Level::Default, ReplicaCount::DEFAULT).unwrap();
        let counted = Tally { primaries: 1, fallbacks: 0 };
        let reason = classify_error(&ClientError::ReadQuorumNotMet { quorum, counted, replicas });
        let expected =
            "too few replicas; primaries: 2 could not be reached, 1 counted; fallbacks: 1 answered without counting";
        assert_eq!(reason, expected);
    }
}
