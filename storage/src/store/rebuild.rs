//! Rebuilding a lost disk ([`starling_core::rebuild`]): which directory replaces this one, and which partitions a
//! replacement has not yet compared with all other primaries (R3, R8).

use std::collections::{BTreeMap, BTreeSet};

use starling_core::ids::{DirectoryId, NodeId};
use starling_core::rebuild::Rebuild;
use starling_core::report::Refusal;
use starling_core::ring::{LogDecree, LogEntry, Ring};
use starling_core::token::Partition;

use super::Store;
use crate::directory::Identity;
use crate::error::StoreError;
use crate::meta;
use crate::shared::lock;

impl Store {
    /// Makes this directory the new directory of the member `node`. The directory must not belong to a cluster yet, and
    /// has to be opened again afterwards. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if the directory belongs to a cluster, or if the change could not be made durable.
    pub fn replace_directory_of(&self, node: NodeId) -> Result<(), StoreError> {
        let _one_at_a_time = lock(&self.shared.meta_change);
        self.check_health()?;
        if self.ring().is_some() {
            return Err(StoreError::Refused(Refusal::NotAMember));
        }
        let format = meta::read_store_format(&*self.shared.engine)?;
        self.write_meta(|batch| meta::write_identity(batch, format, &Identity { node, ..self.identity().clone() }))
    }

    /// The id of the directory that will replace this directory. The first call generates the id, and later calls
    /// return the same id. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if it could not be made durable.
    pub fn replacement(&self) -> Result<DirectoryId, StoreError> {
        if let Some(drawn) = self.drawn_replacement()? {
            return Ok(drawn);
        }
        let drawn = DirectoryId(rand::random());
        self.write_meta(|batch| meta::write_successor(batch, drawn))?;
        Ok(drawn)
    }

    /// The id that [`Store::replacement`] has generated, if it was called before. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError::Damaged`].
    pub fn drawn_replacement(&self) -> Result<Option<DirectoryId>, StoreError> {
        Ok(meta::read_successor(&*self.shared.engine)?)
    }

    /// Notes the partitions that this directory's successor must not take over. Replaces the partitions that were noted
    /// before. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if that could not be made durable.
    pub fn leave_out(&self, partitions: &BTreeSet<Partition>) -> Result<(), StoreError> {
        self.write_meta(|batch| meta::write_left_out(batch, partitions))
    }

    /// Notes the layout log with which this directory's successor begins, provided that the log registers the
    /// successor. This is how copies of all members continue as a new cluster ([`starling_core::restoration`]). The
    /// successor gets all partitions, because their data may exist on no other node. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if that could not be made durable.
    pub fn note_restored_log(&self, log: &[LogEntry]) -> Result<(), StoreError> {
        self.write_meta(|batch| {
            meta::write_restored_log(batch, log);
            meta::write_left_out(batch, &BTreeSet::new());
        })
    }

    /// What [`Store::note_restored_log`] has noted last. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError::Damaged`].
    pub fn restored_log(&self) -> Result<Option<Vec<LogEntry>>, StoreError> {
        Ok(meta::read_restored_log(&*self.shared.engine)?)
    }

    /// Whether this node may lack acknowledged writes of a partition, because its disk was replaced.
    pub fn is_rebuilding(&self, partition: Partition) -> bool {
        lock(&self.shared.rebuild).is_rebuilding(partition)
    }

    /// The number of partitions that are being rebuilt.
    pub fn rebuilding_count(&self) -> usize {
        lock(&self.shared.rebuild).partitions().count()
    }

    /// The partitions that are being rebuilt, each with the primaries that it still has to be compared with.
    pub fn left_to_compare(&self) -> BTreeMap<Partition, BTreeSet<NodeId>> {
        let Some(ring) = self.ring() else { return BTreeMap::new() };
        lock(&self.shared.rebuild).left(&ring, self.identity().node)
    }

    /// Notes that a partition was compared with a peer. Everything that the peer had must be durable here already.
    /// Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if that could not be made durable.
    pub fn note_compared(&self, partition: Partition, peer: NodeId) -> Result<(), StoreError> {
        self.change_rebuild(|rebuild| rebuild.note(partition, peer))
    }

    /// Ends the rebuild of partitions that need no further comparison under the current ring, for example because the
    /// last missing peer was declared dead. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if that could not be made durable.
    pub fn end_finished_rebuilds(&self) -> Result<(), StoreError> {
        self.change_rebuild(|_| {})
    }

    fn change_rebuild(&self, change: impl FnOnce(&mut Rebuild)) -> Result<(), StoreError> {
        let _one_at_a_time = lock(&self.shared.meta_change);
        self.check_health()?;
        let Some(ring) = self.ring() else { return Ok(()) };
        // Reads need this lock, so it is not held while the disk is written.
        let before = lock(&self.shared.rebuild).clone();
        let mut after = before.clone();
        change(&mut after);
        after.take_complete(&ring, self.identity().node);
        let changed: Vec<Partition> =
            before.partitions().filter(|at| before.compared(*at) != after.compared(*at)).collect();
        if !changed.is_empty() {
            self.write_meta(|batch| {
                changed.iter().for_each(|at| meta::write_rebuild(batch, *at, after.compared(*at)))
            })?;
            *lock(&self.shared.rebuild) = after;
            self.review_losses(&ring, |_| {})?;
        }
        Ok(())
    }
}

/// The rebuild that a directory begins with: empty, unless the log says that it replaces another directory.
pub(crate) fn rebuild_after(own: &Identity, log: &[LogEntry], ring: &Ring) -> Rebuild {
    let is_replacement = |entry: &LogEntry| matches!(&entry.decree, LogDecree::Register { directory, .. } if *directory == own.directory);
    if log.iter().any(is_replacement) { Rebuild::begin(ring, own.node) } else { Rebuild::default() }
}
