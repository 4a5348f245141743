//! The fields of an index, and how their values are found in JSON.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer as _, Serialize};
use serde_json::value::RawValue;

use super::{InvalidIndex, Scalar};

pub const MAX_FIELD_BYTES: usize = 255;

const GROUP: &str = "$group";

/// A path into a JSON object, such as `address.city`. An array on the path stands for each of its elements. The field
/// `$group` is the group of the key in an ordered bucket.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Field {
    text: String,
    names: Vec<String>,
}

impl Field {
    pub fn as_str(&self) -> &str {
        &self.text
    }

    pub(super) fn is_group(&self) -> bool {
        self.text == GROUP
    }

    /// Calls `found` with each value of the field. Text that is not a JSON object has no values.
    pub(super) fn find_in(&self, json: &str, mut found: impl FnMut(Scalar)) {
        follow(&self.names, json, &mut found);
    }
}

impl TryFrom<String> for Field {
    type Error = InvalidIndex;

    /// Refuses the syntax of JSONPath, which would otherwise make an empty index.
    fn try_from(text: String) -> Result<Field, InvalidIndex> {
        let is_valid = text.len() <= MAX_FIELD_BYTES && (text == GROUP || !text.starts_with('$'));
        let names = is_valid.then(|| split_path(&text)).flatten().ok_or(InvalidIndex::Field)?;
        Ok(Field { text, names })
    }
}

impl FromStr for Field {
    type Err = InvalidIndex;

    fn from_str(text: &str) -> Result<Field, InvalidIndex> {
        text.to_owned().try_into()
    }
}

impl From<Field> for String {
    fn from(field: Field) -> String {
        field.text
    }
}

impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

fn split_path(path: &str) -> Option<Vec<String>> {
    let (mut names, mut rest) = (vec![String::new()], path.chars());
    while let Some(next) = rest.next() {
        match next {
            '.' => names.push(String::new()),
            '\\' => names.last_mut()?.push(rest.next().filter(|escaped| ".[$\\".contains(*escaped))?),
            _ if next == '[' || next.is_control() => return None,
            _ => names.last_mut()?.push(next),
        }
    }
    names.iter().all(|name| !name.is_empty()).then_some(names)
}

/// JSON members outside the path are validated, but not decoded. Arrays are streamed, because they can have millions of
/// elements.
fn follow(path: &[String], object: &str, found: &mut dyn FnMut(Scalar)) -> Option<()> {
    let (name, rest) = path.split_first()?;
    let member = member_of(object, name)?;
    let mut descend = |value: &RawValue| match rest {
        [] => Scalar::of(value).map(&mut *found),
        _ => follow(rest, value.get(), found),
    };
    if !member.get().starts_with('[') {
        return descend(member);
    }
    serde_json::Deserializer::from_str(member.get()).deserialize_seq(EachElement(descend)).ok()
}

pub(super) fn member_of<'a>(object: &'a str, name: &str) -> Option<&'a RawValue> {
    let mut parser = serde_json::Deserializer::from_str(object);
    parser.deserialize_map(FindMember(name)).ok()?.filter(|_| parser.end().is_ok())
}

struct EachElement<F>(F);

impl<'de, F: FnMut(&RawValue) -> Option<()>> Visitor<'de> for EachElement<F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut elements: A) -> Result<(), A::Error> {
        while let Some(element) = elements.next_element::<&RawValue>()? {
            (self.0)(element);
        }
        Ok(())
    }
}

/// If the name occurs twice, the last member counts, as in most JSON parsers.
struct FindMember<'a>(&'a str);

#[derive(Deserialize)]
struct MemberName<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de> Visitor<'de> for FindMember<'_> {
    type Value = Option<&'de RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some((MemberName(name), value)) = members.next_entry()? {
            if name == self.0 {
                found = Some(value);
            }
        }
        Ok(found)
    }
}
