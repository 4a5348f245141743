//! Ranges of keys in an engine, read page by page.

use std::iter;

use starling_core::range::{after_prefix, next_after};

use crate::engine::{Engine, EngineError, Entry, Space};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KeyRange {
    from: Vec<u8>,
    /// The exclusive end of the range; none if the range has no end.
    until: Option<Vec<u8>>,
}

impl KeyRange {
    pub fn all() -> KeyRange {
        KeyRange { from: Vec::new(), until: None }
    }

    pub fn with_prefix(prefix: impl AsRef<[u8]>) -> KeyRange {
        KeyRange::spanning(&prefix, &prefix)
    }

    /// From the first key with the prefix `first` to the last key with the prefix `last`.
    pub fn spanning(first: impl AsRef<[u8]>, last: impl AsRef<[u8]>) -> KeyRange {
        KeyRange { from: first.as_ref().to_vec(), until: after_prefix(last.as_ref()) }
    }

    /// The rest of the range after the key `last`, where a listing continues.
    pub fn after(self, last: Option<impl AsRef<[u8]>>) -> KeyRange {
        let resume = last.map(|last| next_after(last.as_ref())).unwrap_or_default();
        KeyRange { from: self.from.max(resume), ..self }
    }

    /// The rest of the range from the key `first` on.
    pub fn starting_at(self, first: Vec<u8>) -> KeyRange {
        KeyRange { from: self.from.max(first), ..self }
    }

    /// The rest of the range after all keys with this prefix.
    pub fn after_prefix(self, prefix: &[u8]) -> Option<KeyRange> {
        Some(KeyRange { from: self.from.max(after_prefix(prefix)?), ..self })
    }

    pub fn first(&self, engine: &dyn Engine, space: Space, limit: usize) -> Result<Vec<Entry>, EngineError> {
        engine.scan(space, &self.from, self.until.as_deref(), limit)
    }

    /// All entries, ascending. Ends after the first error.
    pub fn entries(self, engine: &dyn Engine, space: Space) -> impl Iterator<Item = Result<Entry, EngineError>> {
        self.entries_up_to(engine, space, usize::MAX)
    }

    /// Like [`KeyRange::entries`], but reads at most `limit` entries.
    pub fn entries_up_to(
        self,
        engine: &dyn Engine,
        space: Space,
        limit: usize,
    ) -> impl Iterator<Item = Result<Entry, EngineError>> {
        self.entries_in_pages(engine, space, limit, page_size(space))
    }

    /// Like [`KeyRange::entries_up_to`], with at most `at_once` entries in memory.
    pub fn entries_in_pages(
        self,
        engine: &dyn Engine,
        space: Space,
        limit: usize,
        at_once: usize,
    ) -> impl Iterator<Item = Result<Entry, EngineError>> {
        let (mut rest, mut left) = (Some(self), limit);
        let pages = iter::from_fn(move || {
            let range = rest.take().filter(|_| left > 0)?;
            let page = range.first(engine, space, at_once.min(left));
            left -= page.as_ref().map_or(0, Vec::len);
            if let Ok([.., (last, _)]) = page.as_deref() {
                rest = Some(range.after(Some(last)));
            }
            Some(page)
        });
        pages.flat_map(|page| match page {
            Ok(entries) => entries.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error)],
        })
    }
}

/// The number of entries that are in memory at once. A record can be megabytes long, but all other entries are small.
fn page_size(space: Space) -> usize {
    match space {
        Space::Objects => 16,
        Space::Meta | Space::Hints | Space::Trees => 512,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::Batch;
    use crate::memory::{MemoryDisk, MemoryEngine};

    #[test]
    fn a_prefix_ends_before_the_next_one() {
        assert_eq!(after_prefix(b"a\xff"), Some(b"b".to_vec()));
        assert_eq!(after_prefix(b"\xff\xff"), None);
        assert_eq!(KeyRange::with_prefix(b""), KeyRange::all());
    }

    #[test]
    fn a_range_is_read_across_pages() {
        let engine = MemoryEngine::open(MemoryDisk::default());
        let mut batch = Batch::default();
        (0..40).for_each(|n: u8| batch.put(Space::Objects, [b'k', n], vec![n]));
        batch.put(Space::Objects, b"l", b"another prefix".as_slice());
        engine.commit(batch).unwrap();
        let values = |range: KeyRange| -> Vec<u8> {
            range.entries(&engine, Space::Objects).map(|entry| entry.unwrap().1[0]).collect()
        };
        assert_eq!(values(KeyRange::with_prefix(b"k")), (0..40).collect::<Vec<u8>>());
        assert_eq!(values(KeyRange::with_prefix(b"k").after(Some(b"k\x20"))), (33..40).collect::<Vec<u8>>());
        assert_eq!(values(KeyRange::with_prefix(b"k").after(Some(b"a"))).len(), 40);
        assert_eq!(values(KeyRange::with_prefix(b"k").after_prefix(b"k").unwrap()), [0_u8; 0]);
        for limit in [0, 5, 16, 17, 40, 50] {
            let entries = KeyRange::with_prefix(b"k").entries_up_to(&engine, Space::Objects, limit);
            assert_eq!(entries.count(), limit.min(40));
        }
    }
}
