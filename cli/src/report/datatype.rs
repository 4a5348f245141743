//! The value of a counter, a set or a map.

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::blob::Blob;
use starling_admin::bucket_names::NamedBucket;
use starling_admin::names::Names;
use starling_client::Stored;
use starling_core::datatype::{FieldType, Map, TypedValue};
use starling_core::name::ObjectKey;

use crate::output::explain::Explain;
use crate::output::{Page, Report, Table, Tone};
use crate::report::get::GetReport;
use crate::report::write::WriteReport;

/// The output of `get`, `add`, `remove` and `update`. `delete` prints the same output as for a plain value.
#[derive(Debug, Serialize, JsonSchema)]
pub struct TypedReport {
    #[serde(flatten)]
    pub bucket: NamedBucket,
    pub key: Blob,
    /// Only with `get`: the key has a value. Otherwise the exit code is 3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub found: Option<bool>,
    /// Zero or empty if the key has no value. The name of a map's field ends with its type. After an update, this is the
    /// coordinator's copy, or `null` if the user may not read the bucket.
    #[schemars(with = "serde_json::Value")]
    #[schemars(extend("type" = ["integer", "array", "object", "null"], "items" = { "type": "string" }))]
    pub value: Option<TypedValue>,
    /// When the key expires; absent if it does not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    /// Only if true: the key does not have the TTL that `--ttl` or `--extend-ttl` has asked for.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ttl_ignored: bool,
    /// A removal with this `--context` removes only what `value` shows; `null` if there is no context.
    pub context: Option<String>,
    /// The `host:port` of the node that served the request.
    pub via: String,
    /// Only with `--explain`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub explain: Option<Explain>,
}

impl TypedReport {
    pub fn of_get(read: GetReport, value: TypedValue) -> TypedReport {
        let GetReport { bucket, key, found, siblings, context, via, explain, .. } = read;
        let expires_at = siblings.into_iter().next().and_then(|only| only.expires_at);
        TypedReport {
            bucket,
            key,
            found: Some(found),
            value: Some(value),
            expires_at,
            ttl_ignored: false,
            context,
            via,
            explain,
        }
    }

    pub fn of_update(
        key: &ObjectKey,
        value: Option<TypedValue>,
        stored: &Stored,
        names: Option<&Names>,
    ) -> TypedReport {
        let WriteReport { bucket, key, expires_at, context, via, explain, .. } =
            WriteReport::new("put", key, stored, names);
        TypedReport { bucket, key, found: None, value, expires_at, ttl_ignored: false, context, via, explain }
    }

    /// What people should know besides the value. It goes to standard error, so that a script gets only the value.
    pub fn remark(&self) -> Option<String> {
        match &self.value {
            _ if self.found == Some(false) => Some(format!("{}/{}: not found", self.bucket, self.key.line())),
            None => Some("updated; only a user with the permission `read` gets the new value".to_owned()),
            Some(TypedValue::Set(elements)) if elements.is_empty() => Some("the set is empty".to_owned()),
            Some(TypedValue::Map(map)) if *map == Map::default() => Some("the map is empty".to_owned()),
            Some(_) if self.ttl_ignored => Some(match &self.expires_at {
                Some(at) => format!("expires {at}; the key keeps this time, so the new TTL was not applied"),
                None => "the TTL was not applied: the key was created without a TTL, and never expires".to_owned(),
            }),
            Some(_) => self.expires_at.as_ref().map(|at| format!("expires {at}")),
        }
    }
}

impl Report for TypedReport {
    fn show(&self, page: &mut Page) {
        match self.value.as_ref().filter(|_| self.found != Some(false)) {
            Some(TypedValue::Counter(sum)) => page.line(sum.to_string()),
            Some(TypedValue::Set(elements)) => elements.iter().for_each(|text| page.line(Blob::of_text(text).line())),
            Some(TypedValue::Map(map)) => show_map(map, page),
            None => {}
        }
        let Some(explain) = &self.explain else { return };
        if let Some(context) = &self.context {
            page.blank();
            page.line(format!("{} {context}", page.paint("context", Tone::Faint)));
        }
        explain.show(&self.via, page);
    }
}

fn show_map(map: &Map, page: &mut Page) {
    let counters = map.counters.iter().map(|(name, sum)| (name, FieldType::Counter, sum.to_string()));
    let flags = map.flags.iter().map(|name| (name, FieldType::Flag, "enabled".to_owned()));
    let registers = map.registers.iter().map(|(name, text)| (name, FieldType::Register, Blob::of_text(text).line()));
    let sets = map.sets.iter().map(|(name, elements)| {
        let words: Vec<String> = elements.iter().map(|text| Blob::of_text(text).shell_word()).collect();
        (name, FieldType::Set, words.join(" "))
    });
    let mut rows: Vec<_> = counters.chain(flags).chain(registers).chain(sets).collect();
    rows.sort();
    if !rows.is_empty() {
        Table::of(&rows)
            .left("field", |(name, ..)| Tone::Strong.cell(Blob::of_text(name).line()))
            .left("type", |(_, field_type, _)| Tone::Faint.cell(field_type.as_str()))
            .left("value", |(.., value)| value.clone())
            .show(page);
    }
}

#[cfg(test)]
pub mod tests {
    use starling_core::datatype::DataType;
    use starling_core::name::BucketType;

    use super::*;

    fn report(bucket_type: BucketType, bucket: &str, key: &str, json: &str) -> TypedReport {
        TypedReport {
            bucket: NamedBucket { name: bucket.to_owned(), bucket_type: Some(bucket_type) },
            key: Blob::of_text(key),
            found: Some(true),
            value: Some(TypedValue::from_json(DataType::of(bucket_type).unwrap(), json.as_bytes()).unwrap()),
            expires_at: None,
            ttl_ignored: false,
            context: Some("AQI".to_owned()),
            via: "127.0.0.1:7401".to_owned(),
            explain: None,
        }
    }

    pub fn reports() -> [TypedReport; 3] {
        let cart = r#"{"figs_counter":2,"gift_flag":true,"coupon_register":"XMAS","notes_set":["fragile","no bag"]}"#;
        [
            report(BucketType::Counters, "views", "home", "5000"),
            report(BucketType::Sets, "tags", "post-7", r#"["databases","rust"]"#),
            report(BucketType::Maps, "carts", "alice", cart),
        ]
    }

    #[test]
    fn the_text_has_only_the_value() {
        let map = "\
field   type      value
coupon  register  XMAS
figs    counter   2
gift    flag      enabled
notes   set       fragile 'no bag'
";
        assert_eq!(reports().each_ref().map(Report::text), ["5000\n", "databases\nrust\n", map]);
    }

    #[test]
    fn stored_control_characters_do_not_reach_the_terminal() {
        assert_eq!(report(BucketType::Sets, "b", "k", r#"["a\n\u001b"]"#).text(), "a\\n\\u{1b}\n");
        let map = report(BucketType::Maps, "b", "k", r#"{"\u001b_register":"\u001b","a_set":["\u001b"]}"#).text();
        assert!(!map.contains('\x1b'), "{map}");
    }
}
