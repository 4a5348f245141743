//! Starts the consumers of the change feed, and compares their copies with the converged cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use starling_core::name::ObjectKey;

use super::{Simulation, lock};
use crate::kernel::host::Process;
use crate::kernel::network::NetworkHandle;
use crate::kernel::time;
use crate::names;
use crate::witness::Invariant;
use crate::workload::{self, Consumer, CopyState};

impl Simulation {
    /// Starts one consumer for each bucket in a client's process. A run with strict keys follows only those.
    pub(super) fn start_consumers(&mut self, process: &Process, network: &NetworkHandle) {
        let keys = if self.scenario.strict.is_some() { self.scenario.strict_keys() } else { &self.scenario.keys };
        for bucket in keys.iter().map(workload::bucket).collect::<BTreeSet<_>>() {
            let consumer = Consumer::new(bucket, Arc::clone(&self.scenario), network.clone(), self.transcript.clone());
            self.consumers.insert(bucket, consumer.copy.clone());
            process.spawn(consumer.run());
        }
    }

    /// Lets the consumers catch up, and checks their copies. While a node is away, some partitions may lack a majority.
    pub(super) fn check_consumers(&mut self) -> Option<String> {
        if self.consumers.is_empty() || (0..self.servers.len()).any(|index| self.is_away(index)) {
            return None;
        }
        self.consumers.values().for_each(|copy| copy.lock().must_finish = true);
        if let Some(failure) = self.wait_until_none(Simulation::unfinished_consumer) {
            return Some(failure);
        }
        for (bucket, copy) in &self.consumers {
            let mistakes = self.mistakes_of(bucket, &copy.lock());
            let mut witness = lock(&self.witness);
            witness.count_check(Invariant::FeedComplete);
            for mistake in mistakes {
                witness.report_violation(Invariant::FeedComplete, format!("the consumer of {bucket}: {mistake}"));
            }
        }
        None
    }

    fn unfinished_consumer(&self) -> Option<String> {
        let (bucket, _) = self.consumers.iter().find(|(_, copy)| !copy.lock().has_finished)?;
        Some(format!("the consumer of {bucket} does not catch up"))
    }

    fn mistakes_of(&self, bucket: &str, copy: &CopyState) -> Vec<String> {
        let keys = self.scenario.keys.iter().filter(|key| workload::bucket(key) == bucket);
        let mut mistakes: Vec<String> = keys.filter_map(|key| self.difference(key, copy)).collect();
        // An old copy of a disk has forgotten both writes and the bucket's feed.
        if !self.disk_losses.values().flatten().any(|loss| !loss.is_new) {
            mistakes.extend(copy.regressions.iter().cloned());
            mistakes.extend(copy.expiries.iter().filter(|_| !self.scenario.has_short_logs()).cloned());
        }
        mistakes
    }

    fn difference(&self, key: &ObjectKey, copy: &CopyState) -> Option<String> {
        let witness = lock(&self.witness);
        let (stored, copied) =
            (witness.live_values(key, &BTreeSet::new(), time::wall()), copy.values(key, time::wall()));
        let loses_data = self.scenario.faults.iter().any(|scheduled| scheduled.fault.loses_data());
        let is_excused = (loses_data && copy.is_from_scan(key) && !copied.is_subset(&stored))
            || witness.may_return(key)
            || witness.strict.excused.contains_key(key);
        (stored != copied && !is_excused)
            .then(|| format!("{} is {copied:?} in its copy, and {stored:?} in the cluster", names::key(key)))
    }
}
