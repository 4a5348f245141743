//! The conditions that change how a node behaves. They are sent among the counters of [`NodeStatus`].

use std::collections::BTreeMap;
use std::time::Duration;

use starling_core::wall::WallTime;

use crate::control::NodeStatus;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NodeConditions {
    /// Partitions that the node still copies from its peers. The node does not count for strict reads of these
    /// partitions.
    pub rebuilding_partitions: u64,
    /// The node coordinates no requests.
    pub is_drained: bool,
    /// The node accepts no writes.
    pub is_disk_full: bool,
    /// `db.old` in the node's directory holds an earlier store that the node could not use.
    pub has_earlier_store: bool,
    /// The node belongs to no cluster, but its peers or seeds do.
    pub sees_cluster: bool,
    pub chaos: ChaosMode,
    /// The time by which the node decides what has expired. None if the node does not report it.
    pub time: Option<WallTime>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ChaosMode {
    /// The node was started without `--chaos`.
    #[default]
    Disabled,
    NoFaults,
    HasFaults,
}

/// The warning about a certificate begins at most this long before the certificate expires.
pub const EXPIRY_WARNING: Duration = Duration::from_secs(30 * 24 * 60 * 60);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SecurityConditions {
    pub protection: Protection,
    /// The earliest expiry among the node's certificate and its CA certificates. None without TLS.
    pub certificate_expires: Option<WallTime>,
    /// The certificate files have changed and cannot be used. The node runs on the previous certificates, and would not
    /// start again.
    pub has_failed_reload: bool,
    /// The node has never caught up on users and roles, or has lost them. The node may therefore lack changes that it
    /// once confirmed.
    pub has_incomplete_accounts: bool,
}

/// Who can use a node. The discriminant is sent as a counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Protection {
    /// Anybody on the node's machine. The node has no TLS, and listens on loopback only.
    #[default]
    Loopback = 0,
    /// Anybody who reaches the node. The node has no TLS, and listens beyond loopback.
    Exposed = 1,
    /// Anybody who reaches the node, because it accepts both TLS and plain text.
    Prefer = 2,
    /// Only the cluster's users, because the node accepts only TLS.
    Require = 3,
}

const REBUILDING_PARTITIONS: &str = "filling_partitions";
const DRAINED: &str = "drained";
const DISK_FULL: &str = "disk_full";
const EARLIER_STORE: &str = "earlier_store";
const SEES_CLUSTER: &str = "sees_cluster";
/// This counter exists only if faults can be injected.
const CHAOS: &str = "chaos";
/// In milliseconds since the Unix epoch.
const TIME: &str = "time_ms";
const PROTECTION: &str = "protection";
/// In milliseconds since the Unix epoch.
const CERTIFICATE_EXPIRES: &str = "certificate_expires_ms";
/// These two counters are present only when true.
const FAILED_RELOAD: &str = "certificate_reload_failed";
const INCOMPLETE_ACCOUNTS: &str = "accounts_incomplete";

impl NodeConditions {
    pub fn counters(self) -> BTreeMap<String, u64> {
        let chaos = match self.chaos {
            ChaosMode::Disabled => None,
            ChaosMode::NoFaults => Some((CHAOS, 1)),
            ChaosMode::HasFaults => Some((CHAOS, 2)),
        };
        let others = [
            (REBUILDING_PARTITIONS, self.rebuilding_partitions),
            (DRAINED, self.is_drained.into()),
            (DISK_FULL, self.is_disk_full.into()),
            (EARLIER_STORE, self.has_earlier_store.into()),
            (SEES_CLUSTER, self.sees_cluster.into()),
        ];
        let time = self.time.map(|time| (TIME, time.0));
        others.into_iter().chain(chaos).chain(time).map(|(name, number)| (name.to_owned(), number)).collect()
    }
}

impl SecurityConditions {
    pub fn counters(self) -> BTreeMap<String, u64> {
        let counters = [
            Some((PROTECTION, self.protection as u64)),
            self.certificate_expires.map(|time| (CERTIFICATE_EXPIRES, time.0)),
            self.has_failed_reload.then_some((FAILED_RELOAD, 1)),
            self.has_incomplete_accounts.then_some((INCOMPLETE_ACCOUNTS, 1)),
        ];
        counters.into_iter().flatten().map(|(name, number)| (name.to_owned(), number)).collect()
    }
}

impl Protection {
    pub const ALL: [Protection; 4] =
        [Protection::Loopback, Protection::Exposed, Protection::Prefer, Protection::Require];

    pub fn as_str(self) -> &'static str {
        match self {
            Protection::Loopback => "loopback",
            Protection::Exposed => "exposed",
            Protection::Prefer => "prefer",
            Protection::Require => "require",
        }
    }
}

impl NodeStatus {
    /// None if the node does not report these conditions.
    pub fn security(&self) -> Option<SecurityConditions> {
        let number = *self.counters.get(PROTECTION)?;
        Some(SecurityConditions {
            protection: Protection::ALL.into_iter().find(|protection| *protection as u64 == number)?,
            certificate_expires: self.counters.get(CERTIFICATE_EXPIRES).copied().map(WallTime),
            has_failed_reload: self.counters.contains_key(FAILED_RELOAD),
            has_incomplete_accounts: self.counters.contains_key(INCOMPLETE_ACCOUNTS),
        })
    }

    pub fn conditions(&self) -> NodeConditions {
        let number = |name: &str| self.counters.get(name).copied();
        let is_set = |name: &str| number(name).is_some_and(|number| number > 0);
        NodeConditions {
            rebuilding_partitions: number(REBUILDING_PARTITIONS).unwrap_or(0),
            is_drained: is_set(DRAINED),
            is_disk_full: is_set(DISK_FULL),
            has_earlier_store: is_set(EARLIER_STORE),
            sees_cluster: is_set(SEES_CLUSTER),
            chaos: match number(CHAOS) {
                None => ChaosMode::Disabled,
                Some(0 | 1) => ChaosMode::NoFaults,
                Some(_) => ChaosMode::HasFaults,
            },
            time: number(TIME).map(WallTime),
        }
    }
}
