//! The last step of a run with backups, and the check of its whole points.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rand::RngExt as _;
use starling_core::cut::Cut;

use super::convergence::CONVERGENCE_LIMIT;
use super::{Simulation, lock};
use crate::excuse::{Ceiling, Excuse};
use crate::kernel::host::Process;
use crate::kernel::network::HostId;
use crate::kernel::rng::rng_for;
use crate::witness::Invariant;
use crate::workload::{self, Bank};

/// The chance in each tick that the connections between the nodes break.
const RESET_CHANCE: f64 = 0.02;

const LOST_IN_BANK: Excuse = Excuse(
    "whole points not checked: a key or a home of the bank may have lost a state",
    Ceiling { percent: 20, times: 1 },
);

impl Simulation {
    /// Random faults rarely hit an open cut that is then confirmed. So while a cut is open, either all nodes crash (R62),
    /// or connections break, which makes coordinators repeat their prepares (R63).
    pub(super) fn disturb_open_cut(&mut self) -> Option<String> {
        if !workload::has_backups() {
            return None;
        }
        let mut rng = rng_for(self.scenario.seed, "disturbed cut");
        let nodes = self.serving_nodes();
        let crashes = rng.random_bool(0.4);
        self.injected.push(if crashes { "kill -9 during a cut" } else { "broken connections during a cut" });
        let bank = Bank {
            scenario: Arc::clone(&self.scenario),
            network: self.restart_operator(),
            log: self.bank_log.clone(),
            transcript: self.transcript.clone(),
        };
        let is_between = Arc::new(AtomicBool::new(false));
        let task = self.operator.insert(Process::start("op")).spawn(bank.straddle_accident(Arc::clone(&is_between)));
        let limit = self.now + CONVERGENCE_LIMIT;
        while !task.is_finished() && self.now < limit {
            self.tick();
            if crashes && is_between.swap(false, Ordering::Relaxed) {
                self.transcript.note("fault", "kill -9 during a cut: all nodes");
                for node in &nodes {
                    self.take_down(*node, true, 1.0);
                    self.bring_up(*node);
                }
            } else if is_between.load(Ordering::Relaxed) && rng.random_bool(RESET_CHANCE) {
                for (at, one) in nodes.iter().enumerate() {
                    nodes[..at].iter().for_each(|other| self.network.reset_connections(HostId(*one), HostId(*other)));
                }
            }
        }
        let failure = (!task.is_finished()).then(|| "a whole point does not end".to_owned());
        failure.or_else(|| self.wait_until_none(Simulation::unfinished_transaction))
    }

    pub(super) fn check_whole_points(&self) {
        let mut witness = lock(&self.witness);
        let keys = [workload::bank_keys(), vec![Cut::key()]].concat();
        for mistake in self.bank_log.judge() {
            witness.count_check(Invariant::PointsWhole);
            if let Some(mistake) = mistake {
                if LOST_IN_BANK.count_if(witness.first_loss(&keys).is_some()) {
                    return;
                }
                witness.report_violation(Invariant::PointsWhole, mistake);
            }
        }
    }
}
