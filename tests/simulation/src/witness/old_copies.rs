//! Works out what an old copy of a disk has forgotten. The copy excuses nothing about other keys.

use std::collections::BTreeSet;

use starling_core::name::ObjectKey;

use super::{DiskMirror, Witness};
use crate::kernel::network::HostId;
use crate::kernel::time::{self, SimTime};

impl Witness {
    /// Runs just before `copy` replaces the node's disk. If all peers know of a later commit, none may work with the
    /// copy (R34), so it excuses nothing.
    pub(super) fn note_forgotten_keys(&mut self, host: HostId, copy: &DiskMirror, is_witnessed: bool) {
        self.strict.disk_rolled_back(host, copy, is_witnessed);
        if is_witnessed {
            return;
        }
        let (before, after) = (self.disks[host.0].clocks(), copy.clocks());
        let keys: BTreeSet<&ObjectKey> = before.keys().chain(after.keys()).collect();
        for key in keys.into_iter().filter(|key| before.get(key) != after.get(key)) {
            self.forgotten.entry(key.clone()).or_insert_with(time::now);
        }
    }

    /// Whether a disk had gone back to an earlier state of the key by that time.
    pub fn was_rolled_back(&self, key: &ObjectKey, by: SimTime) -> bool {
        self.forgotten.get(key).is_some_and(|at| *at <= by)
    }
}
