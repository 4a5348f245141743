//! Explains why a text is not a JSON object, and what the user can do about it. No message contains the data.

use serde_json::value::RawValue;

use crate::error::{ImportError, offer_fields};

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
pub fn no_key<'a>(key: &str, fields: impl IntoIterator<Item = (&'a str, &'a RawValue)>) -> ImportError {
    let mut fields: Vec<(&str, &str)> = fields.into_iter().map(|(name, value)| (name, value.get())).collect();
    fields.sort_unstable();
    let may_be_key = |value: &str| value.starts_with(|c: char| c == '"' || c == '-' || c.is_ascii_digit());
    let names: Vec<String> =
        fields.iter().filter(|(_, value)| may_be_key(value)).map(|(name, _)| (*name).to_owned()).collect();
    if !names.is_empty() || fields.is_empty() {
        return ImportError::no_key_field(key, offer_fields(&names));
    }
    match fields.iter().find(|(_, value)| value.starts_with('[')) {
        Some((list, _)) => ImportError::no_key_field(
            key,
            format!(
                "if the records are in `{list}`, import that: `jq -c '.\"{list}\"[]' FILE | starling import BUCKET - --key {key}`"
            ),
        ),
        None => ImportError::no_key_field(
            key,
            "no field is text or a number, as keys are: if the records are in a field, import that",
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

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
            let fields: BTreeMap<&str, &RawValue> = serde_json::from_str(text).unwrap();
            no_key("id", fields).hint().unwrap().to_owned()
        };
        assert!(hint(r#"{"b":"x","a":-1,"c":[],"d":null}"#).ends_with("there are a, b"));
        assert!(hint(r#"{"n":{},"data":[{"id":1}]}"#).contains(r#"jq -c '."data"[]' FILE"#));
        assert!(hint(r#"{"a1":{"n":1}}"#).contains("no field is"));
        assert_eq!(hint("{}"), "it has no fields");
    }
}
