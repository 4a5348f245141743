//! `Query` and `Scan`. One page takes as many ranges, index queries or scans as it needs.

use std::future::ready;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::{FutureExt as _, TryFutureExt as _};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::range::{GroupRange, after_prefix, group_key};
use starling_core::report::Refusal;
use starling_core::token::{RingPosition, Token};
use starling_dynamodb::request::{Envelope, Fetch, MAX_PAGE_BYTES, Page};
use starling_dynamodb::{PageOperation, Result};
use starling_proto::data::RequestError;
use starling_proto::index::{INDEX_BUILDING, QueryRequest};
use starling_proto::range::{MAX_RANGE_KEYS, RangeRequest};
use starling_proto::scan::{ScanContents, ScanEntry, ScanPosition, ScanRequest, key_after};

use super::patience::{Patience, translate};
use super::{TableCall, Tables};
use crate::services::coordinator::invalid;
use crate::support::admission::Admitted;

impl Tables {
    pub(super) async fn page(
        &self,
        call: &TableCall<'_>,
        operation: PageOperation,
        time: &Patience,
    ) -> Result<Vec<u8>> {
        let envelope = Envelope::of_page(call.body)?;
        let tables = self.open_tables(call, &envelope, time).await?;
        let (mut page, fetch) = Page::new(operation, envelope, &tables)?;
        let has_ended = match fetch {
            Fetch::Range(range) => self.fill_from_range(&mut page, range, time).await,
            Fetch::Index { name, range, group } => {
                let query = QueryRequest::new(page.table().name.clone(), name, range);
                self.fill_from_index(&mut page, query, group, time).boxed().await
            }
            Fetch::Scan { positions, after } => self.fill_from_scan(&mut page, positions, after, time).boxed().await,
        };
        self.confirm_tables(&tables, time).await?;
        // After a late failure, the items so far are valid. If the failure persists, the next page fails.
        let has_ended = has_ended.or_else(|error| if page.has_advanced() { Ok(false) } else { Err(error) })?;
        page.respond(has_ended)
    }

    /// Returns whether the range has ended.
    async fn fill_from_range(&self, page: &mut Page<'_>, range: GroupRange, time: &Patience) -> Result<bool> {
        let (mut asked, mut held) = (RangeRequest::new(page.table().name.clone(), range), None);
        while self.continues(page, &mut held, time)? {
            asked.limit = page.room();
            let found = time.retry(|request| self.coordinator.range(request, asked.clone())).await?;
            let is_empty = found.entries.is_empty();
            add_all(page, found.entries)?;
            let Some(last) = found.next else { return Ok(true) };
            if is_empty {
                page.add(&last, None)?;
            }
            asked.range.after = Some(last);
        }
        Ok(false)
    }

    async fn fill_from_index(
        &self,
        page: &mut Page<'_>,
        mut asked: QueryRequest,
        group: Option<ObjectKey>,
        time: &Patience,
    ) -> Result<bool> {
        // An index that was created with its table is built within moments, so the query waits for it.
        let backfilling = page.index().filter(|index| index.is_backfilling);
        let refuse_backfill = |error: RequestError| match (&error, backfilling) {
            (RequestError::Other(other), Some(index)) if other.kind == INDEX_BUILDING => {
                // Programs match this text, and wait for the index.
                invalid(format!("Cannot read from backfilling global secondary index: {}", index.name))
            }
            _ => error,
        };
        let mut held = None;
        while self.continues(page, &mut held, time)? {
            asked.limit = page.room();
            let query =
                |request| self.coordinator.query_in(request, asked.clone(), group.clone()).map_err(refuse_backfill);
            let found = time.retry(query).await?.found;
            add_all(page, found.entries)?;
            let Some(last) = found.next else { return Ok(true) };
            asked.range.after = Some(last);
        }
        Ok(false)
    }

    async fn fill_from_scan(
        &self,
        page: &mut Page<'_>,
        positions: RangeInclusive<u64>,
        after: Option<ObjectKey>,
        time: &Patience,
    ) -> Result<bool> {
        let partitions = time.retry(|request| ready(Ok(request.ring.read().partitions()))).await?;
        let [first, last] =
            [positions.start(), positions.end()].map(|position| partitions.partition_of(Token(*position)));
        let resume = |key: ObjectKey| ScanPosition { partition: partitions.place(&key), key: key_after(key.key()) };
        let mut asked = ScanRequest {
            prefix: page.table().id.key_prefix(),
            from: after.map_or_else(|| ScanPosition::start_of(first), resume),
            last: Some(last),
            limit: 0,
            bytes: MAX_PAGE_BYTES,
            contents: ScanContents { values: true, clocks: false, tombstones: true },
            ..ScanRequest::new(page.table().name.clone())
        };
        let mut held = None;
        while self.continues(page, &mut held, time)? {
            // Deleted items and those of other segments count towards the scan's limit, so the limit grows.
            asked.limit = page.room().max(2 * asked.limit).min(MAX_RANGE_KEYS);
            let found = time.retry(|request| Arc::clone(&self.coordinator).scan(request, asked.clone())).await?;
            add_all(page, found.entries)?;
            let Some(next) = found.next else { return Ok(true) };
            asked.from = skip_foreign_group(next, &asked.bucket, &positions);
        }
        Ok(false)
    }

    /// Whether the page takes another fetch. A page that has advanced ends early if time or memory is short. `held`
    /// accounts for the items that wait in the page meanwhile.
    fn continues(&self, page: &Page<'_>, held: &mut Option<Admitted>, time: &Patience) -> Result<bool> {
        if !page.has_advanced() {
            let is_late = Instant::now() >= time.deadline;
            return if is_late { Err(translate(RequestError::Refused(Refusal::DeadlinePassed))) } else { Ok(true) };
        }
        *held = None;
        if page.room() > 0 && !time.is_half_spent() {
            *held = self.admission.admit(page.memory()).ok();
        }
        Ok(held.is_some())
    }
}

/// A page cannot end within the items of another segment, so it must not spend its time on them.
fn skip_foreign_group(next: ScanPosition, table: &BucketName, positions: &RangeInclusive<u64>) -> ScanPosition {
    let group = ObjectKey::new(table.clone(), next.key.clone()).ok().as_ref().and_then(group_key);
    let foreign = group.filter(|group| !positions.contains(&RingPosition::of(group).0.0));
    ScanPosition { key: foreign.and_then(|group| after_prefix(group.key())).map_or(next.key, Bytes::from), ..next }
}

/// A value shares its memory with its whole record or message, which the page must not keep alive.
fn add_all(page: &mut Page<'_>, entries: Vec<ScanEntry>) -> Result<()> {
    let item_of = |entry: &ScanEntry| entry.siblings.first().map(|sibling| Bytes::copy_from_slice(&sibling.value));
    entries.iter().try_for_each(|entry| page.add(&entry.key, item_of(entry)))
}
