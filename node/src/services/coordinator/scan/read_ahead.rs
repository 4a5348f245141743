//! Lets the scan of a sparse bucket list many partitions at once, instead of asking all replicas for each partition in turn.
//!
//! After a partition with few records, the scan lists the next 8, then 64, then 512. If a node cuts its answer short or the
//! listing fails, the page goes on with one partition at a time. A listing has one cursor for all partitions, so only whole
//! partitions are read ahead.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use starling_core::ids::NodeId;
use starling_core::token::Partition;
use starling_proto::peer::ListReply;
use starling_storage::store::scans::{ScanStep, Scanned};

/// Each node lists at most this many live keys.
pub(super) const MAX_KEYS_AHEAD: usize = 128;
/// Each listing covers up to this many times more partitions than the one before.
const GROWTH: usize = 8;

type Outlines = Vec<(NodeId, ListReply)>;

pub(super) struct ReadAhead {
    /// The last partition of the scan.
    last: Partition,
    /// The number of partitions in the next listing. None if the page reads ahead no more.
    width: Option<usize>,
    listed_up_to: Option<Partition>,
    /// The listed partitions that have records.
    outlines: BTreeMap<Partition, Outlines>,
}

impl ReadAhead {
    pub fn up_to(last: Partition) -> ReadAhead {
        ReadAhead { last, width: Some(1), listed_up_to: None, outlines: BTreeMap::new() }
    }

    /// The partitions to list before this step.
    pub fn wanted(&self, step: &ScanStep) -> Option<RangeInclusive<Partition>> {
        let width =
            self.width.filter(|width| *width >= GROWTH && step.from.is_empty() && !self.is_listed(step.partition))?;
        let end = (step.partition.0..=self.last.0).take(width).next_back().map(Partition)?;
        (end > step.partition).then_some(step.partition..=end)
    }

    /// Whether no replica has a record in this partition.
    pub fn is_empty(&self, partition: Partition) -> bool {
        self.is_listed(partition) && !self.outlines.contains_key(&partition)
    }

    /// The outlines of all records of the step's partition, if the step begins with that partition.
    pub fn outlines(&self, step: &ScanStep) -> Option<Outlines> {
        let is_known = step.from.is_empty() && self.is_listed(step.partition);
        is_known.then(|| self.outlines.get(&step.partition).cloned().unwrap_or_default())
    }

    /// Notes the result of a step that has asked the replicas itself.
    pub fn note_step(&mut self, step: &ScanStep, scanned: &Scanned) {
        if step.from.is_empty() && scanned.next.is_none() {
            self.note_density(1, scanned.records.len());
        }
    }

    pub fn fill(
        &mut self,
        partitions: RangeInclusive<Partition>,
        listed: Outlines,
        partition_of: impl Fn(&Bytes) -> Option<Partition>,
    ) {
        let most = listed.iter().map(|(_, reply)| reply.keys.len()).max().unwrap_or(0);
        self.outlines.clear();
        for (node, reply) in listed {
            let mut by_partition: BTreeMap<Partition, ListReply> = BTreeMap::new();
            for (key, outline) in reply.keys {
                let Some(partition) = partition_of(&key).filter(|_| !reply.more) else { return self.stop() };
                let of_partition = by_partition.entry(partition).or_insert(ListReply { keys: Vec::new(), more: false });
                of_partition.keys.push((key, outline));
            }
            by_partition.into_iter().for_each(|(at, reply)| self.outlines.entry(at).or_default().push((node, reply)));
        }
        self.listed_up_to = Some(*partitions.end());
        self.note_density(usize::from(partitions.end().0 - partitions.start().0) + 1, most);
    }

    pub fn stop(&mut self) {
        *self = ReadAhead { width: None, ..ReadAhead::up_to(self.last) };
    }

    /// The next listing should fill at most half of an answer.
    fn note_density(&mut self, partitions: usize, records: usize) {
        let fitting = partitions * MAX_KEYS_AHEAD / 2 / records.max(1);
        self.width = self.width.and(Some(fitting.min(partitions * GROWTH)));
    }

    /// A scan never goes back, so the first listed partition does not matter.
    pub fn is_listed(&self, partition: Partition) -> bool {
        Some(partition) <= self.listed_up_to
    }
}
