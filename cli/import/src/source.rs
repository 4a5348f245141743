//! Reads and numbers the records of a file, with the reader for its format.

use std::io;

use starling_core::name::BucketType;

use crate::entries::{next_entry, open_export};
use crate::error::ImportError;
use crate::export::Lines;
use crate::form::Form;
use crate::input::{FromStart, Input};
use crate::json::next_line;
use crate::json::objects::Objects;
use crate::json::selection::Selection;
use crate::record::Record;
use crate::scan::Scan;
use crate::table::rows::{RepeatedHeader, Rows, check_quotes, next_row, open_rows};
use crate::text::Text;

pub struct Source {
    input: Input,
    selection: Selection,
    records: u64,
    reader: Reader,
}

enum Reader {
    Lines { text: Text<FromStart>, line: u64 },
    Objects(Objects<Text<FromStart>>),
    Rows(Box<Rows>),
    Export(Lines<Text<FromStart>>, BucketType),
}

impl Source {
    /// # Errors
    /// An export is incomplete.
    pub(crate) fn open(input: &Input, scan: &Scan, form: Form, selection: Selection) -> Result<Source, ImportError> {
        let text = Text::new(input.read(), scan.encoding);
        let reader = match form {
            Form::Lines => Reader::Lines { text, line: 0 },
            Form::Objects => Reader::Objects(Objects::new(text)),
            Form::DynamoDb(_) => Reader::Objects(Objects::in_envelope(text)),
            Form::Rows(table) => Reader::Rows(Box::new(open_rows(text, table, input)?)),
            Form::Export => {
                let (header, lines) = open_export(text, scan, input)?;
                Reader::Export(lines, header.bucket_type.unwrap_or_default())
            }
        };
        Ok(Source { input: input.clone(), selection, records: 0, reader })
    }

    /// Fails early for mistakes that all records are likely to share: a wrong key field, or spaces around quotes.
    pub(crate) fn check_first(self) -> Result<(), ImportError> {
        let first = match self.reader {
            Reader::Lines { mut text, .. } => next_line(&mut text, &mut 0),
            Reader::Objects(mut objects) => objects.next(),
            Reader::Rows(rows) => return check_quotes(*rows, &self.input),
            Reader::Export(..) => return Ok(()),
        };
        let first = first.map_err(|error| self.input.read_error(error))?;
        let Some((_, Ok(text))) = first else { return Ok(()) };
        self.selection.check(&text)
    }

    /// # Errors
    /// The input cannot be read.
    pub fn next_record(&mut self) -> Result<Option<Record>, ImportError> {
        let (input, selection) = (&self.input, &self.selection);
        let reading = |error: io::Error| input.read_error(error);
        let read = match &mut self.reader {
            Reader::Lines { text, line } => next_line(text, line)
                .map_err(reading)?
                .map(|(line, record)| (line, text.position, record.and_then(|record| selection.line_record(record)))),
            Reader::Objects(objects) => objects.next().map_err(reading)?.map(|(line, record)| {
                (line, objects.text.position, record.and_then(|text| selection.element_record(&text)))
            }),
            Reader::Rows(rows) => next_row(rows, input)?,
            Reader::Export(lines, _) => next_entry(lines, input)?,
        };
        let Some((line, end, content)) = read else { return Ok(None) };
        self.records += 1;
        Ok(Some(Record { number: self.records, file: None, line, end, content }))
    }

    /// The type of bucket that the records are for. Only an export can hold counters, sets or maps.
    pub fn bucket_type(&self) -> BucketType {
        match self.reader {
            Reader::Export(_, bucket_type) => bucket_type,
            Reader::Lines { .. } | Reader::Objects(_) | Reader::Rows(_) => BucketType::Default,
        }
    }

    /// The rows so far that repeat the header.
    pub fn repeated_header(&self) -> RepeatedHeader {
        match &self.reader {
            Reader::Rows(rows) => rows.repeated,
            Reader::Lines { .. } | Reader::Objects(_) | Reader::Export(..) => RepeatedHeader::default(),
        }
    }
}
