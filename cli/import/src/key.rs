//! Makes the key of a record from its fields.

use bytes::Bytes;
use starling_core::key_parts::{Parts, encode_group, encode_integer, encode_text, plain_integer};

use crate::field_type::Typed;
use crate::number::{DecimalSeparator, Number};
use crate::record::checked_key;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum KeyForm {
    /// The fields are joined with `/`.
    #[default]
    Joined,
    /// The key is what the clients' `make_key` writes.
    Parts,
}

pub struct Key {
    pub bytes: Bytes,
    /// The text that decides the order of each field. With [`KeyForm::Parts`], this text is encoded.
    pub fields: Vec<String>,
}

impl KeyForm {
    /// Takes the name and the value of each field.
    pub(crate) fn key<'a>(self, fields: impl Iterator<Item = Result<(&'a str, Typed), String>>) -> Result<Key, String> {
        let text = |field: Result<(&str, Typed), String>| match (self, field?) {
            (_, (name, Typed::Empty)) => Err(format!("`{name}`, which has the key, is empty here")),
            (KeyForm::Joined, (_, value)) => Ok(value.into_plain()),
            (KeyForm::Parts, (name, Typed::Number(number))) => integer_part(&number, name),
            (KeyForm::Parts, (_, value)) => Ok(encode_text(&value.into_plain())),
        };
        let fields = fields.map(text).collect::<Result<Vec<_>, _>>()?;
        let (key, fields) = match self {
            KeyForm::Joined => (fields.join("/"), fields),
            KeyForm::Parts => {
                let mut parts = Parts(fields);
                let key = parts.key();
                parts.0[0] = encode_group(&parts.0[0]);
                (key, parts.0)
            }
        };
        Ok(Key { bytes: checked_key(key)?, fields })
    }
}

/// `number` is in the syntax of JSON, where `7.0` is an integer too.
fn integer_part(number: &str, name: &str) -> Result<String, String> {
    let digits = || Number::read(number, DecimalSeparator::Named('.')).ok()?.integer();
    plain_integer(number).or_else(|| plain_integer(&digits()?)).map(encode_integer).ok_or_else(|| {
        format!("`{name}` is not an integer of 64 bits, which a number in a key must be: use `--field {name}=text`")
    })
}
