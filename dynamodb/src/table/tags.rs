//! Parses and checks the tags of a table.

use std::collections::BTreeMap;

use super::ensure;
use super::request::{objects, texts};
use super::schema::check_distinct;
use crate::Result;
use crate::json::Parameters;

const MAX_TAGS: usize = 50;
const MAX_TOTAL_BYTES: usize = 10 << 10;
const MAX_KEY_CHARS: usize = 128;
const MAX_VALUE_CHARS: usize = 256;
const PUNCTUATION: &str = "+-=._:/@";

pub(super) fn read(given: &mut Parameters<'_>) -> Result<BTreeMap<String, String>> {
    let tags = objects(given, "Tags", MAX_TAGS, |tag| {
        let (key, value): (String, String) = (tag.required("Key")?, tag.required("Value")?);
        check_key(&key)?;
        let fits = value.chars().count() <= MAX_VALUE_CHARS;
        ensure(fits, format_args!("A tag's value has at most {MAX_VALUE_CHARS} characters"))?;
        let is_allowed =
            |letter: char| letter.is_alphanumeric() || letter.is_whitespace() || PUNCTUATION.contains(letter);
        let is_valid = key.chars().chain(value.chars()).all(is_allowed);
        ensure(is_valid, format_args!("A tag can have only letters, digits, spaces and `{PUNCTUATION}`"))?;
        Ok((key, value))
    })?;
    check_distinct("Tags has a duplicate", tags.iter().map(|(key, _)| key))?;
    Ok(tags.into_iter().collect())
}

pub(super) fn read_keys(given: &mut Parameters<'_>) -> Result<Vec<String>> {
    let keys = texts(given, "TagKeys", MAX_TAGS)?;
    keys.iter().map(String::as_str).try_for_each(check_key)?;
    Ok(keys)
}

pub(super) fn check_total(tags: &BTreeMap<String, String>) -> Result<()> {
    let bytes: usize = tags.iter().map(|(key, value)| key.len() + value.len()).sum();
    let fits = tags.len() <= MAX_TAGS && bytes <= MAX_TOTAL_BYTES;
    ensure(fits, format_args!("A table has at most {MAX_TAGS} tags, with {MAX_TOTAL_BYTES} bytes in total"))
}

fn check_key(key: &str) -> Result<()> {
    let fits = (1..=MAX_KEY_CHARS).contains(&key.chars().count()) && !key.starts_with("aws:");
    ensure(fits, format_args!("A tag's key must have 1 to {MAX_KEY_CHARS} characters, and cannot begin with `aws:`"))
}
