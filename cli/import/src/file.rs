//! An input whose encoding and format are known.

use std::path::Path;
use std::sync::Arc;

use crate::error::ImportError;
use crate::export::totals;
use crate::fingerprint::{Fingerprint, Snapshot};
use crate::form::{self, Form};
use crate::input::Input;
use crate::items::manifest;
use crate::json::selection::Selection;
use crate::options::{ReadOptions, RecordFormat};
use crate::scan::Scan;
use crate::source::Source;
use crate::table::backslashes;

pub struct ImportFile {
    name: Arc<str>,
    input: Input,
    scan: Scan,
    form: Form,
    selection: Selection,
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
        let mut scan = Scan::of(&input, options.encoding)?;
        let form = form::find(&scan.excerpt, options);
        match &form {
            Ok(Form::Rows(table)) => backslashes::check(&input, &scan, table.separator, options.escape)?,
            // Escaped quotes may be the reason why the names do not fit the first row.
            Err(ImportError::Content { .. }) if options.columns.is_some() => {
                backslashes::check(&input, &scan, options.separator.unwrap_or(b','), options.escape)?
            }
            Ok(_) | Err(_) => {}
        }
        let fingerprint = Fingerprint::new(&input, snapshot, scan.hash.clone())?;
        // An import can have thousands of files, and only the detection needs their first megabyte.
        scan.excerpt.start = String::new();
        Ok(ImportFile {
            name: options.file.into(),
            input,
            scan,
            form: form?,
            selection: Selection::new(options),
            fingerprint,
        })
    }

    pub fn name(&self) -> &Arc<str> {
        &self.name
    }

    pub fn format(&self) -> RecordFormat {
        self.form.format()
    }

    pub fn fingerprint(&self) -> &Fingerprint {
        &self.fingerprint
    }

    /// The size after decompression, in bytes.
    pub fn size(&self) -> u64 {
        self.scan.size
    }

    /// None unless the file is the output of `aws dynamodb scan` or `query`. Then, whether it ends with a cursor.
    pub fn has_next_page(&self) -> Option<bool> {
        match self.form {
            Form::DynamoDb(response) => Some(response.has_next_page),
            Form::Lines | Form::Objects | Form::Rows(_) | Form::Export => None,
        }
    }

    /// Whether the file is an export that was made while unreachable members could have acknowledged writes.
    pub fn may_be_incomplete(&self) -> bool {
        self.format() == RecordFormat::Export && totals(&self.scan.excerpt.end).is_some_and(|end| end.may_be_incomplete)
    }

    /// # Errors
    /// This data file of a DynamoDB export has another number of items than its manifest says.
    pub fn check_item_count(&self, expected: u64) -> Result<(), ImportError> {
        manifest::check_count(&self.name, self.scan.filled_lines, expected)
    }

    /// Whether the last row of a CSV file looks like the total of a spreadsheet.
    pub fn has_total_row(&self) -> bool {
        form::has_total_row(&self.scan.excerpt, &self.form)
    }

    /// Whether the text ends neither with a line break nor with the end of a JSON value.
    pub(crate) fn ends_within_line(&self) -> bool {
        !matches!(self.scan.excerpt.end.last(), None | Some(b'\n' | b'\r' | b'}' | b']'))
    }

    /// # Errors
    /// An export is incomplete, or the first record has a mistake that all records are likely to share.
    pub fn records(&self) -> Result<Source, ImportError> {
        let open = || Source::open(&self.input, &self.scan, self.form.clone(), self.selection.clone());
        open()?.check_first()?;
        open()
    }
}
