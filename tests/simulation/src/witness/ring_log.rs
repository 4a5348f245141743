//! The layout log, and how much of it each node has synced.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use starling_core::ids::{DirectoryId, NodeId};
use starling_core::layout::LayoutVersion;
use starling_core::name::ObjectKey;
use starling_core::ring::{Epoch, LogDecree, LogEntry, Ring};
use starling_storage::{Batch, Space, inspect};

use crate::kernel::network::HostId;
use crate::kernel::time::{self, SimTime};

/// What the witness does when a node has synced an entry.
pub enum RingEvent {
    /// The node now writes to this new layout too. Its current copies must reach the new primaries.
    LayoutBegun(LayoutVersion),
    /// The node now knows that a member has a new directory. The node's current copies must reach this directory.
    DirectoryRegistered(DirectoryId),
    /// The first node has switched its reads to a new layout.
    ReadsSwitched {
        before: Arc<Ring>,
        after: Arc<Ring>,
    },
    Other,
}

#[derive(Clone)]
pub struct RingLog {
    entries: BTreeMap<Epoch, LogEntry>,
    rings: BTreeMap<Epoch, Arc<Ring>>,
    /// Each ring, with the time at which the first node synced it.
    adopted: Vec<(SimTime, Arc<Ring>)>,
    /// The epoch of each node; 0 before the node belongs to the cluster.
    epochs: Vec<Epoch>,
}

impl RingLog {
    pub fn new(nodes: usize) -> RingLog {
        RingLog { entries: BTreeMap::new(), rings: BTreeMap::new(), adopted: Vec::new(), epochs: vec![Epoch(0); nodes] }
    }

    pub fn newest(&self) -> Option<&Arc<Ring>> {
        self.rings.values().next_back()
    }

    /// The lowest epoch of any node in the cluster.
    pub fn lowest_epoch(&self) -> Epoch {
        self.epochs.iter().copied().filter(|epoch| *epoch > Epoch(0)).min().unwrap_or(Epoch(1))
    }

    pub fn rings_since(&self, epoch: Epoch) -> impl Iterator<Item = &Arc<Ring>> {
        self.rings.range(epoch..).map(|(_, ring)| ring)
    }

    /// The rings that were the newest at some time in these nanoseconds of the run.
    pub fn rings_during(&self, during: &RangeInclusive<u64>) -> Vec<&Arc<Ring>> {
        let adopted_by = |time: u64| self.adopted.partition_point(|(at, _)| at.0 <= time);
        let range = adopted_by(*during.start()).saturating_sub(1)..adopted_by(*during.end());
        self.adopted[range].iter().map(|(_, ring)| ring).collect()
    }

    /// The ring that a host has synced last.
    pub fn ring_of(&self, host: HostId) -> Option<&Arc<Ring>> {
        self.rings.get(&self.epochs[host.0])
    }

    /// The ring of the given epoch, or else the host's current ring.
    pub fn ring_at(&self, epoch: Option<Epoch>, host: HostId) -> Option<&Arc<Ring>> {
        epoch.map_or_else(|| self.ring_of(host), |epoch| self.rings.get(&epoch))
    }

    pub fn has_been_primary(&self, node: NodeId, key: &ObjectKey) -> bool {
        self.rings.values().any(|ring| ring.primaries(key).contains(node))
    }

    pub fn has_always_been_primary(&self, node: NodeId, key: &ObjectKey) -> bool {
        self.rings.values().all(|ring| ring.primaries(key).contains(node))
    }

    /// The smallest number of primaries that the key has had.
    pub fn min_primaries(&self, key: &ObjectKey) -> usize {
        let counts = self.rings.values().filter_map(|ring| ring.primaries(key).written().iter().map(Vec::len).min());
        counts.min().unwrap_or_default()
    }

    /// Records that the disk of a host was replaced by a disk with a shorter layout log, or with no log.
    pub fn roll_back(&mut self, host: HostId, epoch: Epoch) {
        self.epochs[host.0] = epoch;
    }

    /// Records that all nodes have gone back to an earlier log. Past requests keep the rings of their time.
    pub fn return_to(&mut self, earlier: RingLog) {
        self.adopted.extend(earlier.newest().map(|ring| (time::now(), Arc::clone(ring))));
        *self = RingLog { adopted: std::mem::take(&mut self.adopted), ..earlier };
    }

    /// Reads the entries in a synced batch. An error means that the entry contradicts the log of other nodes.
    pub fn batch_synced(&mut self, host: HostId, batch: &Batch) -> Vec<Result<RingEvent, String>> {
        let meta = batch.changes().iter().filter(|change| change.space == Space::Meta);
        let entries = meta.filter_map(|change| {
            let value = change.value.as_ref()?;
            inspect::log_entry(&change.key, value).expect("nodes write valid entries")
        });
        entries.collect::<Vec<LogEntry>>().into_iter().map(|entry| self.entry_synced(host, entry)).collect()
    }

    fn entry_synced(&mut self, host: HostId, entry: LogEntry) -> Result<RingEvent, String> {
        let epoch = entry.epoch;
        self.epochs[host.0] = epoch;
        match self.entries.get(&epoch) {
            Some(known) if *known == entry => return Ok(event_of(&entry.decree)),
            Some(_) => return Err(format!("its decree of epoch {epoch} differs from that of other nodes")),
            None => {}
        }
        let before = self.rings.get(&Epoch(epoch.0 - 1));
        let after = match (before, &entry.decree) {
            (None, LogDecree::Begin { layout, .. }) => Ring::first(layout.clone()),
            (Some(before), _) => before.after(&entry),
            (None, _) => return Err(format!("no node has synced an entry before epoch {epoch}")),
        };
        let after = Arc::new(after.map_err(|error| error.to_string())?);
        let event = match (before, &entry.decree) {
            (Some(before), LogDecree::Switch(_)) => {
                RingEvent::ReadsSwitched { before: Arc::clone(before), after: Arc::clone(&after) }
            }
            (_, decree) => event_of(decree),
        };
        self.adopted.push((time::now(), Arc::clone(&after)));
        self.rings.insert(epoch, after);
        self.entries.insert(epoch, entry);
        Ok(event)
    }
}

fn event_of(decree: &LogDecree) -> RingEvent {
    match decree {
        LogDecree::Begin { layout, .. } | LogDecree::Force { layout, .. } => RingEvent::LayoutBegun(layout.version()),
        LogDecree::Register { directory, .. } => RingEvent::DirectoryRegistered(*directory),
        _ => RingEvent::Other,
    }
}
