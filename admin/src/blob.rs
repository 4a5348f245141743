//! Keys and values: bytes that may be text or not.

use std::borrow::Cow;
use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// Binary data is shown up to this length.
const PREVIEW_BYTES: usize = 32;

/// Bytes in JSON: `{"utf8": "…"}` if they are UTF-8, else `{"base64": "…"}` (the standard alphabet, padded).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blob(pub Bytes);

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(1))?;
        match std::str::from_utf8(&self.0) {
            Ok(text) => map.serialize_entry("utf8", text)?,
            Err(_) => map.serialize_entry("base64", &STANDARD.encode(&self.0))?,
        }
        map.end()
    }
}

impl JsonSchema for Blob {
    fn schema_name() -> Cow<'static, str> {
        "Bytes".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let base64 = json_schema!({ "type": "string", "contentEncoding": "base64" });
        json_schema!({
            "description": "Text if the bytes are UTF-8, otherwise base64.",
            "oneOf": [
                { "type": "object", "required": ["utf8"], "properties": { "utf8": { "type": "string" } } },
                { "type": "object", "required": ["base64"], "properties": { "base64": base64 } },
            ],
        })
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Written {
    Utf8(String),
    Base64(String),
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Blob, D::Error> {
        match Written::deserialize(deserializer)? {
            Written::Utf8(text) => Ok(Blob(text.into())),
            Written::Base64(text) => STANDARD.decode(text).map(|bytes| Blob(bytes.into())).map_err(de::Error::custom),
        }
    }
}

impl Blob {
    pub fn of_text(text: &str) -> Blob {
        Blob(text.to_owned().into())
    }

    /// A word that a shell reads as these bytes. Binary data and control characters need the `$'…'` of bash and zsh.
    /// The word contains no backtick, because messages put commands between backticks.
    pub fn shell_word(&self) -> String {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "_@%+=:,./-".contains(c);
        match std::str::from_utf8(&self.0) {
            Ok(text) if !text.is_empty() && text.chars().all(is_plain) => text.to_owned(),
            Ok(text) if !text.chars().any(|c| controls_display(c) || c == '`') => {
                format!("'{}'", text.replace('\'', r"'\''"))
            }
            _ => format!("$'{}'", self.0.iter().map(|byte| ansi_c(*byte)).collect::<String>()),
        }
    }

    /// One line, with escapes such as `\n` and `\xff`.
    pub fn line(&self) -> String {
        escaped(&self.0, |_| false)
    }

    /// Text of several lines, or a preview of binary data.
    pub fn block(&self) -> String {
        match std::str::from_utf8(&self.0) {
            Ok(_) => escaped(&self.0, |c| matches!(c, '\n' | '\t')),
            Err(_) => self.preview(),
        }
    }

    fn preview(&self) -> String {
        let mut text = String::from("binary data, which --raw prints; it begins with\n");
        for byte in self.0.iter().take(PREVIEW_BYTES) {
            let _ = write!(text, "{byte:02x} ");
        }
        text.truncate(text.trim_end().len());
        text
    }
}

/// A control character, or a bidirectional override, embedding or isolate. The latter reorder the rest of the line.
pub fn controls_display(c: char) -> bool {
    c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// A byte within `$'…'`. An escape always has two digits, so the next byte is not read as a third digit.
fn ansi_c(byte: u8) -> String {
    match byte {
        b'\'' | b'\\' => format!("\\{}", char::from(byte)),
        b' '..=b'~' if byte != b'`' => char::from(byte).to_string(),
        other => format!("\\x{other:02x}"),
    }
}

fn escaped(bytes: &[u8], keep: impl Fn(char) -> bool) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            if controls_display(c) && !keep(c) { text.extend(c.escape_default()) } else { text.push(c) }
        }
        for byte in chunk.invalid() {
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json_line(blob: &Blob) -> String {
        serde_json::to_string(blob).unwrap()
    }

    fn blob(bytes: &'static [u8]) -> Blob {
        Blob(Bytes::from_static(bytes))
    }

    #[test]
    fn json_says_which_encoding_it_uses() {
        assert_eq!(json_line(&blob("Zürich\n".as_bytes())), r#"{"utf8":"Zürich\n"}"#);
        assert_eq!(json_line(&blob(b"\xff\xfe")), r#"{"base64":"//4="}"#);
        assert_eq!(json_line(&blob(b"")), r#"{"utf8":""}"#);
    }

    #[test]
    fn json_is_read_back() {
        for bytes in [&b"a\n"[..], b"\xff\x00", b""] {
            let blob = Blob(Bytes::from_static(bytes));
            assert_eq!(serde_json::from_str::<Blob>(&json_line(&blob)).unwrap(), blob);
        }
        assert!(serde_json::from_str::<Blob>(r#"{"base64":"!"}"#).is_err());
    }

    #[test]
    fn a_shell_reads_the_word_as_the_same_bytes() {
        for bytes in
            [&b"alice"[..], b"", b"it's", b"a b $HOME `x`", b"Z\xc3\xbcrich", b"-x", b"a\n\t1", b"\xff1'\\\x00"]
        {
            let blob = Blob(Bytes::from_static(bytes));
            let word = blob.shell_word();
            let printed =
                std::process::Command::new("bash").args(["-c", &format!("printf %s {word}")]).output().unwrap();
            // No shell can pass a zero byte.
            let expected: Vec<u8> = bytes.iter().take_while(|byte| **byte != 0).copied().collect();
            assert_eq!(printed.stdout, expected, "{word}");
        }
        assert_eq!(blob(b"alice").shell_word(), "alice");
        assert_eq!(blob(b"it's").shell_word(), r"'it'\''s'");
        assert_eq!(blob(b"\xff1").shell_word(), r"$'\xff1'");
        assert_eq!(blob(b"a`b").shell_word(), r"$'a\x60b'");
    }

    #[test]
    fn stored_escape_sequences_do_not_reach_the_terminal() {
        assert_eq!(blob(b"a\x1b[31m\n").line(), "a\\u{1b}[31m\\n");
        assert_eq!(blob(b"a\x1b\n\tb").block(), "a\\u{1b}\n\tb");
        assert_eq!(blob(b"a\xff").line(), "a\\xff");
        assert_eq!(blob(b"\xff\x00").block(), "binary data, which --raw prints; it begins with\nff 00");
    }
}
