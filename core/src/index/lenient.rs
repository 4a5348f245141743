//! Reads what common libraries write as JSON, although the standard forbids it: a byte-order mark, `NaN` and `Infinity`.

const NOT_FINITE: [&str; 3] = ["NaN", "Infinity", "-Infinity"];

/// Replaces each number that is not finite with `{}`, which counts as a missing field. None if nothing needs a repair.
pub(super) fn repaired(text: &str) -> Option<String> {
    let mut rest = text.trim_start_matches('\u{feff}');
    if rest.len() == text.len() && !NOT_FINITE.iter().any(|word| rest.contains(word)) {
        return None;
    }
    let mut json = String::with_capacity(rest.len());
    while let Some(next) = rest.chars().next() {
        let (length, replacement) = match NOT_FINITE.iter().find(|word| rest.starts_with(**word)) {
            Some(word) => (word.len(), Some("{}")),
            None if next == '"' => (string_length(rest)?, None),
            None => (next.len_utf8(), None),
        };
        let (token, after) = rest.split_at(length);
        json.push_str(replacement.unwrap_or(token));
        rest = after;
    }
    Some(json)
}

/// The bytes of the string at the start, with both quotes.
fn string_length(text: &str) -> Option<usize> {
    let mut is_escaped = true;
    let end = text.bytes().position(|byte| {
        let is_end = !is_escaped && byte == b'"';
        is_escaped = !is_escaped && byte == b'\\';
        is_end
    });
    Some(end? + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_words_outside_of_strings_are_replaced() {
        assert_eq!(repaired(r#"{"NaN":"a\"NaN\\","b":[NaN,-Infinity]}"#).unwrap(), r#"{"NaN":"a\"NaN\\","b":[{},{}]}"#);
        assert_eq!(repaired("\u{feff}{\"é\":1}").unwrap(), "{\"é\":1}");
        assert_eq!([r#"{"a":1}"#, r#"{"NaN"#].map(repaired), [None, None]);
    }
}
