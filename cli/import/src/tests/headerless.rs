//! CSV files without a header.

use crate::error::ImportError;
use crate::form::{Form, find};
use crate::options::{ReadOptions, RecordFormat};
use crate::scan::Excerpt;
use crate::table::Table;

fn find_form(text: &str, key: &str, columns: &str, options: ReadOptions) -> Result<Form, ImportError> {
    let columns: Vec<String> = columns.split_terminator(',').map(str::to_owned).collect();
    let columns = (!columns.is_empty()).then_some(columns.as_slice());
    let excerpt = Excerpt { start: text.to_owned(), is_whole: true, end: text.as_bytes().to_vec() };
    find(&excerpt, ReadOptions { file: "f.csv", key, columns, ..options })
}

fn named(text: &str, columns: &str) -> Table {
    match find_form(text, "id", columns, ReadOptions::default()).unwrap() {
        Form::Rows(table) => table,
        other => panic!("{other:?}"),
    }
}

/// The message and the hint.
fn refusal(text: &str, key: &str, columns: &str) -> (String, String) {
    let failure = find_form(text, key, columns, ReadOptions::default()).unwrap_err();
    (failure.to_string(), failure.hint().unwrap_or_default().to_owned())
}

#[test]
fn the_first_row_is_a_record_if_the_columns_are_named() {
    for (text, separator, skipped) in [
        ("1,Ann,Oslo\n2,Zoë,Zürich\n", b',', 0),
        ("1;Ann;2,50\n2;Zoë;3,00\n", b';', 0),
        ("1,Ann,\n2,Zoë,\n", b',', 0),
        ("sep=;\n1;Ann;Oslo\n", b';', 1),
    ] {
        let table = named(text, "name,id,city");
        assert_eq!((table.separator, table.skipped, table.key_column), (separator, skipped, 1), "{text}");
        assert_eq!((table.header.join("+"), table.width), ("name+id+city".to_owned(), 3), "{text}");
    }
    assert!(named("1, Ann\n2, Zoë\n", "id,name").is_spaced);
    assert_eq!(named("1,Ann,\n2,Zoë,\n", "id,name").width, 3, "a separator ends each row");
    assert_eq!(named("1\n2\n", "id").header, ["id"]);
}

#[test]
fn the_names_have_to_fit_the_columns() {
    for (columns, message) in [
        ("id,name", "line 1 of f.csv has 3 columns, but --columns names 2"),
        ("id,name,city,zip", "line 1 of f.csv has 3 columns, but --columns names 4"),
        ("id,name,name", "two columns of f.csv are named `name`"),
        ("nr,name,city", "the first record has no field `id` for the key"),
    ] {
        assert_eq!(refusal("1,Ann,Oslo\n2,Zoë,Zürich\n", "id", columns).0, message);
    }
    assert_eq!(refusal("1;Ann\n", "id", "id").0, "line 1 of f.csv has 2 columns, but --columns names 1");
    assert_eq!(refusal("ID,Name\n1,Ann\n", "id", "id,name").0, "line 1 of f.csv is a header");
}

#[test]
fn columns_that_two_characters_may_separate_are_refused() {
    let text = "1;2,50\n2;3,00\n";
    assert_eq!(refusal(text, "id", "id,price").1, "use --separator ',' or --separator ';'");
    let options = ReadOptions { separator: Some(b';'), ..ReadOptions::default() };
    assert!(find_form(text, "id", "id,price", options).is_ok());
}

#[test]
fn only_csv_files_have_columns() {
    let options = ReadOptions { format: Some(RecordFormat::Jsonl), ..ReadOptions::default() };
    let refused = find_form("{\"id\":1}\n", "id", "id", options).unwrap_err();
    assert!(refused.to_string().contains("--columns"), "{refused}");
}

#[test]
fn a_record_is_never_taken_for_the_header() {
    for (text, key) in [
        ("1,Ann,Oslo\n2,Zoë,Zürich\n", "key"),
        ("1,Ann,Oslo\n2,Zoë,Zürich\n", "1"),
        ("Ann;2024-01-05;-1.5\n", "key"),
        ("Ann;2024-01-05;-1.5\n", "-1.5"),
    ] {
        let (message, hint) = refusal(text, key, "");
        assert_eq!(message, "f.csv seems to have no header: line 1 looks like a record", "{text}");
        assert!(hint.starts_with("name its 3 columns with --columns") && !hint.contains("Ann"), "{hint}");
    }
    assert!(refusal("7\n8\n", "7", "").1.starts_with("name its 1 column with --columns"));
}

#[test]
fn a_header_may_have_numbers() {
    for (text, key) in [("0,1,2\na,b,c\n", "0"), (",1,2\n0,a,b\n", "1"), ("country,2023,2024\nNorway,1,2\n", "country")]
    {
        assert!(find_form(text, key, "", ReadOptions::default()).is_ok(), "{text}");
    }
    let options = ReadOptions { header: Some(1), ..ReadOptions::default() };
    assert!(find_form("2023,2024\n1,2\n", "2023", "", options).is_ok(), "--header decides");
}
