//! The dumps of other databases: composite and nested keys, escapes, and compression.

use std::io::{Read as _, Write as _};

use crate::{Compression, Escape, ImportError, ImportFile, ReadOptions};

fn key(key: &str) -> ReadOptions<'_> {
    ReadOptions { file: "dump", key, ..ReadOptions::default() }
}

fn pair<'a>(name: &'a str, value: &'a str) -> ReadOptions<'a> {
    ReadOptions { value: Some(value), ..key(name) }
}

fn open(bytes: impl AsRef<[u8]>, options: ReadOptions) -> Result<ImportFile, ImportError> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), bytes).unwrap();
    ImportFile::open(file.path(), options)
}

/// Each record as `key=value`, or the reason why it is malformed.
fn read(bytes: impl AsRef<[u8]>, options: ReadOptions) -> Vec<String> {
    let mut source = open(bytes, options).unwrap().records().unwrap();
    let records = std::iter::from_fn(|| source.next_record().unwrap()).map(|record| match record.content {
        Ok(content) => String::from_utf8([content.key, content.value].join(&b'=')).unwrap(),
        Err(reason) => reason,
    });
    records.collect()
}

/// The message and the hint.
fn refusal(bytes: impl AsRef<[u8]>, options: ReadOptions) -> String {
    let error = open(bytes, options).and_then(|file| file.records()).err().unwrap();
    format!("{error}: {}", error.hint().unwrap_or_default())
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut packed = Vec::new();
    flate2::read::GzEncoder::new(bytes, flate2::Compression::fast()).read_to_end(&mut packed).unwrap();
    packed
}

#[test]
fn several_fields_make_a_key_and_each_has_to_exist() {
    for text in ["at,device,t\n5,a,warm\n", r#"{"at":5,"device":"a","t":"warm"}"#] {
        assert_eq!(read(text, ReadOptions { more_keys: &["at".into()], ..pair("device", "t") }), ["a/5=warm"]);
        assert!(refusal(text, ReadOptions { more_keys: &["x".into()], ..key("at") }).contains("`x` for the key"));
        assert!(refusal(text, pair("at", "x")).ends_with("--value: there are at, device, t"));
    }
}

#[test]
fn a_name_with_a_dot_takes_precedence_over_a_nested_field() {
    let text = r#"[{"a":{"b":1},"v":[1, 2.0]}, {"a.b":2,"a":{"b":3},"v":"\"x"}, {"a":4}, {"a":{"b":5}}]"#;
    assert_eq!(read(text, pair("a.b", "v")), ["1=[1,2.0]", "2=\"x", "no field `a.b`", "no field `v`"]);
}

#[test]
fn the_ids_of_mongoexport_are_keys() {
    let id = |id: &str| read(format!(r#"{{"_id":{id},"n":9007199254740993}}"#), pair("_id", "n")).remove(0);
    assert_eq!(id(r#"{"$oid":"65a1"}"#), "65a1=9007199254740993");
    assert_eq!(id(r#"{"$date":{"$numberLong":"-1"}}"#), "-1=9007199254740993");
    assert!(id(r#"{"$binary":{"base64":"AA==","subType":"04"}}"#).ends_with("such as _id.$binary.base64"));
    assert!(id(r#"{"N":1,"S":2}"#).contains("--key"), "a part of a composite id is not unique");
}

#[test]
fn the_hint_for_a_dynamodb_export_names_its_attributes() {
    let text = r#"{"Item":{"id":{"S":"a"},"n":{"N":"1"}}}"#;
    assert!(refusal(text, key("id")).contains("--key: there are Item.id, Item.n"));
    for path in ["Item.id", "Item.id.S"] {
        assert_eq!(read(text, pair(path, "Item.n.N")), ["a=1"]);
    }
}

#[test]
fn the_items_of_a_dynamodb_scan_are_its_records() {
    let items = r#"[{"id": {"S": "a"}, "l": {"L": []}}, {"id": {"N": "2"}}]"#;
    let page = |last: &str| format!("{{\n \"Items\": {items},\n \"Count\": 2,\n \"ScannedCount\": 2,\n {last}\n}}\n");
    let (first, last) = (page(r#""LastEvaluatedKey": {"id": {"S": "[\""}}"#), page(r#""ConsumedCapacity": null"#));
    let expected = [r#"a={"id":{"S":"a"},"l":{"L":[]}}"#, r#"2={"id":{"N":"2"}}"#];
    assert_eq!(read(format!("{first}{last}"), key("id")), expected.repeat(2));
    assert!(refusal(&last, key("key")).ends_with("there are id"));
    assert_eq!([first, last].map(|text| open(text, key("id")).unwrap().has_next_page()), [Some(true), Some(false)]);
    assert_eq!(read(page(r#""id": 7"#), pair("id", "Count")), ["7=2"], "an ordinary record");
}

#[test]
fn the_fields_of_a_dynamodb_scan_may_be_sorted() {
    for cursor in ["", r#""NextToken": "x","#, r#""LastEvaluatedKey": {"id": {"S": "]"}},"#] {
        let start = r#"{"ConsumedCapacity": null, "Count": 1, "Items": [{"id": {"S": "a"}}],"#;
        let text = [start, cursor, r#""ScannedCount": 1}"#].concat();
        assert_eq!(read(&text, key("id")), [r#"a={"id":{"S":"a"}}"#]);
        assert_eq!(open(text, key("id")).unwrap().has_next_page(), Some(!cursor.is_empty()));
    }
}

#[test]
fn the_escaped_quotes_of_cqlsh_need_an_option() {
    let names = ["id", "v"].map(str::to_owned);
    for (cell, value, hint) in [
        (r#"3\" nail"#, r#"3" nail"#, "--escape cqlsh"),
        (r#"\"a\"\\"#, r#""a"\"#, "--escape backslash"),
        (r#""[\"a\",\"b\"]""#, r#"["a","b"]"#, "--escape cqlsh"),
        (r#""nail, 3\"""#, r#"nail, 3""#, "--escape cqlsh"),
        (r#""3\", a\d\\""#, r#"3", a\d\"#, "--escape backslash"),
    ] {
        for (header, columns) in [("id,v\r\n", None), ("", Some(&names[..]))] {
            let (text, options) = (format!("{header}a,{cell}\r\nb,c\r\n"), ReadOptions { columns, ..pair("id", "v") });
            assert!(refusal(&text, options).contains(hint), "{text}");
            let records = read(&text, ReadOptions { escape: Some(Escape::Backslash), ..options });
            assert_eq!(records, [&format!("a={value}"), "b=c"]);
        }
    }
    assert!(refusal("id,v\na,\\\0", ReadOptions { escape: Some(Escape::Backslash), ..key("id") }).contains("zero"));
}

/// The cells are what cqlsh writes on Python 3.11 and on Python 3.9.
#[test]
fn the_named_option_restores_the_text_that_cqlsh_has_escaped() {
    let with = |escape| ReadOptions { escape, ..pair("id", "v") };
    for (twice, once, original) in [
        (r"a\\nb", r#""a\nb""#, "a\nb"),
        (r"C:\\\\new", r#""C:\\new""#, r"C:\new"),
        (r#""é,\\r\\t""#, r#""é,\r\t""#, "é,\r\t"),
        (r"x\\\\", r#""x\\""#, r"x\"),
        (r"\\\\\\x00\\xa0", r#""\\\x00\xa0""#, "\\\0\u{a0}"),
    ] {
        let [twice, once] = [twice, once].map(|cell| format!("id,v\r\na,{cell}\r\n"));
        for (text, escape, hint) in
            [(&twice, Escape::Cqlsh, "--escape cqlsh"), (&once, Escape::Backslash, "--escape backslash")]
        {
            assert!(refusal(text, with(None)).contains(&format!("Use {hint}")), "{text}");
            assert_eq!(read(text, with(Some(escape))), [format!("a={original}")]);
        }
        assert!(refusal(&once, with(Some(Escape::Cqlsh))).ends_with("--escape backslash"), "{once}");
    }
}

#[test]
fn only_a_finished_compressor_leaves_a_readable_file() {
    for compression in [Compression::Gzip, Compression::Zstd] {
        let (mut finished, mut dropped) = (Vec::new(), Vec::new());
        let [first, second] = [&mut finished, &mut dropped].map(|file| {
            let mut compressor = compression.compressor(file).unwrap();
            compressor.write_all(b"id,v\na,1\n").and_then(|()| compressor.flush()).unwrap();
            compressor
        });
        first.finish().unwrap();
        drop(second);
        assert_eq!(read(finished, pair("id", "v")), ["a=1"]);
        assert!(refusal(dropped, key("id")).contains("the file is truncated"));
    }
}

#[test]
fn other_backslashes_are_data() {
    for (cell, value) in [(r#""C:\""#, r"C:\"), (r#""a\""b""#, r#"a\"b"#), (r#"["a\"b"]"#, r#"["a\"b"]"#)] {
        assert_eq!(read(format!("id,v\na,{cell}\nb,5\""), pair("id", "v")), [&format!("a={value}"), "b=5\""]);
    }
    assert_eq!(read("id,v\na,3\\\"", ReadOptions { escape: Some(Escape::None), ..pair("id", "v") }), ["a=3\\\""]);
    let is_refused = |cell: &str| open(format!("id,v\na,{cell}"), key("id")).is_err();
    assert!(is_refused(r"a\\nb") && !is_refused(r"\\server\share"));
}

#[test]
fn field_names_cannot_send_commands_to_the_terminal() {
    for text in [r#"{"\u001b[2J":1}"#, r#"{"\u009b":[{}]}"#, "a,\x1b[2J\n", "id,\x1b,\x1b\n", "a,b\u{202e}c\n"] {
        let refused = refusal(text, key("id"));
        assert!(refused.contains(r"\u{") && !refused.contains(char::is_control), "{refused:?}");
    }
    assert!(read(r#"{"id":{"\u001b":1}}"#, key("id"))[0].ends_with(r"id.\u{1b}"));
}

#[test]
fn concatenated_compressed_files_are_read_whole_or_refused() {
    let parts = [&b"id\na\n"[..], b"b\n"];
    for (file, parts) in
        [("f.csv.gz", parts.map(gzip)), ("f.csv.zst", parts.map(|part| zstd::encode_all(part, 1).unwrap()))]
    {
        let (packed, options) = (parts.concat(), ReadOptions { file, ..pair("id", "id") });
        assert_eq!(read(&packed, options), ["a=a", "b=b"]);
        for length in (4..packed.len()).filter(|length| *length != parts[0].len()) {
            assert!(refusal(&packed[..length], options).contains("decompression failed"), "{file} {length}");
        }
    }
    assert!(refusal(gzip(&[&[0; 257][..], b"ustar  \0"].concat()), key("id")).contains("a tar archive"));
}

#[test]
fn the_text_of_cqlsh_is_exact() {
    let options = ReadOptions { escape: Some(Escape::Cqlsh), ..pair("id", "v") };
    let text = "id,v\nann,1\nann ,2\n1E+10,3\n#N/A,=\\\"007\\\"\n";
    assert_eq!(read(text, options), ["ann=1", "ann =2", "1E+10=3", "#N/A==\"007\""]);
}

#[test]
fn zeros_may_pad_a_gzip_file() {
    let (member, options) = (gzip(b"{\"id\":1}\n"), pair("id", "id"));
    assert_eq!(read([&member[..], &member, &[0; 512]].concat(), options), ["1=1", "1=1"]);
    assert!(refusal([&member[..], &[0; 512], &member].concat(), options).contains("other data follows"));
}

#[test]
fn a_truncated_file_is_blamed_for_its_end() {
    for text in
        [&b"{\n \"Items\": [\n  {\"id\": {\"N\": \"1\"}},\n  {\"id\""[..], b"{\"id\":1,", b"id\nZo\xc3\xab\nZo\xc3"]
    {
        let refused = refusal(text, key("id"));
        assert!(refused.contains("is truncated: it ends in the middle"), "{refused}");
    }
    assert!(read("{\"id\":1}\n{\"id\":2,\"a", key("id"))[1].contains("truncated"));
}

#[test]
fn typed_columns_are_stored_as_json_values_and_as_parts_of_the_key() {
    let types = ["n=integer", "price=number", "at=time:%d/%m/%Y"].map(|field| field.parse().unwrap());
    let more_keys = &["n".into()];
    let options = ReadOptions { types: &types, more_keys, has_parts: true, ..key("band") };
    let text = "band,N,price,at,zip\nAC/DC,09,1.50,30/11/2026,007\nx,1,,,\nx,2,cheap,,\n";
    let [full, empty, malformed] = read(text, options).try_into().unwrap();
    let value = r#"{"band":"AC/DC","N":9,"price":1.50,"at":"2026-11-30T00:00:00.000000Z","zip":"007"}"#;
    assert_eq!(full, format!("AC%2FDC/00000000000000000009={value}"));
    assert!(empty.ends_with(r#""price":null,"at":null,"zip":""}"#), "{empty}");
    assert!(malformed.starts_with("`price` is not a number") && !malformed.contains("cheap"), "{malformed}");
    assert!(refusal("band,n\nx,1\n", options).contains("no column `price`"));
}

#[test]
fn a_numeric_key_may_have_an_exponent_unless_a_spreadsheet_has_shortened_it() {
    let types = ["n=integer".parse().unwrap()];
    let records = read("n,v\n1.5E+03,a\n1.23457E+12,b\n", ReadOptions { types: &types, ..pair("n", "v") });
    assert!(records[0] == "1500=a" && records[1].contains("shortened"), "{records:?}");
}

#[test]
fn parts_keep_the_types_of_json_mongodb_and_dynamodb() {
    let more_keys = &["s".into()];
    let options = ReadOptions { more_keys, has_parts: true, ..pair("g", "g") };
    let key_of = |part: &str| read(format!(r#"{{"g":"a b","s":{part}}}"#), options).remove(0);
    for part in ["9", "9.0", r#"{"N":"9"}"#, r#"{"$numberLong":"9"}"#] {
        assert_eq!(key_of(part), "a%20b/00000000000000000009=a b");
    }
    for part in [r#"{"$date":"1970-01-01T00:00:05.5Z"}"#, r#"{"$date":{"$numberLong":"5500"}}"#] {
        assert_eq!(key_of(part), "a%20b/1970-01-01T00:00:05.500000Z=a b");
    }
    assert_eq!([r#""9""#, r#"{"S":"9"}"#].map(key_of), ["a%20b/9=a b"; 2]);
    assert!(key_of("9.5").contains("--field s=text"));
}
