//! The text of `starling report`, which is derived from the JSON of any report.

use serde::{Deserialize as _, Serialize};
use serde_json::Value;
use starling_admin::blob::Blob;

use crate::output::{Page, Report, Table};

#[derive(Serialize)]
pub struct GenericReport(pub Value);

/// Each list of objects is a table. Each other field is a line above the tables.
impl Report for GenericReport {
    fn show(&self, page: &mut Page) {
        let (mut facts, mut tables) = (Vec::new(), Vec::new());
        for (name, value) in fields(&self.0) {
            match value {
                Value::Array(rows) if rows.first().is_some_and(Value::is_object) => tables.push((name, rows)),
                _ => facts.push((name, inline(value))),
            }
        }
        page.facts(&facts);
        for (index, (name, rows)) in tables.into_iter().enumerate() {
            if index > 0 || !facts.is_empty() {
                page.blank();
            }
            page.line(format!("{name}:"));
            table(rows).show(page);
        }
    }
}

/// A column for each field that any row has.
fn table(rows: &[Value]) -> Table<'_, Value> {
    let (mut table, mut shown) = (Table::of(rows), Vec::new());
    for (name, _) in rows.iter().flat_map(fields) {
        if !shown.contains(&name) {
            shown.push(name);
            let (cell, is_numeric) = (|row: &Value| inline(&row[name]), rows.iter().any(|row| row[name].is_number()));
            table = if is_numeric { table.right(name, cell) } else { table.left(name, cell) };
        }
    }
    table
}

/// A value in one line.
fn inline(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
        Value::String(text) => text.clone(),
        Value::Array(items) if items.is_empty() => "none".to_owned(),
        Value::Array(items) => items.iter().map(inline).collect::<Vec<_>>().join(", "),
        Value::Object(_) => Blob::deserialize(value).map_or_else(|_| inline_object(value), |bytes| bytes.line()),
    }
}

fn inline_object(object: &Value) -> String {
    let fields: Vec<String> = fields(object).map(|(name, value)| format!("{name} {}", inline(value))).collect();
    format!("({})", fields.join(", "))
}

fn fields(object: &Value) -> impl Iterator<Item = (&str, &Value)> {
    object.as_object().into_iter().flatten().map(|(name, value)| (name.as_str(), value))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn lists_of_objects_are_tables_and_other_fields_are_lines() {
        let keys = json!([
            { "key": { "utf8": "a\n" }, "reads": 1.5 },
            { "key": { "base64": "/w==" }, "reads": 10, "latency": { "p50": 2, "p99": null } },
        ]);
        let report = GenericReport(json!({ "total": 3, "keys": keys, "nodes": ["n1", "n2"], "silent": [] }));
        let expected = r"total   3
nodes   n1, n2
silent  none

keys:
key   reads  latency
a\n     1.5  -
\xff     10  (p50 2, p99 -)
";
        assert_eq!(report.text(), expected);
    }
}
