//! Finds one field of a JSON object. The other fields are checked, but not copied.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;

/// The value of the field with this name. If the name occurs twice, the last value counts.
pub fn find<'a>(text: &'a [u8], name: &str) -> serde_json::Result<Option<&'a RawValue>> {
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
