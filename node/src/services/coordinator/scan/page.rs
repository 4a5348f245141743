//! Fills a page of a scan: decides what each step reads, which records become entries, and where the next page begins.

use bytes::Bytes;
use starling_core::expiry::ExpiryTime;
use starling_core::kind::ValueKind;
use starling_core::name::{MAX_KEY_BYTES, ObjectKey};
use starling_core::object::Object;
use starling_core::options::NoOptions;
use starling_core::token::{Partition, PartitionCount};
use starling_core::wall::WallTime;
use starling_proto::data::RequestError;
use starling_proto::scan::{MAX_SCAN_BYTES, MAX_SCAN_KEYS, ScanEntry, ScanPage, ScanPosition, ScanRequest};
use starling_storage::store::scans::{ScanStep, Scanned};

use crate::services::coordinator::invalid;
use crate::services::coordinator::response::{check_context_covers, views};

/// About the memory of an entry without its key and values.
const ENTRY_OVERHEAD: usize = 256;

pub(super) struct PageBuilder {
    scan: ScanRequest,
    last: Partition,
    /// Its `next` is where the next step begins.
    page: ScanPage,
    /// Bytes of keys and values in the page.
    bytes: usize,
    /// Records of deleted and expired keys that were left out.
    skipped: usize,
    is_full: bool,
}

impl PageBuilder {
    /// # Errors
    /// [`RequestError::Invalid`] if the ring lacks the partitions, or the prefix or the position is too long.
    pub fn new(mut scan: ScanRequest, partitions: PartitionCount) -> Result<PageBuilder, RequestError> {
        let of_ring = partitions.all().last().expect("a ring has partitions");
        let (first, last) = (scan.from.partition, scan.last.unwrap_or(of_ring));
        if first.max(last) > of_ring {
            return Err(invalid(format!("cannot scan the partitions {first} to {last}: the ring has 0 to {of_ring}")));
        }
        if first > last {
            return Err(invalid(format!(
                "the first partition or the cursor is in partition {first}, which comes after the last partition {last}"
            )));
        }
        // The position after the longest key has one byte more.
        if scan.prefix.len() > MAX_KEY_BYTES || scan.from.key.len() > MAX_KEY_BYTES + 1 {
            return Err(invalid(format!(
                "the prefix or the cursor is longer than a key, which has {MAX_KEY_BYTES} bytes at most"
            )));
        }
        (scan.limit, scan.bytes) = (scan.limit.clamp(1, MAX_SCAN_KEYS), scan.bytes.min(MAX_SCAN_BYTES));
        let page = ScanPage { next: Some(scan.from.clone()), ..ScanPage::default() };
        Ok(PageBuilder { scan, last, page, bytes: 0, skipped: 0, is_full: false })
    }

    pub fn last(&self) -> Partition {
        self.last
    }

    /// The bytes to reserve for the page.
    pub fn memory(&self) -> usize {
        let ScanRequest { limit, bytes, .. } = self.scan;
        let has_only_keys = !self.scan.contents.values && !self.scan.bucket.properties().has_entries();
        limit * ENTRY_OVERHEAD + if has_only_keys { bytes.min(limit * MAX_KEY_BYTES) } else { bytes }
    }

    /// What to read next. None if the page is full, or the scan has ended.
    pub fn next_step(&self) -> Option<ScanStep> {
        let room = self.scan.limit - self.page.entries.len();
        let from = self.page.next.as_ref().filter(|_| !self.is_full && room > 0)?;
        let is_empty = self.page.entries.is_empty();
        Some(ScanStep {
            partition: from.partition,
            bucket: self.scan.bucket.clone(),
            prefix: self.scan.prefix.clone(),
            from: from.key.clone(),
            values: self.reads_values(),
            // Any number of dead keys can lie between two live keys, so the steps grow with the number of dead keys.
            records: room.max(self.skipped).min(MAX_SCAN_KEYS),
            bytes: self.scan.bytes.saturating_sub(self.bytes),
            oversized_up_to: if is_empty { self.scan.options.oversized_up_to.clone() } else { Some(Bytes::new()) },
        })
    }

    /// # Errors
    /// The page has contexts, and the context of some record would not cover its values.
    pub fn check(&self, scanned: &Scanned, time: &ExpiryTime) -> Result<(), RequestError> {
        let mut records = scanned.records.iter().filter(|_| self.scan.contents.clocks);
        records.try_for_each(|(_, object)| check_context_covers(object, time))
    }

    /// Adds the records of a step, as a reader sees them at time `now`, until the page is full.
    pub fn add(
        &mut self,
        step: &ScanStep,
        Scanned { records, mut next, is_full }: Scanned,
        kind: ValueKind,
        now: WallTime,
        context: impl Fn(&ObjectKey, &Object) -> Bytes,
    ) {
        let (contents, entries) = (self.scan.contents, &mut self.page.entries);
        self.is_full = is_full;
        entries.reserve(records.len());
        for (key, object) in records {
            let live = object.present(kind, now);
            if live.is_empty() && (!contents.tombstones || object.is_unwritten()) {
                self.skipped += 1;
                continue;
            }
            // Hidden siblings count too, because they share their memory with the visible ones.
            self.bytes += key.len() + object.weight();
            let fits = self.bytes <= self.scan.bytes || (entries.is_empty() && step.allows_oversized(&key));
            if !fits || entries.len() == self.scan.limit {
                (next, self.is_full) = (Some(key), true);
                break;
            }
            let name = contents.clocks.then(|| ObjectKey::new(step.bucket.clone(), key.clone()).ok()).flatten();
            entries.push(ScanEntry {
                key,
                siblings: if contents.values { views(kind, &object, &live, now) } else { Vec::new() },
                context: name.map(|name| context(&name, &object)),
                clock: contents.clocks.then(|| object.clock().clone()),
                deleted: live.is_empty(),
                options: NoOptions {},
            });
        }
        match next {
            Some(key) => self.page.next = Some(ScanPosition { partition: step.partition, key }),
            None => self.end_partition(step.partition),
        }
    }

    pub fn end_partition(&mut self, partition: Partition) {
        self.page.next = (partition < self.last).then(|| ScanPosition::start_of(Partition(partition.0 + 1)));
    }

    pub fn finish(self) -> ScanPage {
        self.page
    }

    /// The context of a typed key contains the totals of its counters.
    fn reads_values(&self) -> bool {
        self.scan.contents.values || (self.scan.contents.clocks && self.scan.bucket.properties().has_entries())
    }
}

#[cfg(test)]
mod tests {
    use starling_core::object::Value;
    use starling_proto::scan::ScanContents;

    use super::*;
    use crate::services::coordinator::scan::merge::tests::{NOW, written};

    fn builder(change: impl FnOnce(&mut ScanRequest)) -> Result<PageBuilder, RequestError> {
        let mut scan = ScanRequest::new("b".parse().unwrap());
        scan.contents = ScanContents { values: true, ..ScanContents::default() };
        change(&mut scan);
        PageBuilder::new(scan, PartitionCount::try_from(8).unwrap())
    }

    /// The keys of a page, and its next position, after one step that found a whole partition.
    fn page(change: impl FnOnce(&mut ScanRequest)) -> (String, Option<(u16, Bytes)>) {
        let live = || Value::live("123456789".into());
        let values = [("a", Value::Tombstone), ("b", live()), ("c", live().expiring_at(NOW)), ("d", live())];
        let records = values.map(|(key, value)| (key.into(), written(&Object::default(), 1, value))).into();
        let mut page = builder(change).unwrap();
        let (step, scanned) = (page.next_step().unwrap(), Scanned { records, next: None, is_full: false });
        page.add(&step, scanned, ValueKind::Siblings, NOW, |_, _| Bytes::new());
        let ScanPage { entries, next, .. } = page.finish();
        let keys = entries.iter().map(|entry| char::from(entry.key[0])).collect();
        (keys, next.map(|next| (next.partition.0, next.key)))
    }

    #[test]
    fn a_page_ends_before_the_first_entry_that_does_not_fit() {
        let at = |partition, key: &'static str| Some((partition, Bytes::from(key)));
        assert_eq!(page(|_| {}), ("bd".into(), at(1, "")));
        assert_eq!(page(|scan| scan.last = Some(Partition(0))), ("bd".into(), None));
        assert_eq!(page(|scan| scan.contents.tombstones = true), ("abcd".into(), at(1, "")));
        assert_eq!(page(|scan| scan.limit = 1), ("b".into(), at(0, "d")));
        assert_eq!(page(|scan| scan.bytes = 20), ("bd".into(), at(1, "")));
        assert_eq!(page(|scan| scan.bytes = 19), ("b".into(), at(0, "d")));
        assert_eq!(page(|scan| scan.bytes = 1), ("b".into(), at(0, "d")), "the first entry may be larger");
        let up_to = |key: &'static str| page(|scan| (scan.bytes, scan.options.oversized_up_to) = (1, Some(key.into())));
        assert_eq!(up_to("a"), (String::new(), at(0, "b")));
        assert_eq!(up_to("b"), ("b".into(), at(0, "d")));
    }

    #[test]
    fn partitions_outside_the_ring_and_overlong_keys_are_refused() {
        assert!(builder(|scan| scan.from.partition = Partition(7)).is_ok());
        assert!(builder(|scan| scan.from.partition = Partition(8)).is_err());
        assert!(builder(|scan| scan.last = Some(Partition(8))).is_err());
        assert!(builder(|scan| scan.from.key = vec![0; MAX_KEY_BYTES + 1].into()).is_ok());
        assert!(builder(|scan| scan.from.key = vec![0; MAX_KEY_BYTES + 2].into()).is_err());
        assert!(builder(|scan| scan.prefix = vec![0; MAX_KEY_BYTES + 1].into()).is_err());
    }
}
