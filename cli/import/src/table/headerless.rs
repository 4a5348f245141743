//! CSV files without a header, whose columns `--columns` names.
//!
//! A record that is mistaken for the header is lost, and its values become the field names. So a first row with numbers
//! does not count as a header unless `--header` says so.

use crate::error::{ImportError, offer_fields, plural};
use crate::options::ReadOptions;
use crate::table::preview::{Row, check_names, column, is_declaration, is_spaced, trimmed, width};
use crate::table::{Table, cells};

/// `readings`: the first rows of the file, for each character that may separate its columns.
///
/// # Errors
/// The names do not fit the file.
pub fn table(readings: &[(u8, Vec<Row>)], names: &[String], options: ReadOptions) -> Result<Table, ImportError> {
    check_names(names, options.file)?;
    let key_column =
        column(names, options.key).ok_or_else(|| ImportError::no_key_field(options.key, offer_fields(names)))?;
    let (separator, rows) = likely_reading(readings, options.file)?;
    let records = records(rows);
    check_number(&records, names.len(), options.file)?;
    let is_header = |row: &&&Row| column(&trimmed(&row.fields), options.key) == Some(key_column);
    if let Some(first) = records.first().filter(is_header) {
        return Err(ImportError::content(
            format!("line {} of {} is a header", first.line, options.file),
            "leave out --columns; or remove that line, if the columns are to have other names",
        ));
    }
    let skipped = usize::from(rows.first().is_some_and(|row| is_declaration(&row.fields)));
    Ok(Table {
        separator,
        skipped,
        header: names.to_vec(),
        key_column,
        width: width(names.len(), &rows[skipped..]),
        is_spaced: records.iter().all(|row| is_spaced(row)),
        ..Table::default()
    })
}

/// Whether a row that should be the header has numbers like a record.
pub fn is_record(names: &[String]) -> bool {
    names.iter().any(|name| cells::is_numeric(name)) && !is_series(names)
}

/// The error for a first row that is a record, where a header was expected.
pub fn no_header(row: &Row, file: &str) -> ImportError {
    let (line, columns) = (row.line, plural(row.fields.len(), "column"));
    ImportError::content(
        format!("{file} seems to have no header: line {line} looks like a record"),
        format!(
            "name its {columns} with --columns, and the one with the key with --key; or use --header {line} if that line does name \
         the columns"
        ),
    )
}

/// Whether the names are 0,1,2 or 1,2,3, which pandas writes for columns without names. A single number is more likely a record.
fn is_series(names: &[String]) -> bool {
    let names: Vec<&String> = names.iter().filter(|name| !name.is_empty()).collect();
    let counts_from = |first: usize| names.iter().zip(first..).all(|(name, number)| **name == number.to_string());
    names.len() > 1 && (counts_from(0) || counts_from(1))
}

fn records(rows: &[Row]) -> Vec<&Row> {
    rows.iter().filter(|row| row.values() > 0 && !is_declaration(&row.fields)).collect()
}

/// Picks the separator that gives the most columns, preferring those that give every row the same number of columns.
fn likely_reading<'a>(readings: &'a [(u8, Vec<Row>)], file: &str) -> Result<(u8, &'a [Row]), ImportError> {
    let best = readings.iter().map(|(_, rows)| regularity(rows)).max().unwrap_or_default();
    let mut likely = readings.iter().filter(|(_, rows)| regularity(rows) == best);
    let (separator, rows) = likely.next().expect("a file has at least one reading, and one of them is the best");
    match likely.next().filter(|_| best.columns > 1) {
        None => Ok((*separator, rows.as_slice())),
        Some((other, _)) => {
            let [one, other] = [*separator, *other].map(char::from);
            Err(ImportError::content(
                format!("either {one:?} or {other:?} may separate the columns of {file}"),
                format!("use --separator {one:?} or --separator {other:?}"),
            ))
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Regularity {
    /// Each row has the same number of columns, and more than one.
    is_regular: bool,
    /// The number of columns in the first row.
    columns: usize,
}

fn regularity(rows: &[Row]) -> Regularity {
    let records = records(rows);
    let columns = records.first().map_or(0, |row| row.fields.len());
    Regularity { is_regular: columns > 1 && records.iter().all(|row| row.fields.len() == columns), columns }
}

/// Empty columns at the end need no names.
fn check_number(records: &[&Row], named: usize, file: &str) -> Result<(), ImportError> {
    let Some(first) = records.first() else { return Ok(()) };
    let most = first.fields.len();
    let alike = records.iter().filter(|row| row.fields.len() == most);
    let filled = alike.map(|row| trimmed(&row.fields).len()).max().unwrap_or(most);
    let found = named.clamp(filled, most);
    if found == named {
        return Ok(());
    }
    let (line, found) = (first.line, plural(found, "column"));
    Err(ImportError::content(
        format!("line {line} of {file} has {found}, but --columns names {named}"),
        "name each column, in the order of the file; --separator tells which character is between them",
    ))
}
