//! Merges the pages of many partitions by key, and decides which pages to request. `ordered.rs` sends the requests.
//!
//! Each partition is a sorted *run*, of which at most two pages are in memory. The next page of a run is requested when half
//! of its last page is used up.
//!
//! A page that is read ahead never exceeds its size. So a run stops before a large object, and only the key of that object
//! is known. The object is requested when its key is the smallest of all runs.

use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BinaryHeap, VecDeque};

use bytes::Bytes;
use starling_proto::scan::{ScanEntry, ScanPage, ScanPosition};

/// A batch ends at this number of entries, or once its values have [`BATCH_BYTES`].
const BATCH_ENTRIES: usize = 1024;
const BATCH_BYTES: usize = 1 << 20;

pub(super) struct Merge {
    runs: Vec<Run>,
    /// For each run that has not ended, its index and a key that is at most its next key.
    smallest: BinaryHeap<Reverse<(Bytes, usize)>>,
    wanted: VecDeque<WantedPage>,
}

/// A page of one partition that the merge needs.
#[derive(Debug)]
pub(super) struct WantedPage {
    pub run: usize,
    pub from: ScanPosition,
    /// The page may exceed its size for an entry up to this key.
    pub oversized_up_to: Bytes,
}

struct Run {
    entries: VecDeque<ScanEntry>,
    /// Where the next page begins; none after the last page.
    next: Option<ScanPosition>,
    is_requested: bool,
    /// The next page is requested when this many entries are left. Zero means no read-ahead.
    low_water: usize,
}

impl Merge {
    /// Merges entries that are already known with the partitions that begin at `starts`.
    pub fn new(mut known: Vec<ScanEntry>, starts: impl Iterator<Item = ScanPosition>) -> Merge {
        known.sort_by(|one, other| one.key.cmp(&other.key));
        let run = |entries, next| Run { entries, next, is_requested: false, low_water: 0 };
        let mut runs: Vec<Run> = starts.map(|start| run(VecDeque::new(), Some(start))).collect();
        runs.push(run(known.into(), None));
        let wanted = runs.iter_mut().enumerate().filter_map(|(index, run)| run.request(index, Bytes::new())).collect();
        let smallest = (0..runs.len()).map(|index| Reverse((Bytes::new(), index))).collect();
        Merge { runs, smallest, wanted }
    }

    /// The page to request next. Pass its answer to [`Merge::add`].
    pub fn next_wanted(&mut self) -> Option<WantedPage> {
        self.wanted.pop_front()
    }

    pub fn add(&mut self, run: usize, page: ScanPage) {
        let run = &mut self.runs[run];
        (run.next, run.is_requested, run.low_water) = (page.next, false, page.entries.len() / 2);
        run.entries.reserve_exact(page.entries.len());
        run.entries.extend(page.entries);
    }

    /// The next entries by ascending key. Empty if the merge waits for a page, or has ended.
    pub fn take_batch(&mut self) -> Vec<ScanEntry> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while batch.len() < BATCH_ENTRIES && bytes < BATCH_BYTES {
            let Some(entry) = self.take_entry() else { break };
            bytes += entry.siblings.iter().map(|sibling| sibling.value.len()).sum::<usize>();
            batch.push(entry);
        }
        batch
    }

    fn take_entry(&mut self) -> Option<ScanEntry> {
        loop {
            let mut top = self.smallest.peek_mut()?;
            let index = top.0.1;
            let run = &mut self.runs[index];
            let Some(head) = run.head() else {
                PeekMut::pop(top);
                continue;
            };
            if *head != top.0.0 {
                top.0.0 = head.clone();
                continue;
            }
            let Some(entry) = run.entries.pop_front() else {
                if let Some(urgent) = run.request(index, top.0.0.clone()) {
                    self.wanted.push_front(urgent);
                }
                return None;
            };
            if run.entries.len() <= run.low_water && run.low_water > 0 {
                self.wanted.extend(run.request(index, Bytes::new()));
            }
            return Some(entry);
        }
    }
}

impl Run {
    /// No further key of the run is smaller than this one. None if the run has ended.
    fn head(&self) -> Option<&Bytes> {
        self.entries.front().map(|entry| &entry.key).or(self.next.as_ref().map(|next| &next.key))
    }

    fn request(&mut self, run: usize, oversized_up_to: Bytes) -> Option<WantedPage> {
        let from = self.next.as_ref().filter(|_| !self.is_requested)?.clone();
        self.is_requested = true;
        Some(WantedPage { run, from, oversized_up_to })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};
    use starling_core::token::Partition;
    use starling_proto::scan::key_after;

    use super::*;

    const PARTITIONS: u16 = 6;
    const PAGE: usize = 8;

    /// For each key, its partition and its size. A key of size 0 is deleted.
    type Keys = BTreeMap<Bytes, (u16, usize)>;

    /// Answers as a node does. A page can end early, and then does not know the next key.
    fn answer(keys: &Keys, wanted: &WantedPage, random: &mut SmallRng) -> ScanPage {
        let (partition, mut page, mut bytes) = (wanted.from.partition, ScanPage::default(), 0);
        for (key, (_, size)) in keys.range(wanted.from.key.clone()..).filter(|(_, (of, _))| *of == partition.0) {
            bytes += size;
            if bytes > PAGE && !(page.entries.is_empty() && *key <= wanted.oversized_up_to) {
                return ScanPage { next: Some(ScanPosition { partition, key: key.clone() }), ..page };
            }
            page.entries.extend((*size > 0).then(|| ScanEntry { key: key.clone(), ..ScanEntry::default() }));
            if random.random_ratio(1, 10) {
                return ScanPage { next: Some(ScanPosition { partition, key: key_after(key) }), ..page };
            }
        }
        page
    }

    #[test]
    fn pages_that_arrive_in_any_order_are_merged_by_key_in_bounded_memory() {
        for seed in 0..200 {
            let random = &mut SmallRng::seed_from_u64(seed);
            let mut key = |_| {
                let size = [0, 1, 1, 1, 3, 100][random.random_range(0..6)];
                (random.random_range(0..1000).to_string().into(), (random.random_range(0..=PARTITIONS), size))
            };
            let keys: Keys = (0..seed).map(&mut key).collect();
            let live = || keys.iter().filter(|(_, (_, size))| *size > 0);
            let known = live().rev().filter(|(_, (partition, _))| *partition == PARTITIONS);
            let known = known.map(|(key, _)| ScanEntry { key: key.clone(), ..ScanEntry::default() }).collect();
            let mut merge = Merge::new(known, (0..PARTITIONS).map(|number| ScanPosition::start_of(Partition(number))));
            let (mut merged, mut in_flight) = (Vec::new(), Vec::new());
            loop {
                merged.extend(merge.take_batch().into_iter().map(|entry| entry.key));
                in_flight.extend(std::iter::from_fn(|| merge.next_wanted()));
                if in_flight.is_empty() {
                    break;
                }
                let wanted = in_flight.swap_remove(random.random_range(0..in_flight.len()));
                merge.add(wanted.run, answer(&keys, &wanted, random));
                let runs = merge.runs[..PARTITIONS.into()].iter();
                let held = runs.map(|run| run.entries.iter().map(|entry| keys[&entry.key].1).sum::<usize>());
                let oversized: Vec<usize> = held.filter(|held| *held > 2 * PAGE).collect();
                assert!(oversized.is_empty() || oversized == [100], "seed {seed}: {oversized:?}");
            }
            assert_eq!(merged, live().map(|(key, _)| key.clone()).collect::<Vec<_>>(), "seed {seed}");
        }
    }
}
