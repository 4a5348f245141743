//! Logs slow requests, with what each replica did.

use std::time::{Duration, Instant};

use starling_core::report::{Outcome as ReplicaOutcome, ReplicaReport, Role};
use starling_proto::trace::Trace;

use crate::cluster::Cluster;
use crate::runtime::log_throttle::LogThrottle;
use crate::support::telemetry::labels::{Outcome, RequestLabels};

/// At most one slow request is logged in this interval.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

pub struct SlowRequests {
    /// Requests that take longer are logged. `None` turns the log off.
    threshold: Option<Duration>,
    throttle: LogThrottle,
}

impl SlowRequests {
    pub fn new(threshold: Option<Duration>) -> SlowRequests {
        SlowRequests { threshold, throttle: LogThrottle::new(LOG_INTERVAL) }
    }

    pub fn is_slow(&self, took: Duration) -> bool {
        self.threshold.is_some_and(|threshold| took >= threshold)
    }

    pub fn log(
        &self,
        cluster: &Cluster,
        labels: RequestLabels,
        trace: Trace,
        (outcome, took): (Outcome, Duration),
        replicas: &[ReplicaReport],
    ) {
        let Some(left_out) = self.throttle.admit(Instant::now()) else { return };
        let (protocol, verb, outcome) = (labels.protocol.as_str(), labels.verb.as_str(), outcome.as_str());
        let legs = describe_legs(cluster, replicas);
        tracing::info!(parent: cluster.tasks.span(), %trace, protocol, verb, outcome, ?took, legs, left_out, "a slow request");
    }
}

/// Describes what each replica did, as in `n1 stored it (1.2ms); n3 did not answer (2.0s)`.
pub fn describe_legs(cluster: &Cluster, replicas: &[ReplicaReport]) -> String {
    let leg = |&ReplicaReport { node, role, outcome, took, .. }: &ReplicaReport| {
        let role = match role {
            Role::Primary => String::new(),
            Role::Fallback { stands_in_for } => format!(", in place of {},", cluster.name_of(stands_in_for)),
        };
        let outcome = match outcome {
            ReplicaOutcome::Pending => "has not answered yet".to_owned(),
            ReplicaOutcome::Stored => "stored it".to_owned(),
            ReplicaOutcome::Found { .. } => "has the key".to_owned(),
            ReplicaOutcome::NotFound => "does not have the key".to_owned(),
            ReplicaOutcome::Failed(failure) => failure.to_string(),
        };
        format!("{}{role} {outcome} ({took:.1?})", cluster.name_of(node))
    };
    replicas.iter().map(leg).collect::<Vec<_>>().join("; ")
}
