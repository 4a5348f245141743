//! Where a consumer is in the logs of all members. No node keeps any state that a cursor needs.
//!
//! A cursor is encoded as a version byte, its body, and the low 32 bits of XXH3-64 over both, little-endian. In
//! version 2, the body ends with the watermarks. A cursor without watermarks has version 1.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{LogGap, LogPosition, Selection};
use crate::codec;
use crate::fault::{self, Fault};
use crate::ids::{ClusterId, DirectoryId};
use crate::ring::{Epoch, Phase, Ring};
use crate::rollback::{Watermark, WatermarkCheck};
use crate::token::Partition;

/// The longest encoded cursor. It has room for a key and for more than 500 members.
pub const MAX_CURSOR_BYTES: usize = 40 << 10;
const WITHOUT_WATERMARKS: u8 = 1;
const VERSION: u8 = 2;
/// Every ring is later than this epoch.
const BEFORE_ALL_RINGS: Epoch = Epoch(0);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    cluster: ClusterId,
    /// A hash of the [`Selection`].
    selection: u64,
    /// The newest ring that the cursor has seen.
    epoch: Epoch,
    logs: BTreeMap<DirectoryId, Reader>,
    /// The cursor begins again with a scan once the ring has settled in a later epoch than this.
    rescan_after: Option<Epoch>,
    /// The partition and the key at which the scan continues. None while the cursor follows the logs.
    pub scan: Option<(Partition, Bytes)>,
    /// The id of the serving node's cache of delivered clocks. Losing that cache only causes duplicates.
    pub session: u64,
    /// How far the members had come when the consumer got its last page (R35).
    #[serde(skip)]
    watermarks: Vec<Watermark>,
}

/// The cursor's place in one log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Reader {
    /// None if the reader begins at the end of the log, as soon as the member answers.
    position: Option<LogPosition>,
    /// Other nodes have copied changes that only this log names, up to this position.
    needed: LogPosition,
}

/// Why a cursor was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidCursor {
    #[error(
        "this is not a cursor of a feed, or it is damaged: use `now`, `start`, or a whole cursor that the feed has returned"
    )]
    Damaged,
    #[error("the cursor has version {0}, which this build does not know: upgrade the node")]
    UnknownVersion(u8),
    #[error("the cursor comes from another cluster: watch from `start`")]
    OtherCluster,
    #[error(
        "the cursor belongs to another bucket, prefix or range of partitions: use the same ones, or watch from `start`"
    )]
    OtherSelection,
}

impl Cursor {
    /// A cursor at the ends of the logs of the members that have answered.
    ///
    /// The log of any other member is later read from its end. Writes in the skipped part reach the other primaries, which
    /// log them. But a bulk copy could spread these writes without a trace, so such a cursor scans after the next ring change.
    pub fn at_ends(ring: &Ring, selection: &Selection, ends: &BTreeMap<DirectoryId, LogPosition>) -> Cursor {
        let reader = |directory| Reader { position: ends.get(&directory).copied(), needed: LogPosition::START };
        let logs: BTreeMap<DirectoryId, Reader> = ring.directories().map(|of| (of, reader(of))).collect();
        Cursor {
            cluster: ring.origin(),
            selection: hash(selection),
            epoch: ring.epoch(),
            rescan_after: logs.values().any(|reader| reader.position.is_none()).then_some(ring.epoch()),
            logs,
            scan: None,
            session: 0,
            watermarks: Vec::new(),
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = match self.has_watermarks() {
            true => codec::encode(&(VERSION, self, &self.watermarks)),
            false => codec::encode(&(WITHOUT_WATERMARKS, self)),
        };
        bytes.extend(checksum(&bytes));
        bytes
    }

    /// # Errors
    /// [`InvalidCursor`] unless the bytes are a cursor of this cluster and this selection.
    pub fn decode(bytes: &[u8], ring: &Ring, selection: &Selection) -> Result<Cursor, InvalidCursor> {
        let checked = bytes.split_last_chunk().filter(|(versioned, sum)| checksum(versioned) == **sum);
        let cursor: Cursor = match checked.and_then(|(versioned, _)| versioned.split_first()) {
            Some((&VERSION, body)) => {
                let (cursor, watermarks) =
                    codec::decode(body, MAX_CURSOR_BYTES, "a cursor").map_err(|_| InvalidCursor::Damaged)?;
                Cursor { watermarks, ..cursor }
            }
            Some((&WITHOUT_WATERMARKS, body)) => {
                codec::decode(body, MAX_CURSOR_BYTES, "a cursor").map_err(|_| InvalidCursor::Damaged)?
            }
            Some((&other, _)) => return Err(InvalidCursor::UnknownVersion(other)),
            None => return Err(InvalidCursor::Damaged),
        };
        if cursor.cluster != ring.origin() {
            return Err(InvalidCursor::OtherCluster);
        }
        if cursor.selection != hash(selection) {
            return Err(InvalidCursor::OtherSelection);
        }
        Ok(cursor)
    }

    /// Whether the bucket has got another sibling mode since the last ring that the cursor has adopted. That changes what
    /// readers see of keys with siblings, and no log names these keys. So the consumer has to begin again with a scan.
    pub fn predates_mode(&self, ring: &Ring, selection: &Selection) -> bool {
        ring.mode_since(&selection.bucket) > Some(self.epoch) && !fault::is_on(Fault::FeedIgnoresMode)
    }

    /// Takes note of the members of a ring. The log of a new member is read from its start. Returns false, and changes
    /// nothing, if the cursor has seen a newer ring.
    #[must_use]
    pub fn adopt(&mut self, ring: &Ring) -> bool {
        if ring.epoch() < self.epoch {
            return false;
        }
        self.epoch = ring.epoch();
        let members: BTreeSet<DirectoryId> = ring.directories().collect();
        for directory in &members {
            self.reader(*directory);
        }
        let is_lost = |(directory, reader): (&DirectoryId, &Reader)| {
            !members.contains(directory) && reader.position.unwrap_or_default() < reader.needed
        };
        if self.logs.iter().any(is_lost) && !fault::is_on(Fault::FeedForgetsDeparted) {
            self.rescan_after = Some(BEFORE_ALL_RINGS);
        }
        true
    }

    /// Whether the logs may lack changes, so that the consumer has to begin again with a scan (R19). The scan waits until
    /// the ring has settled, because only then do reads use the nodes that have the copies.
    pub fn needs_rescan(&self, ring: &Ring) -> bool {
        ring.phase() == Phase::Settled && self.rescan_after.is_some_and(|epoch| epoch < ring.epoch())
    }

    pub fn has_watermarks(&self) -> bool {
        !self.watermarks.is_empty()
    }

    pub fn watermark(&self, directory: DirectoryId) -> Option<Watermark> {
        self.watermarks.iter().find(|seen| seen.run.directory == directory).copied()
    }

    /// Takes the members' answers about the cursor's watermarks (R35).
    ///
    /// # Errors
    /// [`LogGap::RolledBack`] if a member has lost its watermark, or if no member is left that could tell.
    pub fn renew_watermarks(&mut self, ring: &Ring, checks: &[WatermarkCheck]) -> Result<(), LogGap> {
        let (members, had_watermarks) = (BTreeSet::from_iter(ring.directories()), self.has_watermarks());
        self.watermarks.retain(|seen| members.contains(&seen.run.directory));
        let is_lost = checks.contains(&WatermarkCheck::Lost) || (had_watermarks && !self.has_watermarks());
        if is_lost && !fault::is_on(Fault::IgnoreRunOfPosition) {
            return Err(LogGap::RolledBack);
        }
        for check in checks {
            if let WatermarkCheck::Kept(Some(present)) = check {
                self.watermarks.retain(|seen| seen.run.directory != present.run.directory);
                self.watermarks.push(*present);
            }
        }
        self.watermarks.sort_by_key(|seen| seen.run.directory);
        Ok(())
    }

    /// Where the log of a member is read next. None if the cursor needs the end of that log first.
    pub fn position(&self, directory: DirectoryId) -> Option<LogPosition> {
        self.logs.get(&directory)?.position
    }

    /// Whether two cursors have the same watermarks, so that one check serves both.
    pub fn shares_watermarks_with(&self, other: &Cursor) -> bool {
        self.watermarks == other.watermarks
    }

    pub fn move_to(&mut self, directory: DirectoryId, position: LogPosition) {
        self.reader(directory).position = Some(position);
    }

    /// Handles a log that cannot be read from the cursor's position.
    ///
    /// # Errors
    /// The cursor has expired.
    pub fn note_gap(&mut self, directory: DirectoryId, gap: LogGap) -> Result<(), LogGap> {
        // A new directory was salvaged from another one, or has taken writes before it knew of the feed.
        let is_new = self.position(directory) == Some(LogPosition::START);
        if is_new && gap == LogGap::NotLogged {
            self.rescan_after = Some(BEFORE_ALL_RINGS);
        } else if !fault::is_on(Fault::FeedSkipsTrimmed) {
            return Err(gap);
        }
        self.reader(directory).position = None;
        Ok(())
    }

    pub(super) fn note_copy(&mut self, source: DirectoryId, up_to: LogPosition) {
        let reader = self.reader(source);
        reader.needed = reader.needed.max(up_to);
    }

    /// Forgets the directories that have left the ring, if the logs of all members were read to their ends. Until then, a log
    /// may still name one of these directories as the source of a copy.
    pub(super) fn forget_departed(&mut self, ring: &Ring, read_to_end: &BTreeSet<DirectoryId>) {
        if self.adopt(ring) && ring.directories().all(|directory| read_to_end.contains(&directory)) {
            self.logs.retain(|directory, _| read_to_end.contains(directory));
        }
    }

    fn reader(&mut self, directory: DirectoryId) -> &mut Reader {
        self.logs.entry(directory).or_insert(Reader { position: Some(LogPosition::START), needed: LogPosition::START })
    }
}

fn hash(selection: &Selection) -> u64 {
    xxh3_64(&codec::encode(selection))
}

fn checksum(bytes: &[u8]) -> [u8; 4] {
    let [a, b, c, d, ..] = xxh3_64(bytes).to_le_bytes();
    [a, b, c, d]
}
