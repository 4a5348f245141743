//! The lines of `starling watch`.

use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Map, Value};
use starling_admin::blob::Blob;
use starling_admin::bucket_names::NamedBucket;
use starling_client::scan::Entry;
use starling_client::watch::{self, Event};
use starling_core::name::BucketName;
use starling_dynamodb::table::KeySchema;

use crate::output::{Page, Report, Tone, json_line};
use crate::report::get::Sibling;

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum FeedLine {
    Change(Box<ChangeLine>),
    Marker(MarkerLine),
}

/// Unlike other commands, `watch` prints one line for each event. A line of the type `change` has the state of a key, with the
/// fields of `get`. The next section has the other types. Skip lines whose type you do not know.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ChangeLine {
    #[serde(rename = "type")]
    #[schemars(extend("enum" = ["change"]))]
    kind: &'static str,
    #[serde(flatten)]
    bucket: NamedBucket,
    key: Blob,
    /// The key has at least one value.
    found: bool,
    /// The key was deleted, or has expired.
    deleted: bool,
    /// All values that were written concurrently and are not resolved yet, in no particular order.
    siblings: Vec<Sibling>,
    /// For the next write of the key, with `--context`; `null` if tombstone GC has removed the key.
    context: Option<String>,
    /// Only for a table: the key attributes of the item, in DynamoDB JSON. Absent for a deleted item whose partition key is
    /// so long that `key` has only its hash.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_attributes: Option<Map<String, Value>>,
    /// Only for a table: the item in DynamoDB JSON, unless it was deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    item: Option<Map<String, Value>>,
}

/// These lines mark scans, and the end of each page of events.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct MarkerLine {
    /// What the line marks.
    #[serde(rename = "type")]
    kind: Marker,
    /// Only with the type `cursor`: `--from` takes this text, and continues after this line.
    #[serde(skip_serializing_if = "Option::is_none")]
    cursor: Option<String>,
    /// Only with the type `cursor`: no further change was known.
    #[serde(skip_serializing_if = "Option::is_none")]
    caught_up: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Marker {
    /// A scan begins. Keys that get no event until `scanned` do not exist.
    Reset,
    /// The scan has ended.
    Scanned,
    /// A page has ended. This line also comes while nothing changes.
    Cursor,
}

impl FeedLine {
    /// A line for each event, and then the cursor. Only a table has a `key_schema`.
    pub fn of_page(bucket: &BucketName, key_schema: Option<&KeySchema>, page: &watch::Page) -> Vec<FeedLine> {
        let line = |event: &Event| match event {
            Event::Change(entry) => Some(FeedLine::Change(Box::new(ChangeLine::new(bucket, key_schema, entry)))),
            Event::Reset => Some(FeedLine::Marker(MarkerLine::of_scan(Marker::Reset))),
            Event::Scanned => Some(FeedLine::Marker(MarkerLine::of_scan(Marker::Scanned))),
            _ => None,
        };
        let cursor = MarkerLine::of_cursor(page.cursor.as_str(), page.is_caught_up);
        page.events.iter().filter_map(line).chain([FeedLine::Marker(cursor)]).collect()
    }
}

impl ChangeLine {
    fn new(bucket: &BucketName, key_schema: Option<&KeySchema>, entry: &Entry) -> ChangeLine {
        let stored = key_schema.and(entry.siblings().first());
        let item: Option<Map<String, Value>> = stored.and_then(|stored| serde_json::from_slice(&stored.value).ok());
        ChangeLine {
            kind: "change",
            bucket: NamedBucket::of(bucket),
            key: Blob(entry.key().clone()),
            found: !entry.siblings().is_empty(),
            deleted: entry.is_deleted(),
            siblings: Sibling::all_of(entry),
            context: entry.context().map(|context| context.to_string()),
            key_attributes: key_schema.and_then(|schema| key_attributes(schema, entry.key(), item.as_ref())),
            item,
        }
    }
}

fn key_attributes(schema: &KeySchema, key: &[u8], item: Option<&Map<String, Value>>) -> Option<Map<String, Value>> {
    let Some(item) = item else { return serde_json::from_slice(&schema.attributes_of(key)?.to_json()).ok() };
    let of_key = item.iter().filter(|(name, _)| schema.attributes().any(|attribute| attribute.name == **name));
    Some(of_key.map(|(name, value)| (name.clone(), value.clone())).collect())
}

impl MarkerLine {
    fn of_scan(kind: Marker) -> MarkerLine {
        MarkerLine { kind, cursor: None, caught_up: None }
    }

    fn of_cursor(cursor: &str, is_caught_up: bool) -> MarkerLine {
        MarkerLine { kind: Marker::Cursor, cursor: Some(cursor.to_owned()), caught_up: Some(is_caught_up) }
    }
}

/// Tabs separate the fields. Keys and values contain none, because their control characters are escaped.
impl Report for FeedLine {
    fn show(&self, page: &mut Page) {
        match self {
            FeedLine::Change(change) => {
                let ChangeLine { key, found, siblings, key_attributes, .. } = change.as_ref();
                let key = key_attributes.as_ref().map_or_else(|| key.clone(), |key| Blob(json_line(key).into()));
                let word = if *found { page.paint("changed", Tone::Good) } else { page.paint("deleted", Tone::Bad) };
                let values = siblings.iter().map(|sibling| sibling.value.line());
                page.line([word, key.line()].into_iter().chain(values).collect::<Vec<_>>().join("\t"));
            }
            FeedLine::Marker(MarkerLine { kind, .. }) => match kind {
                Marker::Reset => page.line(page.paint("reset", Tone::Warn)),
                Marker::Scanned => page.line(page.paint("scanned", Tone::Warn)),
                Marker::Cursor => {}
            },
        }
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::report::get::GetReport;
    use crate::report::get::tests::report;

    pub fn change(values: &[&'static str]) -> ChangeLine {
        let GetReport { bucket, key, found, deleted, siblings, context, .. } = report(values);
        ChangeLine { kind: "change", bucket, key, found, deleted, siblings, context, key_attributes: None, item: None }
    }

    pub fn markers() -> [MarkerLine; 3] {
        [MarkerLine::of_scan(Marker::Reset), MarkerLine::of_scan(Marker::Scanned), MarkerLine::of_cursor("AQID", true)]
    }

    #[test]
    fn each_event_is_one_line_without_control_characters_of_its_own() {
        let odd = ChangeLine { key: Blob("a\tb".into()), ..change(&["3\napples", "\x1b[2J"]) };
        assert_eq!(FeedLine::Change(odd.into()).text(), "changed\ta\\tb\t3\\napples\t\\u{1b}[2J\n");
        assert_eq!(FeedLine::Change(change(&[]).into()).text(), "deleted\talice\n");
    }

    #[test]
    fn only_json_has_a_line_for_the_cursor() {
        let lines = markers().map(FeedLine::Marker);
        assert_eq!(lines.each_ref().map(Report::text), ["reset\n", "scanned\n", ""]);
        assert_eq!(json_line(&lines[0]), r#"{"type":"reset"}"#);
        assert_eq!(json_line(&lines[2]), r#"{"type":"cursor","cursor":"AQID","caught_up":true}"#);
    }
}
