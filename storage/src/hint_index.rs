//! The index of hints: which copies this node keeps for each primary. It changes in the same batch as the records.
//!
//! ```text
//! key    target's node id | key of the record (`keys.rs`)
//! value  2 | moved (0 or 1) | bytes of the object's values (u64, big-endian)
//! ```
//!
//! A hint is *moved* if the copy is here only because a ring change has moved its key to other primaries.

use std::collections::BTreeMap;
use std::time::Instant;

use bytes::Bytes;
use starling_core::ids::NodeId;
use starling_core::replica::Finished;

use crate::engine::{Batch, Engine, EngineError, Space};
use crate::key_range::KeyRange;
use crate::keys::{self, RecordKey};

const FORMAT: u8 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct HintEntry {
    pub has_moved: bool,
    /// The size of the object's values.
    pub bytes: u64,
}

impl HintEntry {
    pub fn encode(self) -> Bytes {
        [&[FORMAT, u8::from(self.has_moved)][..], &self.bytes.to_be_bytes()].concat().into()
    }

    /// None if this build does not know the format.
    pub fn decode(entry: &[u8]) -> Option<HintEntry> {
        match entry {
            [FORMAT, has_moved @ (0 | 1), bytes @ ..] => {
                Some(HintEntry { has_moved: *has_moved == 1, bytes: u64::from_be_bytes(bytes.try_into().ok()?) })
            }
            _ => None,
        }
    }
}

/// The hints that this node keeps for one primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HintBacklog {
    pub count: u64,
    /// The total size of the objects' values.
    pub bytes: u64,
    /// An upper bound on the number of moved hints. No write quorum has counted a moved hint, so moved hints do not
    /// count towards the limit of hints.
    pub moved: u64,
    /// Since when this process has continuously held hints for this primary.
    pub since: Instant,
}

impl HintBacklog {
    fn empty() -> HintBacklog {
        HintBacklog { count: 0, bytes: 0, moved: 0, since: Instant::now() }
    }

    fn apply(&mut self, change: HintsChange) {
        self.count = self.count.saturating_add_signed(change.count);
        self.bytes = self.bytes.saturating_add_signed(change.bytes);
        self.moved = self.moved.saturating_add_signed(change.moved).min(self.count);
    }
}

/// How a batch changes the hints for one primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct HintsChange {
    count: i64,
    bytes: i64,
    moved: i64,
}

/// The hints that this node keeps, by target.
#[derive(Debug, Clone, Default)]
pub(crate) struct HintBacklogs(pub BTreeMap<NodeId, HintBacklog>);

impl HintBacklogs {
    pub fn read(engine: &dyn Engine) -> Result<HintBacklogs, EngineError> {
        let mut backlogs = HintBacklogs::default();
        for entry in KeyRange::all().entries(engine, Space::Hints) {
            let (key, value) = entry?;
            let Some((target, _record)) = keys::split_hint(&key) else { continue };
            let HintEntry { has_moved, bytes } = HintEntry::decode(&value).unwrap_or_default();
            backlogs.apply(target, HintsChange { count: 1, bytes: signed(bytes), moved: i64::from(has_moved) });
        }
        Ok(backlogs)
    }

    pub fn apply_all(&mut self, changes: &BTreeMap<NodeId, HintsChange>) {
        changes.iter().for_each(|(target, change)| self.apply(*target, *change));
        self.0.retain(|_, backlog| backlog.count > 0);
    }

    fn apply(&mut self, target: NodeId, change: HintsChange) {
        self.0.entry(target).or_insert_with(HintBacklog::empty).apply(change);
    }
}

/// Brings the index up to date with a changed record, and adds the difference to `hints`.
pub(crate) fn update(batch: &mut Batch, hints: &mut BTreeMap<NodeId, HintsChange>, key: &RecordKey, change: &Finished) {
    let Finished { before, after, moved_to, .. } = change;
    for target in &after.hints_for {
        let is_new = !before.hints_for.contains(target);
        let has_moved = moved_to.contains(target);
        if is_new || after.value_bytes != before.value_bytes {
            let entry = HintEntry { has_moved, bytes: after.value_bytes };
            batch.put(Space::Hints, key.hint_for(*target), entry.encode());
        }
        let change = hints.entry(*target).or_default();
        change.count += i64::from(is_new);
        change.bytes += signed(after.value_bytes) - if is_new { 0 } else { signed(before.value_bytes) };
    }
    for target in before.hints_for.difference(&after.hints_for) {
        batch.delete(Space::Hints, key.hint_for(*target));
        let change = hints.entry(*target).or_default();
        change.count -= 1;
        change.bytes -= signed(before.value_bytes);
    }
    for target in moved_to {
        hints.entry(*target).or_default().moved += 1;
    }
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}
