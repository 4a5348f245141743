//! Turns pages of matches into one JSON object, or into a multipart body with an object in each part.
//!
//! JSON has no bytes, so the matches whose keys are not UTF-8 go into a field `keys_base64` or `results_base64`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{Match, Page};
use crate::http::JSON;
use crate::http::error::HttpError;

/// The boundary can be fixed, because it follows a line break, and compact JSON has none.
const MULTIPART: &str = "multipart/mixed; boundary=starling-index";
const DELIMITER: &str = "\r\n--starling-index";
/// In a single object, the matches in base64 follow all others. The answer fails if they need a larger buffer than
/// this.
const MAX_DEFERRED_BYTES: usize = 256 << 10;

#[derive(Default)]
pub(super) struct Writer {
    is_multipart: bool,
    has_terms: bool,
    // The following fields track an object that spans several pages.
    has_begun: bool,
    has_items: bool,
    deferred: String,
    may_be_incomplete: bool,
}

impl Writer {
    pub fn whole(has_terms: bool) -> Writer {
        Writer { has_terms, ..Writer::default() }
    }

    pub fn multipart(has_terms: bool) -> Writer {
        Writer { is_multipart: true, ..Writer::whole(has_terms) }
    }

    pub fn content_type(&self) -> &'static str {
        if self.is_multipart { MULTIPART } else { JSON }
    }

    pub fn write(&mut self, page: &Page) -> Result<String, HttpError> {
        if self.is_multipart {
            return Ok(self.parts(page));
        }
        let items = self.items(page);
        if page.next.is_none() {
            let continuation = page.continuation.as_ref().map(|cursor| format!(r#","continuation":"{cursor}""#));
            return Ok(format!("{items}{}{}}}\n", self.end_of_items(), continuation.unwrap_or_default()));
        }
        if self.deferred.len() > MAX_DEFERRED_BYTES {
            return Err(HttpError::invalid("too many keys of this answer are not UTF-8: use stream=true"));
        }
        Ok(items)
    }

    /// The end of a failed answer. None if the format cannot express an error.
    pub fn write_error(&self, error: &HttpError) -> Option<String> {
        let object = json!({ "error": error.message(), "kind": error.kind() }).to_string();
        self.is_multipart.then(|| format!("{}{DELIMITER}--\r\n", part(&object)))
    }

    fn parts(&self, page: &Page) -> String {
        let mut object = Writer::whole(self.has_terms);
        let items = object.items(page);
        let mut text = part(&format!("{items}{}}}", object.end_of_items()));
        // Riak's clients look for the continuation only in a part without keys.
        text.extend(page.continuation.as_ref().map(|cursor| part(&format!(r#"{{"continuation":"{cursor}"}}"#))));
        if page.next.is_none() {
            text.extend([DELIMITER, "--\r\n"]);
        }
        text
    }

    fn items(&mut self, page: &Page) -> String {
        let mut text = if self.has_begun { String::new() } else { format!(r#"{{"{}":["#, self.field()) };
        self.has_begun = true;
        self.may_be_incomplete |= page.may_be_incomplete;
        for Match { term, key, .. } in &page.matches {
            if let (Ok(term), Ok(key)) = (str::from_utf8(term), str::from_utf8(key)) {
                text.extend([if self.has_items { "," } else { "" }, self.item(term, key).as_str()]);
                self.has_items = true;
            } else {
                let item = self.item(&STANDARD.encode(term), &STANDARD.encode(key));
                self.deferred.extend([",", item.as_str()]);
            }
        }
        text
    }

    fn item(&self, term: &str, key: &str) -> String {
        let item = if self.has_terms { json!({ term: key }) } else { Value::from(key) };
        item.to_string()
    }

    /// Closes the array, but not the object.
    fn end_of_items(&self) -> String {
        let deferred = self.deferred.strip_prefix(',').map(|items| format!(r#","{}_base64":[{items}]"#, self.field()));
        let flag = if self.may_be_incomplete { r#","may_be_incomplete":true"# } else { "" };
        format!("]{}{flag}", deferred.unwrap_or_default())
    }

    fn field(&self) -> &'static str {
        if self.has_terms { "results" } else { "keys" }
    }
}

/// Escapes all characters beyond ASCII, because Riak's Python client fails if one of its reads ends within a character.
fn part(json: &str) -> String {
    let mut text = format!("{DELIMITER}\r\nContent-Type: {JSON}\r\n\r\n");
    for unit in json.encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte) if byte.is_ascii() => text.push(char::from(byte)),
            _ => text.push_str(&format!("\\u{unit:04x}")),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use starling_client::range::Cursor;

    use super::*;

    /// A page with one match, after which the answer goes on.
    fn page(key: &[u8]) -> Page {
        let found = Match { term: "t".into(), key: Bytes::copy_from_slice(key), position: Bytes::new() };
        Page { matches: vec![found], next: Some(Bytes::new()), ..Page::default() }
    }

    #[test]
    fn pages_form_one_object_that_keeps_binary_keys_and_the_warning() {
        let first = Page { may_be_incomplete: true, ..page(b"\xff") };
        let last = Page { next: None, continuation: Some(Cursor::after_key("b")), ..page(b"b") };
        let mut writer = Writer::whole(false);
        let text = [first, page(b"a\""), last].map(|page| writer.write(&page).unwrap()).concat();
        let expected = r#"{"keys":["a\"","b"],"keys_base64":["/w=="],"may_be_incomplete":true,"continuation":"Yg"}"#;
        assert_eq!(text.trim_end(), expected);
    }

    #[test]
    fn a_single_object_fails_before_it_holds_back_too_many_keys() {
        let (mut writer, page) = (Writer::whole(false), page(&[0xff; 1024]));
        let error = (0..MAX_DEFERRED_BYTES / 1024).find_map(|_| writer.write(&page).err()).unwrap();
        assert_eq!(writer.write_error(&error), None);
    }

    #[test]
    fn a_stream_is_ascii_and_reports_a_late_error_in_its_last_part() {
        let mut writer = Writer::multipart(true);
        assert!(writer.write(&page("é".as_bytes())).unwrap().ends_with(r#"{"results":[{"t":"\u00e9"}]}"#));
        let end = writer.write_error(&HttpError::invalid("why")).unwrap();
        assert!(end.ends_with("\r\n\r\n{\"error\":\"why\",\"kind\":\"invalid\"}\r\n--starling-index--\r\n"));
    }
}
