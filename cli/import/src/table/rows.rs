//! Reads the rows of a CSV file. Each row becomes a JSON object.

use std::io::{self, Read};

use bytesize::ByteSize;
use starling_core::coordinate::MAX_OBJECT_BYTES;

use crate::error::{ImportError, plural};
use crate::field_type::{FieldType, Typed};
use crate::input::{FromStart, Input};
use crate::options::Escape;
use crate::record::{Content, Found};
use crate::table::backslashes::{Masker, unescaped};
use crate::table::quotes::{FoundRow, Quotes, SPACED_QUOTE};
use crate::table::{END_ROW, Table, UNCLOSED, cells, is_end_row, is_unclosed, reader};
use crate::text::Text;

/// The maximum size of a row. Nodes do not store larger values.
const MAX_ROW_BYTES: usize = MAX_OBJECT_BYTES;
pub const SHORT_ROW: &str = "a value that contains a line break needs quotes, and an empty column its separator";

/// The rows of a CSV file.
pub struct Rows {
    /// Reads the file and then `END_ROW`, which shows whether each quote is closed.
    file: csv::Reader<io::Chain<CheckedRows<Text<FromStart>>, &'static [u8]>>,
    table: Table,
    pub repeated: RepeatedHeader,
}

/// Rows with the same text as the header. They are skipped, but may have been meant as records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RepeatedHeader {
    pub rows: u64,
    /// The line on which the first of these rows begins.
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

/// The text of a CSV file, with checks that the CSV reader does not make. Reading fails if a row is too long, because
/// an unclosed quote would load the rest of the file into memory.
struct CheckedRows<R> {
    from: R,
    masker: Option<Masker>,
    quotes: Quotes,
    /// The number of bytes left before the current row is too long.
    left: usize,
}

impl<R: Read> Read for CheckedRows<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.left == 0 {
            let limit = ByteSize(MAX_ROW_BYTES as u64);
            return Err(io::Error::other(format!("the row is longer than {limit}; perhaps a quote is never closed")));
        }
        let most = buffer.len().min(self.left);
        let read = self.from.read(&mut buffer[..most])?;
        self.left -= read;
        if let Some(masker) = &mut self.masker {
            masker.mask(&mut buffer[..read]);
        }
        self.quotes.read(&buffer[..read]);
        Ok(read)
    }
}

/// Skips the rows up to the header.
pub fn open_rows(text: Text<FromStart>, table: Table, input: &Input) -> Result<Rows, ImportError> {
    let masker = (table.escape != Escape::None).then(Masker::default);
    let checked = CheckedRows { from: text, masker, quotes: Quotes::new(table.separator), left: MAX_ROW_BYTES };
    let mut file = reader(table.separator).from_reader(checked.chain(END_ROW.as_bytes()));
    let mut row = csv::StringRecord::new();
    for _ in 0..table.skipped {
        file.read_record(&mut row).map_err(|source| ImportError::Csv { path: input.path.clone(), line: 1, source })?;
    }
    let end = file.position().byte();
    file.get_mut().get_mut().0.quotes.take_until(end);
    Ok(Rows { file, table, repeated: RepeatedHeader::default() })
}

pub fn check_quotes(mut rows: Rows, input: &Input) -> Result<(), ImportError> {
    match next_row(&mut rows, input)? {
        Some((line, _, Err(reason))) if reason == SPACED_QUOTE => Err(ImportError::content(
            format!("line {line} of {} is malformed: {reason}", input.path.display()),
            "remove the spaces around the quotes",
        )),
        Some(_) | None => Ok(()),
    }
}

/// The next row that is not empty.
pub fn next_row(rows: &mut Rows, input: &Input) -> Result<Option<Found>, ImportError> {
    let Rows { file, table, repeated } = rows;
    let mut row = csv::StringRecord::new();
    loop {
        file.get_mut().get_mut().0.left = MAX_ROW_BYTES;
        let read = file.read_record(&mut row);
        let position = file.position().byte();
        let (CheckedRows { from, quotes, .. }, _) = file.get_mut().get_mut();
        let is_read =
            read.map_err(|source| ImportError::Csv { path: input.path.clone(), line: quotes.next_line(), source })?;
        if !is_read || is_end_row(&row) {
            return Ok(None);
        }
        let Some(FoundRow { line, misplaced, .. }) = quotes.take_until(position) else { continue };
        if row.iter().all(|field| if table.escape == Escape::None { cells::trim(field) } else { field }.is_empty()) {
            continue;
        }
        if table.escape != Escape::None {
            row = row.iter().map(|field| unescaped(field, table.escape)).collect();
        }
        if is_header(&row, table) {
            repeated.add(line);
            continue;
        }
        let is_unclosed = is_unclosed(row.iter().next_back());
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

/// A row may have more fields than the header, up to `width`, if the extra fields are empty.
///
/// Rows with too few fields are refused, although Excel sometimes leaves out empty columns at the end. Such rows cannot
/// be told from rows that an unquoted separator or line break has damaged, even if several follow each other.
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
    // A database writes its text exactly, so the changes that spreadsheets make are not undone.
    let is_exact = table.escape != Escape::None;
    let shown = |field| if is_exact { field } else { cells::shown(unspaced(field)) };
    let fields: Vec<&str> = row.iter().take(header.len()).map(shown).collect();
    let typed = |column: usize, text: &str| match table.types.get(&column) {
        Some(of_type) => of_type.read(text, &header[column], table.separator == b','),
        None => Ok(Typed::Text(text.to_owned())),
    };
    let key_field = |&column: &usize| {
        let (name, cell) = (header[column].as_str(), fields[column]);
        // In a column with a numeric type, `1.5E+03` is a number, and not a key that a spreadsheet has damaged.
        let is_number = matches!(table.types.get(&column), Some(FieldType::Integer | FieldType::Number(_)));
        let text = if (is_exact || is_number) && !cell.is_empty() { cell.to_owned() } else { cells::key(cell, name)? };
        Ok((name, typed(column, &text)?))
    };
    let key = table.key_form.key(std::iter::once(key_column).chain(&table.more_key_columns).map(key_field))?;
    if let Some(column) = table.value_column {
        return Ok(Content::of_fields(key, typed(column, fields[column])?.into_plain().into()));
    }
    Ok(Content::of_fields(key, row_object(table, &fields)?.into()))
}

/// A row as a JSON object, its fields in the order of the header.
fn row_object(table: &Table, fields: &[&str]) -> Result<Vec<u8>, String> {
    let mut json = Vec::with_capacity(128);
    let write_text = |json: &mut Vec<u8>, text: &str| serde_json::to_writer(json, text).expect("text is valid in JSON");
    for (column, (name, cell)) in table.header.iter().zip(fields).enumerate() {
        json.push(if column == 0 { b'{' } else { b',' });
        write_text(&mut json, name);
        json.push(b':');
        match table.types.get(&column) {
            Some(of_type) => json.extend(of_type.read(cell, name, table.separator == b',')?.json().bytes()),
            None => write_text(&mut json, cell),
        }
    }
    json.push(b'}');
    Ok(json)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_that_is_too_long_is_not_loaded() {
        let mut limited = CheckedRows { from: &b"1,\"open"[..], masker: None, quotes: Quotes::new(b','), left: 5 };
        let mut row = Vec::new();
        let error = limited.read_to_end(&mut row).unwrap_err();
        assert!(error.to_string().contains("a quote is never closed") && row == b"1,\"op", "{error}");
    }
}
