//! This node's part of a [range read](starling_core::range), and of a scan of strict keys.

use std::ops::ControlFlow;

use bytes::Bytes;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::range::{Detail, Omit, RangeRecord, ReplicaPage, Span, SparsePage};
use starling_core::strict::{Ballot, Held};
use starling_core::token::Token;
use starling_core::tree::Fingerprint;
use starling_core::wall::WallTime;

use super::Store;
use super::scans::ScannedKeys;
use crate::engine::Space;
use crate::error::StoreError;
use crate::key_range::KeyRange;
use crate::{keys, outlines, record};

/// A page ends once its records have this size. A larger record is sent without its object.
const PAGE_BYTES: usize = 1 << 20;
/// These bytes are added to the size of each record, which bounds the number of tombstones in a page.
const RECORD_OVERHEAD: usize = 256;
/// The size that counts for a tombstone which is left out. So a page ends after about 8,000 of them.
const OMITTED_BYTES: usize = 128;
/// A scan asks the engine for this many records at once.
const SCANNED_AT_ONCE: usize = 256;

impl Store {
    /// The first records of a span within one group, until `limit` of them have a value at the time `now`. Blocks on the
    /// disk.
    ///
    /// # Errors
    /// [`StoreError`] if the store does not serve, or the first record is damaged.
    pub fn read_range(
        &self,
        group: &ObjectKey,
        span: &Span,
        limit: usize,
        detail: Detail,
        omit: Omit,
        now: WallTime,
    ) -> Result<SparsePage, StoreError> {
        let (bucket, partition) = (group.bucket(), self.serving_layout()?.partition_of(group));
        let start = keys::bucket_start(partition, bucket);
        let (space, start) = match detail {
            Detail::Object => (Space::Objects, start),
            Detail::Outline | Detail::Nothing => (Space::Trees, outlines::key_of(&start)),
        };
        let stored_key = |key: &[u8]| Bytes::from([start.as_slice(), key].concat());
        let stored = Span { from: stored_key(&span.from), until: stored_key(&span.until), direction: span.direction };
        let mut reader = PageReader::new(bucket, limit, detail, omit, now);
        let mut added = Ok(());
        let visited = self.shared.engine.visit(space, &stored, limit, &mut |key, encoded| {
            added = reader.add(&key[start.len()..], encoded);
            if added.is_err() || reader.page.sent.has_more { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        let PageReader { mut page, voted, .. } = reader;
        if let Err(damaged) = added.and(visited.map_err(StoreError::from)) {
            // This replica can still vouch for the earlier keys, which may be damaged on another replica.
            page.sent.records.front().ok_or(damaged)?;
            page.sent.has_more = true;
        }
        // A higher promise shows that a write may be half done, so the coordinator has to see that tombstone.
        if voted.into_iter().any(|(key, ballot)| self.last_prepared(partition, key) > ballot) {
            return self.read_range(group, span, limit, detail, Omit::Nothing, now);
        }
        for RangeRecord { key, held, .. } in &mut page.sent.records {
            if let Some(held) = held {
                held.prepared = self.last_prepared(partition, Token::of_parts(bucket, key));
            }
        }
        Ok(page)
    }

    /// Like [`Store::read_range`], for a scan. It omits no tombstones, and does not fill the cache. It leaves out the
    /// promises: they only let a read decide a half-done write early, and looking them up would slow the scan by a tenth.
    ///
    /// # Errors
    /// [`StoreError`] if the store does not serve, or a record is damaged.
    pub fn scan_with_votes(
        &self,
        ScannedKeys { partition, bucket, prefix, from }: ScannedKeys<'_>,
        limit: usize,
        detail: Detail,
        now: WallTime,
    ) -> Result<ReplicaPage, StoreError> {
        self.serving_layout()?;
        let start = keys::bucket_start(partition, bucket);
        let (space, start) = if detail != Detail::Object && bucket.properties().has_ranges() {
            (Space::Trees, outlines::key_of(&start))
        } else {
            (Space::Objects, start)
        };
        let stored_key = |key: &[u8]| [start.as_slice(), key].concat();
        let range = KeyRange::with_prefix(stored_key(prefix)).starting_at(stored_key(from));
        let mut reader = PageReader::new(bucket, limit, detail, Omit::Nothing, now);
        reader.page.sent.records.reserve(limit.min(PAGE_BYTES / RECORD_OVERHEAD));
        for entry in range.entries_in_pages(&*self.shared.engine, space, usize::MAX, limit.min(SCANNED_AT_ONCE)) {
            let (key, encoded) = entry?;
            reader.add(&key[start.len()..], &encoded)?;
            if reader.page.sent.has_more {
                break;
            }
        }
        Ok(reader.page.sent)
    }
}

struct PageReader<'a> {
    page: SparsePage,
    room: usize,
    bytes: usize,
    bucket: &'a BucketName,
    detail: Detail,
    omit: Omit,
    /// The strict tombstones that are left out because this node has voted for them.
    voted: Vec<(Token, Ballot)>,
    now: WallTime,
}

impl<'a> PageReader<'a> {
    fn new(bucket: &'a BucketName, room: usize, detail: Detail, omit: Omit, now: WallTime) -> PageReader<'a> {
        PageReader { page: SparsePage::default(), room, bytes: 0, bucket, detail, omit, voted: Vec::new(), now }
    }

    fn add(&mut self, key: &[u8], encoded: &[u8]) -> Result<(), StoreError> {
        // A page can end only at a record that it sends, ideally one that the other replicas send too. A client could
        // choose keys whose tombstones are all omitted, so at twice the usual size the next record is sent anyway.
        let is_last = self.bytes >= 2 * PAGE_BYTES;
        if !is_last && self.omit != Omit::Nothing && self.leave_out(key, encoded) {
            return Ok(());
        }
        let has_values = self.detail == Detail::Object && encoded.len() <= PAGE_BYTES;
        let record = match has_values {
            true => record::read(&Bytes::copy_from_slice(encoded))?,
            false => record::read_without_values(encoded)?,
        };
        let (object, vote) = (record.object, record.options.vote);
        self.room = self.room.saturating_sub(usize::from(object.may_be_present(self.now)));
        self.bytes += key.len() + encoded.len() + RECORD_OVERHEAD;
        self.page.sent.has_more = self.room == 0 || self.bytes >= PAGE_BYTES;
        let held = || Held { ballot: Ballot::of(&object), object: None, vote, prepared: Ballot::default() };
        self.page.sent.records.push_back(RangeRecord {
            key: Bytes::copy_from_slice(key),
            fingerprint: Fingerprint::of(object.clock()),
            held: self.bucket.properties().uses_paxos().then(held),
            object: (has_values || self.detail == Detail::Outline).then_some(object),
        });
        Ok(())
    }

    /// Returns whether the record is a tombstone that is left out.
    fn leave_out(&mut self, key: &[u8], encoded: &[u8]) -> bool {
        let Some((tombstone, vote)) = record::skim_tombstone(encoded) else { return false };
        let Some(token) = self.omit.check(tombstone, vote, || Token::of_parts(self.bucket, key)) else { return false };
        let chosen = matches!(self.omit, Omit::ChosenTombstones { .. }).then_some(tombstone.ballot);
        self.voted.extend(chosen.map(|ballot| (token, ballot)));
        self.page.omit(token, chosen);
        self.bytes += OMITTED_BYTES;
        true
    }
}
