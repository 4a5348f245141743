//! Parses the JSON of `POST /v1/transact` and `POST /v1/snapshot`. `starling transact --file` reads the same JSON.
//!
//! An unknown or misplaced field is an error, because an ignored condition would make a write unconditional. The node
//! checks the rules that all protocols share, such as distinct keys and the total size.

mod expect;
pub mod fields;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::object::Value;
use starling_core::strict::{Precondition, Version};
use starling_core::transaction::InvalidTransaction;
use starling_proto::data::Ttl;
use starling_proto::transaction::{ActionKind, ActionRequest};

use self::fields::{Capped, Fields, TTL_SYNTAX, TextOrBlob, decode_context, parse_body, parse_ttl};

const TRANSACTION_EXAMPLE: &str =
    r#"{"name":"order-19","actions":[{"action":"put","bucket":"orders","key":"19","value":"figs","if_absent":true}]}"#;
const SNAPSHOT_EXAMPLE: &str = r#"{"keys":[{"type":"strict","bucket":"stock","key":"figs"}]}"#;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParsedTransaction {
    pub name: Option<String>,
    pub actions: Vec<ActionRequest>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
struct TransactionJson {
    #[serde(default, deserialize_with = "expect::name")]
    name: Option<String>,
    actions: Capped<ActionJson>,
}

/// One struct serves all actions, because serde buffers the whole input of a tagged enum or a flattened field.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
struct ActionJson {
    #[serde(deserialize_with = "expect::action")]
    action: ActionName,
    #[serde(rename = "type", default, deserialize_with = "expect::bucket_type")]
    bucket_type: Option<BucketType>,
    #[serde(deserialize_with = "expect::bucket")]
    bucket: String,
    #[serde(deserialize_with = "expect::key")]
    key: TextOrBlob,
    #[serde(default, deserialize_with = "expect::value")]
    value: Option<TextOrBlob>,
    #[serde(default, deserialize_with = "expect::metadata")]
    metadata: Option<Fields>,
    #[serde(default, deserialize_with = "expect::ttl")]
    ttl: Option<String>,
    #[serde(default, deserialize_with = "expect::by")]
    by: Option<i64>,
    #[serde(default, deserialize_with = "expect::min")]
    min: Option<i64>,
    #[serde(default, deserialize_with = "expect::max")]
    max: Option<i64>,
    #[serde(default, deserialize_with = "null_as_empty")]
    context: Option<String>,
    #[serde(default, deserialize_with = "expect::condition")]
    if_absent: bool,
    #[serde(default, deserialize_with = "expect::condition")]
    if_exists: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ActionName {
    Put,
    Delete,
    Add,
    Check,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
struct SnapshotJson {
    keys: Capped<KeyJson>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
struct KeyJson {
    #[serde(rename = "type", default, deserialize_with = "expect::bucket_type")]
    bucket_type: Option<BucketType>,
    #[serde(deserialize_with = "expect::bucket")]
    bucket: String,
    #[serde(deserialize_with = "expect::key")]
    key: TextOrBlob,
}

/// # Errors
/// A message that names the position or the action, and quotes no key or value.
pub fn parse_transaction(json: &[u8]) -> Result<ParsedTransaction, String> {
    let TransactionJson { name, actions } = parse_object(json, TRANSACTION_EXAMPLE)?;
    Ok(ParsedTransaction { name, actions: convert_each(actions, "action", ActionJson::into_request)? })
}

/// # Errors
/// As for [`parse_transaction`].
pub fn parse_snapshot(json: &[u8]) -> Result<Vec<ObjectKey>, String> {
    let SnapshotJson { keys } = parse_object(json, SNAPSHOT_EXAMPLE)?;
    convert_each(keys, "key", KeyJson::into_key)
}

/// serde would read an array as the fields of the struct, in their order.
fn parse_object<T: DeserializeOwned>(json: &[u8], example: &str) -> Result<T, String> {
    if json.trim_ascii_start().starts_with(b"[") {
        return Err(format!("the body must be an object, not an array; send JSON such as {example}"));
    }
    parse_body(json, example)
}

fn convert_each<T, U>(list: Capped<T>, noun: &str, convert: fn(T) -> Result<U, String>) -> Result<Vec<U>, String> {
    let items = list.all().map_err(|count| InvalidTransaction::KeyCount(count).to_string())?;
    let numbered =
        |(item, number): (T, usize)| convert(item).map_err(|why| format!("{noun} {number} is invalid: {why}"));
    items.into_iter().zip(1_usize..).map(numbered).collect()
}

impl ActionJson {
    fn into_request(self) -> Result<ActionRequest, String> {
        self.check_fields()?;
        let context = self.context.as_deref().map(context_of).transpose()?;
        let precondition = Precondition {
            one_of: self.if_absent.then(|| vec![Version::ABSENT]),
            none_of: Vec::from_iter(self.if_exists.then_some(Version::ABSENT)),
        };
        let ttl = self.ttl.as_deref().map_or(Some(Ttl::BucketDefault), parse_ttl);
        let ttl = ttl.ok_or_else(|| format!("a ttl is {TTL_SYNTAX}"))?;
        let kind = match self.action {
            ActionName::Put => {
                let value = self.value.ok_or("a put needs `value`")?;
                ActionKind::Set(Value::new(value.0, None, self.metadata.unwrap_or_default().into_metadata()?))
            }
            ActionName::Delete => ActionKind::Set(Value::Tombstone),
            ActionName::Add => {
                ActionKind::Add { by: self.by.ok_or("an add needs `by`")?, min: self.min, max: self.max }
            }
            ActionName::Check => ActionKind::Check,
        };
        let key = KeyJson { bucket_type: self.bucket_type, bucket: self.bucket, key: self.key }.into_key()?;
        Ok(ActionRequest { context, precondition, ttl, ..ActionRequest::new(key, kind) })
    }

    fn check_fields(&self) -> Result<(), &'static str> {
        if self.action != ActionName::Put && (self.value.is_some() || self.metadata.is_some()) {
            Err("only a put takes `value` and `metadata`")
        } else if self.action != ActionName::Add && self.by.or(self.min).or(self.max).is_some() {
            Err("only an add takes `by`, `min` and `max`")
        } else if matches!(self.action, ActionName::Delete | ActionName::Check) && self.ttl.is_some() {
            Err("only a put or an add takes `ttl`")
        } else if self.if_absent && self.if_exists {
            Err("`if_absent` contradicts `if_exists`: leave one out")
        } else {
            Ok(())
        }
    }
}

impl KeyJson {
    fn into_key(self) -> Result<ObjectKey, String> {
        let bucket = self.bucket.parse::<BucketName>().map_err(|error| error.to_string())?;
        let bucket = bucket.with_type(self.bucket_type.unwrap_or(BucketType::Strict));
        ObjectKey::new(bucket, self.key.0).map_err(|error| error.to_string())
    }
}

/// An empty or null context is refused. Otherwise an unset variable would make the action overwrite any value.
fn context_of(text: &str) -> Result<Bytes, &'static str> {
    decode_context(text).ok().flatten().ok_or("the context is empty or not base64: copy it from the result of a read")
}

fn null_as_empty<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    let context: Option<String> = expect::context(deserializer)?;
    Ok(Some(context.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn action(fields: &str) -> Result<ActionRequest, String> {
        let json = format!(r#"{{"actions":[{{"bucket":"stock","key":"secret","action":{fields}}}]}}"#);
        parse_transaction(json.as_bytes()).map(|mut parsed| parsed.actions.remove(0))
    }

    #[test]
    fn the_fields_of_an_action_reach_its_request() {
        let add = action(r#""add","by":-2,"min":0,"max":9223372036854775807,"ttl":"90","if_exists":true"#).unwrap();
        assert_eq!(add.kind, ActionKind::Add { by: -2, min: Some(0), max: Some(i64::MAX) });
        assert_eq!((add.key.bucket().bucket_type(), add.ttl), (BucketType::Strict, Ttl::For(Duration::from_secs(90))));
        assert_eq!(add.precondition, Precondition { one_of: None, none_of: vec![Version::ABSENT] });

        let put = action(r#""put","type":"ordered-strict","value":{"base64":"YQ=="},"if_absent":true"#).unwrap();
        assert_eq!(put.kind, ActionKind::Set(Value::live(Bytes::from_static(b"a"))));
        assert_eq!(put.key.bucket().bucket_type(), BucketType::OrderedStrict);
        assert_eq!(put.precondition, Precondition { one_of: Some(vec![Version::ABSENT]), none_of: Vec::new() });

        assert_eq!(action(r#""check","context":"YQ==""#).unwrap().context, Some(Bytes::from_static(b"a")));
        assert!(!action(r#""delete""#).unwrap().has_condition());
    }

    #[test]
    fn no_field_is_ignored_and_no_error_quotes_the_data() {
        for (fields, reason) in [
            (r#""delete","if_exist":true"#, "line 1, column"),
            (r#""delete","if_exists":true,"if_exists":false"#, "line 1, column"),
            (r#""delete","if_exists":null"#, "line 1, column"),
            (r#""add","by":"secret""#, "line 1, column"),
            (r#""add","by":1.5"#, "line 1, column"),
            (r#""add""#, "action 1 is invalid: an add needs"),
            (r#""put""#, "a put needs"),
            (r#""put","value":"secret","min":0"#, "only an add"),
            (r#""put","value":"secret","ttl":"soon""#, "a ttl is"),
            (r#""check","value":"secret","if_exists":true"#, "only a put takes"),
            (r#""delete","ttl":"1h""#, "takes `ttl`"),
            (r#""delete","if_absent":true,"if_exists":true"#, "contradicts"),
            (r#""delete","context":"""#, "the context is empty"),
            (r#""delete","context":null"#, "the context is empty"),
        ] {
            let error = action(fields).unwrap_err();
            assert!(error.contains(reason) && !error.contains("secret"), "{fields}: {error}");
        }
    }

    #[test]
    fn a_false_condition_is_refused() {
        for field in ["if_exists", "if_absent"] {
            let error = action(&format!(r#""delete","{field}":false"#)).unwrap_err();
            assert!(error.contains("must be true"), "{error}");
        }
    }

    #[test]
    fn a_null_bound_or_name_is_refused() {
        for field in ["min", "max"] {
            let error = action(&format!(r#""add","by":1,"{field}":null"#)).unwrap_err();
            assert!(error.contains(&format!("`{field}` must be an integer")), "{error}");
        }
        let error = parse_transaction(br#"{"name":null,"actions":[]}"#).unwrap_err();
        assert!(error.contains("`name` must be a string"), "{error}");
    }

    #[test]
    fn an_array_is_refused_as_the_body() {
        for error in [parse_transaction(b"\n [{}]").unwrap_err(), parse_snapshot(b"[[]]").unwrap_err()] {
            assert!(error.contains("the body must be an object"), "{error}");
        }
    }

    #[test]
    fn a_json_error_names_its_cause() {
        for (fields, cause) in [
            (r#""secret""#, "`action` must be put"),
            (r#""add","by":"secret""#, "`by` must be an integer"),
            (r#""put","value":["secret"]"#, "`value` must be a string"),
            (r#""put","ttl":30"#, "`ttl` must be a string"),
            (r#""put","type":"secret""#, "`type` must be"),
            (r#""put","a, expected secret":1"#, "unknown field, expected one of `action`"),
            (r#""put","key":"secret""#, "duplicate field `key`"),
            (r#""delete"},{"action":"delete""#, "missing field `bucket`"),
            (r#""delete"},"a, expected secret",{"#, "expected an object"),
            (r#""put","value":"secret"#, "EOF while parsing a string"),
        ] {
            let error = action(fields).unwrap_err();
            assert!(error.contains(cause) && !error.contains("secret"), "{fields}: {error}");
        }
    }
}
