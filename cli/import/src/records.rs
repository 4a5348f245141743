//! Reads the files of an import as one sequence of records.

use std::sync::Arc;

use crate::duplicates::{Duplicates, REMEMBERED_KEYS, SeenKeys};
use crate::error::ImportError;
use crate::file::ImportFile;
use crate::order::Surprises;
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
    surprises: Surprises,
    repeated_headers: Vec<RepeatedHeader>,
}

impl Records {
    pub fn new(files: Arc<[ImportFile]>) -> Records {
        let (keys, repeated_headers) = (SeenKeys::new(REMEMBERED_KEYS), vec![RepeatedHeader::default(); files.len()]);
        Records {
            files,
            current: 0,
            source: None,
            offset: 0,
            records: 0,
            keys,
            surprises: Surprises::default(),
            repeated_headers,
        }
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
                record.content.iter().for_each(|content| self.surprises.add(content));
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

    /// What would surprise in an ordered bucket, among the keys so far.
    pub fn surprises(&self) -> &Surprises {
        &self.surprises
    }

    /// For each file, the rows so far that repeat its header.
    pub fn repeated_headers(&self) -> &[RepeatedHeader] {
        &self.repeated_headers
    }
}
