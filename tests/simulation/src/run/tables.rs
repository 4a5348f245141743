//! The steps of a run with tables. `reap_after` is longer than the run, so the run does not wait for tombstone GC.

use std::sync::Arc;

use super::convergence::CONVERGENCE_LIMIT;
use super::{Simulation, lock};
use crate::kernel::host::Process;
use crate::kernel::rng::rng_for;
use crate::verdict::Verdict;
use crate::witness::Invariant;
use crate::workload::TableClient;

impl Simulation {
    pub fn run_tables(mut self) -> Verdict {
        self.start_creating_cluster();
        let failure = self
            .wait_for_cluster()
            .err()
            .or_else(|| self.use_tables())
            .or_else(|| self.wait_for_ring_changes())
            .or_else(|| self.wait_until_none(Simulation::divergence));
        self.finish(failure)
    }

    fn use_tables(&mut self) -> Option<String> {
        self.start_operator();
        let client = TableClient {
            scenario: Arc::clone(&self.scenario),
            network: self.network.attach_process(self.scenario.client_host(0)),
            witness: Arc::clone(&self.witness),
            transcript: self.transcript.clone(),
            rng: rng_for(self.scenario.seed, "tables"),
        };
        let (process, witness) = (Process::start("c1"), Arc::clone(&self.witness));
        let task = process.spawn(async move {
            if let Err(failure) = client.run().await {
                lock(&witness).report_violation(Invariant::Liveness, failure);
            }
        });
        self.clients.push(process);
        self.run_until(self.scenario.load_end());
        self.heal();
        while !task.is_finished() && self.now < self.scenario.load_end() + CONVERGENCE_LIMIT {
            self.tick();
        }
        (!task.is_finished()).then(|| "a call to a table does not end".to_owned())
    }
}
