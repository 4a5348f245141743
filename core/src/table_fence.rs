//! Each node's copy of the tables' definitions, and the fence that keeps requests out of deleted tables.
//!
//! One strict key for each name decides all changes of a table. Each node keeps a [`TableCopy`] of that key in its
//! [catalog](crate::index::Catalog), and requests use the copy. A copy can be stale, so the replicas enforce deletions:
//!
//! 1. A deletion marks the table as [`Fence::Closed`]. A replica that has stored the mark refuses the table's items (R58).
//! 2. The *barrier* waits until a majority of each partition's primaries has stored the mark, and has obtained a
//!    decision for each intent in the table. From then on, no request reaches the table, and no transaction on it
//!    commits (R59).
//! 3. The name is freed, and the table becomes [`Fence::Purged`]. Each replica deletes its own records.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::fault::{self, Fault};
use crate::wall::WallTime;

/// The entries of all tables form this group of the bucket `$tables`.
pub const CATALOG_GROUP: &str = "tables";

/// The most names in the catalog, including the names of the tables that were deleted within the last day.
pub const MAX_TABLE_NAMES: usize = 100_000;
/// How long the barrier waits for a silent member. A node that has stalled for half as long notices its stall (R60).
pub const BARRIER_WAIT: Duration = Duration::from_secs(1);
/// An empty entry stays for this long, so that no delayed copy of an older entry replaces it.
const KEEP_EMPTY: Duration = Duration::from_secs(24 * 60 * 60);

/// One node's copy of the entry for a table name. The copy with the higher revision is newer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableCopy {
    /// At least the time of the last change, in milliseconds since the Unix epoch.
    pub revision: u64,
    /// The id of the table that has the name, unless that table is being deleted.
    pub live: Option<u64>,
    pub closed: Option<u64>,
    pub purged: Vec<u64>,
    /// The encoded entry, which `starling_dynamodb` defines.
    pub entry: Bytes,
}

/// What a replica does with the items of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fence {
    Open,
    /// The replica refuses reads and proposals. It still copies the records, because the barrier has to find their
    /// intents.
    Closed,
    /// The replica refuses reads and proposals, deletes its records, and discards the records that it receives.
    Purged,
}

impl TableCopy {
    /// The ids of the deleted tables.
    pub fn fenced(&self) -> impl Iterator<Item = u64> {
        self.closed.into_iter().chain(self.purged.iter().copied())
    }

    pub fn is_empty(&self) -> bool {
        self.live.is_none() && self.fenced().next().is_none()
    }

    /// Whether nodes forget this entry.
    pub fn is_obsolete(&self, now: WallTime) -> bool {
        self.is_empty() && WallTime(self.revision) < now.before(KEEP_EMPTY)
    }

    /// The fence for a stored key, a group or a prefix. Each of these begins with the table's [`key_prefix`].
    pub fn fence_of(&self, key: &[u8]) -> Fence {
        if self.fenced().next().is_none() || fault::is_on(Fault::IgnoreTableFence) {
            return Fence::Open;
        }
        match table_id_in(key) {
            Some(id) if self.closed == Some(id) => Fence::Closed,
            Some(id) if self.purged.contains(&id) => Fence::Purged,
            Some(_) | None => Fence::Open,
        }
    }
}

/// The start of the stored keys of a table's items.
pub fn key_prefix(id: u64) -> Bytes {
    format!("%%{id:016x}").into()
}

fn table_id_in(key: &[u8]) -> Option<u64> {
    let digits = key.strip_prefix(b"%%")?.get(..16)?;
    u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(closed: Option<u64>, purged: &[u64]) -> TableCopy {
        TableCopy { revision: 1000, live: None, closed, purged: purged.to_vec(), entry: Bytes::new() }
    }

    #[test]
    fn the_fence_covers_only_the_keys_of_deleted_tables() {
        let fence_of = |id| copy(Some(7), &[u64::MAX]).fence_of(&[&key_prefix(id)[..], b"ann/"].concat());
        assert_eq!([7, u64::MAX, 8].map(fence_of), [Fence::Closed, Fence::Purged, Fence::Open]);
    }

    #[test]
    fn only_an_empty_entry_is_forgotten_and_only_after_a_day() {
        let next_day = WallTime(1000).after(KEEP_EMPTY);
        assert!(!copy(None, &[]).is_obsolete(next_day));
        assert!(copy(None, &[]).is_obsolete(WallTime(next_day.0 + 1)));
        assert!(!copy(None, &[7]).is_obsolete(next_day.after(KEEP_EMPTY)));
    }
}
