//! The data set: a file of JSON lines, and the checks that an export or a listing has exactly its records.

use std::fs::File;
use std::hash::{DefaultHasher, Hasher as _};
use std::io::{BufRead, BufReader, BufWriter, Write as _};
use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use rand::seq::SliceRandom as _;
use serde_json::Value;

use crate::systems::key_name;

/// Where a line has its key.
const KEY: Range<usize> = 8..24;
const MIN_BYTES: usize = 64;
/// Random text of these letters needs no escapes in JSON, and LZ4 cannot compress it.
const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
const BUFFER_BYTES: usize = 1 << 20;

/// The keys are those from 0 up to `count`. The value of a key is its whole line, as `starling import` stores it.
pub struct Records {
    pub path: PathBuf,
    pub count: u64,
    /// The length of each line, without its line break.
    size: usize,
    /// The sum of the hashes of all records, which does not depend on their order.
    checksum: u64,
}

impl Records {
    /// Writes the file into `folder`, and syncs it. The keys are shuffled, because sorted keys would spare RocksDB most
    /// of its compactions.
    pub fn write(folder: &Path, count: u64, size: usize) -> anyhow::Result<Records> {
        ensure!(size >= MIN_BYTES, "a record needs a --value-size of at least {MIN_BYTES}");
        let path = folder.join("records.jsonl");
        let mut keys: Vec<u32> = (0..u32::try_from(count)?).collect();
        keys.shuffle(&mut rand::rng());
        let mut file = BufWriter::with_capacity(BUFFER_BYTES, File::create(&path)?);
        let (mut line, mut checksum) = (vec![0; size], 0_u64);
        for key in keys {
            fill(&mut line, key.into());
            checksum = checksum.wrapping_add(hash(&line[KEY], &line));
            file.write_all(&line)?;
            file.write_all(b"\n")?;
        }
        file.into_inner()?.sync_all()?;
        Ok(Records { path, count, size, checksum })
    }

    /// The size of all values.
    pub fn bytes(&self) -> u64 {
        self.count * self.size as u64
    }

    /// Fails unless the export has each record once, in the order of the keys, with its value.
    pub fn check_export(&self, export: impl BufRead) -> anyhow::Result<()> {
        let (mut found, mut checksum) = (0, 0_u64);
        for line in export.lines() {
            let line: Value = serde_json::from_str(&line?)?;
            let Some(entry) = line.get("entry") else { continue };
            let text = |field: &str| entry[field]["utf8"].as_str().map(str::as_bytes).context("an entry is not text");
            ensure!(text("key")? == key_name(found), "entry {found} of the export has the wrong key");
            checksum = checksum.wrapping_add(hash(text("key")?, text("value")?));
            found += 1;
        }
        ensure!(found == self.count, "the export has {found} of {} records", self.count);
        ensure!(checksum == self.checksum, "the values of the export differ from those that were imported");
        Ok(())
    }

    /// Fails unless the listing has each key once, in ascending order.
    pub fn check_listing(&self, listing: impl BufRead) -> anyhow::Result<()> {
        let mut found = 0;
        for line in listing.lines() {
            ensure!(line?.as_bytes() == key_name(found), "entry {found} of the listing is the wrong key");
            found += 1;
        }
        ensure!(found == self.count, "the listing has {found} of {} keys", self.count);
        Ok(())
    }
}

pub fn read(path: &Path) -> anyhow::Result<BufReader<File>> {
    let file = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(BufReader::with_capacity(BUFFER_BYTES, file))
}

fn fill(line: &mut [u8], key: u64) {
    rand::fill(line);
    line.iter_mut().for_each(|byte| *byte = LETTERS[usize::from(*byte) % LETTERS.len()]);
    let (start, end) = ([br#"{"key":""#, &key_name(key)[..], br#"","data":""#].concat(), line.len() - 2);
    line[..start.len()].copy_from_slice(&start);
    line[end..].copy_from_slice(br#""}"#);
}

fn hash(key: &[u8], value: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    hasher.write(value);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_complete_and_ordered_export_with_the_imported_values_passes() {
        let folder = tempfile::tempdir().unwrap();
        let records = Records::write(folder.path(), 3, MIN_BYTES).unwrap();
        let mut lines: Vec<String> = read(&records.path).unwrap().lines().map(Result::unwrap).collect();
        lines.sort();
        assert_eq!(serde_json::from_str::<Value>(&lines[1]).unwrap()["key"], lines[1][KEY]);
        let check = |entries: &[(usize, usize)]| {
            let entry = |(key, value): &(usize, usize)| {
                json!({"entry": {"key": {"utf8": lines[*key][KEY]}, "value": {"utf8": lines[*value]}}}).to_string()
            };
            let export = entries.iter().map(entry).collect::<Vec<_>>().join("\n");
            records.check_export(export.as_bytes()).map_err(|error| error.to_string())
        };
        assert_eq!(check(&[(0, 0), (1, 1), (2, 2)]), Ok(()));
        assert_eq!(check(&[(0, 0), (1, 1)]).unwrap_err(), "the export has 2 of 3 records");
        assert!(check(&[(0, 0), (2, 2), (1, 1)]).unwrap_err().contains("the wrong key"));
        assert!(check(&[(0, 0), (1, 2), (2, 1)]).unwrap_err().contains("differ"));
    }

    #[test]
    fn only_a_listing_with_each_key_once_passes() {
        let records = Records { path: PathBuf::new(), count: 2, size: MIN_BYTES, checksum: 0 };
        let passes = |keys: &[u64]| {
            let lines: Vec<u8> = keys.iter().flat_map(|key| [&key_name(*key)[..], b"\n"].concat()).collect();
            records.check_listing(&lines[..]).is_ok()
        };
        assert_eq!([&[0, 1][..], &[0], &[0, 0], &[1, 0], &[0, 1, 2]].map(passes), [true, false, false, false, false]);
    }
}
