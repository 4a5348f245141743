//! The result of a read.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::blob::Blob;
use starling_admin::bucket_names::NamedBucket;
use starling_admin::names::Names;
use starling_admin::units::{moment, plural, size};
use starling_client::Fetched;
use starling_client::scan::Entry;
use starling_core::name::ObjectKey;
use starling_import::export::fields_of;

use crate::output::explain::{Explain, ReplicaResult};
use crate::output::{Page, Report, Tone};

/// A command takes only one of `--replica` and `--explain`. The second example has both, to show all fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct GetReport {
    #[serde(flatten)]
    pub bucket: NamedBucket,
    pub key: Blob,
    /// The key has at least one value. Otherwise the exit code is 3.
    pub found: bool,
    /// The key was not found because it was deleted, or has expired.
    pub deleted: bool,
    /// All values that were written concurrently and are not resolved yet, in no particular order.
    pub siblings: Vec<Sibling>,
    /// For the next write of the key, with `--context`; `null` if there is none.
    pub context: Option<String>,
    /// The `host:port` of the node that served the request.
    pub via: String,
    /// Only with `--replica`: the member whose own copy was read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replica: Option<String>,
    /// Only with `--explain`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub explain: Option<Explain>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Sibling {
    /// The value.
    pub value: Blob,
    /// The id of the write.
    pub dot: String,
    /// The time of the write, by the coordinator's clock.
    pub written_at: String,
    /// When the sibling expires; absent if it does not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    /// Its metadata by name, such as `content-type` (docs/reference/http.md). Absent if it has none, and with
    /// `--replica`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
}

impl Sibling {
    pub fn all_of(entry: &Entry) -> Vec<Sibling> {
        let siblings = entry.siblings().iter().map(|sibling| Sibling {
            value: Blob(sibling.value.clone()),
            dot: sibling.dot.to_string(),
            written_at: moment(sibling.stamp.wall()),
            expires_at: sibling.expires.map(moment),
            metadata: fields_of(&sibling.metadata),
        });
        siblings.collect()
    }
}

impl GetReport {
    /// With `names`, the report also explains what each replica answered.
    pub fn new(key: &ObjectKey, fetched: &Fetched, replica: Option<String>, names: Option<&Names>) -> GetReport {
        let siblings = fetched.siblings().iter().enumerate().map(|(index, sibling)| Sibling {
            value: Blob(sibling.value.clone()),
            dot: sibling.dot.to_string(),
            written_at: moment(sibling.stamp.wall()),
            expires_at: fetched.expires(index).map(moment),
            metadata: fields_of(&fetched.metadata(index)),
        });
        GetReport {
            bucket: NamedBucket::of(key.bucket()),
            key: Blob(key.key().clone()),
            found: fetched.is_found(),
            deleted: fetched.is_deleted(),
            siblings: siblings.collect(),
            context: fetched.context().map(|context| context.to_string()),
            via: fetched.via().to_owned(),
            replica,
            explain: names.map(|names| Explain {
                quorum: fetched.quorum().map(Into::into),
                replicas: ReplicaResult::all(fetched.replicas(), names),
            }),
        }
    }

    pub fn not_found(&self) -> String {
        let on = self.replica.as_ref().map(|node| format!(" on {node}")).unwrap_or_default();
        let deleted = if self.deleted && self.context.is_some() { ", it was deleted or has expired" } else { "" };
        format!("{}/{}: not found{on}{deleted}", self.bucket, self.key.line())
    }
}

impl Report for GetReport {
    fn show(&self, page: &mut Page) {
        match self.siblings.as_slice() {
            [] => page.line(self.not_found()),
            [only] => {
                show_value(&only.value, page);
                if let Some(at) = &only.expires_at {
                    page.blank();
                    page.line(format!("{} {at}", page.paint("expires", Tone::Faint)));
                }
            }
            siblings => show_siblings(siblings, page),
        }
        let context = self.context.as_ref();
        if let Some(context) = context.filter(|_| self.siblings.len() > 1 || self.explain.is_some()) {
            page.blank();
            page.line(format!("{} {context}", page.paint("context", Tone::Faint)));
        }
        if let Some(explain) = &self.explain {
            explain.show(&self.via, page);
        }
    }
}

fn show_siblings(siblings: &[Sibling], page: &mut Page) {
    page.line(format!("{}, written concurrently and not resolved yet", plural(siblings.len(), "sibling")));
    for (index, Sibling { value, written_at, expires_at, .. }) in siblings.iter().enumerate() {
        let bytes = size(value.0.len() as u64);
        let expires = expires_at.as_ref().map(|at| format!("  expires {at}")).unwrap_or_default();
        let title = format!("sibling {}  {bytes}  written {written_at}{expires}", index + 1);
        page.blank();
        page.line(page.paint(&title, Tone::Strong));
        show_value(value, page);
    }
}

fn show_value(value: &Blob, page: &mut Page) {
    let text = value.block();
    page.line(text.strip_suffix('\n').unwrap_or(&text));
}

#[cfg(test)]
pub mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::output::{Terminal, json_line};

    pub fn report(values: &[&'static str]) -> GetReport {
        let sibling = |value: &&'static str| Sibling {
            value: Blob(Bytes::from_static(value.as_bytes())),
            dot: "1/2:3".to_owned(),
            written_at: "2026-11-02T10:11:12.345Z".to_owned(),
            expires_at: None,
            metadata: BTreeMap::new(),
        };
        GetReport {
            bucket: NamedBucket::plain("carts"),
            key: Blob("alice".into()),
            found: !values.is_empty(),
            deleted: values.is_empty(),
            siblings: values.iter().map(sibling).collect(),
            context: Some("AQI".to_owned()),
            via: "127.0.0.1:7401".to_owned(),
            replica: None,
            explain: None,
        }
    }

    #[test]
    fn one_value_is_shown_as_it_is() {
        assert_eq!(report(&["3 apples"]).text(), "3 apples\n");
    }

    #[test]
    fn siblings_are_all_shown() {
        let expected = "\
2 siblings, written concurrently and not resolved yet

sibling 1  8 B  written 2026-11-02T10:11:12.345Z
3 apples

sibling 2  7 B  written 2026-11-02T10:11:12.345Z
4 pears

context AQI
";
        assert_eq!(report(&["3 apples", "4 pears"]).text(), expected);
    }

    #[test]
    fn a_terminal_shows_the_context_only_with_siblings() {
        let text = |values| report(values).human(Terminal::coloured(80));
        assert_eq!(text(&["3 apples"]), "3 apples\n");
        assert!(text(&["3 apples", "4 pears"]).contains("AQI"));
    }

    #[test]
    fn an_expiring_value_shows_when() {
        let expiring = |values| {
            let mut report = report(values);
            report.siblings[0].expires_at = Some("2026-11-02T10:41:12.345Z".to_owned());
            report
        };
        let expected = "3 apples\n\nexpires 2026-11-02T10:41:12.345Z\n";
        assert_eq!(expiring(&["3 apples"]).text(), expected);
        let two = expiring(&["3 apples", "4 pears"]).text();
        assert!(two.contains("written 2026-11-02T10:11:12.345Z  expires 2026-11-02T10:41:12.345Z\n3 apples"), "{two}");
        let json = json_line(&expiring(&["3 apples"]));
        assert!(json.contains(r#""written_at":"2026-11-02T10:11:12.345Z","expires_at":"2026-11-02T10:41:12.345Z"}"#));
    }

    #[test]
    fn a_deleted_key_is_not_found() {
        assert_eq!(report(&[]).text(), "carts/alice: not found, it was deleted or has expired\n");
    }
}
