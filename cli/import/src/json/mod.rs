//! JSON files: either one object on each line, or arrays and multi-line objects, which `objects.rs` splits.

mod field;
mod mistakes;
pub mod objects;

use std::collections::HashMap;
use std::io::{self, BufRead, Read};

use bytes::Bytes;
use bytesize::ByteSize;
use serde_json::value::RawValue;

use self::objects::compact;
use crate::error::ImportError;
use crate::record::{Content, checked_key};

const MAX_LINE_BYTES: usize = 16 << 20;

/// The number of a record's first line, and the record's text or the reason why it was skipped.
pub type Line = (u64, Result<Vec<u8>, String>);

/// The next line that is not blank. A line that is too long is skipped.
pub fn next_line(text: &mut impl BufRead, line: &mut u64) -> io::Result<Option<Line>> {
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
        read.truncate(read.trim_ascii_end().len());
        read.drain(..read.len() - read.trim_ascii_start().len());
        if !read.is_empty() {
            return Ok(Some((*line, Ok(read))));
        }
    }
}

fn too_long() -> String {
    format!("longer than {}", ByteSize(MAX_LINE_BYTES as u64))
}

/// Fails if the text is an object without the key field.
pub fn check_key_field(text: &[u8], field: &str) -> Result<(), ImportError> {
    match serde_json::from_slice::<HashMap<String, &RawValue>>(text) {
        Ok(fields) if !fields.contains_key(field) => {
            Err(mistakes::no_key(field, fields.iter().map(|(name, value)| (&**name, *value))))
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

pub fn object_record(text: Vec<u8>, field: &str) -> Result<Content, String> {
    Ok(Content::plain(key_of(&text, field)?, text.into()))
}

/// The formatting of an array is not part of its records, so whitespace is removed from the value.
pub fn element_record(text: &[u8], field: &str) -> Result<Content, String> {
    Ok(Content::plain(key_of(text, field)?, compact(text).into()))
}

/// The error never contains the data.
fn key_of(text: &[u8], field: &str) -> Result<Bytes, String> {
    if !text.starts_with(b"{") {
        return Err(mistakes::not_an_object(text));
    }
    let found = field::find(text, field).map_err(|error| mistakes::malformed(text, &error))?;
    let raw = found.ok_or_else(|| format!("no field `{field}`"))?.get();
    let key = match raw.as_bytes().first() {
        Some(b'"') => serde_json::from_str::<String>(raw).map_err(|_| format!("field `{field}` is malformed"))?,
        Some(b'-' | b'0'..=b'9') => raw.to_owned(),
        _ => return Err(format!("field `{field}` is neither text nor a number")),
    };
    checked_key(key)
}
