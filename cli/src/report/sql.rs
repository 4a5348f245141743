//! The result of `sql`.

use std::borrow::Cow;
use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use starling_admin::blob::Blob;
use starling_admin::units::plural;
use starling_dynamodb::value::{Item, Value};

use crate::output::{Page, Report, Table, json_line};

/// A `SELECT` without rows exits with 0. If a read fails after some rows, the command prints those rows, and then the failure.
#[derive(Debug, Serialize, JsonSchema)]
pub struct SqlReport {
    /// The table that the statement names.
    table: String,
    /// The request that the statement stands for: `GetItem`, `Query`, `Scan`, `PutItem`, `UpdateItem` or `DeleteItem`.
    operation: String,
    /// The rows, or the item of `RETURNING`. Numbers keep all their digits. A set is an array, and a binary is text in base64.
    items: Vec<PlainItem>,
    /// The number of items.
    pub count: usize,
    /// Whether more rows may follow, because of `--limit` or a failure.
    pub truncated: bool,
}

/// Raw JSON, because a float would round long numbers.
#[derive(Debug, Serialize)]
pub struct PlainItem(Box<RawValue>);

/// What the node says about a statement.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Plan {
    pub table_name: String,
    pub index_name: Option<String>,
    operation: String,
    /// The attributes of the table's key.
    key: Vec<String>,
    /// None for `*`.
    columns: Option<Vec<String>>,
}

/// A table for people.
pub struct Rows<'a> {
    pub items: &'a [Item],
    pub plan: &'a Plan,
}

impl SqlReport {
    pub fn of(Plan { table_name, operation, .. }: &Plan) -> SqlReport {
        SqlReport {
            table: table_name.clone(),
            operation: operation.clone(),
            items: Vec::new(),
            count: 0,
            truncated: false,
        }
    }

    pub fn summary(&self) -> String {
        match self.operation.as_str() {
            "PutItem" => "inserted".to_owned(),
            "UpdateItem" => "updated".to_owned(),
            "DeleteItem" => "deleted, if the item existed".to_owned(),
            _ if self.truncated => format!("{}; more may follow with a higher --limit", plural(self.count, "row")),
            _ => plural(self.count, "row"),
        }
    }
}

impl PlainItem {
    pub fn of(item: &Item, plan: &Plan) -> PlainItem {
        let names = plan.columns_of(std::slice::from_ref(item));
        let json = plain_map(names.into_iter().filter_map(|name| Some((name, item.get(name)?))));
        PlainItem(RawValue::from_string(json).expect("the text is JSON"))
    }
}

impl JsonSchema for PlainItem {
    fn schema_name() -> Cow<'static, str> {
        "Item".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "object" })
    }
}

impl Plan {
    pub fn scans(&self) -> bool {
        self.operation == "Scan"
    }

    pub fn scan_warning(&self) -> String {
        let (kind, name) = self.index_name.as_ref().map_or(("table", &self.table_name), |index| ("index", index));
        format!("this statement scans the {kind} {name}, because it has no = or IN on the {kind}'s partition key")
    }

    /// The statement's columns, or else the key and then the other attributes of the items.
    fn columns_of<'a>(&'a self, items: &'a [Item]) -> Vec<&'a str> {
        if let Some(columns) = &self.columns {
            return columns.iter().map(String::as_str).collect();
        }
        let mut others: BTreeSet<&str> = items.iter().flat_map(Item::iter).map(|(name, _)| name).collect();
        let mut columns: Vec<&str> = self.key.iter().filter_map(|name| others.take(name.as_str())).collect();
        columns.extend(others);
        columns
    }
}

impl Report for SqlReport {
    fn show(&self, page: &mut Page) {
        page.line(self.summary());
    }
}

/// A dash stands for a missing attribute.
impl Report for Rows<'_> {
    fn show(&self, page: &mut Page) {
        if self.items.is_empty() {
            return;
        }
        let mut table = Table::of(self.items);
        for name in self.plan.columns_of(self.items) {
            let header = Blob::of_text(name).line();
            let cell = |item: &Item| item.get(name).map(cell_of);
            let mut values = self.items.iter().filter_map(|item| item.get(name));
            let is_numeric = values.all(|value| matches!(value, Value::Number(_)));
            table = if is_numeric { table.right(&header, cell) } else { table.left(&header, cell) };
        }
        table.show(page);
    }
}

/// A string has quotes only if it could be taken for another value.
fn cell_of(value: &Value) -> String {
    match value {
        Value::Text(text) if !is_ambiguous(text) => Blob::of_text(text).line(),
        _ => plain(value).chars().flat_map(visible).collect(),
    }
}

fn is_ambiguous(text: &str) -> bool {
    text.is_empty() || text == "-" || text.trim() != text || serde_json::from_str::<&RawValue>(text).is_ok()
}

/// Escapes a character that controls the display. JSON escapes only the control characters of ASCII.
fn visible(character: char) -> Vec<char> {
    if starling_admin::blob::controls_display(character) {
        character.escape_unicode().collect()
    } else {
        vec![character]
    }
}

fn plain(value: &Value) -> String {
    let list = |values: &[Value]| format!("[{}]", Vec::from_iter(values.iter().map(plain)).join(","));
    match value {
        Value::Text(text) => json_line(text),
        Value::Number(number) => number.to_string(),
        Value::Binary(bytes) => json_line(&STANDARD.encode(bytes)),
        Value::Bool(flag) => flag.to_string(),
        Value::Null => "null".to_owned(),
        Value::List(values) => list(values),
        Value::Set(set) => list(set.members()),
        Value::Map(map) => plain_map(map.iter()),
    }
}

fn plain_map<'a>(entries: impl Iterator<Item = (&'a str, &'a Value)>) -> String {
    let members = Vec::from_iter(entries.map(|(name, value)| format!("{}:{}", json_line(&name), plain(value))));
    format!("{{{}}}", members.join(","))
}

#[cfg(test)]
pub mod tests {
    use super::*;

    fn plan() -> Plan {
        let key = vec!["customer".to_owned(), "id".to_owned()];
        Plan { table_name: "orders".to_owned(), index_name: None, operation: "Query".to_owned(), key, columns: None }
    }

    fn item(more: &str) -> Item {
        Item::parse(format!(r#"{{"id":{{"N":"11"}},"customer":{{"S":"ann"}},{more}}}"#).as_bytes()).unwrap()
    }

    pub fn report() -> SqlReport {
        let items = vec![PlainItem::of(&item(r#""total":{"N":"4.5"}"#), &plan())];
        SqlReport { items, count: 1, ..SqlReport::of(&plan()) }
    }

    #[test]
    fn plain_json_begins_with_the_key_and_keeps_all_digits() {
        let more = r#""a":{"L":[{"N":"1.00000000000000000001"},{"B":"AQ=="},{"SS":["x"]},{"M":{"n":{"NULL":true}}}]}"#;
        let expected = r#"{"customer":"ann","id":11,"a":[1.00000000000000000001,"AQ==",["x"],{"n":null}]}"#;
        assert_eq!(json_line(&PlainItem::of(&item(more), &plan())), expected);
    }

    #[test]
    fn a_table_tells_text_from_other_values_and_shows_no_control_character() {
        let items = [r#""a":{"S":"7"}"#, r#""a":{"N":"7"}"#, r#""\u001b":{"L":[{"S":"\u202e"}]}"#].map(item);
        let expected = "customer  id  \\u{1b}        a\n\
                        ann       11  -             \"7\"\n\
                        ann       11  -             7\n\
                        ann       11  [\"\\u{202e}\"]  -\n";
        assert_eq!(Rows { items: &items, plan: &plan() }.text(), expected);
    }
}
