//! The format, the separator and the header are detected.

use crate::form::{Form, find, has_total_row};
use crate::options::{ReadOptions, RecordFormat};
use crate::scan::Excerpt;
use crate::table::Table;
use crate::table::preview::rows;
use crate::table::quotes::SPACED_QUOTE;

const OR_COLUMNS: &str = "; or, if these are values, name the columns with --columns";

fn excerpt(text: &str) -> Excerpt {
    Excerpt { start: text.to_owned(), is_whole: true, end: text.as_bytes().to_vec() }
}

fn options(file: &str) -> ReadOptions<'_> {
    ReadOptions { file, key: "id", ..ReadOptions::default() }
}

fn find_table(text: &str) -> Table {
    match find(&excerpt(text), options("f.csv")).unwrap() {
        Form::Rows(table) => table,
        other => panic!("{other:?}"),
    }
}

/// The separator, the skipped rows, and the header.
fn table_of(text: &str) -> (char, usize, String) {
    let table = find_table(text);
    assert!(table.header[table.key_column].eq_ignore_ascii_case("id"));
    (table.separator.into(), table.skipped, table.header.join("+"))
}

fn refusal(text: &str, options: ReadOptions) -> (String, String) {
    let failure = find(&excerpt(text), options).unwrap_err();
    (failure.to_string(), failure.hint().unwrap_or_default().to_owned())
}

#[test]
fn the_separator_makes_the_key_a_column() {
    for separator in [',', ';', '\t', '|'] {
        let text = format!("name{separator}id{separator}a b\n1,5{separator}2{separator}x;y|z\n");
        assert_eq!(table_of(&text), (separator, 1, "name+id+a b".to_owned()));
    }
    assert_eq!(table_of("id\n1;2\n"), (',', 1, "id".to_owned()));
    assert_eq!(table_of("\"id\";\"a,b\"\n1;2\n"), (';', 1, "id+a,b".to_owned()));
}

#[test]
fn a_declared_separator_is_used() {
    for first in ["sep=;", "SEP=;", "\"sep=;\"", "sep=;;;"] {
        assert_eq!(table_of(&format!("{first}\r\nid;n\r\n1;2\r\n")), (';', 2, "id+n".to_owned()), "{first}");
    }
    assert_eq!(table_of("sep=:\nid:n\n"), (':', 2, "id+n".to_owned()));
}

#[test]
fn titles_and_empty_rows_above_the_header_are_skipped() {
    assert_eq!(table_of("Members,,\n,,\n\nid,n,m\n"), (',', 3, "id+n+m".to_owned()));
    assert_eq!(table_of("Members\nof, well, all\n\nid;n;m\n"), (';', 3, "id+n+m".to_owned()));
}

#[test]
fn a_row_with_several_values_is_no_title() {
    let text = "name,type\nx,id\n";
    let (message, hint) = refusal(text, options("f.csv"));
    assert_eq!(message, "the first record has no field `id` for the key");
    let expected = "name the field with --key: there are name, type; or use --header 2 if the names of the columns are \
                    on line 2";
    assert_eq!(hint, expected);
    let Form::Rows(table) = find(&excerpt(text), ReadOptions { header: Some(2), ..options("f.csv") }).unwrap() else {
        panic!()
    };
    assert_eq!((table.skipped, table.key_column), (2, 1));
    let (message, _) = refusal(text, ReadOptions { header: Some(3), ..options("f.csv") });
    assert_eq!(message, "no row begins on line 3 of f.csv");
}

#[test]
fn the_name_of_the_key_in_a_value_is_no_header() {
    let (_, hint) = refusal("nr;text\n1;lock, id, door\n2;bolt\n", options("f.csv"));
    assert_eq!(hint, format!("name the field with --key: there are nr, text{OR_COLUMNS}"));
}

#[test]
fn a_value_below_the_only_column_is_no_header() {
    let (_, hint) = refusal("type\nid\n", options("f.csv"));
    assert_eq!(hint, format!("name the field with --key: there are type{OR_COLUMNS}"));
}

#[test]
fn space_case_and_a_last_separator_do_not_matter() {
    assert_eq!(table_of(" ID , Name,\tcity ,, \n1,2,3,,\n"), (',', 1, "ID+Name+city".to_owned()));
    assert_eq!(find_table("ID,id\n").key_column, 1, "the same case comes first");
    let (message, _) = refusal("ID,Id\n", options("f.csv"));
    assert_eq!(message, "the first record has no field `id` for the key");
}

#[test]
fn a_space_after_each_separator_belongs_to_it() {
    assert!(find_table("id, name, city\n").is_spaced);
    assert!(!find_table("id, name,city\n").is_spaced && !find_table("id\n").is_spaced);
    assert!(refusal("id, \"name\"\n", options("f.csv")).0.contains(SPACED_QUOTE));
}

#[test]
fn a_hint_never_calls_a_line_a_name() {
    for (text, mentioned) in [
        ("id:name:city\n1:Ann:Oslo\n", "use --separator ':'"),
        ("id name\n1 Ann\n", "use --separator ' '"),
        ("nr^name\n1^Ann\n", "use --separator '^'; else name the field"),
        ("\"id,name\"\n\"1,Ann\"\n", "remove the first and the last quote"),
        ("'id','name'\n'1','Ann'\n", "replace the quotes"),
        ("“id”,“name”\n", "replace the quotes"),
        ("Details,,Values\nid,name,n\n", "there are Details, Values; or use --header 2"),
    ] {
        let (_, hint) = refusal(text, options("f.csv"));
        assert!(hint.contains(mentioned), "{text}: {hint}");
    }
}

#[test]
fn printed_tables_and_web_pages_are_no_csv() {
    for text in [
        " id | name \n----+------\n  1 | Ann  \n",
        "+----+------+\n| id | name |\n+----+------+\n| 1  | Ann  |\n",
        "| id | name |\n|:---|-----:|\n| 1 | Ann |\n",
        "id,name\n--,----\n1,Ann\n",
    ] {
        assert!(refusal(text, options("f.csv")).0.contains("a printed table"), "{text}");
    }
    assert_eq!(table_of("id,name\n-,-\n-1,--x\n").1, 1);
    for text in ["<!DOCTYPE html>\n<table>", "\n<HTML><td>id</td>", "<?xml version=\"1.0\"?>"] {
        assert_eq!(refusal(text, options("f.xls")).0, "f.xls is HTML or XML");
    }
    assert_eq!(table_of("id,<DATE>\n1,2\n").2, "id+<DATE>");
}

#[test]
fn a_total_below_the_records_is_found() {
    let total = |text: &str| {
        let excerpt = excerpt(text);
        has_total_row(&excerpt, &find(&excerpt, options("f.csv")).unwrap())
    };
    assert!(total("id;n\n1;2\nTotal;2\n;;\n\n"));
    for text in ["id;n\n1;Total\n", "id\ntotal\n", "id;n\nTotal;2\n1;2", "id;n\n"] {
        assert!(!total(text), "{text}");
    }
}

#[test]
fn an_export_that_was_changed_is_no_list_of_records() {
    let export = r#"{"export":{"format":1,"cluster":"c","bucket":"b","prefix":{"utf8":""}}}"#;
    let entry = r#"{"entry":{"key":{"utf8":"a"},"value":{"utf8":"1"},"expires_at":null}}"#;
    assert_eq!(find(&excerpt(&format!("\n{export}\n")), options("f")).unwrap(), Form::Export);
    for text in
        [entry.to_owned(), format!("[{export},{entry}]"), format!("{export}\r{entry}\r"), export.replace(',', ",\n")]
    {
        assert!(refusal(&text, options("f.jsonl")).0.contains("not as it was written"), "{text}");
    }
}

#[test]
fn the_names_of_a_hint_are_columns() {
    let (_, hint) = refusal("Members;;\nnumber;name;a,b\n1;2;3\n", options("f.csv"));
    assert_eq!(hint, format!("name the field with --key: there are number, name, a,b{OR_COLUMNS}"));
}

#[test]
fn lines_are_counted_with_blank_ones() {
    for text in ["a\n\n\"b\nc\"\nid\n", "a\r\n\r\n\"b\r\nc\"\r\nid\r\n", "a\r\r\"b\rc\"\rid\r"] {
        assert_eq!(rows(text, b',').iter().map(|row| row.line).collect::<Vec<u64>>(), [1, 3, 5]);
    }
}

#[test]
fn json_is_read_by_line_or_by_object() {
    let find = |text: &str| find(&excerpt(text), options("f.json")).unwrap();
    for lines in ["{\"id\":1}\n{\"id\":2}", "{\"id\":1}", "", "{\"id\":1,\n{\"id\":2}\n", "{\"id\":\"a\n{}\n"] {
        assert_eq!(find(lines), Form::Lines, "{lines}");
    }
    for objects in [
        "[{\"id\":1}]\n",
        " [\n{\"id\":1}\n] ",
        "{\n\"id\":1\n}\n{\n\"id\":2\n}",
        "[]",
        "{\"id\":1},\n{\"id\":2}",
        "{\"id\":1} {\"id\":2}",
    ] {
        assert_eq!(find(objects), Form::Objects, "{objects}");
    }
}

#[test]
fn a_csv_file_that_is_named_like_json_is_refused_whole() {
    for text in ["id,name\n1,Ann\n", "1;Ann\n2;Zoë\n"] {
        let (message, hint) = refusal(text, options("f.jsonl"));
        assert_eq!(message, "f.jsonl looks like csv, not like JSON");
        assert!(hint.contains("--format csv"), "{hint}");
    }
    for text in ["# id, name\n{\"id\":1}\n", "not json\n"] {
        assert_eq!(find(&excerpt(text), options("f.jsonl")).unwrap(), Form::Lines, "{text}");
    }
}

#[test]
fn half_an_array_is_refused() {
    let (message, _) = refusal("[{\"id\":1},\n{\"id\":2}", options("f.json"));
    assert_eq!(message, "f.json is truncated: its JSON array has no end");
}

#[test]
fn the_format_follows_from_the_text_if_the_name_does_not_tell() {
    let format = |text: &str, file| find(&excerpt(text), options(file)).map(|form| form.format());
    assert_eq!(format("{\"id\":1}\n", "-").unwrap(), RecordFormat::Jsonl);
    assert_eq!(format("[{\"id\":1}]", "f.csv").unwrap(), RecordFormat::Jsonl);
    assert_eq!(format("id\tn\n1\t2\n", "f.txt").unwrap(), RecordFormat::Csv);
    let export = r#"{"export":{"format":1,"cluster":"c","bucket":"b","prefix":{"utf8":""}}}"#;
    assert_eq!(format(export, "f.jsonl").unwrap(), RecordFormat::Export);
    assert!(format("id\n1\n", "f.txt").unwrap_err().hint().unwrap().contains("--format"));
    assert!(format("", "-").unwrap_err().to_string().contains("is empty"));
    let (message, _) = refusal("{\"id\":1}\n", ReadOptions { separator: Some(b';'), ..options("f.json") });
    assert!(message.contains("--separator"), "{message}");
}
