//! The terms of a table's items. An item is a JSON object whose members name their types: `{"age":{"N":"7"}}`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::field::member_of;
use super::{MAX_TERM_BYTES, Scalar, Term};

/// An item has one term if it has all these attributes with these types, and otherwise no term.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Attributes {
    /// Only the keys with this prefix are indexed.
    pub key_prefix: Bytes,
    /// The term begins with one [hash](Attributes::hash_of) of these attributes, so a reader has to compare them again.
    /// The hash keeps terms short, and divides the index into even segments.
    pub hashed: Vec<Attribute>,
    /// The term has a further scalar for each of these attributes.
    pub ordered: Vec<Attribute>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Attribute {
    pub name: String,
    pub kind: ScalarKind,
}

/// The types that the attributes of a key can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ScalarKind {
    #[serde(rename = "S")]
    Text,
    #[serde(rename = "N")]
    Number,
    #[serde(rename = "B")]
    Binary,
}

impl Attributes {
    pub fn hash_of(scalars: &[Scalar]) -> u64 {
        xxh3_64(Term::of(scalars).as_bytes())
    }

    /// Text with one character for each byte. It has the order and the prefixes of the bytes.
    pub fn text_of(binary: &[u8]) -> String {
        binary.iter().copied().map(char::from).collect()
    }

    pub fn term_of(&self, key: &[u8], item: &[u8]) -> Option<Term> {
        let item = str::from_utf8(item).ok().filter(|_| key.starts_with(&self.key_prefix))?;
        let find = |all: &[Attribute]| all.iter().map(|attribute| attribute.find_in(item)).collect::<Option<Vec<_>>>();
        let scalars = [vec![Attributes::hash_of(&find(&self.hashed)?).into()], find(&self.ordered)?].concat();
        Some(Term::of(&scalars)).filter(|term| term.as_bytes().len() <= MAX_TERM_BYTES)
    }
}

impl Attribute {
    fn find_in(&self, item: &str) -> Option<Scalar> {
        let json = member_of(member_of(item, &self.name)?.get(), self.kind.tag())?;
        let text = serde_json::from_str::<String>(json.get()).ok().filter(|text| !text.is_empty())?;
        match self.kind {
            ScalarKind::Text => Some(text.into()),
            ScalarKind::Number => Scalar::from_json(&text).ok(),
            ScalarKind::Binary => Some(Attributes::text_of(&STANDARD.decode(text).ok()?).into()),
        }
    }
}

impl ScalarKind {
    /// The name of the type in an item.
    pub fn tag(self) -> &'static str {
        match self {
            ScalarKind::Text => "S",
            ScalarKind::Number => "N",
            ScalarKind::Binary => "B",
        }
    }
}
