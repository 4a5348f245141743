//! Recognizing old copies of data directories (R3): every node remembers the last start of each directory that it has
//! met.

use starling_core::dot_generator::TrustedCounters;
use starling_core::ids::{DirectoryId, Run, RunVerdict};
use starling_core::report::Refusal;

use super::Store;
use crate::engine::Batch;
use crate::error::StoreError;
use crate::meta;
use crate::shared::lock;

impl Store {
    /// Checks the run in a peer's handshake against the last known run. A newer run is durable when this returns,
    /// because the peer relies on the verdict as it would on a Paxos vote. A failed or retired store may have forgotten
    /// runs, so it does not judge (R13).
    ///
    /// # Errors
    /// [`StoreError::Unknown`] if the run could not be stored, [`StoreError::Refused`] if the store does not serve. After
    /// [`Refusal::DiskFull`], a newer run is kept in memory ([`Store::last_run_of`]), and stored before any other change.
    pub fn judge_run(&self, run: &Run) -> Result<RunVerdict, StoreError> {
        self.check_health()?;
        let _one_at_a_time = lock(&self.shared.judging_run);
        // The runs are not locked during the write, so `last_run_of` does not wait for the disk.
        let runs = || lock(&self.shared.peer_runs);
        let known = self.last_run_of(run.directory);
        if runs().forked.contains(&run.directory) && known.as_ref() != Some(run) {
            return Ok(RunVerdict::OldCopy);
        }
        let verdict = run.judge(known.as_ref());
        let is_fork = verdict == RunVerdict::OldCopy && known.is_some_and(|known| run.has_forked_from(&known));
        let is_unrecorded = verdict == RunVerdict::Known && runs().unrecorded.contains(&run.directory);
        if verdict == RunVerdict::Newer || is_unrecorded {
            self.record_run(run)?;
        } else if is_fork {
            let mut batch = Batch::default();
            meta::write_forked(&mut batch, run.directory);
            self.shared.commit_alone(batch)?;
            runs().forked.insert(run.directory);
        }
        Ok(verdict)
    }

    fn record_run(&self, run: &Run) -> Result<(), StoreError> {
        let mut batch = Batch::default();
        meta::write_peer_run(&mut batch, run);
        let recorded = self.shared.commit_alone(batch);
        let mut runs = lock(&self.shared.peer_runs);
        match recorded {
            Ok(()) => runs.unrecorded.remove(&run.directory),
            Err(StoreError::Refused(Refusal::DiskFull)) => runs.unrecorded.insert(run.directory),
            Err(_) => return recorded,
        };
        runs.last.insert(run.directory, *run);
        recorded
    }

    /// Whether the last known run of a directory is only in memory.
    pub fn has_unrecorded_run(&self, directory: DirectoryId) -> bool {
        lock(&self.shared.peer_runs).unrecorded.contains(&directory)
    }

    /// The last known run of a directory.
    pub fn last_run_of(&self, directory: DirectoryId) -> Option<Run> {
        lock(&self.shared.peer_runs).last.get(&directory).copied()
    }

    /// From now on this node continues the counters of its earlier runs, back to the last unclean stop or unconfirmed run. The
    /// caller makes sure that a majority of peers has recorded the current run, and that the same processes have met the
    /// previous run.
    pub fn trust_counters(&self) {
        *lock(&self.shared.trusted) = TrustedCounters::Since(self.shared.run.clean_since);
    }
}
