//! Reads one page of a scan, with bounded memory and one copy of each entry.
//!
//! A scan holds its page, and one block of each SST file that it merges. A block holds at least one record, and a record
//! can be megabytes long.

use std::sync::Mutex;

use bytes::BytesMut;
use rocksdb::DBRawIteratorWithThreadMode;
use starling_core::range::{Direction, Span};

use super::delete_markers::{LongestRun, skipped_markers};
use super::{Db, RocksOptions};
use crate::engine::{Entry, Space, Visitor};
use crate::shared::lock;

/// Entries are copied into shared buffers of up to this size, which saves two allocations for each entry. An entry that
/// a caller keeps holds its whole buffer.
const BUFFER_BYTES: usize = 32 << 10;

pub(super) struct Scans {
    /// A page of records ends once its values have this size.
    page_bytes: usize,
    /// The lock that makes scans of records run one at a time; none if they may run concurrently.
    turn: Option<Mutex<()>>,
    pub markers: LongestRun,
}

impl Scans {
    pub fn new(options: RocksOptions) -> Scans {
        match options.saves_memory {
            true => Scans { page_bytes: 1 << 20, turn: Some(Mutex::default()), markers: LongestRun::default() },
            false => Scans { page_bytes: 32 << 20, turn: None, markers: LongestRun::default() },
        }
    }

    /// Up to `limit` entries of the iterator that `open` returns, beginning at the key `from`.
    pub fn page<'a>(
        &self,
        space: Space,
        open: impl FnOnce() -> DBRawIteratorWithThreadMode<'a, Db>,
        from: &[u8],
        limit: usize,
    ) -> Result<Vec<Entry>, rocksdb::Error> {
        if limit == 0 {
            return Ok(Vec::new());
        }
        let has_records = space == Space::Objects;
        let _turn = self.turn.as_ref().filter(|_| has_records).map(lock);
        let mut bytes_left = if has_records { self.page_bytes } else { usize::MAX };
        let (mut page, mut buffer, mut entries) = (Vec::new(), BytesMut::new(), open());
        entries.seek(from);
        while let Some((key, value)) = entries.item() {
            page.push(copy(&mut buffer, key, value, limit - page.len()));
            bytes_left = bytes_left.saturating_sub(value.len());
            // The next entry is not touched, because it may be large or damaged.
            if page.len() == limit || bytes_left == 0 {
                return Ok(page);
            }
            entries.next();
        }
        entries.status().map(|()| page)
    }

    /// Visits the entries of the iterator that `open` returns. That iterator has both bounds.
    pub fn visit<'a>(
        &self,
        space: Space,
        open: impl FnOnce() -> DBRawIteratorWithThreadMode<'a, Db>,
        span: &Span,
        visitor: Visitor<'_>,
    ) -> Result<(), rocksdb::Error> {
        let _turn = self.turn.as_ref().map(lock);
        let (mut entries, skipped_before) = (open(), skipped_markers());
        match span.direction {
            Direction::Ascending => entries.seek_to_first(),
            Direction::Descending => entries.seek_to_last(),
        }
        while entries.item().is_some_and(|(key, value)| visitor(key, value).is_continue()) {
            match span.direction {
                Direction::Ascending => entries.next(),
                Direction::Descending => entries.prev(),
            }
        }
        self.markers.note(space, span, entries.key(), skipped_markers() - skipped_before);
        entries.status()
    }
}

/// Copies an entry into `buffer`. If that is full, a new buffer is sized for up to `expected` entries like this one.
fn copy(buffer: &mut BytesMut, key: &[u8], value: &[u8], expected: usize) -> Entry {
    let size = key.len() + value.len();
    if buffer.capacity() < size {
        *buffer = BytesMut::with_capacity(size * expected.min(BUFFER_BYTES / size).max(1));
    }
    let mut append = |bytes| {
        buffer.extend_from_slice(bytes);
        buffer.split().freeze()
    };
    (append(key), append(value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{Batch, Engine as _};
    use crate::rocks::{OpenMode, RocksEngine};

    #[test]
    fn a_page_of_records_ends_at_its_size_and_has_at_least_one_record() {
        let directory = tempfile::tempdir().unwrap();
        let options = RocksOptions { saves_memory: true, ..RocksOptions::default() };
        let engine = RocksEngine::open(&directory.path().join("db"), OpenMode::New, options).unwrap();
        let page = |(group, bytes): (u8, usize)| {
            let mut batch = Batch::default();
            (0..6).for_each(|key| batch.put(Space::Objects, [group, key], vec![key; bytes]));
            engine.commit(batch).unwrap();
            let page = engine.scan(Space::Objects, &[group], None, 99).unwrap();
            assert!(page.iter().all(|(key, value)| *value == vec![key[1]; bytes]));
            page.len()
        };
        assert_eq!([(0, 1), (1, 10 << 10), (2, 300 << 10), (3, 2 << 20)].map(page), [6, 6, 4, 1]);
    }
}
