//! The first rows of a CSV file, from which its structure is detected.

use std::collections::HashSet;

use crate::error::ImportError;
use crate::lines::LineCounter;
use crate::table::quotes::SPACED_QUOTE;
use crate::table::{END_ROW, cells, is_end_row, is_unclosed, reader};

pub const SEPARATORS: [u8; 4] = *b",;\t|";
/// The header has to be among this many rows.
pub const MOST_ROWS: usize = 20;

pub struct Row {
    pub line: u64,
    pub fields: Vec<String>,
}

impl Row {
    /// The number of fields that are not empty.
    pub fn values(&self) -> usize {
        self.fields.iter().filter(|field| !cells::trim(field).is_empty()).count()
    }

    /// Whether the row is the line of dashes below a header, as in the tables that `psql` and Markdown print.
    pub fn is_ruler(&self) -> bool {
        let mut values =
            self.fields.iter().map(|field| cells::trim(field)).filter(|field| !field.is_empty()).peekable();
        values.peek().is_some()
            && values.all(|value| value.contains("--") && value.chars().all(|c| matches!(c, '-' | '+' | ':' | '|')))
    }

    pub fn is_unclosed(&self) -> bool {
        is_unclosed(self.fields.last().map(String::as_str))
    }
}

/// The first rows, with the line on which each begins.
pub fn rows(start: &str, separator: u8) -> Vec<Row> {
    let text = format!("{start}{END_ROW}");
    let mut reader = reader(separator).from_reader(text.as_bytes());
    let mut rows = Vec::new();
    let mut row = csv::StringRecord::new();
    let (mut lines, mut counted) = (LineCounter::default(), 0);
    while rows.len() < MOST_ROWS {
        let before = usize::try_from(reader.position().byte()).unwrap_or(usize::MAX);
        match reader.read_record(&mut row) {
            Ok(true) if !is_end_row(&row) => {}
            _ => break,
        }
        let rest = text.get(before..).unwrap_or_default();
        let begin = before + rest.len() - rest.trim_start_matches(['\r', '\n']).len();
        lines.read(&text.as_bytes()[counted..begin]);
        counted = begin;
        rows.push(Row { line: lines.line, fields: row.iter().map(str::to_owned).collect() });
    }
    rows
}

pub fn has_columns(start: &str) -> bool {
    SEPARATORS.iter().any(|separator| names(&rows(start, *separator)).len() > 1)
}

/// The first row that is not a title.
pub fn first_row(rows: &[Row]) -> Option<&Row> {
    rows.iter().find(|row| trimmed(&row.fields).len() > 1).or_else(|| rows.iter().find(|row| row.values() > 0))
}

pub fn names(rows: &[Row]) -> Vec<String> {
    first_row(rows).map(|row| trimmed(&row.fields)).unwrap_or_default()
}

pub fn is_declaration(names: &[String]) -> bool {
    names.first().is_some_and(|first| first.to_ascii_lowercase().starts_with("sep="))
}

/// Trims the names, and drops unnamed columns at the end.
pub fn trimmed(fields: &[String]) -> Vec<String> {
    let mut names: Vec<String> = fields.iter().map(|name| cells::trim(name).to_owned()).collect();
    let named = names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1);
    names.truncate(named);
    names
}

/// Finds the column with this name. Case is ignored if only one column matches.
pub fn column(names: &[String], key: &str) -> Option<usize> {
    let folded = key.trim().to_lowercase();
    let mut similar = names.iter().enumerate().filter(|(_, name)| !name.is_empty() && name.to_lowercase() == folded);
    let exact = names.iter().position(|name| name == key);
    exact.or_else(|| similar.next().filter(|_| similar.next().is_none()).map(|(column, _)| column))
}

/// The maximum number of fields in a row. `named` is the number of fields in the header. Extra fields are allowed only
/// if all rows have them. If only some rows do, a value probably contains the separator.
pub fn width(named: usize, below: &[Row]) -> usize {
    let fewest = below.iter().filter(|row| row.values() > 0).map(|row| row.fields.len()).min();
    fewest.unwrap_or_default().max(named)
}

/// Whether a space follows each separator.
pub fn is_spaced(row: &Row) -> bool {
    row.fields.len() > 1 && row.fields[1..].iter().all(|field| field.starts_with(' '))
}

/// The names become the fields of a JSON object, so each has to be unique.
pub fn check_names(header: &[String], file: &str) -> Result<(), ImportError> {
    if header.iter().any(|name| name.starts_with('"')) {
        return Err(ImportError::content(
            format!("the header of {file} is malformed: {SPACED_QUOTE}"),
            "remove the spaces around the quotes",
        ));
    }
    let mut seen = HashSet::new();
    match header.iter().find(|name| !seen.insert(name.as_str())) {
        None => Ok(()),
        Some(twice) => Err(ImportError::content(
            format!("two columns of {file} are named `{twice}`"),
            "give each column a name of its own: they become the fields of a JSON object",
        )),
    }
}
