//! Finds the separator and the header of a CSV file.
//!
//! The key field decides both. The separator is the character that makes the key field a column. The header is the first row that
//! has this column and has only titles and empty rows above it.

use crate::error::ImportError;
use crate::options::ReadOptions;
use crate::table::preview::{
    MOST_ROWS, Row, SEPARATORS, check_names, column, is_declaration, is_spaced, rows, trimmed, width,
};
use crate::table::{Table, cells, headerless, no_key_column};

pub fn find(start: &str, options: ReadOptions) -> Result<Table, ImportError> {
    if start.trim().is_empty() {
        return Err(ImportError::content(
            format!("{} is empty", options.file),
            "the first row of a csv file names its columns",
        ));
    }
    let separators = match options.separator.or_else(|| declared_separator(start)) {
        Some(separator) => vec![separator],
        None => SEPARATORS.to_vec(),
    };
    let readings: Vec<(u8, Vec<Row>)> =
        separators.iter().map(|separator| (*separator, rows(start, *separator))).collect();
    if let Some(names) = options.columns {
        return headerless::table(&readings, names, options);
    }
    let mut best: Option<Table> = None;
    for (separator, rows) in &readings {
        let Some(found) = header_row(rows, options)? else { continue };
        let header = trimmed(&rows[found].fields);
        let Some(key_column) = column(&header, options.key) else { continue };
        if options.header.is_none() && is_data(rows[found].line, &readings) {
            continue;
        }
        if options.header.is_none() && cells::is_numeric(&header[key_column]) && headerless::is_record(&header) {
            return Err(headerless::no_header(&rows[found], options.file));
        }
        if best.as_ref().is_none_or(|best| best.header.len() < header.len()) {
            check_ruler(&rows[found + 1..], options.file)?;
            let width = width(rows[found].fields.len(), &rows[found + 1..]);
            let is_spaced = is_spaced(&rows[found]);
            best = Some(Table {
                separator: *separator,
                skipped: found + 1,
                width,
                header,
                key_column,
                is_spaced,
                ..Table::default()
            });
        }
    }
    let table = best.ok_or_else(|| no_key_column::explain(readings, options))?;
    check_names(&table.header, options.file)?;
    Ok(table)
}

/// Spreadsheets write `sep=;` on the first line, and sometimes quote it.
fn declared_separator(start: &str) -> Option<u8> {
    let first = start.split(['\r', '\n']).next()?.trim_start_matches('"');
    match first.as_bytes() {
        [s, e, p, b'=', separator, ..] if [*s, *e, *p].eq_ignore_ascii_case(b"sep") => Some(*separator),
        _ => None,
    }
    .filter(u8::is_ascii)
}

/// Finds the row that names the columns. Each row above it may have one value at most. A row with several values is
/// taken for a header that lacks the key.
fn header_row(rows: &[Row], options: ReadOptions) -> Result<Option<usize>, ImportError> {
    if let Some(line) = options.header {
        let row = rows.iter().position(|row| row.line == line);
        return row.map(Some).ok_or_else(|| {
            ImportError::usage(
                format!("no row begins on line {line} of {}", options.file),
                format!("--header is the line with the names of the columns, one of the first {MOST_ROWS} rows"),
            )
        });
    }
    let mut titles = 0;
    for (number, row) in rows.iter().enumerate() {
        if row.is_unclosed() {
            return Ok(None);
        }
        let (names, values) = (trimmed(&row.fields), row.values());
        // A row with one value is the header only if no title precedes it. Otherwise it may be another title.
        if column(&names, options.key).is_some() && (titles == 0 || values > 1) {
            return Ok(Some(number));
        }
        if values > 1 {
            return Ok(None);
        }
        titles += usize::from(values == 1 && !is_declaration(&names));
    }
    Ok(None)
}

/// Whether a line that contains the name of the key field is data, and not the header. It is data if, with some
/// separator, it has as many values as a row above it. That row is the real header.
fn is_data(line: u64, readings: &[(u8, Vec<Row>)]) -> bool {
    readings.iter().any(|(_, rows)| {
        let values = rows.iter().find(|row| row.line == line).map_or(0, Row::values);
        values > 1 && rows.iter().take_while(|row| row.line < line).any(|row| row.values() == values)
    })
}

fn check_ruler(below: &[Row], file: &str) -> Result<(), ImportError> {
    match below.first().filter(|row| row.is_ruler()) {
        None => Ok(()),
        Some(Row { line, .. }) => Err(ImportError::content(
            format!("{file} is a printed table: line {line} is a ruler"),
            "have its program write csv, such as `psql --csv`",
        )),
    }
}
