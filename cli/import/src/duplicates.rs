//! Counts the records that repeat the key of an earlier record, in a fixed amount of memory.
//!
//! This is an external merge sort of the keys' hashes. Each full buffer is sorted, and appended to a temporary file as
//! a *run*. Merging the runs brings equal hashes together. An input that fits into one buffer needs no file.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufReader, Read as _, Write as _};
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_128;

use crate::input::FileReader;

/// The entries of a run take 24 MiB. The merge divides the same amount among the runs.
pub const RUN_KEYS: usize = 1 << 20;
/// The other bits of a place number its file.
const LINE_BITS: u32 = 48;

/// The two halves of a key's hash, and then the place of its record. With 128 bits, different keys do not collide.
type Entry = [u64; 3];
type StoredEntry = [[u8; 8]; 3];

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Duplicates {
    pub records: u64,
    pub first_file: Option<String>,
    pub first_line: Option<u64>,
}

/// The number of duplicates, and the place of the first duplicate.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Repeats {
    pub records: u64,
    /// The position of the file among all files, and the line.
    pub first: Option<(usize, u64)>,
}

pub struct SeenKeys {
    run_keys: usize,
    buffer: Vec<Entry>,
    spilled: Option<File>,
    runs: usize,
}

impl SeenKeys {
    pub fn new(run_keys: usize) -> SeenKeys {
        SeenKeys { run_keys, buffer: Vec::new(), spilled: None, runs: 0 }
    }

    /// # Errors
    /// The temporary file cannot be written.
    pub fn add(&mut self, key: &[u8], file: usize, line: u64) -> io::Result<()> {
        if self.buffer.len() == self.run_keys {
            self.spill()?;
        }
        let hash = xxh3_128(key);
        self.buffer.push([(hash >> 64) as u64, hash as u64, ((file as u64) << LINE_BITS) | line]);
        Ok(())
    }

    /// # Errors
    /// The temporary file cannot be written or read.
    pub fn repeats(mut self) -> io::Result<Repeats> {
        if self.runs == 0 {
            self.buffer.sort_unstable();
            return count(self.buffer.into_iter().map(Ok));
        }
        let mut merge = self.into_merge()?;
        count(std::iter::from_fn(|| merge.next_entry().transpose()))
    }

    fn into_merge(mut self) -> io::Result<Merge> {
        let last_run = self.buffer.len();
        self.spill()?;
        drop(self.buffer);
        let file = Arc::new(self.spilled.expect("a run was written"));
        let run_bytes = self.run_keys * size_of::<StoredEntry>();
        let runs = (0..self.runs).map(|number| Run {
            from: BufReader::with_capacity(run_bytes / self.runs, FileReader::at(&file, (number * run_bytes) as u64)),
            left: if number + 1 == self.runs { last_run } else { self.run_keys },
        });
        Merge::of(runs.collect())
    }

    fn spill(&mut self) -> io::Result<()> {
        let file = match &mut self.spilled {
            Some(file) => file,
            none => none.insert(tempfile::tempfile()?),
        };
        self.buffer.sort_unstable();
        let mut writer = io::BufWriter::with_capacity(1 << 16, file);
        for entry in self.buffer.drain(..) {
            writer.write_all(entry.map(u64::to_le_bytes).as_flattened())?;
        }
        self.runs += 1;
        writer.flush()
    }
}

fn count(sorted: impl Iterator<Item = io::Result<Entry>>) -> io::Result<Repeats> {
    let mut repeats = Repeats::default();
    let mut previous = None;
    for entry in sorted {
        let [high, low, place] = entry?;
        if previous.replace([high, low]) == Some([high, low]) {
            let place = ((place >> LINE_BITS) as usize, place & ((1 << LINE_BITS) - 1));
            repeats.records += 1;
            repeats.first = Some(repeats.first.map_or(place, |first| first.min(place)));
        }
    }
    Ok(repeats)
}

struct Merge {
    runs: Vec<Run>,
    /// The next entry of each run, with the number of the run.
    heads: BinaryHeap<Reverse<(Entry, usize)>>,
}

struct Run {
    from: BufReader<FileReader>,
    left: usize,
}

impl Merge {
    fn of(runs: Vec<Run>) -> io::Result<Merge> {
        let mut merge = Merge { runs, heads: BinaryHeap::new() };
        (0..merge.runs.len()).try_for_each(|number| merge.advance(number))?;
        Ok(merge)
    }

    fn next_entry(&mut self) -> io::Result<Option<Entry>> {
        let Some(Reverse((entry, number))) = self.heads.pop() else { return Ok(None) };
        self.advance(number)?;
        Ok(Some(entry))
    }

    fn advance(&mut self, number: usize) -> io::Result<()> {
        let run = &mut self.runs[number];
        if run.left > 0 {
            run.left -= 1;
            let mut stored = StoredEntry::default();
            run.from.read_exact(stored.as_flattened_mut())?;
            self.heads.push(Reverse((stored.map(u64::from_le_bytes), number)));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_count_is_exact_however_few_keys_fit_into_memory() {
        for run_keys in 1..=9 {
            let mut seen = SeenKeys::new(run_keys);
            for (file, keys) in ["abcd", "eaca"].into_iter().enumerate() {
                for (key, line) in keys.as_bytes().chunks(1).zip(1..) {
                    seen.add(key, file, line).unwrap();
                    assert!(seen.buffer.len() <= run_keys);
                }
            }
            assert_eq!(seen.spilled.is_some(), run_keys < 8);
            assert_eq!(seen.repeats().unwrap(), Repeats { records: 3, first: Some((1, 2)) }, "{run_keys}");
        }
    }

    #[test]
    fn a_hundred_times_the_keys_need_no_larger_buffers() {
        const RUN: usize = 256;
        for keys in [2 * RUN, 200 * RUN] {
            let mut seen = SeenKeys::new(RUN);
            (0..keys).for_each(|key| seen.add(&key.to_le_bytes(), 0, 1).unwrap());
            assert!(seen.buffer.capacity() <= RUN, "{keys}");
            let merge = seen.into_merge().unwrap();
            let buffered: usize = merge.runs.iter().map(|run| run.from.capacity()).sum();
            assert!(buffered <= RUN * size_of::<Entry>(), "{keys}");
        }
    }
}
