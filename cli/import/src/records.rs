//! Reads the files of an import as one sequence of records.

use std::sync::Arc;

use crate::duplicates::{Duplicates, REMEMBERED_KEYS, SeenKeys};
use crate::error::ImportError;
use crate::file::ImportFile;
use crate::record::Record;
use crate::source::Source;
use crate::table::rows::RepeatedHeader;

pub struct Records {
    files: Arc<[ImportFile]>,
    current: usize,
    /// Only the current file has a reader, because a decompressor can take much memory.
    source: Option<Source>,
    /// The size of the finished files.
    offset: u64,
    records: u64,
    keys: SeenKeys,
    without_group: u64,
    repeated_headers: Vec<RepeatedHeader>,
}

impl Records {
    pub fn new(files: Arc<[ImportFile]>) -> Records {
        let (keys, repeated_headers) = (SeenKeys::new(REMEMBERED_KEYS), vec![RepeatedHeader::default(); files.len()]);
        Records { files, current: 0, source: None, offset: 0, records: 0, keys, without_group: 0, repeated_headers }
    }

    /// The numbers and offsets of records continue from one file to the next. Lines are counted within each file.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn next_record(&mut self) -> Result<Option<Record>, ImportError> {
        while let Some(file) = self.files.get(self.current) {
            let source = match &mut self.source {
                Some(source) => source,
                closed => closed.insert(file.records()?),
            };
            let next = source.next_record()?;
            self.repeated_headers[self.current] = source.repeated_header();
            if let Some(record) = next {
                self.records += 1;
                let file = (self.files.len() > 1).then(|| Arc::clone(file.name()));
                self.without_group +=
                    u64::from(record.content.as_ref().is_ok_and(|content| !content.key.contains(&b'/')));
                // An export repeats a key for each sibling.
                if let Ok(content) = &record.content
                    && !content.is_exported()
                {
                    self.keys.add(&content.key, file.as_deref(), record.line);
                }
                return Ok(Some(Record { number: self.records, file, end: self.offset + record.end, ..record }));
            }
            self.offset += file.size();
            self.current += 1;
            self.source = None;
        }
        Ok(None)
    }

    /// The records so far that repeat a key.
    pub fn duplicates(&self) -> Duplicates {
        self.keys.duplicates.clone()
    }

    /// The number of records so far whose key has no `/`.
    pub fn without_group(&self) -> u64 {
        self.without_group
    }

    /// For each file, the rows so far that repeat its header.
    pub fn repeated_headers(&self) -> &[RepeatedHeader] {
        &self.repeated_headers
    }
}
