//! Bounds the memory of scans of records. A scan holds its page, and one block of each SST file that it merges. A block
//! holds at least one record, and a record can be megabytes long.

use std::sync::Mutex;

use super::RocksOptions;
use crate::engine::Entry;
use crate::shared::lock;

pub(super) struct ScanLimit {
    /// A page ends once its values have this size.
    page_bytes: usize,
    /// The lock that makes scans run one at a time; none if they may run concurrently.
    turn: Option<Mutex<()>>,
}

impl ScanLimit {
    pub fn new(options: RocksOptions) -> ScanLimit {
        match options.saves_memory {
            true => ScanLimit { page_bytes: 1 << 20, turn: Some(Mutex::default()) },
            false => ScanLimit { page_bytes: 32 << 20, turn: None },
        }
    }

    /// The first entries of the iterator that `open` returns.
    pub fn page<E, I: Iterator<Item = Result<Entry, E>>>(&self, open: impl FnOnce() -> I) -> Result<Vec<Entry>, E> {
        let _turn = self.turn.as_ref().map(lock);
        let (mut page, mut bytes) = (Vec::new(), 0);
        for entry in open() {
            let entry = entry?;
            bytes += entry.1.len();
            page.push(entry);
            if bytes >= self.page_bytes {
                break;
            }
        }
        Ok(page)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_ends_at_its_size_and_has_at_least_one_record() {
        let limit = ScanLimit::new(RocksOptions { saves_memory: true, ..RocksOptions::default() });
        let records = |bytes: usize| (0..16).map(move |key| Ok::<Entry, ()>((vec![key].into(), vec![0; bytes].into())));
        assert_eq!([1, 300 << 10, 2 << 20].map(|bytes| limit.page(|| records(bytes)).unwrap().len()), [16, 4, 1]);
    }
}
