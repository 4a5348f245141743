//! Finds one field of a JSON object. The other fields are checked, but not copied.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;

/// The value at a path such as `address.city`. A field with the whole path as its name takes precedence.
pub fn at_path<'a>(text: &'a [u8], path: &str) -> serde_json::Result<Option<&'a RawValue>> {
    if let Some(value) = find(text, path)? {
        return Ok(Some(value));
    }
    let Some((name, rest)) = path.split_once('.') else { return Ok(None) };
    let object = find(text, name)?.map(RawValue::get).filter(|value| value.starts_with('{'));
    object.map_or(Ok(None), |object| at_path(object.as_bytes(), rest))
}

/// The JSON of a string or a number, also if MongoDB or DynamoDB has wrapped it in its type, as in `{"$oid":"6b34"}`.
pub fn scalar(value: &RawValue) -> Option<&str> {
    // A date has up to two wrappers: `{"$date":{"$numberLong":"1"}}`.
    let mut layers = std::iter::successors(Some(value), |value| unwrapped(value)).take(3).map(RawValue::get);
    layers.find(|text| text.starts_with(|c: char| c == '"' || c == '-' || c.is_ascii_digit()))
}

fn unwrapped(value: &RawValue) -> Option<&RawValue> {
    const TYPES: [&str; 9] =
        ["$oid", "$date", "$numberInt", "$numberLong", "$numberDouble", "$numberDecimal", "S", "N", "B"];
    let mut fields = children(value);
    let (name, value) = fields.pop_first()?;
    (fields.is_empty() && TYPES.contains(&name.as_str())).then_some(value)
}

/// The fields of an object. Other values have no fields.
pub fn children(value: &RawValue) -> BTreeMap<String, &RawValue> {
    match value.get().starts_with('{') {
        true => serde_json::from_str(value.get()).unwrap_or_default(),
        false => BTreeMap::new(),
    }
}

/// The value of the field with this name. If the name occurs twice, the last value counts.
fn find<'a>(text: &'a [u8], name: &str) -> serde_json::Result<Option<&'a RawValue>> {
    let mut parser = serde_json::Deserializer::from_slice(text);
    let value = parser.deserialize_map(Field(name))?;
    parser.end().map(|()| value)
}

struct Field<'n>(&'n str);

impl<'de> Visitor<'de> for Field<'_> {
    type Value = Option<&'de RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
        let mut value = None;
        while let Some(is_wanted) = fields.next_key_seed(HasName(self.0))? {
            if is_wanted {
                value = Some(fields.next_value()?);
            } else {
                fields.next_value::<IgnoredAny>()?;
            }
        }
        Ok(value)
    }
}

/// Compares the name of a field, without copying it.
struct HasName<'n>(&'n str);

impl<'de> DeserializeSeed<'de> for HasName<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, name: D) -> Result<bool, D::Error> {
        name.deserialize_str(self)
    }
}

impl Visitor<'_> for HasName<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a name")
    }

    fn visit_str<E>(self, name: &str) -> Result<bool, E> {
        Ok(name == self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_field_of_the_outer_object_counts_and_the_whole_text_is_checked() {
        let id = |text: &'static str| find(text.as_bytes(), "id").map(|value| value.map(RawValue::get)).ok();
        assert_eq!(id(r#"{"id":1,"a":{"id":2},"\u0069d": "x" ,"b":[]}"#), Some(Some(r#""x""#)));
        assert_eq!(id(r#"{"a":{"id":2}}"#), Some(None));
        assert_eq!([r#"{"id":1,"a":NaN}"#, r#"{"id":1} x"#, r#"{"id":1,}"#].map(id), [None; 3]);
    }
}
