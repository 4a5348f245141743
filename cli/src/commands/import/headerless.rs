//! Csv files without a header, whose columns `--columns` names.
//!
//! A record that is taken for the header is lost, and its values become the names of the fields. So a first row with numbers is no
//! header unless `--header` says so.

use starling_admin::units::plural;

use crate::commands::import::cells;
use crate::commands::import::form::{
    Asked, Row, Table, check_names, column, is_declaration, is_spaced, no_field, trimmed, width,
};
use crate::output::Failure;

/// `readings`: the first rows of the file, for each character that may separate its columns.
///
/// # Errors
/// The names do not fit the file.
pub fn table(readings: &[(u8, Vec<Row>)], names: &[String], asked: Asked) -> Result<Table, Failure> {
    check_names(names, asked.file)?;
    let key_column = column(names, asked.key).ok_or_else(|| no_field(asked.key, names))?;
    let (separator, rows) = likely_reading(readings, asked.file)?;
    let records = records(rows);
    check_number(&records, names.len(), asked.file)?;
    let is_header = |row: &&&Row| column(&trimmed(&row.fields), asked.key) == Some(key_column);
    if let Some(first) = records.first().filter(is_header) {
        return Err(Failure::failed(format!("line {} of {} is a header", first.line, asked.file))
            .hint("leave out --columns; or remove that line, if the columns are to have other names"));
    }
    let skipped = usize::from(rows.first().is_some_and(|row| is_declaration(&row.fields)));
    Ok(Table {
        separator,
        skipped,
        header: names.to_vec(),
        key_column,
        width: width(names.len(), &rows[skipped..]),
        is_spaced: records.iter().all(|row| is_spaced(row)),
    })
}

/// Whether a row that should be the header has numbers like a record.
pub fn is_record(names: &[String]) -> bool {
    names.iter().any(|name| cells::is_numeric(name)) && !is_series(names)
}

/// The first row is a record where a header was expected.
pub fn no_header(row: &Row, file: &str) -> Failure {
    let (line, columns) = (row.line, plural(row.fields.len(), "column"));
    Failure::failed(format!("{file} seems to have no header: line {line} looks like a record")).hint(format!(
        "name its {columns} with --columns, and the one with the key with --key; or use --header {line} if that line does name \
         the columns"
    ))
}

/// Whether the names are 0,1,2 or 1,2,3, which pandas writes for columns without names. A single number is more likely a record.
fn is_series(names: &[String]) -> bool {
    let names: Vec<&String> = names.iter().filter(|name| !name.is_empty()).collect();
    let counts_from = |first: usize| names.iter().zip(first..).all(|(name, number)| **name == number.to_string());
    names.len() > 1 && (counts_from(0) || counts_from(1))
}

fn records(rows: &[Row]) -> Vec<&Row> {
    rows.iter().filter(|row| row.values() > 0 && !is_declaration(&row.fields)).collect()
}

/// The reading with the most columns, if possible with the same number in each row.
fn likely_reading<'a>(readings: &'a [(u8, Vec<Row>)], file: &str) -> Result<(u8, &'a [Row]), Failure> {
    let best = readings.iter().map(|(_, rows)| regularity(rows)).max().unwrap_or_default();
    let mut likely = readings.iter().filter(|(_, rows)| regularity(rows) == best);
    let (separator, rows) = likely.next().expect("a file has at least one reading, and one of them is the best");
    match likely.next().filter(|_| best.columns > 1) {
        None => Ok((*separator, rows.as_slice())),
        Some((other, _)) => {
            let [one, other] = [*separator, *other].map(char::from);
            Err(Failure::failed(format!("either {one:?} or {other:?} may separate the columns of {file}"))
                .hint(format!("use --separator {one:?} or --separator {other:?}")))
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Regularity {
    /// Each row has the same number of columns, and more than one.
    is_regular: bool,
    /// In the first row.
    columns: usize,
}

fn regularity(rows: &[Row]) -> Regularity {
    let records = records(rows);
    let columns = records.first().map_or(0, |row| row.fields.len());
    Regularity { is_regular: columns > 1 && records.iter().all(|row| row.fields.len() == columns), columns }
}

/// Empty columns at the end need no names.
fn check_number(records: &[&Row], named: usize, file: &str) -> Result<(), Failure> {
    let Some(first) = records.first() else { return Ok(()) };
    let most = first.fields.len();
    let alike = records.iter().filter(|row| row.fields.len() == most);
    let filled = alike.map(|row| trimmed(&row.fields).len()).max().unwrap_or(most);
    let found = named.clamp(filled, most);
    if found == named {
        return Ok(());
    }
    let (line, found) = (first.line, plural(found, "column"));
    Err(Failure::failed(format!("line {line} of {file} has {found}, but --columns names {named}"))
        .hint("name each column, in the order of the file; --separator tells which character is between them"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::import::RecordFormat;
    use crate::commands::import::form::{Form, find};
    use crate::commands::import::scan::Excerpt;

    fn find_form(text: &str, key: &str, columns: &str, asked: Asked) -> Result<Form, Failure> {
        let columns: Vec<String> = columns.split_terminator(',').map(str::to_owned).collect();
        let columns = (!columns.is_empty()).then_some(columns.as_slice());
        let excerpt = Excerpt { start: text.to_owned(), is_whole: true, end: text.as_bytes().to_vec() };
        find(&excerpt, Asked { file: "f.csv", key, columns, ..asked })
    }

    fn named(text: &str, columns: &str) -> Table {
        match find_form(text, "id", columns, Asked::default()).unwrap() {
            Form::Rows(table) => table,
            other => panic!("{other:?}"),
        }
    }

    /// The message and the hint.
    fn refusal(text: &str, key: &str, columns: &str) -> (String, String) {
        let failure = find_form(text, key, columns, Asked::default()).unwrap_err();
        (failure.message, failure.hint.unwrap_or_default())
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
        let asked = Asked { separator: Some(b';'), ..Asked::default() };
        assert!(find_form(text, "id", "id,price", asked).is_ok());
    }

    #[test]
    fn only_csv_files_have_columns() {
        let asked = Asked { format: Some(RecordFormat::Jsonl), ..Asked::default() };
        let refused = find_form("{\"id\":1}\n", "id", "id", asked).unwrap_err();
        assert!(refused.message.contains("--columns"), "{}", refused.message);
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
        for (text, key) in
            [("0,1,2\na,b,c\n", "0"), (",1,2\n0,a,b\n", "1"), ("country,2023,2024\nNorway,1,2\n", "country")]
        {
            assert!(find_form(text, key, "", Asked::default()).is_ok(), "{text}");
        }
        let asked = Asked { header: Some(1), ..Asked::default() };
        assert!(find_form("2023,2024\n1,2\n", "2023", "", asked).is_ok(), "--header decides");
    }
}
