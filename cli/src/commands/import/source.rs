//! Reads records from JSON, CSV, or an export.

use std::borrow::Cow;
use std::collections::HashMap;
use std::io::{self, BufRead, Read};

use bytes::Bytes;
use encoding_rs::Encoding;
use serde::Serialize;
use serde::ser::SerializeMap;
use serde_json::value::RawValue;
use starling_admin::blob::Blob;
use starling_admin::units::{parse_moment, plural, size};
use starling_client::{Fetched, Metadata};
use starling_core::coordinate::MAX_OBJECT_BYTES;
use starling_core::name::{InvalidName, MAX_KEY_BYTES};
use starling_core::wall::WallTime;

use crate::commands::import::form::{self, END_ROW, Form, Table, UNCLOSED};
use crate::commands::import::input::{FromStart, Input};
use crate::commands::import::objects::{Objects, compact};
use crate::commands::import::quotes::{FoundRow, Quotes, SPACED_QUOTE};
use crate::commands::import::scan::Scan;
use crate::commands::import::text::Text;
use crate::commands::import::{cells, json};
use crate::export_file::{self, Entry, ExportError, Lines, Packed};
use crate::output::Failure;

/// For JSON.
pub const MAX_LINE_BYTES: usize = 16 << 20;
/// For csv files. Nodes store no larger values.
const MAX_ROW_BYTES: usize = MAX_OBJECT_BYTES;
const SHORT_ROW: &str = "a value that contains a line break needs quotes, and an empty column its separator";

pub struct Record {
    /// Counted from 1, with malformed records.
    pub number: u64,
    /// Its first line, counted from 1.
    pub line: u64,
    /// Its end, in bytes.
    pub end: u64,
    /// Or why the record is malformed.
    pub content: Result<Content, String>,
}

pub struct Content {
    pub key: Bytes,
    pub value: Bytes,
    pub expiry: Expiry,
    /// Only exports have any.
    pub metadata: Metadata,
}

impl Content {
    fn plain(key: Bytes, value: Bytes) -> Content {
        Content { key, value, expiry: Expiry::BucketDefault, metadata: Metadata::default() }
    }

    /// Whether a read has found this record at that position. Only an export says which metadata a value has.
    pub fn is_sibling(&self, read: &Fetched, sibling: usize) -> bool {
        read.siblings()[sibling].value == self.value && (!self.is_exported() || read.metadata(sibling) == self.metadata)
    }

    pub fn is_exported(&self) -> bool {
        self.expiry != Expiry::BucketDefault
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expiry {
    BucketDefault,
    Never,
    At(WallTime),
}

pub struct Source {
    input: Input,
    encoding: &'static Encoding,
    field: String,
    records: u64,
    reader: Reader,
}

enum Reader {
    Lines { text: Text<FromStart>, line: u64 },
    Objects(Objects<Text<FromStart>>),
    Rows(Box<Rows>),
    Export(Lines<Text<FromStart>>),
}

/// The rows of a csv file.
struct Rows {
    /// With a last row of our own, which shows whether each quote is closed.
    file: csv::Reader<io::Chain<CheckedRows<Text<FromStart>>, &'static [u8]>>,
    table: Table,
    repeated: RepeatedHeader,
}

/// Rows with the same text as the header. They are skipped, but may have been meant as records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RepeatedHeader {
    pub rows: u64,
    /// The first line of the first one.
    pub line: u64,
}

impl RepeatedHeader {
    fn add(&mut self, line: u64) {
        if self.rows == 0 {
            self.line = line;
        }
        self.rows += 1;
    }
}

/// The text of a csv file, with checks that the csv reader does not make. Reading fails in a row that is too long: otherwise a
/// quote that is never closed would load the rest of the file into memory.
struct CheckedRows<R> {
    from: R,
    quotes: Quotes,
    /// Bytes that the current row may still have.
    left: usize,
}

impl<R: Read> Read for CheckedRows<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.left == 0 {
            let limit = size(MAX_ROW_BYTES as u64);
            return Err(io::Error::other(format!("the row is longer than {limit}; perhaps a quote is never closed")));
        }
        let most = buffer.len().min(self.left);
        let read = self.from.read(&mut buffer[..most])?;
        self.left -= read;
        self.quotes.read(&buffer[..read]);
        Ok(read)
    }
}

impl Source {
    /// # Errors
    /// An export is not whole.
    pub fn open(input: &Input, scan: &Scan, form: Form, field: &str) -> Result<Source, Failure> {
        let text = Text::new(input.read(), scan.encoding);
        let reader = match form {
            Form::Lines => Reader::Lines { text, line: 0 },
            Form::Objects => Reader::Objects(Objects::new(text)),
            Form::Rows(table) => Reader::Rows(Box::new(open_rows(text, table, input)?)),
            Form::Export => Reader::Export(open_export(text, scan, input)?),
        };
        let (input, field) = (input.clone(), field.to_owned());
        Ok(Source { input, encoding: scan.encoding, field, records: 0, reader })
    }

    /// If the first record has no key, --key is probably wrong. If it has spaces around its quotes, all records have them.
    pub fn check_first(&self) -> Result<(), Failure> {
        let mut text = Text::new(self.input.read(), self.encoding);
        let first = match &self.reader {
            Reader::Lines { .. } => next_line(&mut text, &mut 0),
            Reader::Objects(_) => Objects::new(text).next(),
            Reader::Rows(rows) => return check_quotes(open_rows(text, rows.table.clone(), &self.input)?, &self.input),
            Reader::Export(_) => return Ok(()),
        };
        let first = first.map_err(|error| self.input.failure(&error))?;
        let Some((_, Ok(text))) = first else { return Ok(()) };
        match parse_object(&text) {
            Ok(fields) if !fields.contains_key(self.field.as_str()) => {
                Err(json::no_key(&self.field, fields.iter().map(|(name, value)| (&**name, *value))))
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// # Errors
    /// The input cannot be read.
    pub fn next(&mut self) -> Result<Option<Record>, Failure> {
        let (input, field) = (&self.input, self.field.as_str());
        let reading = |error: io::Error| input.failure(&error);
        let read = match &mut self.reader {
            Reader::Lines { text, line } => next_line(text, line)
                .map_err(reading)?
                .map(|(line, record)| (line, text.position, record.and_then(|record| object_record(record, field)))),
            Reader::Objects(objects) => objects.next().map_err(reading)?.map(|(line, record)| {
                (line, objects.text.position, record.and_then(|text| element_record(&text, field)))
            }),
            Reader::Rows(rows) => next_row(rows, input)?,
            Reader::Export(lines) => next_entry(lines).map_err(|error| not_an_export(input, &error))?,
        };
        let Some((line, end, content)) = read else { return Ok(None) };
        self.records += 1;
        Ok(Some(Record { number: self.records, line, end, content }))
    }

    /// Among the rows so far.
    pub fn repeated_header(&self) -> RepeatedHeader {
        match &self.reader {
            Reader::Rows(rows) => rows.repeated,
            Reader::Lines { .. } | Reader::Objects(_) | Reader::Export(_) => RepeatedHeader::default(),
        }
    }
}

fn open_export(text: Text<FromStart>, scan: &Scan, input: &Input) -> Result<Lines<Text<FromStart>>, Failure> {
    let mut lines = Lines::new(text);
    lines.header().map_err(|error| not_an_export(input, &error))?;
    let Some(totals) = export_file::totals(&scan.excerpt.end) else {
        return Err(Failure::failed(format!("the export in {} is not whole", input.path.display()))
            .hint("run the same `starling export` again to complete it"));
    };
    // Besides the values there are the first and the last line.
    let values = scan.filled_lines.saturating_sub(2);
    if values != totals.values {
        return Err(Failure::failed(format!(
            "the export in {} has {}, where its last line counts {}",
            input.path.display(),
            plural(values, "value"),
            totals.values
        ))
        .hint(
            "lines are missing, or belong to another export: import the files that `starling export` wrote, one by one",
        ));
    }
    Ok(lines)
}

fn not_an_export(input: &Input, error: &ExportError) -> Failure {
    Failure::failed(format!("cannot read {} as an export: {error}", input.path.display()))
}

/// The first line of a record, its end in bytes, and its content.
type Found = (u64, u64, Result<Content, String>);

fn next_entry(lines: &mut Lines<Text<FromStart>>) -> Result<Option<Found>, ExportError> {
    let content = match lines.next() {
        Ok(Some(export_file::Line::Entry(entry))) => entry_record(entry),
        Ok(Some(export_file::Line::End(_) | export_file::Line::Export(_)) | None) => return Ok(None),
        Err(ExportError::Malformed(_)) => Err("not a line of an export".to_owned()),
        Err(other) => return Err(other),
    };
    Ok(Some((lines.number, lines.source().position, content)))
}

fn entry_record(
    Entry { key: Blob(key), value: Packed(value), expires_at, metadata }: Entry,
) -> Result<Content, String> {
    let expiry = match expires_at {
        None => Expiry::Never,
        Some(at) => Expiry::At(parse_moment(&at).ok_or_else(|| format!("`{at}` is no time"))?),
    };
    match key.len() {
        1..=MAX_KEY_BYTES => {
            Ok(Content { key, value, expiry, metadata: Metadata::new(metadata).map_err(|error| error.to_string())? })
        }
        length => Err(InvalidName::KeyLength(length).to_string()),
    }
}

/// The number of a record's first line, and its text or why it has none.
pub type Line = (u64, Result<Vec<u8>, String>);

/// The next line that is not blank. A line that is too long is skipped.
fn next_line(text: &mut impl BufRead, line: &mut u64) -> io::Result<Option<Line>> {
    loop {
        let mut read = Vec::new();
        if text.by_ref().take(MAX_LINE_BYTES as u64 + 1).read_until(b'\n', &mut read)? == 0 {
            return Ok(None);
        }
        *line += 1;
        if read.len() > MAX_LINE_BYTES && !read.ends_with(b"\n") {
            text.skip_until(b'\n')?;
            return Ok(Some((*line, Err(too_long()))));
        }
        let trimmed = read.trim_ascii();
        if !trimmed.is_empty() {
            return Ok(Some((*line, Ok(trimmed.to_vec()))));
        }
    }
}

pub fn too_long() -> String {
    format!("longer than {}", size(MAX_LINE_BYTES as u64))
}

/// The error never contains the data.
fn parse_object(text: &[u8]) -> Result<HashMap<Cow<'_, str>, &RawValue>, String> {
    if !text.starts_with(b"{") {
        return Err(json::not_an_object(text));
    }
    serde_json::from_slice(text).map_err(|error| json::malformed(text, &error))
}

fn object_record(text: Vec<u8>, field: &str) -> Result<Content, String> {
    Ok(Content::plain(key_of(&text, field)?, text.into()))
}

/// The layout of an array is not part of its records, so a value has no space between its parts.
fn element_record(text: &[u8], field: &str) -> Result<Content, String> {
    Ok(Content::plain(key_of(text, field)?, compact(text).into()))
}

fn key_of(text: &[u8], field: &str) -> Result<Bytes, String> {
    let fields = parse_object(text)?;
    let raw = fields.get(field).ok_or_else(|| format!("no field `{field}`"))?.get();
    let key = match raw.as_bytes().first() {
        Some(b'"') => serde_json::from_str::<String>(raw).map_err(|_| format!("field `{field}` is malformed"))?,
        Some(b'-' | b'0'..=b'9') => raw.to_owned(),
        _ => return Err(format!("field `{field}` is neither text nor a number")),
    };
    checked_key(key)
}

fn checked_key(key: String) -> Result<Bytes, String> {
    let length = key.len();
    if (1..=MAX_KEY_BYTES).contains(&length) { Ok(key.into()) } else { Err(InvalidName::KeyLength(length).to_string()) }
}

/// Skips the rows up to the header.
fn open_rows(text: Text<FromStart>, table: Table, input: &Input) -> Result<Rows, Failure> {
    let checked = CheckedRows { from: text, quotes: Quotes::new(table.separator), left: MAX_ROW_BYTES };
    let mut file = form::reader(table.separator).from_reader(checked.chain(END_ROW.as_bytes()));
    let mut row = csv::StringRecord::new();
    for _ in 0..table.skipped {
        file.read_record(&mut row).map_err(|error| csv_failure(input, 1, &error))?;
    }
    let end = file.position().byte();
    file.get_mut().get_mut().0.quotes.take_until(end);
    Ok(Rows { file, table, repeated: RepeatedHeader::default() })
}

fn check_quotes(mut rows: Rows, input: &Input) -> Result<(), Failure> {
    match next_row(&mut rows, input)? {
        Some((line, _, Err(reason))) if reason == SPACED_QUOTE => {
            Err(Failure::failed(format!("line {line} of {} is malformed: {reason}", input.path.display()))
                .hint("remove the spaces around the quotes"))
        }
        Some(_) | None => Ok(()),
    }
}

fn csv_failure(input: &Input, line: u64, error: &csv::Error) -> Failure {
    Failure::failed(format!("cannot read {} from line {line} on: {error}", input.path.display()))
}

/// The next row that is not empty.
fn next_row(rows: &mut Rows, input: &Input) -> Result<Option<Found>, Failure> {
    let Rows { file, table, repeated } = rows;
    let mut row = csv::StringRecord::new();
    loop {
        file.get_mut().get_mut().0.left = MAX_ROW_BYTES;
        let read = file.read_record(&mut row);
        let position = file.position().byte();
        let (CheckedRows { from, quotes, .. }, _) = file.get_mut().get_mut();
        let is_read = read.map_err(|error| csv_failure(input, quotes.next_line(), &error))?;
        if !is_read || form::is_end_row(&row) {
            return Ok(None);
        }
        let Some(FoundRow { line, misplaced, .. }) = quotes.take_until(position) else { continue };
        if row.iter().all(|field| cells::trim(field).is_empty()) {
            continue;
        }
        if is_header(&row, table) {
            repeated.add(line);
            continue;
        }
        let is_unclosed = form::is_unclosed(row.iter().next_back());
        let content = match misplaced.or(is_unclosed.then_some(UNCLOSED)) {
            Some(reason) => Err(reason.to_owned()),
            None => row_record(&row, table),
        };
        return Ok(Some((line, from.position, content)));
    }
}

/// Whether a row repeats the header, as in joined files. Extra separators at its end are ignored. A header with only one name
/// is not recognised, because a record may have the same text.
fn is_header(row: &csv::StringRecord, Table { header, .. }: &Table) -> bool {
    let mut names = row.iter().map(|name| cells::trim(name).trim_matches('"'));
    header.len() > 1 && header.iter().all(|name| names.next() == Some(name.as_str())) && names.all(str::is_empty)
}

/// A row may have more fields than the header, up to `width`, if these are empty.
///
/// Excel leaves out empty columns at the end of some groups of rows. These rows are refused: unquoted values with a separator
/// or a line break look the same, even in several rows side by side.
fn row_record(row: &csv::StringRecord, table: &Table) -> Result<Content, String> {
    let Table { header, width, key_column, is_spaced, .. } = table;
    let fields = || format!("{}, where the header has {}", plural(row.len(), "field"), header.len());
    if row.len() < header.len() {
        if row.get(0).is_some_and(|field| field.starts_with("```")) {
            return Err(format!("{}: it is a fence from Markdown", fields()));
        }
        return Err(format!("{}: {SHORT_ROW}", fields()));
    }
    if row.len() > *width || row.iter().skip(header.len()).any(|field| !cells::trim(field).is_empty()) {
        return Err(format!("{}: a value that contains the separator needs quotes", fields()));
    }
    let unspaced = |field| if *is_spaced { str::trim_start_matches(field, ' ') } else { field };
    let fields: Vec<&str> = row.iter().take(header.len()).map(unspaced).map(cells::shown).collect();
    let key = checked_key(cells::key(fields[*key_column], &header[*key_column])?)?;
    let value = serde_json::to_vec(&RowObject { header, fields: &fields })
        .map_err(|_| "it cannot be written as JSON".to_owned())?;
    Ok(Content::plain(key, value.into()))
}

/// A row as a JSON object, its fields in the order of the header.
struct RowObject<'a> {
    header: &'a [String],
    fields: &'a [&'a str],
}

impl Serialize for RowObject<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.header.len()))?;
        for (name, field) in self.header.iter().zip(self.fields) {
            map.serialize_entry(name, field)?;
        }
        map.end()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::commands::import::RecordFormat;
    use crate::commands::import::form::Asked;
    use crate::commands::import::quotes::TEXT_AFTER_QUOTE;

    fn open(path: &Path, format: RecordFormat, field: &str) -> Result<Source, Failure> {
        let input = Input::open(path)?;
        let scan = Scan::of(&input, None)?;
        let asked = Asked { file: "records", format: Some(format), key: field, ..Asked::default() };
        Source::open(&input, &scan, form::find(&scan.excerpt, asked)?, field)
    }

    /// Key and value, or the error.
    type Pair = Result<(String, String), String>;

    fn read(format: RecordFormat, field: &str, text: &str) -> Vec<(u64, u64, Pair)> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("records");
        std::fs::write(&path, text).unwrap();
        let mut source = open(&path, format, field).unwrap();
        let utf8 = |bytes: Bytes| String::from_utf8(bytes.to_vec()).unwrap();
        std::iter::from_fn(|| source.next().unwrap())
            .map(|r| (r.number, r.line, r.content.map(|content| (utf8(content.key), utf8(content.value)))))
            .collect()
    }

    fn ok(key: &str, value: &str) -> Pair {
        Ok((key.to_owned(), value.to_owned()))
    }

    #[test]
    fn a_jsonl_record_keeps_its_text() {
        let text = "{\"key\":\"a\", \"n\": 1.50}\n\n  {\"key\": 12}\r\n{\"key\":\"\\u00fc\"}";
        let expected = [
            (1, 1, ok("a", "{\"key\":\"a\", \"n\": 1.50}")),
            (2, 3, ok("12", "{\"key\": 12}")),
            (3, 4, ok("ü", "{\"key\":\"\\u00fc\"}")),
        ];
        assert_eq!(read(RecordFormat::Jsonl, "key", text), expected);
    }

    #[test]
    fn an_error_never_contains_the_data() {
        let text = "{\"key\":\"a\",\"secret\n[1]\n{\"other\":1}\n{\"key\":true}\n{\"key\":\"\"}\n{\"key\":\"z\"}\n";
        let results = read(RecordFormat::Jsonl, "key", text);
        let reasons: Vec<String> = results.iter().filter_map(|(_, _, content)| content.clone().err()).collect();
        let expected = [
            "not a JSON object (column 18)",
            "not a JSON object",
            "no field `key`",
            "field `key` is neither text nor a number",
            "a key has 1 to 2048 bytes; this one has 0",
        ];
        assert_eq!(reasons, expected);
        assert_eq!(results[5], (6, 6, ok("z", "{\"key\":\"z\"}")));
    }

    #[test]
    fn a_byte_order_mark_is_skipped() {
        let jsonl = "\u{feff}{\"key\":\"a\"}\n";
        assert_eq!(read(RecordFormat::Jsonl, "key", jsonl), [(1, 1, ok("a", "{\"key\":\"a\"}"))]);
        let csv = "\u{feff}\"key\"\na\n";
        assert_eq!(read(RecordFormat::Csv, "key", csv), [(1, 2, ok("a", "{\"key\":\"a\"}"))]);
    }

    #[test]
    fn a_fence_from_markdown_is_named_as_the_cause_of_a_short_row() {
        let (_, _, fence) = read(RecordFormat::Csv, "id", "id,name\n7,x\n```\n").remove(1);
        assert!(fence.unwrap_err().ends_with("a fence from Markdown"));
    }

    #[test]
    fn a_csv_row_becomes_an_object_in_the_order_of_the_header() {
        let text = "id,name\n7,\"O'Neil, \"\"Z\"\"\"\n8\n9,x\n";
        let expected = [
            (1, 2, ok("7", r#"{"id":"7","name":"O'Neil, \"Z\""}"#)),
            (2, 3, Err(format!("1 field, where the header has 2: {SHORT_ROW}"))),
            (3, 4, ok("9", r#"{"id":"9","name":"x"}"#)),
        ];
        assert_eq!(read(RecordFormat::Csv, "id", text), expected);
    }

    #[test]
    fn without_a_header_the_first_row_is_a_record() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("records");
        std::fs::write(&path, "\u{feff}1,Ann\n2,Zoë\n").unwrap();
        let input = Input::open(&path).unwrap();
        let scan = Scan::of(&input, None).unwrap();
        let names = ["id", "name"].map(str::to_owned);
        let asked = Asked { file: "f.csv", key: "id", columns: Some(&names[..]), ..Asked::default() };
        let mut source = Source::open(&input, &scan, form::find(&scan.excerpt, asked).unwrap(), "id").unwrap();
        source.check_first().unwrap();
        let first = source.next().unwrap().unwrap();
        let value = first.content.unwrap().value;
        assert_eq!((first.number, first.line, &value[..]), (1, 1, &br#"{"id":"1","name":"Ann"}"#[..]));
    }

    #[test]
    fn csv_rows_have_correct_line_numbers() {
        let lines = |text: &str| -> Vec<u64> {
            read(RecordFormat::Csv, "id", text).into_iter().map(|(_, line, _)| line).collect()
        };
        assert_eq!(lines("id\r\n1\r\n\"2\r\n\"\r\n3"), [2, 3, 5]);
        assert_eq!(lines("id\n1\n\"2\n\"\n3\n"), [2, 3, 5]);
        assert_eq!(lines("id\r1\r\"2\r\"\r3\r"), [2, 3, 5]);
        assert_eq!(lines("\n\nid\n\n1\n\n\n2\n"), [5, 8]);
        assert_eq!(lines("\r\nid\r\n\r\n1\r\n\r\n\r\n2"), [4, 7]);
    }

    #[test]
    fn a_quote_that_is_never_closed_is_an_error() {
        let unclosed = [(2, 3, Err(UNCLOSED.to_owned()))];
        for text in ["id,name\na,1\nc,\"open\nd,4\ne,5\n", "id,name\na,1\n\"c", "id,name\na,1\nc,\"\"\"\n"] {
            assert_eq!(read(RecordFormat::Csv, "id", text)[1..], unclosed, "{text}");
        }
        for (text, name) in [("c,\"closed\n\"", "closed\\n"), ("c,\"\"\"\"\n\n", "\\\""), ("c,in\"side", "in\\\"side")]
        {
            let expected = ok("c", &format!("{{\"id\":\"c\",\"name\":\"{name}\"}}"));
            assert_eq!(read(RecordFormat::Csv, "id", &format!("id,name\n{text}")), [(1, 2, expected)]);
        }
    }

    #[test]
    fn a_wrong_key_field_and_spaced_quotes_are_found_before_the_import() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("records");
        std::fs::write(&path, "{\"b\":1,\"a\":2}\n").unwrap();
        let refused = open(&path, RecordFormat::Jsonl, "key").unwrap().check_first().unwrap_err();
        assert_eq!(refused.message, "the first record has no field `key` for the key");
        assert_eq!(refused.hint.unwrap(), "name the field with --key: there are a, b");
        std::fs::write(&path, "{}\n").unwrap();
        let refused = open(&path, RecordFormat::Jsonl, "key").unwrap().check_first().unwrap_err();
        assert_eq!(refused.hint.unwrap(), "it has no fields");
        std::fs::write(&path, "b,a\n1,2\n").unwrap();
        assert!(open(&path, RecordFormat::Csv, "key").is_err());
        std::fs::write(&path, "key,a\n1, \"2\"\n").unwrap();
        let refused = open(&path, RecordFormat::Csv, "key").unwrap().check_first().unwrap_err();
        assert!(refused.message.contains(SPACED_QUOTE), "{}", refused.message);
    }

    #[test]
    fn an_empty_or_ambiguous_header_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("records");
        for (text, message) in [
            ("", "is empty"),
            ("\n\n", "is empty"),
            ("id,n,id\n1,2,3\n", "two columns of "),
            ("id,\"n\n1,2\n", "a quote is never closed"),
        ] {
            std::fs::write(&path, text).unwrap();
            let refused = open(&path, RecordFormat::Csv, "id").err().unwrap();
            assert!(refused.message.contains(message), "{}", refused.message);
        }
        std::fs::write(&path, "id,n").unwrap();
        assert!(open(&path, RecordFormat::Csv, "id").unwrap().next().unwrap().is_none());
    }

    #[test]
    fn empty_rows_and_last_separators_are_no_data() {
        let text = "Members,,,\n,,,\n ID ,name,\n1,Ann,\n,,\n, ,,,\n2,Bo\n3,Cy,\n4,Di,x\n,,\n";
        let expected = [
            (1, 4, ok("1", r#"{"ID":"1","name":"Ann"}"#)),
            (2, 7, ok("2", r#"{"ID":"2","name":"Bo"}"#)),
            (3, 8, ok("3", r#"{"ID":"3","name":"Cy"}"#)),
            (4, 9, Err(EXTRA_FIELD.to_owned())),
        ];
        assert_eq!(read(RecordFormat::Csv, "id", text), expected);
    }

    const EXTRA_FIELD: &str = "3 fields, where the header has 2: a value that contains the separator needs quotes";

    #[test]
    fn a_value_with_a_separator_moves_no_others() {
        let expected = [(1, 2, Err(EXTRA_FIELD.to_owned())), (2, 3, ok("2", r#"{"id":"2","city":"Graz"}"#))];
        assert_eq!(read(RecordFormat::Csv, "id", "id,city\n1,York, \n2,Graz\n")[1..], expected[1..]);
        assert_eq!(read(RecordFormat::Csv, "id", "id,city\n1,York,\n2,Graz\n")[..1], expected[..1]);
        let all = read(RecordFormat::Csv, "id", "id,city\n2,Graz,\n2,Graz,\n");
        assert!(all.iter().all(|(_, _, content)| *content == expected[1].2), "a separator ends each row");
    }

    #[test]
    fn rows_of_the_same_wrong_length_may_still_lack_quotes() {
        let malformed = |text: &str| {
            let rows = read(RecordFormat::Csv, "id", text).into_iter();
            rows.filter(|(_, _, content)| content.is_err()).map(|(_, line, _)| line).collect::<Vec<u64>>()
        };
        assert_eq!(malformed("id,name,note\n1,Bo\nSmith,x\n2,Cy,y\n"), [2, 3], "the name is `Bo\\nSmith`");
        assert_eq!(malformed("id,name,note\n1,Li, Bo,\n2,Li, Cy,\n3,Di,y\n"), [2, 3], "the name is `Li, Bo`");
    }

    #[test]
    fn joined_files_repeat_their_header() {
        let text = "id,name\n1,Ann\n\u{feff}id,name\n2,Bo\n\u{feff}\"id\",\"name\"\n3,id\n\u{1a}";
        let rows = read(RecordFormat::Csv, "id", text);
        let expected = [(2, "1", "Ann"), (4, "2", "Bo"), (6, "3", "id")];
        let expected = expected.map(|(line, id, name)| (line, ok(id, &format!(r#"{{"id":"{id}","name":"{name}"}}"#))));
        assert_eq!(rows.into_iter().map(|(_, line, content)| (line, content)).collect::<Vec<_>>(), expected);
        assert_eq!(read(RecordFormat::Csv, "word", "word\nword\n").len(), 1, "a list may contain its own name");
    }

    #[test]
    fn rows_that_repeat_the_header_are_counted() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("records");
        std::fs::write(&path, "id,name\n1,Ann\nid,name,\n2,Bo\nid,name\nid,name,x\nid,name,\"open\n3,Cy\n").unwrap();
        let mut source = open(&path, RecordFormat::Csv, "id").unwrap();
        let records: Vec<Record> = std::iter::from_fn(|| source.next().unwrap()).collect();
        assert_eq!(source.repeated_header(), RepeatedHeader { rows: 2, line: 3 });
        let malformed = records.iter().filter(|record| record.content.is_err()).map(|record| record.line);
        assert_eq!(malformed.collect::<Vec<_>>(), [6, 7], "more than the header");
    }

    #[test]
    fn a_cell_has_the_text_that_a_spreadsheet_shows() {
        let expected = [(1, 2, ok("007", r#"{"id":"007","n":"08"}"#)), (2, 3, ok("9", r#"{"id":" 9 ","n":"x"}"#))];
        assert_eq!(read(RecordFormat::Csv, "id", "id,n\n=\"007\",\"=\"\"08\"\"\"\n 9 ,x\n"), expected);
    }

    #[test]
    fn an_export_is_read_only_with_all_its_lines() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("export");
        let lines = [
            r#"{"export":{"format":1,"cluster":"c","bucket":"b","prefix":{"utf8":""}}}"#,
            r#"{"entry":{"key":{"utf8":"a"},"value":{"utf8":"1"},"expires_at":null}}"#,
            r#"{"entry":{"key":{"utf8":"a"},"value":{"utf8":"2"},"expires_at":null}}"#,
            r#"{"end":{"keys":1,"values":2}}"#,
        ];
        let records = |text: String| {
            std::fs::write(&path, text).unwrap();
            let mut source = open(&path, RecordFormat::Export, "key")?;
            Ok::<_, Failure>(
                std::iter::from_fn(|| source.next().unwrap()).filter(|record| record.content.is_ok()).count(),
            )
        };
        for whole in [lines.join("\n"), lines.join("\r\n\r\n"), format!("\n{}\n\n", lines.join("\n"))] {
            assert_eq!(records(whole).unwrap(), 2);
        }
        for altered in
            [lines[..3].join("\n"), [lines[0], lines[1], lines[3]].join("\n"), [lines, lines].concat().join("\n")]
        {
            assert!(records(altered).unwrap_err().message.contains("the export in "));
        }
    }

    #[test]
    fn a_space_after_each_separator_is_no_data() {
        let text = "name, id\nAnn, 1\n Bo,2\nCy, \"3\"\n";
        let expected = [
            (1, 2, ok("1", r#"{"name":"Ann","id":"1"}"#)),
            (2, 3, ok("2", r#"{"name":"Bo","id":"2"}"#)),
            (3, 4, Err(SPACED_QUOTE.to_owned())),
        ];
        assert_eq!(read(RecordFormat::Csv, "id", text), expected);
    }

    #[test]
    fn a_row_with_a_misplaced_quote_is_an_error() {
        let text = "\"id\" ,name,city\n1, \"Li, Bo\"\n2, 5\" pipe,\"6\"\" pipe\"\n3,\"open,a\n4,\"b\",c\n5,d,e\n";
        let expected = [
            (1, 2, Err(SPACED_QUOTE.to_owned())),
            (2, 3, ok("2", r#"{"id":"2","name":" 5\" pipe","city":"6\" pipe"}"#)),
            (3, 4, Err(TEXT_AFTER_QUOTE.to_owned())),
            (4, 6, ok("5", r#"{"id":"5","name":"d","city":"e"}"#)),
        ];
        assert_eq!(read(RecordFormat::Csv, "id", text), expected);
    }

    #[test]
    fn a_row_that_is_too_long_is_not_loaded() {
        let mut limited = CheckedRows { from: &b"1,\"open"[..], quotes: Quotes::new(b','), left: 5 };
        let mut row = Vec::new();
        let error = limited.read_to_end(&mut row).unwrap_err();
        assert!(error.to_string().contains("a quote is never closed") && row == b"1,\"op", "{error}");
    }

    #[test]
    fn an_element_of_an_array_is_stored_like_a_csv_row() {
        let text = "[\n  {\"id\": \"1\", \"name\": \"A, B\"},\n  {\n    \"id\": 2.50\n  },\n  {\"id\": 3 4},\n  {\"name\": 1}\n]\n";
        let expected = [
            (1, 2, ok("1", r#"{"id":"1","name":"A, B"}"#)),
            (2, 3, ok("2.50", r#"{"id":2.50}"#)),
            (3, 6, Err("not a JSON object (column 10)".to_owned())),
            (4, 7, Err("no field `id`".to_owned())),
        ];
        assert_eq!(read(RecordFormat::Jsonl, "id", text), expected);
    }
}
