//! The file format of exports: JSON lines.
//!
//! The first line is a header, and the last line has the totals. Between them is a line for each value, in ascending
//! order of the keys. So other tools can read the file, a truncated file is recognised, and an interrupted export
//! resumes after its last complete key. `docs/reference/json.md` documents the format. A change needs a new format
//! number, unless it only adds an optional field.

mod encoded;
mod entry_writer;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use starling_core::metadata::Metadata;
use starling_core::name::{BucketName, BucketType};

pub use self::entry_writer::write_entry;

const PLAIN_FORMAT: u32 = 1;
/// The header also has the bucket's type. A reader of format 1 would ignore the type, and import plain values.
const TYPED_FORMAT: u32 = 2;
/// Enough for an object of 64 MiB in base64, because merges can make one set or map that large.
const MAX_LINE_BYTES: usize = 128 << 20;
/// The totals are in the last bytes of a file.
pub(crate) const TAIL_BYTES: usize = 1024;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Line {
    Export(Header),
    Entry(Entry),
    End(Totals),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    pub format: u32,
    pub cluster: String,
    pub bucket: String,
    /// None for plain values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bucket_type: Option<BucketType>,
    #[serde(with = "encoded")]
    pub prefix: Bytes,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    #[serde(with = "encoded")]
    pub key: Bytes,
    #[serde(serialize_with = "encoded::serialize_value", deserialize_with = "encoded::deserialize")]
    pub value: Bytes,
    /// None if the value does not expire.
    pub expires_at: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    pub keys: u64,
    pub values: u64,
    /// Unreachable members may have acknowledged writes that the export lacks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_incomplete: bool,
}

impl Header {
    pub fn new(cluster: String, bucket: &BucketName, prefix: Bytes) -> Header {
        let bucket_type = bucket.explicit_type();
        let format = if bucket_type.is_some() { TYPED_FORMAT } else { PLAIN_FORMAT };
        Header { format, cluster, bucket: bucket.to_string(), bucket_type, prefix }
    }
}

/// Converts metadata to a JSON object.
pub fn fields_of(metadata: &Metadata) -> BTreeMap<String, String> {
    metadata.fields().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Why a file cannot be read or resumed.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    #[error("it is not an export")]
    NotAnExport,
    #[error("it is an export of format {0}, and this build does not know that format")]
    OtherFormat(u32),
    #[error("line {0} is not a line of an export")]
    Malformed(u64),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The complete part of an interrupted export.
#[derive(Debug, PartialEq, Eq)]
pub struct PartialExport {
    pub header: Header,
    pub totals: Totals,
    /// The last complete key.
    pub after: Option<Bytes>,
    /// The byte offset at which the lines of that key end.
    pub end: u64,
}

/// Reads a file line by line.
pub struct Lines<R> {
    file: BufReader<R>,
    /// The number of the line that was read last, counted from 1.
    pub number: u64,
    /// The byte offset at which the last line that was read ends.
    pub end: u64,
}

impl<R: Read> Lines<R> {
    pub fn new(file: R) -> Lines<R> {
        Lines { file: BufReader::new(file), number: 0, end: 0 }
    }

    pub fn source(&self) -> &R {
        self.file.get_ref()
    }

    /// The next complete line that is not blank; none at the end of the file.
    pub fn next_line(&mut self) -> Result<Option<Line>, ExportError> {
        let mut text = Vec::new();
        loop {
            self.file.by_ref().take(MAX_LINE_BYTES as u64 + 1).read_until(b'\n', &mut text)?;
            self.number += 1;
            if !text.ends_with(b"\n") || !text.trim_ascii().is_empty() {
                break;
            }
            self.end += text.len() as u64;
            text.clear();
        }
        if !text.ends_with(b"\n") {
            return if text.len() > MAX_LINE_BYTES { Err(ExportError::Malformed(self.number)) } else { Ok(None) };
        }
        self.end += text.len() as u64;
        serde_json::from_slice(&text).map(Some).map_err(|_| ExportError::Malformed(self.number))
    }

    pub fn header(&mut self) -> Result<Header, ExportError> {
        match self.next_line() {
            Ok(Some(Line::Export(header))) => match (header.format, header.bucket_type) {
                (PLAIN_FORMAT, None) | (TYPED_FORMAT, Some(_)) => Ok(header),
                (PLAIN_FORMAT | TYPED_FORMAT, _) => Err(ExportError::NotAnExport),
                (other, _) => Err(ExportError::OtherFormat(other)),
            },
            Ok(_) | Err(ExportError::Malformed(_)) => Err(ExportError::NotAnExport),
            Err(other) => Err(other),
        }
    }
}

impl PartialExport {
    /// Siblings of the last key may be missing, so that key is not complete.
    pub fn read(file: File) -> Result<PartialExport, ExportError> {
        let mut lines = Lines::new(file);
        let header = lines.header()?;
        let mut complete = PartialExport { header, totals: Totals::default(), after: None, end: lines.end };
        let (mut last, mut values, mut end) = (None::<Bytes>, 0, lines.end);
        while let Some(line) = lines.next_line()? {
            let Line::Entry(Entry { key, .. }) = line else { break };
            if let Some(before) = last.replace(key.clone()).filter(|before| *before != key) {
                complete.totals.keys += 1;
                complete.totals.values += values;
                (complete.after, complete.end, values) = (Some(before), end, 0);
            }
            values += 1;
            end = lines.end;
        }
        Ok(complete)
    }
}

/// Parses the totals on the last line. None if the file is truncated. `end` has at least the last [`TAIL_BYTES`] of the
/// file.
pub(crate) fn totals(end: &[u8]) -> Option<Totals> {
    let last = end.trim_ascii_end().rsplit(|byte| *byte == b'\n').next()?;
    match serde_json::from_slice(last) {
        Ok(Line::End(totals)) => Some(totals),
        Ok(Line::Export(_) | Line::Entry(_)) | Err(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Seek as _, SeekFrom, Write as _};

    use starling_core::name::MAX_KEY_BYTES;

    use super::*;

    fn json_line(line: &Line) -> String {
        serde_json::to_string(line).unwrap()
    }

    fn header() -> Line {
        Line::Export(Header::new("c1".to_owned(), &"carts".parse().unwrap(), Bytes::new()))
    }

    fn entry(key: &'static str, value: &'static [u8]) -> Line {
        Line::Entry(Entry { key: key.into(), value: value.into(), expires_at: None, metadata: BTreeMap::new() })
    }

    fn file(lines: &[Line], rest: &str) -> File {
        let mut file = tempfile::tempfile().unwrap();
        for line in lines {
            writeln!(file, "{}", json_line(line)).unwrap();
        }
        write!(file, "{rest}").unwrap();
        file.seek(SeekFrom::Start(0)).unwrap();
        file
    }

    #[test]
    fn the_format_is_frozen() {
        let expiring = Line::Entry(Entry {
            key: Bytes::from_static(b"\xff"),
            value: Bytes::from_static(b"\x00\x01"),
            expires_at: Some("2026-11-02T10:41:12.345Z".to_owned()),
            metadata: BTreeMap::new(),
        });
        let expected = [
            r#"{"export":{"format":1,"cluster":"c1","bucket":"carts","prefix":{"utf8":""}}}"#,
            r#"{"entry":{"key":{"utf8":"alice"},"value":{"utf8":"3 apples"},"expires_at":null}}"#,
            r#"{"entry":{"key":{"base64":"/w=="},"value":{"base64":"AAE="},"expires_at":"2026-11-02T10:41:12.345Z"}}"#,
            r#"{"end":{"keys":2,"values":3}}"#,
        ];
        let lines = [
            header(),
            entry("alice", b"3 apples"),
            expiring,
            Line::End(Totals { keys: 2, values: 3, may_be_incomplete: false }),
        ];
        for (line, expected) in lines.iter().zip(expected) {
            assert_eq!(json_line(line), expected);
            assert_eq!(serde_json::from_str::<Line>(expected).unwrap(), *line);
        }
    }

    #[test]
    fn the_header_of_a_typed_bucket_is_frozen() {
        let views = "views".parse::<BucketName>().unwrap().with_type(BucketType::Counters);
        let header = Header::new("c1".to_owned(), &views, Bytes::new());
        let expected =
            r#"{"export":{"format":2,"cluster":"c1","bucket":"views","bucket_type":"counters","prefix":{"utf8":""}}}"#;
        assert_eq!(Lines::new(format!("{expected}\n").as_bytes()).header().unwrap(), header);
        assert_eq!(json_line(&Line::Export(header)), expected);
    }

    #[test]
    fn every_value_fits_a_line() {
        for byte in [0u8, b'"', b'a', 0xff] {
            let value = vec![byte; 16 << 20].into();
            let key = vec![0; MAX_KEY_BYTES].into();
            let line = json_line(&Line::Entry(Entry {
                key,
                value,
                expires_at: Some("2026-11-02T10:41:12.345Z".to_owned()),
                metadata: BTreeMap::new(),
            }));
            assert!(line.len() < 24 << 20, "of {byte}");
        }
    }

    #[test]
    fn text_is_written_as_text() {
        for text in
            ["\"\"", r#"{"id":"1","a":"","b":""}"#, "a\n\tb\r\n", "\\\\", "", "Zoë", "\u{1b}[1m a title in bold"]
        {
            let written = json_line(&entry("k", text.as_bytes()));
            assert!(written.contains(r#""value":{"utf8""#), "{written}");
        }
        for binary in [&b"\x00\x01"[..], b"\x00\x00\x00\x07text", b"\xff"] {
            assert!(json_line(&entry("k", binary)).contains(r#""value":{"base64""#));
        }
    }

    #[test]
    fn an_interrupted_export_resumes_after_its_last_complete_key() {
        let lines = [header(), entry("a", b"1"), entry("b", b"2"), entry("b", b"3"), entry("c", b"4")];
        let of_key = |line: &Line| json_line(line).len() as u64 + 1;
        for rest in ["", "{\"entry\":{\"ke", "{\"end\":{\"keys\":3,\"values\":4}}\n"] {
            let found = PartialExport::read(file(&lines, rest)).unwrap();
            assert_eq!(
                (found.totals, found.after),
                (Totals { keys: 2, values: 3, may_be_incomplete: false }, Some("b".into())),
                "{rest}"
            );
            assert_eq!(found.end, lines[..4].iter().map(of_key).sum::<u64>());
        }
        let found = PartialExport::read(file(&lines[..2], "")).unwrap();
        assert_eq!((found.totals, found.after, found.end), (Totals::default(), None, of_key(&lines[0])));
    }

    #[test]
    fn another_file_is_not_read_as_an_export() {
        let refused = |lines: &[Line], rest: &str| PartialExport::read(file(lines, rest)).unwrap_err().to_string();
        assert_eq!(refused(&[], ""), "it is not an export");
        assert_eq!(refused(&[], "{\"key\":\"a\"}\n"), "it is not an export");
        assert_eq!(refused(&[header()], "{\"key\":\"a\"}\n"), "line 2 is not a line of an export");
        let newer = r#"{"export":{"format":3,"cluster":"c1","bucket":"carts","prefix":{"utf8":""}}}"#;
        assert!(refused(&[], &format!("{newer}\n")).contains("format 3"));
    }

    #[test]
    fn a_truncated_export_has_no_totals() {
        let end = Totals { keys: 1, values: 1, may_be_incomplete: false };
        let totals = |lines: &[Line], rest: &str| totals(io::read_to_string(file(lines, rest)).unwrap().as_bytes());
        assert_eq!(totals(&[header(), entry("a", b"1"), Line::End(end)], ""), Some(end));
        assert_eq!(totals(&[header(), entry("a", b"1")], ""), None);
        assert_eq!(totals(&[header(), Line::End(end)], "{"), None);
        let flagged = r#"{"end":{"keys":1,"values":1,"may_be_incomplete":true}}"#;
        assert_eq!(json_line(&Line::End(Totals { may_be_incomplete: true, ..end })), flagged);
        assert_eq!(totals(&[header()], flagged), Some(Totals { may_be_incomplete: true, ..end }));
        assert_eq!(totals(&[], ""), None);
    }
}
