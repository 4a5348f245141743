//! The items of a table, in the data files of DynamoDB's exports: each line is `{"Item":{"id":{"S":"a"}}}`.

pub mod manifest;

use serde::Deserialize;
use serde_json::value::RawValue;
use starling_dynamodb::table::KeySchema;
use starling_dynamodb::value::Item;

use crate::error::{ImportError, printable};
use crate::form::Form;
use crate::json::dynamodb;
use crate::json::objects::compact;
use crate::record::Content;
use crate::scan::Excerpt;

const LINE_START: &[u8] = br#"{"Item":"#;

#[derive(Deserialize)]
struct Line<'a> {
    #[serde(rename = "Item", borrow)]
    item: &'a RawValue,
}

/// Appends the line of an item, with its line break. `item` is compact JSON, as a table stores it.
pub fn write_item(lines: &mut Vec<u8>, item: &[u8]) {
    lines.extend_from_slice(LINE_START);
    lines.extend_from_slice(item);
    lines.extend_from_slice(b"}\n");
}

/// Accepts a data file, which may be empty, and the output of `aws dynamodb scan`.
pub fn form(excerpt: &Excerpt, file: &str) -> Result<Form, ImportError> {
    // The format has no end mark, so only the name shows that a plain file is unfinished.
    if file.ends_with(".partial") {
        let message = format!("{file} is an unfinished export");
        return Err(ImportError::content(message, "run `starling export` again, with --restart"));
    }
    let start = compact(excerpt.start.as_bytes());
    if start.is_empty() || start.starts_with(LINE_START) {
        return Ok(Form::Lines);
    }
    if start.starts_with(b"$ion_") || start.starts_with(b"{Item:") {
        return Err(ion_refused(file));
    }
    if start.starts_with(br#"{"Metadata":"#) || start.starts_with(br#"{"Keys":"#) {
        return Err(incremental_refused(file));
    }
    if dynamodb::is_truncated(excerpt) {
        let message = format!("{file} is truncated: it ends in the middle of the output of `aws dynamodb scan`");
        return Err(ImportError::content(message, "nothing was imported. Get the whole file"));
    }
    dynamodb::response(excerpt).map(Form::DynamoDb).ok_or_else(|| {
        ImportError::content(
            format!(r#"{file} does not begin with an item, such as {{"Item":{{"id":{{"S":"a"}}}}}}"#),
            "a table imports the directory of a DynamoDB export, its data files, or the output of `aws dynamodb scan`",
        )
    })
}

pub fn line_record(schema: &KeySchema, line: &[u8]) -> Result<Content, String> {
    let line: Line = serde_json::from_slice(line)
        .map_err(|error| format!("not a JSON object with the field `Item` (column {})", error.column()))?;
    record(schema, line.item.get().as_bytes())
}

/// The value is the item's canonical JSON, so that it can be compared with the stored value.
pub fn record(schema: &KeySchema, json: &[u8]) -> Result<Content, String> {
    Item::parse(json)
        .and_then(|item| Ok(Content::plain(schema.item_key(&item)?, item.to_json().into())))
        .map_err(|error| printable(&error.message))
}

fn ion_refused(name: &str) -> ImportError {
    ImportError::content(
        format!("{name} is in Amazon Ion, which cannot be imported"),
        "export the table again with `--export-format DYNAMODB_JSON`",
    )
}

fn incremental_refused(name: &str) -> ImportError {
    ImportError::content(
        format!("{name} is an incremental export, which cannot be imported"),
        "export the table again with `--export-type FULL_EXPORT`",
    )
}
