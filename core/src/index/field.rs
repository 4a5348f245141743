//! The fields of an index, and how their values are found in JSON.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use serde::de::{MapAccess, Visitor};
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

    /// Empty if the text is not a JSON object.
    pub(super) fn values_in<'a>(&self, json: &'a str) -> impl Iterator<Item = Scalar> + use<'a> {
        let (first, rest) = self.names.split_first().expect("a path has a name");
        let descend = |found: Vec<&'a RawValue>, name: &String| -> Vec<&'a RawValue> {
            found.into_iter().flat_map(|object| elements_of(object.get(), name)).collect()
        };
        rest.iter().fold(elements_of(json, first), descend).into_iter().filter_map(Scalar::of)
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

/// A member of an object, or the elements of that member if it is an array. Other members are checked, but not decoded.
fn elements_of<'a>(object: &'a str, name: &str) -> Vec<&'a RawValue> {
    let mut parser = serde_json::Deserializer::from_str(object);
    match (&mut parser).deserialize_map(FindMember(name)).ok().flatten().filter(|_| parser.end().is_ok()) {
        Some(array) if array.get().starts_with('[') => serde_json::from_str(array.get()).unwrap_or_default(),
        member => Vec::from_iter(member),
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
