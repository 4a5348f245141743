//! Files are read as records.

use std::path::Path;

use bytes::Bytes;

use crate::input::Input;
use crate::json::selection::Selection;
use crate::scan::Scan;
use crate::table::UNCLOSED;
use crate::table::quotes::{SPACED_QUOTE, TEXT_AFTER_QUOTE};
use crate::table::rows::SHORT_ROW;
use crate::{ImportError, ImportFile, ReadOptions, Record, RecordFormat, RepeatedHeader, Source, form};

fn open(path: &Path, format: RecordFormat, key: &str) -> Result<Source, ImportError> {
    ImportFile::open(path, ReadOptions { file: "records", format: Some(format), key, ..ReadOptions::default() })?
        .records()
}

/// Key and value, or the error.
type Pair = Result<(String, String), String>;

fn read(format: RecordFormat, field: &str, text: &str) -> Vec<(u64, u64, Pair)> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("records");
    std::fs::write(&path, text).unwrap();
    // Skips the check of the first record, so that a malformed first record is returned like any other.
    let input = Input::open(&path).unwrap();
    let scan = Scan::of(&input, None).unwrap();
    let options = ReadOptions { file: "records", format: Some(format), key: field, ..ReadOptions::default() };
    let mut source =
        Source::open(&input, &scan, form::find(&scan.excerpt, options).unwrap(), Selection::new(options)).unwrap();
    let utf8 = |bytes: Bytes| String::from_utf8(bytes.to_vec()).unwrap();
    std::iter::from_fn(|| source.next_record().unwrap())
        .map(|r| (r.number, r.line, r.content.map(|content| (utf8(content.key), utf8(content.value)))))
        .collect()
}

fn ok(key: &str, value: &str) -> Pair {
    Ok((key.to_owned(), value.to_owned()))
}

#[test]
fn a_jsonl_record_keeps_its_text() {
    let text = "{\"key\":\"a\", \"n\": 1.50}\n\n  {\"key\": 12}\r\n{\"key\":\"\\u00fc\"}";
    let expected = [
        (1, 1, ok("a", "{\"key\":\"a\", \"n\": 1.50}")),
        (2, 3, ok("12", "{\"key\": 12}")),
        (3, 4, ok("ü", "{\"key\":\"\\u00fc\"}")),
    ];
    assert_eq!(read(RecordFormat::Jsonl, "key", text), expected);
}

#[test]
fn an_error_never_contains_the_data() {
    let text = "{\"key\":\"a\",\"secret\n[1]\n{\"other\":1}\n{\"key\":true}\n{\"key\":\"\"}\n{\"key\":\"z\"}\n";
    let results = read(RecordFormat::Jsonl, "key", text);
    let reasons: Vec<String> = results.iter().filter_map(|(_, _, content)| content.clone().err()).collect();
    let expected = [
        "not a JSON object: its end is missing, so the line or the file may be truncated",
        "not a JSON object",
        "no field `key`",
        "field `key` is neither text nor a number",
        "a key has 1 to 2048 bytes; this one has 0",
    ];
    assert_eq!(reasons, expected);
    assert_eq!(results[5], (6, 6, ok("z", "{\"key\":\"z\"}")));
}

#[test]
fn a_byte_order_mark_is_skipped() {
    let jsonl = "\u{feff}{\"key\":\"a\"}\n";
    assert_eq!(read(RecordFormat::Jsonl, "key", jsonl), [(1, 1, ok("a", "{\"key\":\"a\"}"))]);
    let csv = "\u{feff}\"key\"\na\n";
    assert_eq!(read(RecordFormat::Csv, "key", csv), [(1, 2, ok("a", "{\"key\":\"a\"}"))]);
}

#[test]
fn a_fence_from_markdown_is_named_as_the_cause_of_a_short_row() {
    let (_, _, fence) = read(RecordFormat::Csv, "id", "id,name\n7,x\n```\n").remove(1);
    assert!(fence.unwrap_err().ends_with("a fence from Markdown"));
}

#[test]
fn a_csv_row_becomes_an_object_in_the_order_of_the_header() {
    let text = "id,name\n7,\"O'Neil, \"\"Z\"\"\"\n8\n9,x\n";
    let expected = [
        (1, 2, ok("7", r#"{"id":"7","name":"O'Neil, \"Z\""}"#)),
        (2, 3, Err(format!("1 field, where the header has 2: {SHORT_ROW}"))),
        (3, 4, ok("9", r#"{"id":"9","name":"x"}"#)),
    ];
    assert_eq!(read(RecordFormat::Csv, "id", text), expected);
}

#[test]
fn without_a_header_the_first_row_is_a_record() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("records");
    std::fs::write(&path, "\u{feff}1,Ann\n2,Zoë\n").unwrap();
    let names = ["id", "name"].map(str::to_owned);
    let options = ReadOptions { file: "f.csv", key: "id", columns: Some(&names[..]), ..ReadOptions::default() };
    let mut source = ImportFile::open(&path, options).unwrap().records().unwrap();
    let first = source.next_record().unwrap().unwrap();
    let value = first.content.unwrap().value;
    assert_eq!((first.number, first.line, &value[..]), (1, 1, &br#"{"id":"1","name":"Ann"}"#[..]));
}

#[test]
fn csv_rows_have_correct_line_numbers() {
    let lines =
        |text: &str| -> Vec<u64> { read(RecordFormat::Csv, "id", text).into_iter().map(|(_, line, _)| line).collect() };
    assert_eq!(lines("id\r\n1\r\n\"2\r\n\"\r\n3"), [2, 3, 5]);
    assert_eq!(lines("id\n1\n\"2\n\"\n3\n"), [2, 3, 5]);
    assert_eq!(lines("id\r1\r\"2\r\"\r3\r"), [2, 3, 5]);
    assert_eq!(lines("\n\nid\n\n1\n\n\n2\n"), [5, 8]);
    assert_eq!(lines("\r\nid\r\n\r\n1\r\n\r\n\r\n2"), [4, 7]);
}

#[test]
fn a_quote_that_is_never_closed_is_an_error() {
    let unclosed = [(2, 3, Err(UNCLOSED.to_owned()))];
    for text in ["id,name\na,1\nc,\"open\nd,4\ne,5\n", "id,name\na,1\n\"c", "id,name\na,1\nc,\"\"\"\n"] {
        assert_eq!(read(RecordFormat::Csv, "id", text)[1..], unclosed, "{text}");
    }
    for (text, name) in [("c,\"closed\n\"", "closed\\n"), ("c,\"\"\"\"\n\n", "\\\""), ("c,in\"side", "in\\\"side")] {
        let expected = ok("c", &format!("{{\"id\":\"c\",\"name\":\"{name}\"}}"));
        assert_eq!(read(RecordFormat::Csv, "id", &format!("id,name\n{text}")), [(1, 2, expected)]);
    }
}

#[test]
fn a_wrong_key_field_and_spaced_quotes_are_found_before_the_import() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("records");
    std::fs::write(&path, "{\"b\":1,\"a\":2}\n").unwrap();
    let refused = open(&path, RecordFormat::Jsonl, "key").err().unwrap();
    assert_eq!(refused.to_string(), "the first record has no field `key` for the key");
    assert_eq!(refused.hint().unwrap(), "name the field with --key: there are a, b");
    std::fs::write(&path, "{}\n").unwrap();
    let refused = open(&path, RecordFormat::Jsonl, "key").err().unwrap();
    assert_eq!(refused.hint().unwrap(), "it has no fields");
    std::fs::write(&path, "b,a\n1,2\n").unwrap();
    assert!(open(&path, RecordFormat::Csv, "key").is_err());
    std::fs::write(&path, "key,a\n1, \"2\"\n").unwrap();
    let refused = open(&path, RecordFormat::Csv, "key").err().unwrap();
    assert!(refused.to_string().contains(SPACED_QUOTE), "{refused}");
}

#[test]
fn an_empty_or_ambiguous_header_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("records");
    for (text, message) in [
        ("", "is empty"),
        ("\n\n", "is empty"),
        ("id,n,id\n1,2,3\n", "two columns of "),
        ("id,\"n\n1,2\n", "a quote is never closed"),
    ] {
        std::fs::write(&path, text).unwrap();
        let refused = open(&path, RecordFormat::Csv, "id").err().unwrap();
        assert!(refused.to_string().contains(message), "{refused}");
    }
    std::fs::write(&path, "id,n").unwrap();
    assert!(open(&path, RecordFormat::Csv, "id").unwrap().next_record().unwrap().is_none());
}

#[test]
fn empty_rows_and_last_separators_are_no_data() {
    let text = "Members,,,\n,,,\n ID ,name,\n1,Ann,\n,,\n, ,,,\n2,Bo\n3,Cy,\n4,Di,x\n,,\n";
    let expected = [
        (1, 4, ok("1", r#"{"ID":"1","name":"Ann"}"#)),
        (2, 7, ok("2", r#"{"ID":"2","name":"Bo"}"#)),
        (3, 8, ok("3", r#"{"ID":"3","name":"Cy"}"#)),
        (4, 9, Err(EXTRA_FIELD.to_owned())),
    ];
    assert_eq!(read(RecordFormat::Csv, "id", text), expected);
}

const EXTRA_FIELD: &str = "3 fields, where the header has 2: a value that contains the separator needs quotes";

#[test]
fn a_value_with_a_separator_moves_no_others() {
    let expected = [(1, 2, Err(EXTRA_FIELD.to_owned())), (2, 3, ok("2", r#"{"id":"2","city":"Graz"}"#))];
    assert_eq!(read(RecordFormat::Csv, "id", "id,city\n1,York, \n2,Graz\n")[1..], expected[1..]);
    assert_eq!(read(RecordFormat::Csv, "id", "id,city\n1,York,\n2,Graz\n")[..1], expected[..1]);
    let all = read(RecordFormat::Csv, "id", "id,city\n2,Graz,\n2,Graz,\n");
    assert!(all.iter().all(|(_, _, content)| *content == expected[1].2), "a separator ends each row");
}

#[test]
fn rows_of_the_same_wrong_length_may_still_lack_quotes() {
    let malformed = |text: &str| {
        let rows = read(RecordFormat::Csv, "id", text).into_iter();
        rows.filter(|(_, _, content)| content.is_err()).map(|(_, line, _)| line).collect::<Vec<u64>>()
    };
    assert_eq!(malformed("id,name,note\n1,Bo\nSmith,x\n2,Cy,y\n"), [2, 3], "the name is `Bo\\nSmith`");
    assert_eq!(malformed("id,name,note\n1,Li, Bo,\n2,Li, Cy,\n3,Di,y\n"), [2, 3], "the name is `Li, Bo`");
}

#[test]
fn joined_files_repeat_their_header() {
    let text = "id,name\n1,Ann\n\u{feff}id,name\n2,Bo\n\u{feff}\"id\",\"name\"\n3,id\n\u{1a}";
    let rows = read(RecordFormat::Csv, "id", text);
    let expected = [(2, "1", "Ann"), (4, "2", "Bo"), (6, "3", "id")];
    let expected = expected.map(|(line, id, name)| (line, ok(id, &format!(r#"{{"id":"{id}","name":"{name}"}}"#))));
    assert_eq!(rows.into_iter().map(|(_, line, content)| (line, content)).collect::<Vec<_>>(), expected);
    assert_eq!(read(RecordFormat::Csv, "word", "word\nword\n").len(), 1, "a list may contain its own name");
}

#[test]
fn rows_that_repeat_the_header_are_counted() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("records");
    std::fs::write(&path, "id,name\n1,Ann\nid,name,\n2,Bo\nid,name\nid,name,x\nid,name,\"open\n3,Cy\n").unwrap();
    let mut source = open(&path, RecordFormat::Csv, "id").unwrap();
    let records: Vec<Record> = std::iter::from_fn(|| source.next_record().unwrap()).collect();
    assert_eq!(source.repeated_header(), RepeatedHeader { rows: 2, line: 3 });
    let malformed = records.iter().filter(|record| record.content.is_err()).map(|record| record.line);
    assert_eq!(malformed.collect::<Vec<_>>(), [6, 7], "more than the header");
}

#[test]
fn a_cell_has_the_text_that_a_spreadsheet_shows() {
    let expected = [(1, 2, ok("007", r#"{"id":"007","n":"08"}"#)), (2, 3, ok("9", r#"{"id":" 9 ","n":"x"}"#))];
    assert_eq!(read(RecordFormat::Csv, "id", "id,n\n=\"007\",\"=\"\"08\"\"\"\n 9 ,x\n"), expected);
}

#[test]
fn an_export_is_read_only_with_all_its_lines() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("export");
    let lines = [
        r#"{"export":{"format":1,"cluster":"c","bucket":"b","prefix":{"utf8":""}}}"#,
        r#"{"entry":{"key":{"utf8":"a"},"value":{"utf8":"1"},"expires_at":null}}"#,
        r#"{"entry":{"key":{"utf8":"a"},"value":{"utf8":"2"},"expires_at":null}}"#,
        r#"{"end":{"keys":1,"values":2}}"#,
    ];
    let records = |text: String| {
        std::fs::write(&path, text).unwrap();
        let mut source = open(&path, RecordFormat::Export, "key")?;
        Ok::<_, ImportError>(
            std::iter::from_fn(|| source.next_record().unwrap()).filter(|record| record.content.is_ok()).count(),
        )
    };
    for whole in [lines.join("\n"), lines.join("\r\n\r\n"), format!("\n{}\n\n", lines.join("\n"))] {
        assert_eq!(records(whole).unwrap(), 2);
    }
    for altered in
        [lines[..3].join("\n"), [lines[0], lines[1], lines[3]].join("\n"), [lines, lines].concat().join("\n")]
    {
        assert!(records(altered).unwrap_err().to_string().contains("the export in "));
    }
}

#[test]
fn a_space_after_each_separator_is_no_data() {
    let text = "name, id\nAnn, 1\n Bo,2\nCy, \"3\"\n";
    let expected = [
        (1, 2, ok("1", r#"{"name":"Ann","id":"1"}"#)),
        (2, 3, ok("2", r#"{"name":"Bo","id":"2"}"#)),
        (3, 4, Err(SPACED_QUOTE.to_owned())),
    ];
    assert_eq!(read(RecordFormat::Csv, "id", text), expected);
}

#[test]
fn a_row_with_a_misplaced_quote_is_an_error() {
    let text = "\"id\" ,name,city\n1, \"Li, Bo\"\n2, 5\" pipe,\"6\"\" pipe\"\n3,\"open,a\n4,\"b\",c\n5,d,e\n";
    let expected = [
        (1, 2, Err(SPACED_QUOTE.to_owned())),
        (2, 3, ok("2", r#"{"id":"2","name":" 5\" pipe","city":"6\" pipe"}"#)),
        (3, 4, Err(TEXT_AFTER_QUOTE.to_owned())),
        (4, 6, ok("5", r#"{"id":"5","name":"d","city":"e"}"#)),
    ];
    assert_eq!(read(RecordFormat::Csv, "id", text), expected);
}

#[test]
fn an_element_of_an_array_is_stored_like_a_csv_row() {
    let text = "[\n  {\"id\": \"1\", \"name\": \"A, B\"},\n  {\n    \"id\": 2.50\n  },\n  {\"id\": 3 4},\n  {\"name\": 1}\n]\n";
    let expected = [
        (1, 2, ok("1", r#"{"id":"1","name":"A, B"}"#)),
        (2, 3, ok("2.50", r#"{"id":2.50}"#)),
        (3, 6, Err("not a JSON object (column 10)".to_owned())),
        (4, 7, Err("no field `id`".to_owned())),
    ];
    assert_eq!(read(RecordFormat::Jsonl, "id", text), expected);
}
