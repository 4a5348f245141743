//! Settings of gossip, and how soon a silent node counts as dead.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use chitchat::{ChitchatConfig, ChitchatId, FailureDetectorConfig, ProtocolVersion};
use starling_core::ids::NodeId;

/// Longest name of a cluster, in bytes.
pub const MAX_CLUSTER_NAME_BYTES: usize = 255;
/// Shortest and longest [`Timing::interval`].
pub const INTERVALS: std::ops::RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_secs(10);
/// Minimum of [`Timing::patience`], in rounds of gossip. With fewer rounds, a few lost datagrams would look like a dead
/// node.
pub const MIN_PATIENCE_ROUNDS: u32 = 4;
/// Minimum of [`Timing::forget_after`], as a multiple of [`Timing::patience`].
pub const MIN_MEMORY: u32 = 20;

#[derive(Debug, Clone)]
pub struct Settings {
    /// Only nodes with the same cluster name gossip with each other. This prevents accidental contact between clusters.
    /// The name is neither a secret nor the cluster's id.
    pub cluster_name: String,
    pub node: NodeId,
    /// Must be higher at each start of the node, even if its directory was restored from a backup. A node that reuses a
    /// generation at the same address looks dead for as long as its old run lasted.
    pub generation: u64,
    /// The local UDP address. Port 0 binds any free port.
    pub listen: SocketAddr,
    /// The address that other nodes use. Port 0 means the bound port.
    pub advertise: SocketAddr,
    /// The first nodes to gossip with, possibly including this one. [`Gossip::set_seeds`] replaces them.
    ///
    /// [`Gossip::set_seeds`]: crate::Gossip::set_seeds
    pub seeds: BTreeSet<SocketAddr>,
    pub timing: Timing,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timing {
    /// Time between two rounds of gossip. In each round, a node exchanges state with three others.
    pub interval: Duration,
    /// A peer counts as alive at least this long after its last heartbeat.
    pub patience: Duration,
    /// A dead peer leaves the view after this time. After half of this time, nodes stop passing on its state.
    pub forget_after: Duration,
}

impl Default for Timing {
    /// The docs of `failure_detector` explain these values.
    fn default() -> Self {
        Timing {
            interval: Duration::from_millis(200),
            patience: Duration::from_millis(1600),
            forget_after: Duration::from_secs(15 * 60),
        }
    }
}

/// Why settings are not valid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSettings {
    #[error("the cluster's name has 1 to {MAX_CLUSTER_NAME_BYTES} bytes; this one has {0}")]
    ClusterName(usize),
    #[error("{0} cannot be advertised: other nodes need an address to send to")]
    Advertise(SocketAddr),
    #[error("a gossip interval of {0:?} is outside of {INTERVALS:?}")]
    Interval(Duration),
    #[error("a patience of {patience:?} is below {MIN_PATIENCE_ROUNDS} rounds of gossip of {interval:?}")]
    Patience { patience: Duration, interval: Duration },
    #[error("forgetting a peer after {forget_after:?} is sooner than {MIN_MEMORY} times the patience of {patience:?}")]
    ForgetAfter { forget_after: Duration, patience: Duration },
}

impl Settings {
    /// # Errors
    /// [`InvalidSettings`]: the first problem found.
    pub fn check(&self) -> Result<(), InvalidSettings> {
        if !(1..=MAX_CLUSTER_NAME_BYTES).contains(&self.cluster_name.len()) {
            return Err(InvalidSettings::ClusterName(self.cluster_name.len()));
        }
        if self.advertise.ip().is_unspecified() {
            return Err(InvalidSettings::Advertise(self.advertise));
        }
        self.timing.check()
    }

    /// The configuration for chitchat, after the socket was bound to `port`.
    pub(crate) fn chitchat(&self, port: u16) -> ChitchatConfig {
        let mut advertise = self.advertise;
        if advertise.port() == 0 {
            advertise.set_port(port);
        }
        ChitchatConfig {
            chitchat_id: ChitchatId::new(self.node.to_string(), self.generation, advertise),
            cluster_id: self.cluster_name.clone(),
            gossip_interval: self.timing.interval,
            listen_addr: self.listen,
            // This crate contacts the seeds itself. Chitchat would resolve their names one by one, and warn about each
            // absent seed in every round.
            seed_nodes: Vec::new(),
            failure_detector_config: failure_detector(&self.timing),
            // No effect: keys of an announcement are never deleted.
            marked_for_deletion_grace_period: self.timing.forget_after,
            catchup_callback: None,
            extra_liveness_predicate: None,
            protocol_version: ProtocolVersion::V1,
        }
    }
}

impl Timing {
    fn check(&self) -> Result<(), InvalidSettings> {
        let Timing { interval, patience, forget_after } = *self;
        if !INTERVALS.contains(&interval) {
            return Err(InvalidSettings::Interval(interval));
        }
        if patience < interval * MIN_PATIENCE_ROUNDS {
            return Err(InvalidSettings::Patience { patience, interval });
        }
        if forget_after < patience * MIN_MEMORY {
            return Err(InvalidSettings::ForgetAfter { forget_after, patience });
        }
        Ok(())
    }
}

/// Number of heartbeat intervals that are kept for each peer.
const WINDOW: usize = 10;
/// Weight of the prior in chitchat's mean, in heartbeats (`SamplingWindow::new`).
const PRIOR_WEIGHT: u32 = 5;

/// Chitchat calls a peer dead after a silence of `threshold` × the mean interval between its heartbeats.
///
/// The measured mean alone is not enough. Heartbeats of a peer arrive through every node: several times per round in a
/// small cluster, less often in a large one. Eight times the mean can then be less than a second, and a machine that is
/// busy for a second is not dead. So the window is short, and chitchat's prior weighs heavily in the mean:
///
/// mean = (sum of 10 intervals + 5 × prior) / 15. With a prior of 3 rounds this is 1 round + ⅔ of the measured mean.
///
/// With `threshold` = patience / round, a peer is marked dead after patience × (1 + ⅔ × the mean interval between its
/// heartbeats, in rounds). By default that is 1.6 s + 0.2 to 0.5 s, because a heartbeat arrives two to six times per
/// round. A peer gets more time if its heartbeats arrive less often, because it is slow or datagrams are lost. The next
/// update adds up to one round, and in large clusters the last heartbeats take some more rounds to reach every node.
///
/// A peer that is new or has come back has only one interval in its window, so its mean is about 5 × 3 / 6 = 2.5
/// rounds, and it gets 2.5 times the patience. That suits starting nodes, which are busy, and it dampens flapping.
///
/// `tests/cluster/liveness.rs` checks both sides: how soon a killed node is detected, and that packet loss and short
/// pauses are not taken for a death.
fn failure_detector(timing: &Timing) -> FailureDetectorConfig {
    FailureDetectorConfig {
        phi_threshold: timing.patience.as_secs_f64() / timing.interval.as_secs_f64(),
        sampling_window_size: WINDOW,
        // A longer silence is an outage, and must not raise the mean.
        max_interval: timing.patience * 2,
        initial_interval: timing.interval * (WINDOW as u32 + PRIOR_WEIGHT) / PRIOR_WEIGHT,
        dead_node_grace_period: timing.forget_after,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> Settings {
        Settings {
            cluster_name: "flock".to_owned(),
            node: NodeId(1),
            generation: 1,
            listen: ([0, 0, 0, 0], 7401).into(),
            advertise: ([10, 0, 0, 1], 0).into(),
            seeds: BTreeSet::from([([10, 0, 0, 3], 7401).into()]),
            timing: Timing::default(),
        }
    }

    fn refusal(change: impl FnOnce(&mut Settings)) -> String {
        let mut settings = settings();
        change(&mut settings);
        settings.check().unwrap_err().to_string()
    }

    #[test]
    fn invalid_settings_are_refused_with_their_values() {
        assert_eq!(settings().check(), Ok(()));
        assert_eq!(
            refusal(|settings| settings.cluster_name.clear()),
            "the cluster's name has 1 to 255 bytes; this one has 0"
        );
        assert_eq!(
            refusal(|settings| settings.advertise = settings.listen),
            "0.0.0.0:7401 cannot be advertised: other nodes need an address to send to"
        );
        assert_eq!(
            refusal(|settings| settings.timing.interval = Duration::ZERO),
            "a gossip interval of 0ns is outside of 10ms..=10s"
        );
        assert_eq!(
            refusal(|settings| settings.timing.patience = Duration::from_millis(500)),
            "a patience of 500ms is below 4 rounds of gossip of 200ms"
        );
        assert_eq!(
            refusal(|settings| settings.timing.forget_after = Duration::from_secs(30)),
            "forgetting a peer after 30s is sooner than 20 times the patience of 1.6s"
        );
    }

    #[test]
    fn the_bound_port_is_announced_if_none_is_given() {
        let own = settings().chitchat(7401).chitchat_id;
        assert_eq!(own, ChitchatId::new("0000000000000001", 1, ([10, 0, 0, 1], 7401).into()));
    }
}
