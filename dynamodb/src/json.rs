//! Reads the JSON of requests one level at a time, so that each level has a limit before it takes memory. Writes responses
//! from JSON that is already encoded, so that stored items need not be parsed.

use std::borrow::Cow;
use std::fmt;

use serde::de::{IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer as _, Serialize};
use serde_json::value::RawValue;

use crate::{Error, ErrorKind, Result};

/// No request or part of a request has more parameters.
const MAX_PARAMETERS: usize = 64;
/// A message repeats at most this many characters of a name.
const MAX_QUOTED: usize = 255;

/// A JSON object of parameters. Reading a parameter removes it, and [`Parameters::finish`] refuses the rest. So no
/// parameter is ignored. A member that is `null` counts as absent.
pub(crate) struct Parameters<'a>(Vec<Member<'a>>);

pub(crate) type Member<'a> = (Cow<'a, str>, &'a RawValue);

impl<'a> Parameters<'a> {
    pub fn of_body(body: &'a [u8]) -> Result<Parameters<'a>> {
        Parameters::of_text("The request", str::from_utf8(body).map_err(|_| malformed("The request"))?)
    }

    /// `what` names the object in messages.
    pub fn of(what: &str, json: &'a RawValue) -> Result<Parameters<'a>> {
        Parameters::of_text(what, json.get())
    }

    fn of_text(what: &str, json: &'a str) -> Result<Parameters<'a>> {
        members_of_text(what, json, MAX_PARAMETERS).map(Parameters)
    }

    pub fn has(&self, name: &str) -> bool {
        self.peek(name).is_some()
    }

    pub fn peek(&self, name: &str) -> Option<&'a RawValue> {
        self.0.iter().rfind(|(of, _)| of == name).map(|(_, json)| *json)
    }

    pub fn raw(&mut self, name: &str) -> Option<&'a RawValue> {
        self.0.extract_if(.., |(of, _)| of == name).last().map(|(_, json)| json)
    }

    pub fn required_raw(&mut self, name: &str) -> Result<&'a RawValue> {
        self.raw(name).ok_or_else(|| missing(name))
    }

    /// Use this only for text, numbers and booleans. Lists and maps need the limits of [`elements`] and [`members`].
    pub fn optional<T: Deserialize<'a>>(&mut self, name: &str) -> Result<Option<T>> {
        self.raw(name).map(|json| scalar(name, json)).transpose()
    }

    pub fn required<T: Deserialize<'a>>(&mut self, name: &str) -> Result<T> {
        self.optional(name)?.ok_or_else(|| missing(name))
    }

    /// A parameter whose value is one of a few words.
    pub fn choice<T: Copy>(&mut self, name: &str, choices: &[(&str, T)]) -> Result<Option<T>> {
        let Some(given) = self.optional::<String>(name)? else { return Ok(None) };
        let chosen = choices.iter().find(|(word, _)| *word == given).map(|(_, choice)| Some(*choice));
        chosen.ok_or_else(|| {
            let words: Vec<_> = choices.iter().map(|(word, _)| *word).collect();
            Error::validation(format!("{name} must be one of {}", words.join(", ")))
        })
    }

    /// For a request whose response is the same for all parameters.
    pub fn ignore_rest(&mut self) {
        self.0.clear();
    }

    pub fn finish(self) -> Result<()> {
        let Some((name, _)) = self.0.first() else { return Ok(()) };
        Err(Error::validation(format!("Starling does not support the parameter {} here", shortened(name))))
    }
}

pub(crate) fn scalar<'a, T: Deserialize<'a>>(what: &str, json: &'a RawValue) -> Result<T> {
    serde_json::from_str(json.get()).map_err(|_| malformed(what))
}

/// The members of an object, without those that are `null`.
pub(crate) fn members<'a>(what: &str, json: &'a RawValue, limit: usize) -> Result<Vec<Member<'a>>> {
    members_of_text(what, json.get(), limit)
}

pub(crate) fn elements<'a>(what: &str, json: &'a RawValue, limit: usize) -> Result<Vec<&'a RawValue>> {
    let all = json.deserialize_seq(FirstElements(limit + 1)).map_err(|_| malformed(what))?;
    within_limit(what, all, limit)
}

/// The start of a name that a client has sent, for a message.
pub(crate) fn shortened(name: &str) -> &str {
    name.char_indices().nth(MAX_QUOTED).map_or(name, |(end, _)| &name[..end])
}

/// The message leaves out the parser's error, which can quote a value.
pub(crate) fn malformed(what: &str) -> Error {
    Error::new(ErrorKind::Serialization, format!("{what} is not JSON of the expected type"))
}

pub(crate) fn missing(name: &str) -> Error {
    Error::validation(format!("The parameter {name} is required"))
}

fn members_of_text<'a>(what: &str, json: &'a str, limit: usize) -> Result<Vec<Member<'a>>> {
    let mut parser = serde_json::Deserializer::from_str(json);
    let all = parser.deserialize_map(FirstMembers(limit + 1)).and_then(|all| parser.end().map(|()| all));
    within_limit(what, all.map_err(|_| malformed(what))?, limit)
}

pub(crate) fn within_limit<T>(what: &str, all: Vec<T>, limit: usize) -> Result<Vec<T>> {
    if all.len() > limit {
        return Err(Error::validation(format!("{what} has too many entries: the limit is {limit}")));
    }
    Ok(all)
}

struct FirstMembers(usize);

#[derive(Deserialize)]
pub(crate) struct Name<'a>(#[serde(borrow)] pub Cow<'a, str>);

impl<'de> Visitor<'de> for FirstMembers {
    type Value = Vec<Member<'de>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut first = Vec::new();
        while let Some((Name(name), json)) = map.next_entry::<_, Option<&RawValue>>()? {
            first.extend(json.filter(|_| first.len() < self.0).map(|json| (name, json)));
        }
        Ok(first)
    }
}

struct FirstElements(usize);

impl<'de> Visitor<'de> for FirstElements {
    type Value = Vec<&'de RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut first = Vec::new();
        while first.len() < self.0 {
            let Some(json) = list.next_element()? else { return Ok(first) };
            first.push(json);
        }
        IgnoredAny.visit_seq(list).map(|_| first)
    }
}

#[derive(Clone, Default)]
pub(crate) struct ObjectWriter(Vec<u8>);

impl ObjectWriter {
    pub fn value(&mut self, name: &str, value: &impl Serialize) {
        self.name(name);
        serde_json::to_writer(&mut self.0, value).expect("a response has only text as the names of members");
    }

    pub fn raw(&mut self, name: &str, json: &[u8]) {
        self.name(name);
        self.0.extend_from_slice(json);
    }

    pub fn finish(mut self) -> Vec<u8> {
        self.0.extend_from_slice(if self.0.is_empty() { b"{}" } else { b"}" });
        self.0
    }

    fn name(&mut self, name: &str) {
        self.0.push(if self.0.is_empty() { b'{' } else { b',' });
        serde_json::to_writer(&mut self.0, name).expect("text is valid JSON");
        self.0.push(b':');
    }
}

/// An array of elements that are already JSON.
pub(crate) fn array(elements: impl IntoIterator<Item: AsRef<[u8]>>) -> Vec<u8> {
    let mut json = vec![b'['];
    for element in elements {
        json.extend((json.len() > 1).then_some(b','));
        json.extend_from_slice(element.as_ref());
    }
    json.push(b']');
    json
}
