//! This node's part of a [range read](starling_core::range).

use std::ops::ControlFlow;

use bytes::Bytes;
use starling_core::name::ObjectKey;
use starling_core::range::{Detail, RangeRecord, ReplicaPage, Span};
use starling_core::strict::{Ballot, Held};
use starling_core::token::Token;
use starling_core::tree::Fingerprint;
use starling_core::wall::WallTime;

use super::Store;
use crate::engine::Space;
use crate::error::StoreError;
use crate::{keys, outlines, record};

/// A page ends once its records have this size. A larger record is sent without its object.
const PAGE_BYTES: usize = 1 << 20;
/// These bytes are added to the size of each record, which bounds the number of tombstones in a page.
const RECORD_OVERHEAD: usize = 256;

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
        now: WallTime,
    ) -> Result<ReplicaPage, StoreError> {
        let (bucket, partition) = (group.bucket(), self.serving_layout()?.partition_of(group));
        let start = keys::bucket_start(partition, bucket);
        let (space, start) = match detail {
            Detail::Object => (Space::Objects, start),
            Detail::Outline | Detail::Nothing => (Space::Trees, outlines::key_of(&start)),
        };
        let stored_key = |key: &[u8]| Bytes::from([start.as_slice(), key].concat());
        let span = Span { from: stored_key(&span.from), until: stored_key(&span.until), direction: span.direction };
        let has_votes = bucket.properties().uses_paxos();
        let mut reader = PageReader { page: ReplicaPage::default(), room: limit, bytes: 0, detail, has_votes, now };
        let mut added = Ok(());
        let visited = self.shared.engine.visit(space, &span, limit, &mut |key, encoded| {
            added = reader.add(&key[start.len()..], encoded);
            if added.is_err() || reader.page.has_more { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        if let Err(damaged) = added.and(visited.map_err(StoreError::from)) {
            // This replica can still vouch for the earlier keys, which may be damaged on another replica.
            reader.page.records.front().ok_or(damaged)?;
            reader.page.has_more = true;
        }
        for RangeRecord { key, held, .. } in &mut reader.page.records {
            let Some(held) = held else { continue };
            let key =
                ObjectKey::new(bucket.clone(), key.clone()).map_err(|why| StoreError::Damaged(why.to_string()))?;
            held.prepared = self.last_prepared(partition, Token::of(&key));
        }
        Ok(reader.page)
    }
}

struct PageReader {
    page: ReplicaPage,
    room: usize,
    bytes: usize,
    detail: Detail,
    has_votes: bool,
    now: WallTime,
}

impl PageReader {
    fn add(&mut self, key: &[u8], encoded: &[u8]) -> Result<(), StoreError> {
        let has_values = self.detail == Detail::Object && encoded.len() <= PAGE_BYTES;
        let record = match has_values {
            true => record::read(&Bytes::copy_from_slice(encoded))?,
            false => record::read_without_values(encoded)?,
        };
        let (object, vote) = (record.object, record.options.vote);
        self.room = self.room.saturating_sub(usize::from(object.may_be_present(self.now)));
        self.bytes += key.len() + encoded.len() + RECORD_OVERHEAD;
        self.page.has_more = self.room == 0 || self.bytes >= PAGE_BYTES;
        let held = || Held { ballot: Ballot::of(&object), object: None, vote, prepared: Ballot::default() };
        self.page.records.push_back(RangeRecord {
            key: Bytes::copy_from_slice(key),
            fingerprint: Fingerprint::of(object.clock()),
            held: self.has_votes.then(held),
            object: (has_values || self.detail == Detail::Outline).then_some(object),
        });
        Ok(())
    }
}
