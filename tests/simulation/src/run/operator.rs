//! Carries out the [`OperatorAction`]s.
//!
//! `snapshots.rs` rolls a whole cluster back. `goals.rs` sends the commands for links and sibling modes. After the load,
//! `replacement.rs` replaces a region that was unlinked or rolled back, and `staggered.rs` is the last step of a run.
//! `drains.rs` needs no action, and runs whenever there are regions.

mod drains;
mod goals;
mod replacement;
mod snapshots;
mod staggered;

use std::sync::{Arc, Mutex};

use starling_core::object::SiblingMode;

use super::{Simulation, lock};
use crate::scenario::OperatorAction;

use goals::Goals;
use snapshots::Snapshot;

/// What the operator of one cluster remembers.
#[derive(Default)]
pub(super) struct OperatorState {
    snapshot: Option<Snapshot>,
    goals: Arc<Mutex<Goals>>,
    /// A change of the sibling mode that the other regions are to make too.
    mode_for_others: Option<(&'static str, SiblingMode)>,
    /// Whether the other regions are to unlink this region.
    is_given_up: bool,
}

impl Simulation {
    /// Returns whether the action has an effect now.
    pub(super) fn start_action(&mut self, action: OperatorAction) -> bool {
        match action {
            OperatorAction::Snapshot { stopped: true } => (0..self.servers.len()).for_each(|index| self.stop(index)),
            OperatorAction::Snapshot { stopped: false } => {}
            OperatorAction::Rollback => return self.roll_back(),
            OperatorAction::StaggeredRollback { .. } => return false,
            OperatorAction::LateLink => lock(&self.operator_state.goals).has_links = true,
            OperatorAction::PauseLink { other } => lock(&self.operator_state.goals).paused = Some(other),
            OperatorAction::Unlink => self.operator_state.is_given_up = true,
            OperatorAction::SiblingMode { bucket, mode } => {
                lock(&self.operator_state.goals).mode = Some((bucket, mode))
            }
        }
        true
    }

    pub(super) fn end_action(&mut self, action: OperatorAction) {
        match action {
            OperatorAction::Snapshot { .. } => self.take_snapshot(),
            OperatorAction::PauseLink { .. } => lock(&self.operator_state.goals).paused = None,
            OperatorAction::SiblingMode { bucket, mode } => self.operator_state.mode_for_others = Some((bucket, mode)),
            OperatorAction::Rollback
            | OperatorAction::StaggeredRollback { .. }
            | OperatorAction::LateLink
            | OperatorAction::Unlink => {}
        }
        if action.stops_all_nodes() {
            (0..self.servers.len()).for_each(|index| self.bring_up(index));
        }
    }

    /// Passes each action that concerns all regions on to the other regions. An unlink waits until all links exist.
    pub(super) fn share_goals(&self) {
        for region in self.regions() {
            let others = self.regions().filter(|other| other.names.region() != region.names.region());
            let OperatorState { mode_for_others, is_given_up, .. } = region.operator_state;
            if mode_for_others.is_some() {
                others.clone().for_each(|other| lock(&other.operator_state.goals).mode = mode_for_others);
            }
            if is_given_up && self.regions().all(|any| any.missing_link().is_none()) {
                lock(&region.witness).is_outdated = true;
                others.for_each(|other| lock(&other.operator_state.goals).unlinked = region.names.region());
            }
        }
    }

    /// Waits for the operator's last commands, and replaces a region that cannot continue.
    pub(super) fn finish_actions(&mut self) -> Option<String> {
        self.regions().find_map(|region| region.scenario.operator_actions().next())?;
        self.wait_for_goals()
            .or_else(|| self.region_by_region(Simulation::give_up_after_rollback))
            .or_else(|| self.region_by_region(Simulation::replace_if_given_up))
    }
}
