//! The steps of a run with a large cluster. Each simulated second is expensive, so the run waits for nothing that its two
//! faults cannot cause.

use starling_core::ring::Phase;

use super::{Simulation, lock};
use crate::scale::{GcWork, Traffic};
use crate::scenario::ScalePhase;
use crate::server::ZONES;
use crate::verdict::Verdict;

impl Simulation {
    pub fn run_large(mut self) -> (Verdict, Traffic, GcWork) {
        self.start_creating_cluster();
        let mut gc_work = GcWork::default();
        let failure = self
            .wait_for_cluster()
            .err()
            .or_else(|| self.run_phases(&mut gc_work))
            .or_else(|| self.wait_for_clients())
            .or_else(|| self.wait_for_convergence())
            .or_else(|| self.check_strict_keys())
            .or_else(|| self.missing_gc())
            .or_else(|| self.read_until_converged())
            .or_else(|| self.run_final_checks())
            .or_else(|| self.check_consumers());
        let traffic = self.traffic.as_ref().expect("a large cluster has a counter").take();
        (self.finish(failure), traffic, gc_work)
    }

    fn run_phases(&mut self, gc_work: &mut GcWork) -> Option<String> {
        self.start_operator();
        self.start_clients();
        self.run_until(ScalePhase::Join.end());
        let has_joined = lock(&self.witness)
            .ring()
            .is_some_and(|ring| ring.phase() == Phase::Settled && ring.members().len() == self.scenario.nodes);
        self.run_until(self.scenario.load_end());
        *gc_work = self.gc_work();
        self.heal();
        (!has_joined).then(|| "the new nodes have not joined within their phase".to_owned())
    }

    /// Counts only the zones that have not lost power, because a restart resets the counters.
    fn gc_work(&self) -> GcWork {
        let survivors = self.servers.iter().filter(|server| server.host.0 % ZONES != ZONES - 1);
        let nodes: Vec<_> = survivors.filter_map(|server| server.node()).collect();
        GcWork {
            writer_jobs: nodes.iter().map(|node| node.counters.tombstone_gc_jobs.get()).sum(),
            removed_copies: nodes.iter().map(|node| node.counters.tombstones_reaped.get()).sum(),
        }
    }

    fn missing_gc(&self) -> Option<String> {
        let mut nodes = self.servers.iter().filter_map(|server| server.node());
        nodes.all(|node| node.counters.tombstones_reaped.get() == 0).then(|| "no tombstone was removed".to_owned())
    }
}
