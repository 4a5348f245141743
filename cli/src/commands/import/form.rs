//! Finds out how the records of a file are written, from its text alone.
//!
//! The field of the key decides how a csv file is read: the separator is the one that makes it a column, and the header is the
//! first row that has it, below nothing but titles and empty rows. If no reading has the field, the import is refused.
//! `headerless.rs` is for files without a header.

use std::collections::HashSet;

use serde::de::IgnoredAny;

use crate::commands::import::lines::LineCounter;
use crate::commands::import::quotes::SPACED_QUOTE;
use crate::commands::import::scan::Excerpt;
use crate::commands::import::{RecordFormat, cells, headerless};
use crate::export_file::Line;
use crate::output::Failure;

const SEPARATORS: [u8; 4] = *b",;\t|";
/// The header is one of the first rows.
const MOST_ROWS: usize = 20;
/// Field names that an error lists.
const SUGGESTED: usize = 12;
/// Ends a hint that lists names: they may be the values of a record, if the file has no header.
const OR_COLUMNS: &str = "; or, if these are values, name the columns with --columns";
/// A row behind the last one of a csv file. If a quote is never closed, it becomes a part of the last row instead.
pub const END_ROW: &str = "\n\u{0}\u{1}\u{2}\u{1}\u{0}\n";
pub const UNCLOSED: &str = "a quote is never closed, so the rest of the file belongs to this row";

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Form {
    /// A JSON object on each line.
    Lines,
    /// JSON objects in an array, or of several lines each.
    Objects,
    Rows(Table),
    Export,
}

/// A csv file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Table {
    pub separator: u8,
    /// Rows above the first record, with the header. Blank lines are no rows.
    pub skipped: usize,
    pub header: Vec<String>,
    pub key_column: usize,
    /// Fields that a row may have. Those beyond the header are empty.
    pub width: usize,
    /// A space follows each separator, and belongs to it.
    pub is_spaced: bool,
}

/// What the command line says about the file.
#[derive(Debug, Clone, Copy, Default)]
pub struct Asked<'a> {
    /// The name of the file, for messages.
    pub file: &'a str,
    pub format: Option<RecordFormat>,
    pub key: &'a str,
    pub separator: Option<u8>,
    /// The line of the header.
    pub header: Option<u64>,
    /// The names of the columns, if there is no header.
    pub columns: Option<&'a [String]>,
}

impl Form {
    pub fn format(&self) -> RecordFormat {
        match self {
            Form::Lines | Form::Objects => RecordFormat::Jsonl,
            Form::Rows(_) => RecordFormat::Csv,
            Form::Export => RecordFormat::Export,
        }
    }
}

/// # Errors
/// The file can be read in several ways or in none. The hint names the option that decides.
pub fn find(excerpt: &Excerpt, asked: Asked) -> Result<Form, Failure> {
    if is_markup(&excerpt.start) {
        return Err(Failure::failed(format!("{} is HTML or XML", asked.file))
            .hint("if it is a table, open it in a spreadsheet and save it as csv"));
    }
    let extension = asked.file.rsplit_once('.').map(|(_, extension)| extension.to_ascii_lowercase());
    let form = match (asked.format, extension.as_deref().unwrap_or_default()) {
        (Some(RecordFormat::Export), _) => Form::Export,
        (Some(RecordFormat::Jsonl), _) => json(excerpt, asked)?,
        (Some(RecordFormat::Csv), _) => Form::Rows(table(excerpt, asked)?),
        (None, _) if is_export(&excerpt.start) => Form::Export,
        (None, _) if is_altered_export(&excerpt.start) => {
            return Err(Failure::failed(format!("{} is an export, but not as it was written", asked.file)).hint(
                "its first line is missing, or its lines were changed: import the file that `starling export` wrote",
            ));
        }
        (None, _) if is_json(&excerpt.start) => json(excerpt, asked)?,
        (None, "jsonl" | "ndjson" | "json") => json(excerpt, asked)?,
        (None, "csv" | "tsv") => Form::Rows(table(excerpt, asked)?),
        (None, _) if excerpt.start.trim().is_empty() || has_columns(&excerpt.start) => {
            Form::Rows(table(excerpt, asked)?)
        }
        (None, _) => {
            let message = "the format follows neither from the name of the file nor from its first lines";
            return Err(Failure::usage(message).hint("use --format jsonl, csv or export"));
        }
    };
    let is_for_csv = asked.separator.is_some() || asked.header.is_some() || asked.columns.is_some();
    if is_for_csv && form.format() != RecordFormat::Csv {
        let message = format!("--separator, --header and --columns are for csv files, and {} is none", asked.file);
        return Err(Failure::usage(message).hint("use --format csv if it is one"));
    }
    Ok(form)
}

/// Many programs save this as a workbook. Names of columns may also begin with `<`, so only known tags count.
fn is_markup(start: &str) -> bool {
    let first: String = start.trim_start().chars().take(9).collect();
    ["<?xml", "<!doctype", "<!--", "<html", "<table"].iter().any(|tag| first.to_ascii_lowercase().starts_with(tag))
}

fn is_export(start: &str) -> bool {
    let first = start.trim_start().lines().next().unwrap_or_default();
    matches!(serde_json::from_str(first), Ok(Line::Export(_)))
}

/// Sorted, cut, or written again by another program.
fn is_altered_export(start: &str) -> bool {
    let first = start.trim_start().trim_start_matches('[');
    let mut values = serde_json::Deserializer::from_str(first).into_iter::<Line>();
    matches!(values.next(), Some(Ok(Line::Export(_) | Line::Entry(_) | Line::End(_))))
}

/// A csv file may begin with a bracket too.
fn is_json(start: &str) -> bool {
    let mut characters = start.chars().filter(|c| !c.is_whitespace());
    matches!((characters.next(), characters.next()), (Some('{'), Some('"' | '}')) | (Some('['), Some('{' | ']')))
}

fn json(excerpt: &Excerpt, asked: Asked) -> Result<Form, Failure> {
    let text = excerpt.start.trim_start();
    if !text.lines().any(|line| line.trim_start().starts_with(['{', '['])) && has_columns(text) {
        return Err(Failure::failed(format!("{} looks like csv, not like JSON", asked.file))
            .hint("nothing was imported. Use --format csv if it is a csv file"));
    }
    let is_array = text.starts_with('[');
    if !is_array && !has_long_object(text, excerpt.is_whole) && !has_more_behind_object(text) {
        return Ok(Form::Lines);
    }
    let last = excerpt.end.trim_ascii_end().last();
    if is_array && last != Some(&b']') {
        return Err(Failure::failed(format!("{} is not whole: its JSON array has no end", asked.file))
            .hint("nothing was imported. Get the whole file, or add the missing `]`"));
    }
    Ok(Form::Objects)
}

/// Whether the first object continues on further lines.
fn has_long_object(text: &str, is_whole: bool) -> bool {
    let Some((first, _)) = text.split_once('\n') else { return false };
    let is_cut = |text: &str| {
        let first = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>().next();
        first.map(|value| value.map_err(|error| error.is_eof()))
    };
    matches!(is_cut(first), Some(Err(true)))
        && match is_cut(text) {
            Some(Ok(_)) => true,
            Some(Err(is_cut)) => is_cut && !is_whole,
            None => false,
        }
}

/// Whether a comma or another object follows the first one on its line.
fn has_more_behind_object(text: &str) -> bool {
    let first = text.lines().next().unwrap_or_default();
    let mut values = serde_json::Deserializer::from_str(first).into_iter::<IgnoredAny>();
    matches!(values.next(), Some(Ok(_))) && first[values.byte_offset()..].trim_start().starts_with([',', '{'])
}

/// The key in the last row of a csv file if that row is a total, which spreadsheets have below their records.
pub fn total(excerpt: &Excerpt, form: &Form) -> Option<String> {
    let Form::Rows(table) = form else { return None };
    let end = String::from_utf8_lossy(&excerpt.end);
    let last = end
        .split(['\r', '\n'])
        .rfind(|line| line.chars().any(|c| c != char::from(table.separator) && !cells::is_blank(c)))?;
    let row = rows(last, table.separator).pop()?;
    let key = cells::trim(row.fields.get(table.key_column)?);
    (table.header.len() > 1 && cells::is_total(key)).then(|| key.to_owned())
}

pub struct Row {
    pub line: u64,
    pub fields: Vec<String>,
}

impl Row {
    /// The number of fields that are not empty.
    pub fn values(&self) -> usize {
        self.fields.iter().filter(|field| !cells::trim(field).is_empty()).count()
    }

    /// Whether it only separates a header from what is below, as in the tables that `psql` and Markdown print.
    fn is_ruler(&self) -> bool {
        let mut values =
            self.fields.iter().map(|field| cells::trim(field)).filter(|field| !field.is_empty()).peekable();
        values.peek().is_some()
            && values.all(|value| value.contains("--") && value.chars().all(|c| matches!(c, '-' | '+' | ':' | '|')))
    }

    fn is_unclosed(&self) -> bool {
        is_unclosed(self.fields.last().map(String::as_str))
    }
}

fn has_columns(start: &str) -> bool {
    SEPARATORS.iter().any(|separator| names(&rows(start, *separator)).len() > 1)
}

fn table(excerpt: &Excerpt, asked: Asked) -> Result<Table, Failure> {
    let start = excerpt.start.as_str();
    if start.trim().is_empty() {
        return Err(
            Failure::failed(format!("{} is empty", asked.file)).hint("the first row of a csv file names its columns")
        );
    }
    let separators = match asked.separator.or_else(|| declared_separator(start)) {
        Some(separator) => vec![separator],
        None => SEPARATORS.to_vec(),
    };
    let readings: Vec<(u8, Vec<Row>)> =
        separators.iter().map(|separator| (*separator, rows(start, *separator))).collect();
    if let Some(names) = asked.columns {
        return headerless::table(&readings, names, asked);
    }
    let mut best: Option<Table> = None;
    for (separator, rows) in &readings {
        let Some(found) = header_row(rows, asked)? else { continue };
        let header = trimmed(&rows[found].fields);
        let Some(key_column) = column(&header, asked.key) else { continue };
        if asked.header.is_none() && is_data(rows[found].line, &readings) {
            continue;
        }
        if asked.header.is_none() && cells::is_numeric(&header[key_column]) && headerless::is_record(&header) {
            return Err(headerless::no_header(&rows[found], asked.file));
        }
        if best.as_ref().is_none_or(|best| best.header.len() < header.len()) {
            check_ruler(&rows[found + 1..], asked.file)?;
            let width = width(rows[found].fields.len(), &rows[found + 1..]);
            let is_spaced = is_spaced(&rows[found]);
            best = Some(Table { separator: *separator, skipped: found + 1, width, header, key_column, is_spaced });
        }
    }
    let table = best.ok_or_else(|| no_column(readings, asked))?;
    check_names(&table.header, asked.file)?;
    Ok(table)
}

/// Spreadsheets write `sep=;` on the first line, and sometimes quote it.
fn declared_separator(start: &str) -> Option<u8> {
    let first = start.split(['\r', '\n']).next()?.trim_start_matches('"');
    match first.as_bytes() {
        [s, e, p, b'=', separator, ..] if [*s, *e, *p].eq_ignore_ascii_case(b"sep") => Some(*separator),
        _ => None,
    }
    .filter(u8::is_ascii)
}

/// The first rows, with the line on which each begins.
fn rows(start: &str, separator: u8) -> Vec<Row> {
    let text = format!("{start}{END_ROW}");
    let mut reader = reader(separator).from_reader(text.as_bytes());
    let mut rows = Vec::new();
    let mut row = csv::StringRecord::new();
    let (mut lines, mut counted) = (LineCounter::default(), 0);
    while rows.len() < MOST_ROWS {
        let before = usize::try_from(reader.position().byte()).unwrap_or(usize::MAX);
        match reader.read_record(&mut row) {
            Ok(true) if !is_end_row(&row) => {}
            _ => break,
        }
        let rest = text.get(before..).unwrap_or_default();
        let begin = before + rest.len() - rest.trim_start_matches(['\r', '\n']).len();
        lines.read(&text.as_bytes()[counted..begin]);
        counted = begin;
        rows.push(Row { line: lines.line, fields: row.iter().map(str::to_owned).collect() });
    }
    rows
}

pub fn reader(separator: u8) -> csv::ReaderBuilder {
    let mut reader = csv::ReaderBuilder::new();
    reader.has_headers(false).flexible(true).delimiter(separator);
    reader
}

pub fn is_end_row(row: &csv::StringRecord) -> bool {
    row.len() == 1 && row.get(0) == Some(END_ROW.trim_matches('\n'))
}

/// Whether a row, which is the last one then, has a quote that is never closed.
pub fn is_unclosed(last_field: Option<&str>) -> bool {
    last_field.is_some_and(|field| field.ends_with(END_ROW))
}

/// The row that names the columns. A row above it has one value at most: a row with several is a header without the key.
fn header_row(rows: &[Row], asked: Asked) -> Result<Option<usize>, Failure> {
    if let Some(line) = asked.header {
        let row = rows.iter().position(|row| row.line == line);
        return row.map(Some).ok_or_else(|| {
            Failure::usage(format!("no row begins on line {line} of {}", asked.file))
                .hint(format!("--header is the line with the names of the columns, one of the first {MOST_ROWS} rows"))
        });
    }
    let mut titles = 0;
    for (number, row) in rows.iter().enumerate() {
        if row.is_unclosed() {
            return Ok(None);
        }
        let (names, values) = (trimmed(&row.fields), row.values());
        // A title may also be the header of a file with one column.
        if column(&names, asked.key).is_some() && (titles == 0 || values > 1) {
            return Ok(Some(number));
        }
        if values > 1 {
            return Ok(None);
        }
        titles += usize::from(values == 1 && !is_declaration(&names));
    }
    Ok(None)
}

/// Whether this line, which contains the name of the key, is data and not the header. With another separator, it then has as
/// many values as a row above it, which is the real header.
fn is_data(line: u64, readings: &[(u8, Vec<Row>)]) -> bool {
    readings.iter().any(|(_, rows)| {
        let values = rows.iter().find(|row| row.line == line).map_or(0, Row::values);
        values > 1 && rows.iter().take_while(|row| row.line < line).any(|row| row.values() == values)
    })
}

pub fn is_declaration(names: &[String]) -> bool {
    names.first().is_some_and(|first| first.to_ascii_lowercase().starts_with("sep="))
}

/// Without space around the names, and without unnamed columns at the end.
pub fn trimmed(fields: &[String]) -> Vec<String> {
    let mut names: Vec<String> = fields.iter().map(|name| cells::trim(name).to_owned()).collect();
    let named = names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1);
    names.truncate(named);
    names
}

/// The column of this name. Upper and lower case may differ if only one column fits.
pub fn column(names: &[String], key: &str) -> Option<usize> {
    let folded = key.trim().to_lowercase();
    let mut similar = names.iter().enumerate().filter(|(_, name)| !name.is_empty() && name.to_lowercase() == folded);
    let exact = names.iter().position(|name| name == key);
    exact.or_else(|| similar.next().filter(|_| similar.next().is_none()).map(|(column, _)| column))
}

/// `named`: the fields of the header. If only some rows have extra fields, a value there contains the separator.
pub fn width(named: usize, below: &[Row]) -> usize {
    let fewest = below.iter().filter(|row| row.values() > 0).map(|row| row.fields.len()).min();
    fewest.unwrap_or_default().max(named)
}

/// Whether a space follows each separator.
pub fn is_spaced(row: &Row) -> bool {
    row.fields.len() > 1 && row.fields[1..].iter().all(|field| field.starts_with(' '))
}

fn check_ruler(below: &[Row], file: &str) -> Result<(), Failure> {
    match below.first().filter(|row| row.is_ruler()) {
        None => Ok(()),
        Some(Row { line, .. }) => Err(Failure::failed(format!("{file} is a printed table: line {line} is a ruler"))
            .hint("have its program write csv, such as `psql --csv`")),
    }
}

/// The names become the fields of a JSON object, so each has to be unique.
pub fn check_names(header: &[String], file: &str) -> Result<(), Failure> {
    if header.iter().any(|name| name.starts_with('"')) {
        return Err(Failure::failed(format!("the header of {file} is malformed: {SPACED_QUOTE}"))
            .hint("remove the spaces around the quotes"));
    }
    let mut seen = HashSet::new();
    match header.iter().find(|name| !seen.insert(name.as_str())) {
        None => Ok(()),
        Some(twice) => Err(Failure::failed(format!("two columns of {file} are named `{twice}`"))
            .hint("give each column a name of its own: they become the fields of a JSON object")),
    }
}

/// The first row that is no title.
fn first_row(rows: &[Row]) -> Option<&Row> {
    rows.iter().find(|row| trimmed(&row.fields).len() > 1).or_else(|| rows.iter().find(|row| row.values() > 0))
}

fn names(rows: &[Row]) -> Vec<String> {
    first_row(rows).map(|row| trimmed(&row.fields)).unwrap_or_default()
}

/// No separator makes the key a column. The names are those of the separator that fits most rows.
fn no_column(readings: Vec<(u8, Vec<Row>)>, asked: Asked) -> Failure {
    let fit = |rows: &Vec<Row>| {
        let columns = names(rows).len();
        (columns > 1, rows.iter().filter(|row| trimmed(&row.fields).len() == columns).count(), columns)
    };
    let rows = readings.into_iter().map(|(_, rows)| rows).rev().max_by_key(fit).unwrap_or_default();
    if rows.first().is_some_and(Row::is_unclosed) {
        return Failure::failed(format!("the header of {} is malformed: {UNCLOSED}", asked.file));
    }
    if let Some(line) = asked.header {
        let header = rows.iter().find(|row| row.line == line).map(|row| trimmed(&row.fields));
        return no_field(asked.key, &header.unwrap_or_default());
    }
    let columns = names(&rows);
    if let Some(failure) = hidden_columns(&columns, asked) {
        return failure;
    }
    let below = rows.iter().find(|row| row.fields.len() > 1 && column(&trimmed(&row.fields), asked.key).is_some());
    let record = first_row(&rows).filter(|_| below.is_none() && headerless::is_record(&columns));
    if let Some(record) = record {
        return headerless::no_header(record, asked.file);
    }
    let failure = no_field(asked.key, &columns);
    let hint = failure.hint.clone().unwrap_or_default();
    failure.hint(match below {
        Some(Row { line, .. }) => {
            format!("{hint}; or use --header {line} if the names of the columns are on line {line}")
        }
        None if columns.is_empty() => hint,
        None => format!("{hint}{OR_COLUMNS}"),
    })
}

/// For columns that are not written as csv. A hint to use the whole line as the name of a field would store rubbish.
fn hidden_columns(names: &[String], Asked { file, key, .. }: Asked) -> Option<Failure> {
    let [first, others @ ..] = names else { return None };
    let is_quote = |c: char| "'`´‘’‚“”„«»".contains(c);
    if first.starts_with(is_quote) && first.ends_with(is_quote) && first.chars().count() > 2 {
        return Some(
            Failure::failed(format!("the names in {file} are in other quotes than those of csv"))
                .hint("replace the quotes around names and values by \""),
        );
    }
    if !others.is_empty() {
        return None;
    }
    if SEPARATORS.iter().any(|separator| first.contains(char::from(*separator))) {
        return Some(
            Failure::failed(format!("each line of {file} is in quotes as a whole, so it has one column"))
                .hint("remove the first and the last quote of each line, and write \"\" within it as \""),
        );
    }
    let is_separator = |c: &char| c.is_ascii() && !c.is_ascii_alphanumeric() && !"_-.\"()".contains(*c);
    let mut separators = first.chars().filter(is_separator);
    let has_key = |c: &char| column(&first.split(*c).map(str::to_owned).collect::<Vec<_>>(), key).is_some();
    let separator = separators.clone().find(has_key).or_else(|| separators.next())?;
    let hint = format!("if the columns are separated by {separator:?}, use --separator {separator:?}");
    let failure = no_field(key, names);
    Some(match (has_key(&separator), failure.hint.clone()) {
        (false, Some(other)) => failure.hint(format!("{hint}; else {other}{OR_COLUMNS}")),
        (true, _) | (false, None) => failure.hint(hint),
    })
}

pub fn no_field(field: &str, names: &[String]) -> Failure {
    let failure = Failure::failed(format!("the first record has no field `{field}` for the key"));
    let named = names.iter().map(String::as_str).filter(|name| !name.is_empty());
    let some: Vec<&str> = named.clone().take(SUGGESTED).collect();
    if some.is_empty() {
        return failure.hint("it has no fields");
    }
    let more = if named.count() > SUGGESTED { ", …" } else { "" };
    failure.hint(format!("name the field with --key: there are {}{more}", some.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn excerpt(text: &str) -> Excerpt {
        Excerpt { start: text.to_owned(), is_whole: true, end: text.as_bytes().to_vec() }
    }

    fn asked(file: &str) -> Asked<'_> {
        Asked { file, key: "id", ..Asked::default() }
    }

    fn find_table(text: &str) -> Table {
        match find(&excerpt(text), asked("f.csv")).unwrap() {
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

    fn refusal(text: &str, asked: Asked) -> (String, String) {
        let failure = find(&excerpt(text), asked).unwrap_err();
        (failure.message, failure.hint.unwrap_or_default())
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
        let (message, hint) = refusal(text, asked("f.csv"));
        assert_eq!(message, "the first record has no field `id` for the key");
        let expected = "name the field with --key: there are name, type; or use --header 2 if the names of the columns are \
                        on line 2";
        assert_eq!(hint, expected);
        let Form::Rows(table) = find(&excerpt(text), Asked { header: Some(2), ..asked("f.csv") }).unwrap() else {
            panic!()
        };
        assert_eq!((table.skipped, table.key_column), (2, 1));
        let (message, _) = refusal(text, Asked { header: Some(3), ..asked("f.csv") });
        assert_eq!(message, "no row begins on line 3 of f.csv");
    }

    #[test]
    fn the_name_of_the_key_in_a_value_is_no_header() {
        let (_, hint) = refusal("nr;text\n1;lock, id, door\n2;bolt\n", asked("f.csv"));
        assert_eq!(hint, format!("name the field with --key: there are nr, text{OR_COLUMNS}"));
    }

    #[test]
    fn a_value_below_the_only_column_is_no_header() {
        let (_, hint) = refusal("type\nid\n", asked("f.csv"));
        assert_eq!(hint, format!("name the field with --key: there are type{OR_COLUMNS}"));
    }

    #[test]
    fn space_case_and_a_last_separator_do_not_matter() {
        assert_eq!(table_of(" ID , Name,\tcity ,, \n1,2,3,,\n"), (',', 1, "ID+Name+city".to_owned()));
        assert_eq!(find_table("ID,id\n").key_column, 1, "the same case comes first");
        let (message, _) = refusal("ID,Id\n", asked("f.csv"));
        assert_eq!(message, "the first record has no field `id` for the key");
    }

    #[test]
    fn a_space_after_each_separator_belongs_to_it() {
        assert!(find_table("id, name, city\n").is_spaced);
        assert!(!find_table("id, name,city\n").is_spaced && !find_table("id\n").is_spaced);
        assert!(refusal("id, \"name\"\n", asked("f.csv")).0.contains(SPACED_QUOTE));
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
            let (_, hint) = refusal(text, asked("f.csv"));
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
            assert!(refusal(text, asked("f.csv")).0.contains("a printed table"), "{text}");
        }
        assert_eq!(table_of("id,name\n-,-\n-1,--x\n").1, 1);
        for text in ["<!DOCTYPE html>\n<table>", "\n<HTML><td>id</td>", "<?xml version=\"1.0\"?>"] {
            assert_eq!(refusal(text, asked("f.xls")).0, "f.xls is HTML or XML");
        }
        assert_eq!(table_of("id,<DATE>\n1,2\n").2, "id+<DATE>");
    }

    #[test]
    fn a_total_below_the_records_is_found() {
        let total = |text: &str| {
            let excerpt = excerpt(text);
            total(&excerpt, &find(&excerpt, asked("f.csv")).unwrap())
        };
        assert_eq!(total("id;n\n1;2\nTotal;2\n;;\n\n").as_deref(), Some("Total"));
        for text in ["id;n\n1;Total\n", "id\ntotal\n", "id;n\nTotal;2\n1;2", "id;n\n"] {
            assert_eq!(total(text), None, "{text}");
        }
    }

    #[test]
    fn an_export_that_was_changed_is_no_list_of_records() {
        let export = r#"{"export":{"format":1,"cluster":"c","bucket":"b","prefix":{"utf8":""}}}"#;
        let entry = r#"{"entry":{"key":{"utf8":"a"},"value":{"utf8":"1"},"expires_at":null}}"#;
        assert_eq!(find(&excerpt(&format!("\n{export}\n")), asked("f")).unwrap(), Form::Export);
        for text in [
            entry.to_owned(),
            format!("[{export},{entry}]"),
            format!("{export}\r{entry}\r"),
            export.replace(',', ",\n"),
        ] {
            assert!(refusal(&text, asked("f.jsonl")).0.contains("not as it was written"), "{text}");
        }
    }

    #[test]
    fn the_names_of_a_hint_are_columns() {
        let (_, hint) = refusal("Members;;\nnumber;name;a,b\n1;2;3\n", asked("f.csv"));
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
        let find = |text: &str| find(&excerpt(text), asked("f.json")).unwrap();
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
            let (message, hint) = refusal(text, asked("f.jsonl"));
            assert_eq!(message, "f.jsonl looks like csv, not like JSON");
            assert!(hint.contains("--format csv"), "{hint}");
        }
        for text in ["# id, name\n{\"id\":1}\n", "not json\n"] {
            assert_eq!(find(&excerpt(text), asked("f.jsonl")).unwrap(), Form::Lines, "{text}");
        }
    }

    #[test]
    fn half_an_array_is_refused() {
        let (message, _) = refusal("[{\"id\":1},\n{\"id\":2}", asked("f.json"));
        assert_eq!(message, "f.json is not whole: its JSON array has no end");
    }

    #[test]
    fn the_format_follows_from_the_text_if_the_name_does_not_tell() {
        let format = |text: &str, file| find(&excerpt(text), asked(file)).map(|form| form.format());
        assert_eq!(format("{\"id\":1}\n", "-").unwrap(), RecordFormat::Jsonl);
        assert_eq!(format("[{\"id\":1}]", "f.csv").unwrap(), RecordFormat::Jsonl);
        assert_eq!(format("id\tn\n1\t2\n", "f.txt").unwrap(), RecordFormat::Csv);
        let export = r#"{"export":{"format":1,"cluster":"c","bucket":"b","prefix":{"utf8":""}}}"#;
        assert_eq!(format(export, "f.jsonl").unwrap(), RecordFormat::Export);
        assert!(format("id\n1\n", "f.txt").unwrap_err().hint.unwrap().contains("--format"));
        assert!(format("", "-").unwrap_err().message.contains("is empty"));
        let (message, _) = refusal("{\"id\":1}\n", Asked { separator: Some(b';'), ..asked("f.json") });
        assert!(message.contains("--separator"), "{message}");
    }
}
