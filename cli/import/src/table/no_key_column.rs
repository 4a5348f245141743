//! Explains why no separator makes the key field a column, and which option may help.

use crate::error::{ImportError, offer_fields};
use crate::options::ReadOptions;
use crate::table::preview::{Row, SEPARATORS, column, first_row, names, trimmed};
use crate::table::{UNCLOSED, headerless};

/// The end of a hint that lists column names. If the file has no header, those names are really the values of a record.
const OR_COLUMNS: &str = "; or, if these are values, name the columns with --columns";

/// The hint lists the column names, split by the separator that fits the most rows.
pub fn explain(readings: Vec<(u8, Vec<Row>)>, options: ReadOptions) -> ImportError {
    let fit = |rows: &Vec<Row>| {
        let columns = names(rows).len();
        (columns > 1, rows.iter().filter(|row| trimmed(&row.fields).len() == columns).count(), columns)
    };
    let rows = readings.into_iter().map(|(_, rows)| rows).rev().max_by_key(fit).unwrap_or_default();
    if rows.first().is_some_and(Row::is_unclosed) {
        return ImportError::Header { file: options.file.to_owned(), reason: UNCLOSED };
    }
    if let Some(line) = options.header {
        let header = rows.iter().find(|row| row.line == line).map(|row| trimmed(&row.fields));
        return ImportError::no_key_field(options.key, offer_fields(&header.unwrap_or_default()));
    }
    let columns = names(&rows);
    if let Some(failure) = hidden_columns(&columns, options) {
        return failure;
    }
    let below = rows.iter().find(|row| row.fields.len() > 1 && column(&trimmed(&row.fields), options.key).is_some());
    let record = first_row(&rows).filter(|_| below.is_none() && headerless::is_record(&columns));
    if let Some(record) = record {
        return headerless::no_header(record, options.file);
    }
    let hint = offer_fields(&columns);
    ImportError::no_key_field(
        options.key,
        match below {
            Some(Row { line, .. }) => {
                format!("{hint}; or use --header {line} if the names of the columns are on line {line}")
            }
            None if columns.is_empty() => hint,
            None => format!("{hint}{OR_COLUMNS}"),
        },
    )
}

/// Detects columns that are quoted or separated in another way than in CSV. The usual hint would offer the whole line
/// as a field name, and following it would store wrong data.
fn hidden_columns(names: &[String], ReadOptions { file, key, .. }: ReadOptions) -> Option<ImportError> {
    let [first, others @ ..] = names else { return None };
    let is_quote = |c: char| "'`´‘’‚“”„«»".contains(c);
    if first.starts_with(is_quote) && first.ends_with(is_quote) && first.chars().count() > 2 {
        return Some(ImportError::content(
            format!("the names in {file} are in other quotes than those of csv"),
            "replace the quotes around names and values by \"",
        ));
    }
    if !others.is_empty() {
        return None;
    }
    if SEPARATORS.iter().any(|separator| first.contains(char::from(*separator))) {
        return Some(ImportError::content(
            format!("each line of {file} is in quotes as a whole, so it has one column"),
            "remove the first and the last quote of each line, and write \"\" within it as \"",
        ));
    }
    let is_separator = |c: &char| c.is_ascii() && !c.is_ascii_alphanumeric() && !"_-.\"()".contains(*c);
    let mut separators = first.chars().filter(is_separator);
    let has_key = |c: &char| column(&first.split(*c).map(str::to_owned).collect::<Vec<_>>(), key).is_some();
    let separator = separators.clone().find(has_key).or_else(|| separators.next())?;
    let hint = format!("if the columns are separated by {separator:?}, use --separator {separator:?}");
    let hint = if has_key(&separator) { hint } else { format!("{hint}; else {}{OR_COLUMNS}", offer_fields(names)) };
    Some(ImportError::no_key_field(key, hint))
}
