//! Reads all records before the first write, and notes what would make the import wrong. The CLI decides what to refuse.

use std::env;
use std::sync::Arc;

use bytes::Bytes;

use crate::duplicates::{Duplicates, RUN_KEYS, SeenKeys};
use crate::error::ImportError;
use crate::file::ImportFile;
use crate::order::{KeyOrder, Surprises};
use crate::record::{Content, Record};
use crate::table::rows::RepeatedHeader;
use crate::time::DAY_AND_MONTH_SWAPPED;

/// The most malformed records that a check keeps.
pub const KEPT_MALFORMED: usize = 1000;
const KEPT_KEYS: usize = 3;
/// Progress is reported after this many records.
const PROGRESS_RECORDS: u64 = 1024;

/// What the records of an import have shown. Its size does not depend on the size of the files.
#[derive(Debug, Default)]
pub struct Check {
    pub records: u64,
    /// The size of all values.
    pub bytes: u64,
    /// The keys of the first valid records.
    pub first_keys: Vec<Bytes>,
    pub malformed: u64,
    pub first_malformed: Vec<Malformed>,
    /// The first record whose date fits its format only with the day and the month swapped.
    pub swapped_date: Option<Malformed>,
    /// The first record that is malformed, and at which its file ends without a line break.
    pub truncated: Option<Malformed>,
    pub duplicates: Duplicates,
    /// The first line of an export that gives a further value to a key.
    pub first_sibling_line: Option<u64>,
    /// What would surprise in an ordered bucket.
    pub surprises: Surprises,
    /// For each file, the rows that repeat its header.
    pub repeated_headers: Vec<RepeatedHeader>,
}

#[derive(Debug, Clone)]
pub struct Malformed {
    /// Counted from 1 across all files.
    pub number: u64,
    /// The name of its file, if the import has several files.
    pub file: Option<Arc<str>>,
    pub line: u64,
    pub reason: String,
}

struct Checker<'a> {
    files: &'a [ImportFile],
    found: Check,
    keys: SeenKeys,
    order: KeyOrder,
    /// The siblings of an export follow each other.
    previous_entry: Option<Content>,
}

impl Check {
    /// `progress` gets the number of bytes that were read so far.
    ///
    /// # Errors
    /// A file cannot be read or has changed, or there is no space for the hashes of its keys.
    pub fn of(files: &[ImportFile], progress: &dyn Fn(u64)) -> Result<Check, ImportError> {
        let mut checker = Checker {
            files,
            found: Check::default(),
            keys: SeenKeys::new(RUN_KEYS),
            order: KeyOrder::default(),
            previous_entry: None,
        };
        let mut offset = 0;
        for (position, file) in files.iter().enumerate() {
            checker.read(position, &|end| progress(offset + end))?;
            file.fingerprint().check_unchanged()?;
            offset += file.size();
        }
        checker.finish()
    }
}

impl Checker<'_> {
    fn read(&mut self, position: usize, progress: &dyn Fn(u64)) -> Result<(), ImportError> {
        let mut source = self.files[position].records()?;
        let mut malformed_end = None;
        while let Some(Record { line, end, content, .. }) = source.next_record()? {
            self.found.records += 1;
            malformed_end = match content {
                Ok(content) => {
                    self.add(content, position, line)?;
                    None
                }
                Err(reason) => Some(self.add_malformed(reason, position, line)),
            };
            if self.found.records.is_multiple_of(PROGRESS_RECORDS) {
                progress(end);
            }
        }
        if self.found.truncated.is_none() && self.files[position].ends_within_line() {
            self.found.truncated = malformed_end;
        }
        self.found.repeated_headers.push(source.repeated_header());
        Ok(())
    }

    fn add(&mut self, content: Content, position: usize, line: u64) -> Result<(), ImportError> {
        self.found.bytes += content.value.len() as u64;
        if self.found.first_keys.len() < KEPT_KEYS {
            self.found.first_keys.push(content.key.clone());
        }
        self.order.add(&content);
        if !content.is_exported() {
            return self.keys.add(&content.key, position, line).map_err(spill_error);
        }
        let is_sibling = |previous: &Content| previous.key == content.key && previous.value != content.value;
        if self.previous_entry.as_ref().is_some_and(is_sibling) {
            self.found.first_sibling_line.get_or_insert(line);
        }
        self.previous_entry = Some(content);
        Ok(())
    }

    fn add_malformed(&mut self, reason: String, position: usize, line: u64) -> Malformed {
        let file = name_among(self.files, position);
        let record = Malformed { number: self.found.records, file, line, reason };
        self.found.malformed += 1;
        if self.found.first_malformed.len() < KEPT_MALFORMED {
            self.found.first_malformed.push(record.clone());
        }
        if self.found.swapped_date.is_none() && record.reason.ends_with(DAY_AND_MONTH_SWAPPED) {
            self.found.swapped_date = Some(record.clone());
        }
        record
    }

    fn finish(self) -> Result<Check, ImportError> {
        let repeats = self.keys.repeats().map_err(spill_error)?;
        let first_file = repeats.first.and_then(|(position, _)| name_among(self.files, position));
        let duplicates = Duplicates {
            records: repeats.records,
            first_file: first_file.map(|name| name.to_string()),
            first_line: repeats.first.map(|(_, line)| line),
        };
        Ok(Check { duplicates, surprises: self.order.surprises(), ..self.found })
    }
}

/// The only file of an import needs no name.
fn name_among(files: &[ImportFile], position: usize) -> Option<Arc<str>> {
    (files.len() > 1).then(|| Arc::clone(files[position].name()))
}

fn spill_error(source: std::io::Error) -> ImportError {
    ImportError::Spill { directory: env::temp_dir(), source }
}
