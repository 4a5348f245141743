//! An input whose encoding and format are known.

use std::path::Path;

use crate::error::ImportError;
use crate::export::totals;
use crate::fingerprint::{Fingerprint, Snapshot};
use crate::form::{self, Form};
use crate::input::Input;
use crate::options::{ReadOptions, RecordFormat};
use crate::scan::Scan;
use crate::source::Source;

pub struct ImportFile {
    input: Input,
    scan: Scan,
    form: Form,
    key_field: String,
    fingerprint: Fingerprint,
}

impl ImportFile {
    /// Reads the whole input once. The path `-` is standard input.
    ///
    /// # Errors
    /// The input cannot be read, is not text, or does not have exactly one interpretation.
    pub fn open(path: &Path, options: ReadOptions) -> Result<ImportFile, ImportError> {
        let input = Input::open(path)?;
        let snapshot = Snapshot::of(&input)?;
        let scan = Scan::of(&input, options.encoding)?;
        let form = form::find(&scan.excerpt, options)?;
        let fingerprint = Fingerprint::new(&input, snapshot, scan.hash.clone())?;
        Ok(ImportFile { input, scan, form, key_field: options.key.to_owned(), fingerprint })
    }

    pub fn format(&self) -> RecordFormat {
        self.form.format()
    }

    pub fn fingerprint(&self) -> &Fingerprint {
        &self.fingerprint
    }

    /// Whether the file is an export that was made while unreachable members could have acknowledged writes.
    pub fn may_be_incomplete(&self) -> bool {
        self.format() == RecordFormat::Export && totals(&self.scan.excerpt.end).is_some_and(|end| end.may_be_incomplete)
    }

    /// The key of the last row of a CSV file, if that row looks like the total of a spreadsheet.
    pub fn total_row(&self) -> Option<String> {
        form::total(&self.scan.excerpt, &self.form)
    }

    /// # Errors
    /// An export is incomplete, or the first record has a mistake that all records are likely to share.
    pub fn records(&self) -> Result<Source, ImportError> {
        let source = Source::open(&self.input, &self.scan, self.form.clone(), &self.key_field)?;
        source.check_first()?;
        Ok(source)
    }
}
