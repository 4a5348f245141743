//! Detects the format of a file from its text and its name.

use serde::de::IgnoredAny;

use crate::error::ImportError;
use crate::export::Line;
use crate::items;
use crate::json::dynamodb;
use crate::options::{ReadOptions, RecordFormat};
use crate::scan::Excerpt;
use crate::table::preview::{has_columns, rows};
use crate::table::{Table, cells};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Form {
    /// A JSON object on each line.
    Lines,
    /// JSON objects in an array, or objects that span several lines.
    Objects,
    DynamoDb(dynamodb::Response),
    Rows(Table),
    Export,
}

impl Form {
    pub fn format(&self) -> RecordFormat {
        match self {
            Form::Lines | Form::Objects | Form::DynamoDb(_) => RecordFormat::Jsonl,
            Form::Rows(_) => RecordFormat::Csv,
            Form::Export => RecordFormat::Export,
        }
    }
}

/// # Errors
/// The file can be read in several ways, or not at all. The hint names the option that decides.
pub fn find(excerpt: &Excerpt, options: ReadOptions) -> Result<Form, ImportError> {
    if options.key_schema.is_some() {
        return items::form(excerpt, options.file);
    }
    if is_markup(&excerpt.start) {
        return Err(ImportError::content(
            format!("{} is HTML or XML", options.file),
            "if it is a table, open it in a spreadsheet and save it as csv",
        ));
    }
    let name = options.file.to_ascii_lowercase();
    let extension = name.trim_end_matches(".gz").trim_end_matches(".zst").rsplit_once('.').map(|(_, end)| end);
    let form = match (options.format, extension.unwrap_or_default()) {
        (Some(RecordFormat::Export), _) => Form::Export,
        (Some(RecordFormat::Jsonl), _) => json(excerpt, options)?,
        (Some(RecordFormat::Csv), _) => Form::Rows(Table::find(&excerpt.start, options)?),
        (None, _) if is_export(&excerpt.start) => Form::Export,
        (None, _) if is_altered_export(&excerpt.start) => {
            return Err(ImportError::content(
                format!("{} is an export, but not as it was written", options.file),
                "its first line is missing, or its lines were changed: import the file that `starling export` wrote",
            ));
        }
        (None, _) if is_json(&excerpt.start) => json(excerpt, options)?,
        (None, "jsonl" | "ndjson" | "json") => json(excerpt, options)?,
        (None, "csv" | "tsv") => Form::Rows(Table::find(&excerpt.start, options)?),
        (None, _) if excerpt.start.trim().is_empty() || has_columns(&excerpt.start) => {
            Form::Rows(Table::find(&excerpt.start, options)?)
        }
        (None, _) => {
            let message = "the format follows neither from the name of the file nor from its first lines";
            return Err(ImportError::usage(message, "use --format jsonl, csv or export"));
        }
    };
    let is_for_csv = options.separator.is_some() || options.header.is_some() || options.columns.is_some();
    if (is_for_csv || options.escape.is_some()) && form.format() != RecordFormat::Csv {
        let message =
            format!("--separator, --escape, --header and --columns are for csv files, and {} is none", options.file);
        return Err(ImportError::usage(message, "use --format csv if it is one"));
    }
    let is_in_key = |name: &String| name == options.key || options.more_keys.contains(name);
    if let Some(field) =
        options.types.iter().find(|field| !is_in_key(&field.name)).filter(|_| form.format() == RecordFormat::Jsonl)
    {
        let message =
            format!("JSON is stored as it is, so only fields of the key take a type, and `{}` is none", field.name);
        return Err(ImportError::usage(message, "leave out this --field"));
    }
    Ok(form)
}

/// Many programs save HTML or XML with the file extension of a spreadsheet. Column names may also begin with `<`, so
/// only known tags count.
fn is_markup(start: &str) -> bool {
    let first: String = start.trim_start().chars().take(9).collect();
    ["<?xml", "<!doctype", "<!--", "<html", "<table"].iter().any(|tag| first.to_ascii_lowercase().starts_with(tag))
}

fn is_export(start: &str) -> bool {
    let first = start.trim_start().lines().next().unwrap_or_default();
    matches!(serde_json::from_str(first), Ok(Line::Export(_)))
}

/// Whether this is an export that another program has sorted, cut or reformatted.
fn is_altered_export(start: &str) -> bool {
    let first = start.trim_start().trim_start_matches('[');
    let mut values = serde_json::Deserializer::from_str(first).into_iter::<Line>();
    matches!(values.next(), Some(Ok(Line::Export(_) | Line::Entry(_) | Line::End(_))))
}

/// Checks two characters, because a CSV file may also begin with a bracket.
fn is_json(start: &str) -> bool {
    let mut characters = start.chars().filter(|c| !c.is_whitespace());
    matches!((characters.next(), characters.next()), (Some('{'), Some('"' | '}')) | (Some('['), Some('{' | ']')))
}

fn json(excerpt: &Excerpt, options: ReadOptions) -> Result<Form, ImportError> {
    let text = excerpt.start.trim_start();
    if !text.lines().any(|line| line.trim_start().starts_with(['{', '['])) && has_columns(text) {
        return Err(ImportError::content(
            format!("{} looks like csv, not like JSON", options.file),
            "nothing was imported. Use --format csv if it is a csv file",
        ));
    }
    if let Some(response) = dynamodb::response(excerpt) {
        return Ok(Form::DynamoDb(response));
    }
    let is_array = text.starts_with('[');
    if !is_array && excerpt.is_whole && is_cut(text) == Some(Err(true)) {
        return Err(ImportError::content(
            format!("{} is truncated: it ends in the middle of a JSON object", options.file),
            "nothing was imported. Get the whole file",
        ));
    }
    if !is_array && !has_long_object(text) && !has_more_behind_object(text) {
        return Ok(Form::Lines);
    }
    let last = excerpt.end.trim_ascii_end().last();
    if is_array && last != Some(&b']') {
        return Err(ImportError::content(
            format!("{} is truncated: its JSON array has no end", options.file),
            "nothing was imported. Get the whole file, or add the missing `]`",
        ));
    }
    Ok(Form::Objects)
}

/// Whether the first object continues on further lines.
fn has_long_object(text: &str) -> bool {
    let Some((first, _)) = text.split_once('\n') else { return false };
    matches!(is_cut(first), Some(Err(true)))
        && match is_cut(text) {
            Some(Ok(())) => true,
            Some(Err(is_cut)) => is_cut,
            None => false,
        }
}

/// Parses the first value. The error is true if the text ends within that value.
fn is_cut(text: &str) -> Option<Result<(), bool>> {
    let first = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>().next();
    first.map(|value| value.map(drop).map_err(|error| error.is_eof()))
}

/// Whether a comma or another object follows the first object on its line.
fn has_more_behind_object(text: &str) -> bool {
    let first = text.lines().next().unwrap_or_default();
    let mut values = serde_json::Deserializer::from_str(first).into_iter::<IgnoredAny>();
    matches!(values.next(), Some(Ok(_))) && first[values.byte_offset()..].trim_start().starts_with([',', '{'])
}

/// Whether the last row of a CSV file is the total that spreadsheets put below their records.
pub fn has_total_row(excerpt: &Excerpt, form: &Form) -> bool {
    let Form::Rows(table) = form else { return false };
    let end = String::from_utf8_lossy(&excerpt.end);
    let is_filled = |line: &&str| line.chars().any(|c| c != char::from(table.separator) && !cells::is_blank(c));
    let last = end.split(['\r', '\n']).rfind(is_filled).and_then(|line| rows(line, table.separator).pop());
    let key = last.as_ref().and_then(|row| row.fields.get(table.key_column));
    table.header.len() > 1 && key.is_some_and(|key| cells::is_total(cells::trim(key)))
}
