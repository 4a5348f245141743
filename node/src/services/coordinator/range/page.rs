//! Collects the entries of a page of a range or a query.

use std::time::Instant;

use bytes::Bytes;
use starling_core::expiry::ExpiryTime;
use starling_core::kind::ValueKind;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::Object;
use starling_core::paging::PageClock;
use starling_core::range::{Detail, Progress, Span};
use starling_core::wall::WallTime;
use starling_proto::data::RequestError;
use starling_proto::range::{MAX_RANGE_BYTES, MAX_RANGE_KEYS, RangeContents, RangePage};
use starling_proto::scan::ScanEntry;

use crate::services::coordinator::response::{check_context_covers, views};

pub(crate) struct PageBuilder {
    bucket: BucketName,
    contents: RangeContents,
    page: RangePage,
    pub progress: Progress,
    /// Bytes of keys and values in the page.
    pub bytes: usize,
    /// The number of keys that were left out: deleted keys, expired keys, and the rejected candidates of a query.
    pub skipped: u64,
}

impl PageBuilder {
    pub fn new(bucket: BucketName, contents: RangeContents, limit: usize, span: Span) -> PageBuilder {
        let limit = match contents {
            RangeContents::Count => limit,
            RangeContents::Entries { .. } => limit.min(MAX_RANGE_KEYS),
        };
        let progress = Progress::new(span, limit);
        PageBuilder { bucket, contents, page: RangePage::default(), progress, bytes: 0, skipped: 0 }
    }

    /// What one of the replicas has to send.
    pub fn detail(&self) -> Detail {
        if self.contents.has_values() { Detail::Object } else { Detail::Outline }
    }

    /// The rest of the span, and how many live keys to ask for. None if the page has ended.
    pub fn next_step(&self, clock: &mut PageClock) -> Option<(Span, usize)> {
        let has_advanced = self.progress.has_advanced();
        self.progress.next_step().filter(|_| !self.is_full() && clock.begin_step(Instant::now(), has_advanced))
    }

    pub fn is_full(&self) -> bool {
        self.progress.is_full() || self.bytes >= MAX_RANGE_BYTES
    }

    /// # Errors
    /// The page has contexts, and the context of this object would not cover its values.
    pub fn check(&self, object: &Object, time: &ExpiryTime) -> Result<(), RequestError> {
        match self.contents {
            RangeContents::Entries { contexts: true, .. } => check_context_covers(object, time),
            RangeContents::Entries { contexts: false, .. } | RangeContents::Count => Ok(()),
        }
    }

    /// Adds the next key, as a reader sees it at the time `now`. A cursor continues after `position`.
    pub fn add(
        &mut self,
        position: Bytes,
        key: Bytes,
        object: &Object,
        kind: ValueKind,
        now: WallTime,
        context: impl Fn(&ObjectKey, &Object) -> Bytes,
    ) {
        let live = object.present(kind, now);
        self.progress.pass(position, !live.is_empty());
        if live.is_empty() {
            self.skipped += 1;
            return;
        }
        self.page.count += 1;
        let RangeContents::Entries { values, contexts } = self.contents else { return };
        self.bytes += key.len() + if values { object.weight() } else { 0 };
        let name = contexts.then(|| ObjectKey::new(self.bucket.clone(), key.clone()).ok()).flatten();
        self.page.entries.push(ScanEntry {
            key,
            siblings: if values { views(kind, object, &live, now) } else { Vec::new() },
            context: name.map(|name| context(&name, object)),
            clock: contexts.then(|| object.clock().clone()),
            ..ScanEntry::default()
        });
    }

    pub fn finish(self) -> RangePage {
        RangePage { next: self.progress.into_cursor(), ..self.page }
    }
}
