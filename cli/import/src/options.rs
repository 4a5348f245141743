//! The user's options for reading a file. Options that are not given are detected.

use encoding_rs::Encoding;
use starling_dynamodb::table::KeySchema;

use crate::field_type::TypedField;
use crate::key::KeyForm;

#[derive(Debug, Clone, Copy, Default)]
pub struct ReadOptions<'a> {
    /// The name of the file, for messages and for its extension.
    pub file: &'a str,
    pub format: Option<RecordFormat>,
    pub encoding: Option<&'static Encoding>,
    /// The field that has the key.
    pub key: &'a str,
    /// The fields with further parts of the key.
    pub more_keys: &'a [String],
    /// The keys are what the clients' `make_key` writes. Otherwise the fields are joined with `/`.
    pub has_parts: bool,
    pub types: &'a [TypedField],
    /// The field to store instead of the whole record.
    pub value: Option<&'a str>,
    pub escape: Option<Escape>,
    pub separator: Option<u8>,
    /// The line of the header, counted from 1.
    pub header: Option<u64>,
    /// The names of the columns, if there is no header.
    pub columns: Option<&'a [String]>,
    /// The records are items of a table with this key. Only `file` and `encoding` then apply.
    pub key_schema: Option<&'a KeySchema>,
}

impl ReadOptions<'_> {
    pub(crate) fn key_form(&self) -> KeyForm {
        if self.has_parts { KeyForm::Parts } else { KeyForm::Joined }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Escape {
    /// A backslash in a CSV file is ordinary text.
    #[default]
    None,
    /// `\"` is a quote, `\n` is a line break, and `\\` is a backslash.
    Backslash,
    /// Text is escaped twice: `\\n` is a line break, and `\\\\` is a backslash.
    Cqlsh,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordFormat {
    /// A JSON object on each line, or an array of objects.
    Jsonl,
    Csv,
    /// What `starling export` writes.
    Export,
}

impl RecordFormat {
    pub fn name(self) -> &'static str {
        match self {
            RecordFormat::Jsonl => "jsonl",
            RecordFormat::Csv => "csv",
            RecordFormat::Export => "export",
        }
    }
}
