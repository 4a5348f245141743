//! Reads DynamoDB's JSON in one pass, and stops at the first value that passes a limit.
//!
//! JSON of the wrong shape is a `SerializationException`. A value that breaks a rule is a `ValidationException`.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use starling_core::index::ScalarKind;

use super::budget::check_level;
use super::{Budget, DOCUMENT_BYTES, ENTRY_BYTES, Item, Set, Value, check_name};
use crate::json::{Name, malformed};
use crate::{Error, ErrorKind, Result};

impl Item {
    /// Parses JSON such as `{"age":{"N":"7"}}`, and checks its values, size and depth.
    pub fn parse(json: &[u8]) -> Result<Item> {
        Item::parse_within(json, Budget::of_item())
    }

    /// For a row of a `SELECT`, whose columns can repeat parts of the item.
    pub fn parse_row(json: &[u8]) -> Result<Item> {
        Item::parse_within(json, Budget::of_row())
    }

    fn parse_within(json: &[u8], mut budget: Budget) -> Result<Item> {
        match read(json, Shape::Item, &mut budget)? {
            Some(Value::Map(item)) => Ok(item),
            _ => Err(malformed("An item")),
        }
    }
}

impl Value {
    /// Parses JSON such as `{"N":"7"}`.
    pub fn parse(json: &[u8]) -> Result<Value> {
        Value::parse_within(json, &mut Budget::of_operands())
    }

    pub(crate) fn parse_within(json: &[u8], budget: &mut Budget) -> Result<Value> {
        read(json, Shape::Tagged, budget)?.ok_or_else(no_type)
    }
}

impl<'de> Deserialize<'de> for Item {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Item, D::Error> {
        Item::parse(&Bytes::deserialize(deserializer)?).map_err(de::Error::custom)
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Value, D::Error> {
        Value::parse(&Bytes::deserialize(deserializer)?).map_err(de::Error::custom)
    }
}

fn read(json: &[u8], shape: Shape, budget: &mut Budget) -> Result<Option<Value>> {
    let mut parser = serde_json::Deserializer::from_slice(json);
    let mut refusal = None;
    let value = Reader { shape, level: 1, budget, refusal: &mut refusal }.deserialize(&mut parser);
    let value = value.and_then(|value| parser.end().map(|()| value));
    value.map_err(|_| refusal.unwrap_or_else(|| malformed("An item or attribute value")))
}

/// What the next piece of JSON has to be.
#[derive(Clone, Copy)]
enum Shape {
    Item,
    /// An object whose only member names one of the shapes below.
    Tagged,
    Scalar(ScalarKind),
    Set(ScalarKind),
    Bool,
    Null,
    List,
    Map,
}

impl Shape {
    fn of_tag(tag: &str) -> Result<Shape> {
        Ok(match tag {
            "S" => Shape::Scalar(ScalarKind::Text),
            "N" => Shape::Scalar(ScalarKind::Number),
            "B" => Shape::Scalar(ScalarKind::Binary),
            "SS" => Shape::Set(ScalarKind::Text),
            "NS" => Shape::Set(ScalarKind::Number),
            "BS" => Shape::Set(ScalarKind::Binary),
            "BOOL" => Shape::Bool,
            "NULL" => Shape::Null,
            "L" => Shape::List,
            "M" => Shape::Map,
            _ => return Err(no_type()),
        })
    }
}

/// Reads one piece of JSON. The result is `None` for `null`, which some clients send for the types that a value lacks.
struct Reader<'a> {
    shape: Shape,
    level: usize,
    budget: &'a mut Budget,
    /// Keeps our own error, because serde's errors carry only text.
    refusal: &'a mut Option<Error>,
}

impl<'de> DeserializeSeed<'de> for Reader<'_> {
    type Value = Option<Value>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Option<Value>, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Reader<'_> {
    type Value = Option<Value>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an attribute value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Option<Value>, E> {
        Ok(None)
    }

    fn visit_bool<E: de::Error>(mut self, flag: bool) -> Result<Option<Value>, E> {
        let value = match self.shape {
            Shape::Bool => Value::Bool(flag),
            Shape::Null if flag => Value::Null,
            Shape::Null => return self.keep(Err(Error::validation("The type NULL must have the value of true"))),
            _ => return Err(stop()),
        };
        self.spend(value.size()).map(|()| Some(value))
    }

    fn visit_str<E: de::Error>(mut self, text: &str) -> Result<Option<Value>, E> {
        let Shape::Scalar(kind) = self.shape else { return Err(stop()) };
        let value = self.scalar(kind, text);
        self.keep(value).map(Some)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, json: A) -> Result<Option<Value>, A::Error> {
        match self.shape {
            Shape::List => self.list(json).map(Some),
            Shape::Set(kind) => self.set(kind, json).map(Some),
            _ => Err(stop()),
        }
    }

    fn visit_map<A: MapAccess<'de>>(mut self, json: A) -> Result<Option<Value>, A::Error> {
        match self.shape {
            Shape::Item => self.item(json).map(Some),
            Shape::Map => self.map(json).map(Some),
            Shape::Tagged => self.tagged(json),
            _ => Err(stop()),
        }
    }
}

impl Reader<'_> {
    fn scalar(&mut self, kind: ScalarKind, text: &str) -> Result<Value> {
        match kind {
            ScalarKind::Text => self.budget.spend(text.len()).map(|()| Value::Text(text.to_owned())),
            ScalarKind::Number => {
                let number = Value::Number(text.parse()?);
                self.budget.spend_on(&number, self.level).map(|()| number)
            }
            ScalarKind::Binary => {
                self.budget.spend(text.trim_end_matches('=').len() * 3 / 4)?;
                let binary = STANDARD.decode(text).map(Value::Binary);
                binary.map_err(|_| Error::new(ErrorKind::Serialization, "A binary value is not valid Base64"))
            }
        }
    }

    fn list<'de, A: SeqAccess<'de>>(&mut self, mut json: A) -> Result<Value, A::Error> {
        self.spend::<A::Error>(DOCUMENT_BYTES)?;
        let mut list = Vec::new();
        while let Some(element) = json.next_element_seed(self.inner(Shape::Tagged, self.level + 1))? {
            self.spend::<A::Error>(ENTRY_BYTES)?;
            list.push(self.present::<A::Error>(element)?);
        }
        list.shrink_to_fit();
        Ok(Value::List(list))
    }

    fn set<'de, A: SeqAccess<'de>>(&mut self, kind: ScalarKind, mut json: A) -> Result<Value, A::Error> {
        let (mut members, mut empty) = (Vec::new(), 0);
        // Empty members spend no budget, so reading stops at the second one, which is a duplicate.
        while empty < 2
            && let Some(member) = json.next_element_seed(self.inner(Shape::Scalar(kind), self.level))?
        {
            let member = self.present::<A::Error>(member)?;
            empty += usize::from(member.size() == 0);
            members.push(member);
        }
        members.shrink_to_fit();
        self.keep(Set::new(members).map(Value::Set))
    }

    fn item<'de, A: MapAccess<'de>>(&mut self, mut json: A) -> Result<Value, A::Error> {
        let mut attributes = Vec::new();
        while let Some(Name(name)) = json.next_key()? {
            self.keep::<_, A::Error>(check_name(&name))?;
            self.spend::<A::Error>(name.len())?;
            let value = json.next_value_seed(self.inner(Shape::Tagged, self.level))?;
            attributes.push((name.into_owned(), self.present::<A::Error>(value)?));
        }
        Ok(Value::Map(Item::from_iter(attributes)))
    }

    fn map<'de, A: MapAccess<'de>>(&mut self, mut json: A) -> Result<Value, A::Error> {
        self.spend::<A::Error>(DOCUMENT_BYTES)?;
        let mut entries = Vec::new();
        while let Some(Name(name)) = json.next_key()? {
            self.spend::<A::Error>(ENTRY_BYTES + name.len())?;
            let value = json.next_value_seed(self.inner(Shape::Tagged, self.level + 1))?;
            entries.push((name.into_owned(), self.present::<A::Error>(value)?));
        }
        entries.shrink_to_fit();
        Ok(Value::Map(Item::from_iter(entries)))
    }

    fn tagged<'de, A: MapAccess<'de>>(&mut self, mut json: A) -> Result<Option<Value>, A::Error> {
        self.keep::<_, A::Error>(check_level(self.level))?;
        let mut found = None;
        while let Some(Name(tag)) = json.next_key()? {
            let shape = self.keep::<_, A::Error>(Shape::of_tag(&tag))?;
            if let Some(value) = json.next_value_seed(self.inner(shape, self.level))?
                && found.replace(value).is_some()
            {
                return self.keep(Err(Error::validation("An AttributeValue has more than one datatype")));
            }
        }
        Ok(found)
    }

    fn inner(&mut self, shape: Shape, level: usize) -> Reader<'_> {
        Reader { shape, level, budget: self.budget, refusal: self.refusal }
    }

    fn spend<E: de::Error>(&mut self, bytes: usize) -> Result<(), E> {
        let spent = self.budget.spend(bytes);
        self.keep(spent)
    }

    fn present<E: de::Error>(&mut self, value: Option<Value>) -> Result<Value, E> {
        self.keep(value.ok_or_else(no_type))
    }

    fn keep<T, E: de::Error>(&mut self, result: Result<T>) -> Result<T, E> {
        result.map_err(|error| {
            *self.refusal = Some(error);
            stop()
        })
    }
}

/// Ends the parsing. [`read`] replaces this error.
fn stop<E: de::Error>() -> E {
    E::custom("not an attribute value")
}

fn no_type() -> Error {
    Error::validation("An AttributeValue is empty: it needs one of the types S, N, B, SS, NS, BS, BOOL, NULL, L and M")
}
