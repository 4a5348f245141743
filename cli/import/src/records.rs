//! Reads the files of an import as one sequence of records.

use std::sync::Arc;

use crate::error::ImportError;
use crate::file::ImportFile;
use crate::record::Record;
use crate::source::Source;

pub struct Records {
    files: Arc<[ImportFile]>,
    current: usize,
    /// Only the current file has a reader, because a decompressor can take much memory.
    source: Option<Source>,
    /// The size of the finished files.
    offset: u64,
    records: u64,
}

impl Records {
    pub fn new(files: Arc<[ImportFile]>) -> Records {
        Records { files, current: 0, source: None, offset: 0, records: 0 }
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
            if let Some(record) = source.next_record()? {
                self.records += 1;
                let file = (self.files.len() > 1).then(|| Arc::clone(file.name()));
                return Ok(Some(Record { number: self.records, file, end: self.offset + record.end, ..record }));
            }
            self.offset += file.size();
            self.current += 1;
            self.source = None;
        }
        Ok(None)
    }
}
