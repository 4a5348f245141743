//! Takes the key and the value out of a JSON object. No error contains a value.

use bytes::Bytes;
use serde_json::value::RawValue;
use starling_dynamodb::table::KeySchema;

use crate::error::ImportError;
use crate::field_type::{FieldType, Typed, TypedField};
use crate::items;
use crate::json::objects::compact;
use crate::json::{field, mistakes};
use crate::key::{Key, KeyForm};
use crate::options::ReadOptions;
use crate::record::Content;

/// The paths that `--key` and `--value` name.
#[derive(Clone)]
pub struct Selection {
    /// The key of a table, whose records are whole items.
    key_schema: Option<KeySchema>,
    keys: Vec<String>,
    key_form: KeyForm,
    types: Vec<TypedField>,
    value: Option<String>,
}

impl Selection {
    pub fn new(options: ReadOptions) -> Selection {
        Selection {
            key_schema: options.key_schema.cloned(),
            keys: [&[options.key.to_owned()], options.more_keys].concat(),
            key_form: options.key_form(),
            types: options.types.to_vec(),
            value: options.value.map(str::to_owned),
        }
    }

    /// Fails if the text is an object that lacks a selected field.
    pub fn check(&self, text: &[u8]) -> Result<(), ImportError> {
        if self.key_schema.is_some() {
            return Ok(());
        }
        let fields = || serde_json::from_slice(text).map(field::children).unwrap_or_default();
        let is_missing = |path: &&String| matches!(field::at_path(text, path), Ok(None));
        if let Some(key) = self.keys.iter().find(is_missing) {
            return Err(mistakes::no_key(key, &fields()));
        }
        match self.value.iter().find(is_missing) {
            Some(value) => Err(ImportError::no_value_field(value, &fields().into_keys().collect::<Vec<_>>())),
            None => Ok(()),
        }
    }

    pub fn line_record(&self, text: Vec<u8>) -> Result<Content, String> {
        if let Some(schema) = &self.key_schema {
            return items::line_record(schema, &text);
        }
        Ok(Content::of_fields(self.key(&text)?, self.value(text)?))
    }

    /// The formatting of an array is not part of its records, so whitespace is removed from the value.
    pub fn element_record(&self, text: &[u8]) -> Result<Content, String> {
        if let Some(schema) = &self.key_schema {
            return items::record(schema, text);
        }
        Ok(Content::of_fields(self.key(text)?, self.value(compact(text))?))
    }

    fn key(&self, text: &[u8]) -> Result<Key, String> {
        if !text.starts_with(b"{") {
            return Err(mistakes::not_an_object(text));
        }
        self.key_form
            .key(self.keys.iter().map(|path| Ok((path.as_str(), self.key_field(required(text, path)?, path)?))))
    }

    /// A part of a key keeps the type that JSON, MongoDB or DynamoDB has given it, unless `--field` names another type.
    fn key_field(&self, found: &RawValue, path: &str) -> Result<Typed, String> {
        let json = field::scalar(found).ok_or_else(|| mistakes::not_a_key(path, found))?;
        let text = unquoted(json, path)?;
        let named = self.types.iter().rfind(|field| field.name == path).map(|field| &field.of_type);
        let wrapper = field::children(found).into_keys().next();
        let of_type = match (named, wrapper.as_deref()) {
            (None, _) if self.key_form == KeyForm::Joined => &FieldType::Text,
            (None | Some(FieldType::Time(None)), Some("$date")) => match Typed::of_millis(&text) {
                Some(time) => return Ok(time),
                None => &FieldType::Time(None),
            },
            (Some(named), _) => named,
            (None, Some("S" | "B" | "$oid")) => &FieldType::Text,
            (None, None) if json.starts_with('"') => &FieldType::Text,
            (None, _) => return Ok(Typed::Number(text)),
        };
        of_type.read(&text, path, true)
    }

    fn value(&self, text: Vec<u8>) -> Result<Bytes, String> {
        let Some(path) = &self.value else { return Ok(text.into()) };
        unquoted(required(&text, path)?.get(), path).map(Bytes::from)
    }
}

fn required<'a>(text: &'a [u8], path: &str) -> Result<&'a RawValue, String> {
    let found = field::at_path(text, path).map_err(|error| mistakes::malformed(text, &error))?;
    found.ok_or_else(|| format!("no field `{path}`"))
}

/// The text of a string. Any other value stays as it is written.
fn unquoted(json: &str, path: &str) -> Result<String, String> {
    match json.starts_with('"') {
        true => serde_json::from_str(json).map_err(|_| format!("field `{path}` is malformed")),
        false => Ok(json.to_owned()),
    }
}
