//! Writes the lines of entries without serde, because an export spends most of its time on them. The lines are the same as those
//! of [`Line::Entry`](super::Line::Entry).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use starling_core::metadata::Metadata;

use super::encoded::Escapes;
use super::fields_of;

/// Appends the line of an entry, with its line break. `expires_at` is none if the value does not expire.
pub fn write_entry(lines: &mut Vec<u8>, key: &[u8], value: &[u8], expires_at: Option<&str>, metadata: &Metadata) {
    lines.extend_from_slice(br#"{"entry":{"key":"#);
    write_bytes(lines, key, |_| true);
    lines.extend_from_slice(br#","value":"#);
    write_bytes(lines, value, |escapes| escapes.allow_text(value.len()));
    lines.extend_from_slice(br#","expires_at":"#);
    write_json(lines, &expires_at);
    if !metadata.is_empty() {
        lines.extend_from_slice(br#","metadata":"#);
        write_json(lines, &fields_of(metadata));
    }
    lines.extend_from_slice(b"}}\n");
}

fn write_bytes(lines: &mut Vec<u8>, bytes: &[u8], is_text: impl Fn(Escapes) -> bool) {
    match str::from_utf8(bytes).map(|text| (text, Escapes::of(bytes))) {
        Ok((_, escapes)) if escapes.has_no_control_characters() && is_text(escapes) => {
            lines.extend_from_slice(br#"{"utf8":""#);
            write_with_quotes_escaped(lines, bytes);
            lines.push(b'"');
        }
        Ok((text, escapes)) if is_text(escapes) => {
            lines.extend_from_slice(br#"{"utf8":"#);
            write_json(lines, &text);
        }
        Ok(_) | Err(_) => {
            lines.extend_from_slice(br#"{"base64":""#);
            let start = lines.len();
            lines.resize(start + bytes.len().div_ceil(3) * 4, 0);
            STANDARD.encode_slice(bytes, &mut lines[start..]).expect("base64 has four characters for three bytes");
            lines.push(b'"');
        }
    }
    lines.push(b'}');
}

/// Most values are JSON or plain text. A search with SIMD is several times faster on them than `serde_json`.
fn write_with_quotes_escaped(lines: &mut Vec<u8>, text: &[u8]) {
    let mut written = 0;
    for at in memchr::memchr2_iter(b'"', b'\\', text) {
        lines.extend_from_slice(&text[written..at]);
        lines.push(b'\\');
        written = at;
    }
    lines.extend_from_slice(&text[written..]);
}

fn write_json(lines: &mut Vec<u8>, text: &impl serde::Serialize) {
    serde_json::to_writer(lines, text).expect("JSON has strings, and a vector takes all bytes");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::export::{Entry, Line};

    #[test]
    fn the_lines_are_those_of_serde() {
        let mut samples: Vec<Vec<u8>> = ["", "Zoë", "{\"a\":\"\\\n\"}", "\0\0\0\x07text"].map(Vec::from).into();
        samples
            .extend((0..=u8::MAX).flat_map(|byte| [vec![byte], [&[b'a'; 300][..], &[byte]].concat(), vec![byte; 302]]));
        let typed = Metadata::new([("content-type", "text/plain"), ("a", "\"b\"")]).unwrap();
        for bytes in samples {
            for (expires_at, metadata) in [(None, &Metadata::default()), (Some("2026-11-02T10:41:12.345Z"), &typed)] {
                let mut line = Vec::new();
                write_entry(&mut line, &bytes, &bytes, expires_at, metadata);
                let (key, value) = (bytes.clone().into(), bytes.clone().into());
                let entry =
                    Entry { key, value, expires_at: expires_at.map(str::to_owned), metadata: fields_of(metadata) };
                assert_eq!(
                    String::from_utf8(line).unwrap(),
                    serde_json::to_string(&Line::Entry(entry)).unwrap() + "\n"
                );
            }
        }
    }
}
