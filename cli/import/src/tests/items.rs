//! DynamoDB's export files are read as the items of a table.

use std::fs;

use bytes::Bytes;
use starling_core::index::{Attribute, ScalarKind};
use starling_dynamodb::table::KeySchema;

use crate::{DataFile, ImportError, ImportFile, ReadOptions, write_item};

const ITEM: &str = r#"{"id":{"S":"a"},"n":{"N":"1.5"}}"#;

fn read(file: &str, text: &str) -> Result<Vec<Result<Bytes, String>>, ImportError> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(file);
    fs::write(&path, text).unwrap();
    let key = KeySchema { partition: vec![Attribute { name: "id".into(), kind: ScalarKind::Text }], sort: Vec::new() };
    let options = ReadOptions { file, key_schema: Some(&key), ..ReadOptions::default() };
    let mut source = ImportFile::open(&path, options)?.records()?;
    let records = std::iter::from_fn(|| source.next_record().unwrap());
    Ok(records.map(|record| record.content.map(|content| content.value)).collect())
}

#[test]
fn the_line_of_an_item_is_frozen() {
    let mut line = Vec::new();
    write_item(&mut line, br#"{"id":{"S":"a"}}"#);
    assert_eq!(line, b"{\"Item\":{\"id\":{\"S\":\"a\"}}}\n");
}

#[test]
fn the_items_of_data_files_and_scans_become_canonical() {
    let item = r#"{"n": {"N": "1.50"}, "id": {"S": "a"}}"#;
    for text in [format!(r#"{{ "Item": {item} }}"#), format!(r#"{{"Items":[{item}],"Count":1,"ScannedCount":1}}"#)] {
        assert_eq!(read("data", &text).unwrap(), [Ok(Bytes::from(ITEM))]);
    }
    assert!(read("data", "").unwrap().is_empty());
}

#[test]
fn a_malformed_item_fails_alone_and_is_not_quoted() {
    for line in [r#"{"Item":{"x":{"S":"secret"}}}"#, r#"{"Item":{"id":{"N":"secret"}}}"#, r#"{"Item":"secret"#] {
        let records = read("data", &format!("{line}\n{{\"Item\":{ITEM}}}\n")).unwrap();
        assert!(matches!(&records[..], [Err(reason), Ok(_)] if !reason.contains("secret")), "{records:?}");
    }
}

#[test]
fn other_formats_are_refused_by_name() {
    for (file, text, expected) in [
        ("data", r#"$ion_1_0 {Item:{id:"a"}}"#, "Amazon Ion"),
        ("data", r#"{"Metadata":{},"Keys":{"id":{"S":"a"}}}"#, "incremental export"),
        ("data", "id,n\na,1\n", "does not begin with an item"),
        ("data", r#"{"Items": [{"id": {"S": "a"}}, {"id""#, "is truncated"),
        ("data.partial", "", "unfinished export"),
    ] {
        assert!(read(file, text).unwrap_err().to_string().contains(expected), "{text}");
    }
}

#[test]
fn manifests_must_agree_and_name_only_files_of_their_export() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("manifest-files.json"), r#"{"itemCount":2,"dataFileS3Key":"../../a.json.gz"}"#).unwrap();
    let files = |items: u64| {
        let summary = format!(r#"{{"itemCount":{items},"outputFormat":"DYNAMODB_JSON"}}"#);
        fs::write(dir.path().join("manifest-summary.json"), summary).unwrap();
        DataFile::of_export(dir.path())
    };
    assert_eq!(files(2).unwrap()[0].path, dir.path().join("data/a.json.gz"));
    assert!(files(3).unwrap_err().to_string().ends_with("has 2 items, but the export's manifest counts 3 items"));
}
