//! Parses Riak's JSON for an update.
//!
//! The parser adds each change straight to the [`Update`], because a generic tree can be many times larger than its JSON.

use std::fmt;

use bytes::Bytes;
use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use starling_admin::transaction_json::fields::decode_context;
use starling_core::datatype::{DataType, FieldType, InvalidUpdate, MAX_ENTRIES, MAX_FIELD_BYTES, ONLY_FIELD, Update};

use crate::http::error::HttpError;

/// Enough to replace all entries of a full key.
const MAX_CHANGES: usize = 2 * MAX_ENTRIES;
const MAP_EXAMPLE: &str =
    r#"{"update":{"a_counter":1,"b_flag":"enable","c_register":"x","d_set":{"add":"x"}},"remove":["e_set"]}"#;

/// What the body of a request says.
#[derive(Default)]
pub struct Input {
    pub update: Update,
    pub context: Option<Bytes>,
    changes: usize,
    /// Why the parser has stopped, if an example of a valid body would not explain it.
    refusal: Option<String>,
}

/// What a JSON value means at its place in the body.
#[derive(Clone, Copy)]
enum Part {
    Delete,
    Map,
    UpdatedFields,
    RemovedFields,
    /// The operation on a counter, a set, or one field of a map.
    Operation(FieldType),
    Increment,
    Decrement,
    Assignment,
    AddedElements,
    RemovedElements,
    Context,
}

/// Reads one JSON value into the input.
struct Parser<'a> {
    input: &'a mut Input,
    field: &'a str,
    part: Part,
}

impl Input {
    pub fn of_update(data_type: DataType, body: &[u8]) -> Result<Input, HttpError> {
        let (part, example) = match data_type {
            DataType::Counter => {
                (Part::Operation(FieldType::Counter), r#"{"increment":5}, with an integer of 64 bits"#)
            }
            DataType::Set => (Part::Operation(FieldType::Set), r#"{"add_all":["a","b"],"remove":"c"}"#),
            DataType::Map => (Part::Map, MAP_EXAMPLE),
        };
        Input::parse(body, part, example)
    }

    pub fn of_delete(body: &[u8]) -> Result<Input, HttpError> {
        if body.is_empty() { Ok(Input::default()) } else { Input::parse(body, Part::Delete, r#"{"context":"…"}"#) }
    }

    fn parse(body: &[u8], part: Part, example: &str) -> Result<Input, HttpError> {
        let (mut input, mut json) = (Input::default(), serde_json::Deserializer::from_slice(body));
        let parser = Parser { input: &mut input, field: ONLY_FIELD, part };
        let Err(error) = parser.deserialize(&mut json).and_then(|()| json.end()) else { return Ok(input) };
        // Leave out serde's message, because it can quote a value.
        let reason = input.refusal.unwrap_or_else(|| format!("send JSON such as {example}"));
        let (line, column) = (error.line(), error.column());
        Err(HttpError::invalid(format!("the update is wrong at line {line}, column {column}: {reason}")))
    }

    /// Counts a change, and returns the update to which it is added.
    fn change<E: de::Error>(&mut self) -> Result<&mut Update, E> {
        self.changes += 1;
        if self.changes > MAX_CHANGES {
            return self.refuse(format!("an update has at most {MAX_CHANGES} changes, so split it"));
        }
        Ok(&mut self.update)
    }

    /// Splits a name such as `figs_counter`.
    fn field<'n, E: de::Error>(&mut self, name: &'n str) -> Result<(&'n str, FieldType), E> {
        match FieldType::split(name) {
            Some((field, field_type)) if (1..=MAX_FIELD_BYTES).contains(&field.len()) => Ok((field, field_type)),
            Some((field, _)) => self.refuse(InvalidUpdate::FieldName(field.len())),
            None if name.ends_with("_map") => self.refuse("maps cannot be nested, so use several fields or keys"),
            None => self.refuse("the name of a field ends with _counter, _flag, _register or _set"),
        }
    }

    fn refuse<T, E: de::Error>(&mut self, reason: impl fmt::Display) -> Result<T, E> {
        self.refusal = Some(reason.to_string());
        Err(unexpected())
    }
}

impl<'de> DeserializeSeed<'de> for Parser<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Parser<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a part of an update")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let Parser { input, field, part } = self;
        let is_object = matches!(part, Part::Delete | Part::Map | Part::UpdatedFields | Part::Operation(_));
        if !is_object {
            return Err(unexpected());
        }
        while let Some(name) = map.next_key::<String>()? {
            let (field, part) = match (part, name.as_str()) {
                (Part::UpdatedFields, name) => {
                    let (field, field_type) = input.field::<A::Error>(name)?;
                    (field, Part::Operation(field_type))
                }
                (_, "context") if field == ONLY_FIELD => (field, Part::Context),
                (Part::Map, "update") => (field, Part::UpdatedFields),
                (Part::Map, "remove") => (field, Part::RemovedFields),
                (Part::Operation(FieldType::Counter), "increment") => (field, Part::Increment),
                (Part::Operation(FieldType::Counter), "decrement") => (field, Part::Decrement),
                (Part::Operation(FieldType::Register), "assign") => (field, Part::Assignment),
                (Part::Operation(FieldType::Set), "add" | "add_all") => (field, Part::AddedElements),
                (Part::Operation(FieldType::Set), "remove" | "remove_all") => (field, Part::RemovedElements),
                _ => return Err(unexpected()),
            };
            map.next_value_seed(Parser { input: &mut *input, field, part })?;
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        let Parser { input, field, part } = self;
        if !matches!(part, Part::RemovedFields | Part::AddedElements | Part::RemovedElements) {
            return Err(unexpected());
        }
        while let Some(item) = list.next_element::<String>()? {
            Parser { input: &mut *input, field, part }.visit_str::<A::Error>(&item)?;
        }
        Ok(())
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<(), E> {
        let Parser { input, field, part } = self;
        match (part, text) {
            (Part::Context, _) => {
                let reason = "the context is not base64, so copy it from the answer to a read";
                input.context = decode_context(text).or_else(|_| input.refuse::<_, E>(reason))?;
            }
            (Part::RemovedFields, _) => {
                let (field, field_type) = input.field::<E>(text)?;
                input.change::<E>()?.remove_field(field, field_type);
            }
            (Part::Operation(FieldType::Counter), "increment") => input.change::<E>()?.increment(field, 1),
            (Part::Operation(FieldType::Counter), "decrement") => input.change::<E>()?.increment(field, -1),
            (Part::Operation(FieldType::Flag), "enable") => input.change::<E>()?.enable(field),
            (Part::Operation(FieldType::Flag), "disable") => input.change::<E>()?.remove_field(field, FieldType::Flag),
            (Part::Operation(FieldType::Register) | Part::Assignment, _) => input.change::<E>()?.assign(field, text),
            (Part::AddedElements, _) => input.change::<E>()?.add_element(field, text),
            (Part::RemovedElements, _) => input.change::<E>()?.remove_element(field, text),
            _ => return Err(unexpected()),
        }
        Ok(())
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<(), E> {
        self.visit_i128(number.into())
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<(), E> {
        self.visit_i128(number.into())
    }

    fn visit_i128<E: de::Error>(self, number: i128) -> Result<(), E> {
        let by = match self.part {
            Part::Operation(FieldType::Counter) | Part::Increment => number,
            Part::Decrement => number.saturating_neg(),
            _ => return Err(unexpected()),
        };
        let Ok(by) = i64::try_from(by) else { return self.input.refuse(InvalidUpdate::Increment) };
        self.input.change::<E>()?.increment(self.field, by);
        Ok(())
    }

    fn visit_unit<E: de::Error>(self) -> Result<(), E> {
        if matches!(self.part, Part::Context) { Ok(()) } else { Err(unexpected()) }
    }
}

fn unexpected<E: de::Error>() -> E {
    E::custom("this does not belong in an update")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse(data_type: DataType, body: &str) -> Result<Update, String> {
        let input = Input::of_update(data_type, body.as_bytes());
        input.map(|input| input.update).map_err(|error| error.message().to_owned())
    }

    #[test]
    fn all_spellings_of_a_decrement_are_the_same_update() {
        let mut expected = Update::default();
        expected.increment(ONLY_FIELD, -1);
        for body in ["-1", r#""decrement""#, r#"{"decrement":1}"#, r#"{"increment":-1,"context":null}"#] {
            assert_eq!(parse(DataType::Counter, body).unwrap(), expected, "{body}");
        }
    }

    #[test]
    fn a_wrong_body_is_refused_without_quoting_it() {
        for (data_type, body, reason) in [
            (DataType::Counter, "", "send JSON"),
            (DataType::Counter, "1.5", "64 bits"),
            (DataType::Counter, "1 secret", "send JSON"),
            (DataType::Counter, "9223372036854775808", "64 bits"),
            (DataType::Counter, r#"{"decrement":-9223372036854775808}"#, "64 bits"),
            (DataType::Counter, r#"{"add":"secret"}"#, "send JSON"),
            (DataType::Set, r#"["secret"]"#, "send JSON"),
            (DataType::Set, r#"{"add_all":[["secret"]]}"#, "send JSON"),
            (DataType::Set, r#"{"add":"a","context":"secret!"}"#, "not base64"),
            (DataType::Map, r#"{"remove":"secret"}"#, "ends with _counter"),
            (DataType::Map, r#"{"update":{"secret_map":{}}}"#, "nested"),
            (DataType::Map, r#"{"update":{"_counter":1}}"#, "1 to 255 bytes"),
            (DataType::Map, r#"{"update":{"a_flag":"secret"}}"#, "send JSON"),
            (DataType::Map, r#"{"update":{"a_set":{"context":""}}}"#, "send JSON"),
        ] {
            let message = parse(data_type, body).unwrap_err();
            assert!(message.contains(reason) && !message.contains("secret"), "{body}: {message}");
        }
    }

    #[test]
    fn the_number_of_changes_is_limited() {
        let removing = |count: usize| parse(DataType::Set, &json!({ "remove_all": vec!["a"; count] }).to_string());
        assert!(removing(MAX_CHANGES).is_ok());
        assert!(removing(MAX_CHANGES + 1).unwrap_err().contains("at most 10000 changes"));
    }
}
