//! The TOML file of a node. It has one setting a line, and no tables.

use toml::Spanned;
use toml::de::{DeString, DeTable, DeValue};

use crate::config::keys::KEYS;

/// A setting in the file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub key: String,
    pub line: usize,
    /// The text of its value, or what is wrong with it.
    pub value: Result<String, String>,
}

/// A line that is not TOML.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Unreadable {
    pub line: usize,
    pub what: String,
}

/// Returns the settings in the order of their lines.
///
/// # Errors
/// After any syntax error, returns only the errors, because a setting may be missing.
pub(super) fn read(text: &str) -> Result<Vec<Entry>, Vec<Unreadable>> {
    let (table, errors) = DeTable::parse_recoverable(text);
    let table = table.get_ref();
    if !errors.is_empty() {
        let mut lines: Vec<Unreadable> = errors.iter().map(|error| explain(text, table, error)).collect();
        lines.sort_by_key(|unreadable| unreadable.line);
        lines.dedup_by_key(|unreadable| unreadable.line);
        return Err(lines);
    }
    let entry = |key: &Spanned<DeString<'_>>, value: &Spanned<DeValue<'_>>| {
        let (name, line) = (key.get_ref().to_string(), line_of(text, key.span().start));
        Entry { value: text_of(&name, value.get_ref()), key: name, line }
    };
    let mut entries: Vec<Entry> = table.iter().map(|(key, value)| entry(key, value)).collect();
    entries.sort_by_key(|entry| entry.line);
    Ok(entries)
}

fn line_of(text: &str, offset: usize) -> usize {
    text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1
}

fn explain(text: &str, table: &DeTable<'_>, error: &toml::de::Error) -> Unreadable {
    let span = error.span().unwrap_or_default();
    let line = line_of(text, span.start);
    let name = text.get(span).unwrap_or_default();
    let earlier = table.keys().find(|key| key.get_ref() == name).map(|key| line_of(text, key.span().start));
    let what = match earlier.filter(|earlier| *earlier < line) {
        Some(earlier) => format!("sets `{name}` again, after line {earlier}; delete one of the two"),
        None => {
            let source = text.lines().nth(line - 1).unwrap_or_default();
            format!("cannot be read: {}; {}", error.message(), form_of(source))
        }
    };
    Unreadable { line, what }
}

/// A hint that shows the correct form of a line.
fn form_of(source: &str) -> String {
    let (key, value) = source.split_once('=').unwrap_or((source, ""));
    let (key, value) = (key.trim(), value.split('#').next().unwrap_or_default().trim());
    let is_bare = value.chars().next().is_some_and(|first| !matches!(first, '"' | '\'' | '[' | '{'));
    if value.starts_with('[') {
        format!("a list has the form `{key} = [\"n1:7401\", \"n2:7401\"]`")
    } else if is_bare && !value.contains(['"', '\\']) {
        format!("write `{key} = \"{value}\"`")
    } else {
        "a line has the form `name = \"value\"`".to_owned()
    }
}

/// The text of a value, as a flag would have it.
fn text_of(key: &str, value: &DeValue<'_>) -> Result<String, String> {
    match value {
        DeValue::String(text) => Ok(text.to_string()),
        DeValue::Integer(number) => {
            let decimal = i64::from_str_radix(number.as_str(), number.radix());
            Ok(decimal.map_or_else(|_| number.to_string(), |number| number.to_string()))
        }
        DeValue::Float(number) => Ok(number.to_string()),
        DeValue::Boolean(is_on) => Ok(is_on.to_string()),
        DeValue::Datetime(_) => Err(format!("is a date; write {}", example_of(key))),
        DeValue::Array(items) => {
            let texts = items.iter().map(|item| item.get_ref().as_str());
            let texts: Option<Vec<&str>> = texts.collect();
            texts
                .map(|texts| texts.join(","))
                .ok_or_else(|| format!("must be a list of strings; write {}", example_of(key)))
        }
        DeValue::Table(_) if KEYS.iter().any(|known| known.name == key) => {
            Err(format!("is a table; write {}", example_of(key)))
        }
        DeValue::Table(settings) => Err(match settings.keys().min_by_key(|key| key.span().start) {
            Some(first) => {
                format!(
                    "is a table, but settings are not grouped into tables: write `{} = …` without `[{key}]`",
                    first.get_ref()
                )
            }
            None => format!("is a table, but settings are not grouped into tables: delete `[{key}]`"),
        }),
    }
}

fn example_of(key: &str) -> String {
    let default = KEYS.iter().find(|known| known.name == key).and_then(|known| known.default);
    let example = if key == "seeds" { "n1:7401,n2:7401" } else { default.unwrap_or("…") };
    format!("`{key} = \"{example}\"`")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mistakes(text: &str) -> Vec<(usize, String)> {
        match read(text) {
            Ok(entries) => entries.into_iter().filter_map(|entry| Some((entry.line, entry.value.err()?))).collect(),
            Err(lines) => lines.into_iter().map(|unreadable| (unreadable.line, unreadable.what)).collect(),
        }
    }

    #[test]
    fn every_value_can_be_written_as_its_type() {
        let text = "chaos = false\nmax_siblings = 0x10\nseeds = [\n  \"a:1\",\n  \"b:2\",\n]\nzone = 'a'\n";
        let values: Vec<_> = read(text).unwrap().into_iter().map(|entry| (entry.line, entry.value.unwrap())).collect();
        assert_eq!(
            values,
            [(1, "false"), (2, "16"), (3, "a:1,b:2"), (7, "a")].map(|(line, text)| (line, text.to_owned()))
        );
    }

    #[test]
    fn a_table_is_reported_with_what_to_write_instead() {
        let text = "log = \"info\"\n[node]\nname = \"n1\"\nzone = \"a\"\n[limits]\n";
        let expected = [
            (2, "is a table, but settings are not grouped into tables: write `name = …` without `[node]`"),
            (5, "is a table, but settings are not grouped into tables: delete `[limits]`"),
        ];
        assert_eq!(mistakes(text), expected.map(|(line, what)| (line, what.to_owned())));
        assert_eq!(
            mistakes("listen = { port = 1 }"),
            [(1, "is a table; write `listen = \"127.0.0.1:7401\"`".to_owned())]
        );
    }

    #[test]
    fn a_line_that_cannot_be_read_is_reported_with_its_right_form() {
        let duplicate = "zone = \"a\"\nname = \"n1\"\nzone = \"b\"\n";
        assert_eq!(mistakes(duplicate), [(3, "sets `zone` again, after line 1; delete one of the two".to_owned())]);
        let cases = [
            ("listen = 127.0.0.1:7401 # all", "write `listen = \"127.0.0.1:7401\"`"),
            ("seeds = [\"a:1\" \"b:2\"]", "a list has the form `seeds = [\"n1:7401\", \"n2:7401\"]`"),
            ("name n1", "a line has the form `name = \"value\"`"),
            ("name = \"n1", "a line has the form `name = \"value\"`"),
        ];
        for (line, form) in cases {
            let found = mistakes(&format!("\n{line}\n"));
            assert!(matches!(&found[..], [(2, what)] if what.ends_with(form)), "{line}: {found:?}");
        }
    }
}
