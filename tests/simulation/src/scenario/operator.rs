//! What the operator does to a whole cluster or region. The actions are scheduled like faults, so a reduced run can leave
//! out any of them. An action does nothing if an earlier action that it needs is missing.

use std::time::Duration;

use starling_core::object::SiblingMode;

use super::{InjectedFault, Scenario};
use crate::kernel::time::SimTime;
use crate::names;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OperatorAction {
    /// Copies all disks at one instant, when the action ends.
    Snapshot {
        /// Whether all nodes are stopped for the copy.
        stopped: bool,
    },
    /// Kills all nodes, and starts them from the snapshot when the action ends.
    Rollback,
    /// After the final checks, copies one running member after another, and starts all members from these copies.
    StaggeredRollback {
        gap: Duration,
        /// The members after this many are copied at one instant, so they may form a majority that serves.
        staggered: usize,
    },
    /// The region has no links until the action starts.
    LateLink,
    /// Pauses the link to another region until the action ends.
    PauseLink { other: usize },
    /// The other regions unlink this region. After the load, an empty cluster takes its place.
    Unlink,
    /// Changes the mode in this region when the action starts, and in the other regions when it ends.
    SiblingMode { bucket: &'static str, mode: SiblingMode },
}

impl OperatorAction {
    pub fn name(self) -> &'static str {
        match self {
            OperatorAction::Snapshot { stopped: true } => "operator: snapshot of stopped nodes",
            OperatorAction::Snapshot { stopped: false } => "operator: snapshot of running nodes",
            OperatorAction::Rollback => "operator: rollback",
            OperatorAction::StaggeredRollback { .. } => "operator: rollback to staggered snapshots",
            OperatorAction::LateLink => "operator: link with data",
            OperatorAction::PauseLink { .. } => "operator: paused link",
            OperatorAction::Unlink => "operator: unlink",
            OperatorAction::SiblingMode { .. } => "operator: sibling mode",
        }
    }

    pub fn describe_parameters(self) -> String {
        match self {
            OperatorAction::Snapshot { .. } | OperatorAction::Rollback => "all nodes".to_owned(),
            OperatorAction::StaggeredRollback { gap, staggered } => {
                format!("{staggered} members {gap:?} apart, after the final checks")
            }
            OperatorAction::LateLink => "to all other regions".to_owned(),
            OperatorAction::PauseLink { other } => format!("to {}", names::region(other)),
            OperatorAction::Unlink => "by all other regions".to_owned(),
            OperatorAction::SiblingMode { bucket, mode } => format!("{mode:?} for {bucket}"),
        }
    }

    pub fn stops_all_nodes(self) -> bool {
        matches!(self, OperatorAction::Snapshot { stopped: true } | OperatorAction::Rollback)
    }
}

impl Scenario {
    pub fn operator_actions(&self) -> impl Iterator<Item = OperatorAction> {
        self.faults.iter().filter_map(|scheduled| match scheduled.fault {
            InjectedFault::Operator(action) => Some(action),
            _ => None,
        })
    }

    /// Whether the tables keep the leases of release 4.
    pub fn allows_downgrade(&self) -> bool {
        crate::workload::has_tables() && self.seed % 8 == 7
    }

    pub fn links_late(&self) -> bool {
        self.operator_actions().any(|action| action == OperatorAction::LateLink)
    }

    /// Whether the links of this region may have ended for good.
    pub fn may_be_unlinked_at(&self, now: SimTime) -> bool {
        let mut begun = self.faults.iter().filter(|scheduled| scheduled.start <= now);
        begun.any(|it| matches!(it.fault, InjectedFault::Operator(OperatorAction::Unlink | OperatorAction::Rollback)))
    }

    /// Whether clients treat the regions as one database at this time.
    pub fn is_linked_at(&self, now: SimTime) -> bool {
        let mut late = self.faults.iter().filter(|it| it.fault == InjectedFault::Operator(OperatorAction::LateLink));
        self.region.is_some() && late.all(|link| link.start + link.duration <= now)
    }
}
