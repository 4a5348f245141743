//! Optional fields, with which messages and records can grow.
//!
//! bincode writes no field names, so a struct that has been released can never get another field. A struct that has to
//! grow therefore ends with one field that is declared by [`options!`](crate::options!), or with [`NoOptions`].
//!
//! Options are encoded as a list of pairs: a tag, and the encoded field with its length. The tag is twice the number of
//! the field, plus one if the field is required. A field that has its default value is left out, so empty options take one
//! byte.
//!
//! A receiver skips an `optional` field that it does not know. If it does not know a `required` field, decoding fails with
//! an error that names the field's number. Declare a field as `required` if a receiver that ignores it would do the wrong
//! thing. Never reuse a number, and never change the type of a field.
//!
//! A list has at most [`MAX_OPTIONS`] entries.

use std::fmt;

use serde::de::{self, SeqAccess, Visitor};
use serde::ser::SerializeSeq;
use serde::{Deserialize, Deserializer, Serialize};

use crate::codec::{self, ByteSlice};

/// The most entries in a list of options, known or not. Decoding a longer list fails. An entry takes two bytes in a message,
/// but far more in memory.
pub const MAX_OPTIONS: usize = 64;

/// Declares a struct of [options](mod@crate::options). The type of each field implements `Default` and `PartialEq`.
///
/// ```
/// starling_core::options! {
///     pub struct ScanOptions {
///         /// A node that ignored this would return too much.
///         required 1 => pub prefix: Option<String>,
///         optional 2 => pub read_ahead: bool,
///     }
/// }
/// assert_eq!(starling_core::codec::encode(&ScanOptions::default()), [0]);
/// ```
#[macro_export]
macro_rules! options {
    (@is_required required) => { true };
    (@is_required optional) => { false };
    (
        $(#[$attribute:meta])*
        $visibility:vis struct $name:ident {
            $($(#[$doc:meta])* $need:ident $number:literal => $field_visibility:vis $field:ident: $type:ty),* $(,)?
        }
    ) => {
        $(#[$attribute])*
        #[derive(Debug, Clone, PartialEq, Eq, Default)]
        $visibility struct $name {
            $($(#[$doc])* $field_visibility $field: $type,)*
        }

        impl $crate::options::Options for $name {
            const NAME: &'static str = stringify!($name);

            fn has_required(&self) -> bool {
                false $(|| ($crate::options!(@is_required $need) && $crate::options::is_set(&self.$field)))*
            }

            #[allow(unused_variables, reason = "there may be no fields")]
            #[deny(unreachable_patterns, reason = "each field needs a number of its own")]
            fn decode_field(&mut self, number: u32, bytes: &[u8]) -> Result<bool, $crate::codec::DecodeError> {
                match number {
                    $($number => $crate::options::decode_into(&mut self.$field, bytes, stringify!($field)).map(|()| true),)*
                    _ => Ok(false),
                }
            }
        }

        impl ::serde::Serialize for $name {
            #[allow(unused_mut, reason = "there may be no fields")]
            fn serialize<S: ::serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let count = 0 $(+ usize::from($crate::options::is_set(&self.$field)))*;
                let mut list = serializer.serialize_seq(Some(count))?;
                $($crate::options::encode_field(&mut list, $number, $crate::options!(@is_required $need), &self.$field)?;)*
                ::serde::ser::SerializeSeq::end(list)
            }
        }

        impl<'de> ::serde::Deserialize<'de> for $name {
            fn deserialize<D: ::serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let encoded: $crate::options::EncodedOptions = ::serde::Deserialize::deserialize(deserializer)?;
                encoded.decode().map_err(::serde::de::Error::custom)
            }
        }
    };
}

/// A struct that [`options!`](crate::options!) has declared.
pub trait Options: Default + PartialEq {
    #[doc(hidden)]
    const NAME: &'static str;

    /// Whether a required field is set. Such options cannot be dropped.
    fn has_required(&self) -> bool;

    fn is_empty(&self) -> bool {
        !is_set(self)
    }

    /// Returns false if no field has this number.
    #[doc(hidden)]
    fn decode_field(&mut self, number: u32, bytes: &[u8]) -> Result<bool, codec::DecodeError>;
}

options! {
    /// Placeholder options for a message that has none yet. To add the first option, replace this type with a struct
    /// for that message.
    #[derive(Copy)]
    pub struct NoOptions {}
}

/// Options that are not decoded yet. Unlike a serde error, the error of [`EncodedOptions::decode`] distinguishes an
/// unknown required field from corruption.
#[derive(Default)]
pub struct EncodedOptions<'a>(Vec<(u32, &'a [u8])>);

#[derive(Debug, thiserror::Error)]
pub enum InvalidOption {
    #[error("it requires option {number} of {options}, which this build does not know")]
    Unknown { options: &'static str, number: u32 },
    #[error("option {number} of {options}: {error}: {}", error.reason())]
    Damaged { options: &'static str, number: u32, error: codec::DecodeError },
}

impl EncodedOptions<'_> {
    /// # Errors
    /// [`InvalidOption`] for the first field that is damaged, or required and unknown.
    pub fn decode<O: Options>(&self) -> Result<O, InvalidOption> {
        let mut options = O::default();
        self.0.iter().try_for_each(|(tag, bytes)| decode_tagged(&mut options, *tag, bytes))?;
        Ok(options)
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for EncodedOptions<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Collector)
    }
}

struct Collector;

impl<'de> Visitor<'de> for Collector {
    type Value = EncodedOptions<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of options")
    }

    fn visit_seq<S: SeqAccess<'de>>(self, mut list: S) -> Result<Self::Value, S::Error> {
        let mut entries = Vec::new();
        while let Some(entry) = list.next_element()? {
            if entries.len() == MAX_OPTIONS {
                return Err(de::Error::custom(format_args!("it has a list of more than {MAX_OPTIONS} options")));
            }
            entries.push(entry);
        }
        Ok(EncodedOptions(entries))
    }
}

fn decode_tagged<O: Options>(into: &mut O, tag: u32, bytes: &[u8]) -> Result<(), InvalidOption> {
    let (options, number, is_required) = (O::NAME, tag >> 1, tag & 1 == 1);
    let is_known =
        into.decode_field(number, bytes).map_err(|error| InvalidOption::Damaged { options, number, error })?;
    if is_required && !is_known { Err(InvalidOption::Unknown { options, number }) } else { Ok(()) }
}

#[doc(hidden)]
pub fn is_set<T: Default + PartialEq>(field: &T) -> bool {
    *field != T::default()
}

#[doc(hidden)]
pub fn encode_field<S, T>(list: &mut S, number: u32, is_required: bool, field: &T) -> Result<(), S::Error>
where
    S: SerializeSeq,
    T: Default + PartialEq + Serialize,
{
    if !is_set(field) {
        return Ok(());
    }
    list.serialize_element(&(number << 1 | u32::from(is_required), ByteSlice(&codec::encode_short(field))))
}

#[doc(hidden)]
pub fn decode_into<'a, T: Deserialize<'a>>(
    field: &mut T,
    bytes: &'a [u8],
    name: &'static str,
) -> Result<(), codec::DecodeError> {
    codec::decode(bytes, bytes.len(), name).map(|decoded| *field = decoded)
}

#[cfg(test)]
mod tests {
    use super::*;

    options! {
        struct Older {
            required 1 => limit: Option<u32>,
        }
    }

    options! {
        struct Newer {
            required 1 => limit: Option<u32>,
            optional 2 => label: String,
            required 3 => is_strict: bool,
        }
    }

    fn received<T: for<'a> Deserialize<'a>>(sent: &impl Serialize) -> Result<T, codec::DecodeError> {
        codec::decode(&codec::encode(sent), 1000, "options")
    }

    #[test]
    fn only_fields_that_are_set_take_room() {
        assert_eq!(codec::encode(&Newer::default()), [0]);
        let sent = Newer { limit: Some(7), label: "ab".to_owned(), is_strict: false };
        assert_eq!(codec::encode(&sent), [2, 3, 2, 1, 7, 4, 3, 2, b'a', b'b']);
        assert_eq!(received::<Newer>(&sent).unwrap(), sent);
    }

    #[test]
    fn an_unknown_optional_field_is_skipped_and_what_follows_is_decoded() {
        let sent = Newer { limit: Some(7), label: "ab".to_owned(), is_strict: false };
        assert_eq!(received::<(Older, u8)>(&(sent, 9_u8)).unwrap(), (Older { limit: Some(7) }, 9));
    }

    #[test]
    fn an_unknown_required_field_is_refused_with_its_number() {
        let error = received::<Older>(&Newer { is_strict: true, ..Newer::default() }).unwrap_err();
        assert_eq!(error.reason().to_string(), "it requires option 3 of Older, which this build does not know");
    }

    #[test]
    fn a_field_that_the_sender_does_not_know_has_its_default() {
        assert_eq!(received::<Newer>(&NoOptions {}).unwrap(), Newer::default());
    }

    #[test]
    fn only_required_fields_that_are_set_count_as_required() {
        let labelled = Newer { label: "ab".to_owned(), ..Newer::default() };
        assert!(!labelled.has_required() && !labelled.is_empty());
        assert!(Newer { is_strict: true, ..labelled }.has_required());
    }

    #[test]
    fn a_list_with_more_options_than_the_limit_is_refused() {
        let unknown = |count| vec![(100_u32, ByteSlice(&[])); count];
        assert_eq!(received::<Older>(&unknown(MAX_OPTIONS)).unwrap(), Older::default());
        let error = received::<Older>(&unknown(MAX_OPTIONS + 1)).unwrap_err();
        assert_eq!(error.reason().to_string(), "it has a list of more than 64 options");
    }

    #[test]
    fn a_list_that_is_longer_than_its_bytes_is_an_error() {
        assert!(codec::decode::<Newer>(&[250, 4, 200], 100, "options").is_err());
    }
}
