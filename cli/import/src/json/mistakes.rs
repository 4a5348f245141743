//! Explains why a text is not a JSON object, and what the user can do about it. No message contains the data.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::error::{ImportError, SUGGESTED, offer_fields, printable};
use crate::json::field;

/// Hints leave out fields that are nested deeper, or have longer names.
const HINT_DEPTH: usize = 3;
const HINT_NAME_BYTES: usize = 200;

/// Common mistakes in JSON, each with its explanation.
const NOT_JSON: [(&str, &str); 7] = [
    ("NaN", "JSON has no NaN: write null"),
    ("Infinity", "JSON has no infinity: write null"),
    ("inf", "JSON has no infinity: write null"),
    ("True", "JSON has true in lower case"),
    ("False", "JSON has false in lower case"),
    ("None", "JSON has null instead of None"),
    ("'", "JSON has double quotes only"),
];

/// The reason for a record that does not begin with a bracket.
pub fn not_an_object(text: &[u8]) -> String {
    let reason = match text {
        [b'`', b'`', b'`', ..] => ": it is a fence from Markdown",
        [b'/', b'/' | b'*', ..] | [b'#', ..] => ": it is a comment",
        _ => "",
    };
    format!("not a JSON object{reason}")
}

pub fn malformed(text: &[u8], error: &serde_json::Error) -> String {
    if error.is_eof() {
        return "not a JSON object: its end is missing, so the line or the file may be truncated".to_owned();
    }
    let lines = text.split_inclusive(|byte| *byte == b'\n');
    let line_start: usize = lines.take(error.line().saturating_sub(1)).map(<[u8]>::len).sum();
    let (before, rest) = text.split_at((line_start + error.column()).saturating_sub(1).min(text.len()));
    let after_sign = rest.strip_prefix(b"-").unwrap_or(rest);
    let reason = match rest {
        [b'}' | b']', ..] if before.trim_ascii_end().ends_with(b",") => Some("there is a comma too many"),
        _ => NOT_JSON.iter().find(|(start, _)| after_sign.starts_with(start.as_bytes())).map(|(_, reason)| *reason),
    };
    let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
    format!("not a JSON object (column {}){reason}", error.column())
}

/// The error for a first record that lacks the key field. `fields` are the fields that the record has.
pub fn no_key(key: &str, fields: &BTreeMap<String, &RawValue>) -> ImportError {
    let paths = key_paths(fields, HINT_DEPTH);
    let has_key = fields.values().any(|value| field::scalar(value).is_some());
    let mut hints = Vec::new();
    if !paths.is_empty() || fields.is_empty() {
        hints.push(offer_fields(&paths));
    }
    if let Some((list, _)) = fields.iter().find(|(name, value)| is_list_of_records(name, value)) {
        hints.push(format!(
            "if the records are in `{list}`, import that: `jq -c '.\"{list}\"[]' FILE | starling import BUCKET - --key {key}`, with any further `--key` that you gave"
        ));
    } else if !has_key && !fields.is_empty() {
        hints.push(
            "no field is text or a number at the top level, so if a field holds all the records, import that"
                .to_owned(),
        );
    }
    ImportError::no_key_field(key, hints.join("; "))
}

/// The reason for a record whose key field has an unsuitable type.
pub fn not_a_key(path: &str, value: &RawValue) -> String {
    let reason = format!("field `{path}` is neither text nor a number");
    match key_paths(&field::children(value), HINT_DEPTH).first() {
        Some(inner) => format!("{reason}: --key can name a field in it, such as {path}.{}", printable(inner)),
        None => reason,
    }
}

/// The first paths that `--key` can name, outer fields first.
fn key_paths(fields: &BTreeMap<String, &RawValue>, depth: usize) -> Vec<String> {
    let named = fields.iter().filter(|(name, _)| name.len() <= HINT_NAME_BYTES);
    let (keys, others): (Vec<_>, Vec<_>) = named.partition(|(_, value)| field::scalar(value).is_some());
    let nested = others.into_iter().filter(|_| depth > 1).flat_map(|(name, value)| {
        key_paths(&field::children(value), depth - 1).into_iter().map(move |path| format!("{name}.{path}"))
    });
    // One path more than the hint lists makes the hint end with an ellipsis.
    keys.into_iter().map(|(name, _)| name.clone()).chain(nested).take(SUGGESTED + 1).collect()
}

/// The name becomes part of a command that people paste, so it must not be able to end its quotes.
fn is_list_of_records(name: &str, value: &RawValue) -> bool {
    let elements = value.get().strip_prefix('[');
    elements.is_some_and(|text| text.trim_start().starts_with('{')) && !name.contains(['\'', '"', '\\', '`'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_mistakes_are_named() {
        for (text, reason) in [
            (r#"{"a":NaN,"b":1}"#, "no NaN"),
            (r#"{"a":-Infinity}"#, "no infinity"),
            (r#"{"a":1,}"#, "a comma too many"),
            ("{\n\"a\":[1,\n2,]}", "a comma too many"),
            ("{'a':1}", "double quotes"),
            (r#"{"a":True}"#, "lower case"),
            (r#"{"a":None}"#, "null"),
        ] {
            let error = serde_json::from_str::<BTreeMap<&str, &RawValue>>(text).unwrap_err();
            assert!(malformed(text.as_bytes(), &error).contains(reason), "{text}: {error}");
        }
        assert!(not_an_object(b"// exported").ends_with("a comment"));
        assert!(not_an_object(b"```json").ends_with("Markdown"));
        assert_eq!(not_an_object(b"[1]"), "not a JSON object");
    }

    #[test]
    fn only_fields_that_can_be_keys_are_offered() {
        let hint = |text: &str| {
            let fields: BTreeMap<String, &RawValue> = serde_json::from_str(text).unwrap();
            no_key("id", &fields).hint().unwrap().to_owned()
        };
        assert!(hint(r#"{"b":"x","a":-1,"c":[],"d":null}"#).ends_with("there are a, b"));
        assert!(hint(r#"{"n":{},"data":[{"id":1}]}"#).contains(r#"jq -c '."data"[]' FILE"#));
        assert!(hint(r#"{"a1":{"n":1}}"#).contains("no field is"));
        assert_eq!(hint("{}"), "it has no fields");
    }
}
