//! Keys that are made of several parts: text, integers and times.
//!
//! Keys with the same first part sort as their tuples do, and no text can be mistaken for a separator. The clients for
//! Python and JavaScript make the same bytes. `docs/guide/keys.md` describes the format.
//!
//! ```
//! use starling_client::tuple::{key_prefix, make_key, split_key};
//!
//! let key = make_key(("ann", "open", 9))?;
//! assert!(key < make_key(("ann", "open", 10))?);
//! assert!(key.starts_with(&key_prefix(("ann", "open"))?));
//! let (customer, state, number): (String, String, u64) = split_key(&key)?;
//! # Ok::<(), starling_client::ClientError>(())
//! ```

mod part;

use starling_core::key_parts::{FIRST_SEPARATOR, LATER_SEPARATOR, Parts};
use starling_core::name::MAX_KEY_BYTES;

pub use self::part::{FromPart, ToPart};
use crate::error::{ClientError, Error};

/// Why a key cannot be made or split. Errors leave out the parts, because keys must stay out of logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidTuple {
    #[error("a key has 1 to {MAX_KEY_BYTES} bytes; these parts make {0}")]
    Length(usize),
    #[error("a time in a key must be in the years 1 to 9999")]
    Time,
    #[error("cannot split the key: check the number and types of its parts, and that make_key made it")]
    Mismatch,
}

impl From<InvalidTuple> for ClientError {
    fn from(invalid: InvalidTuple) -> ClientError {
        ClientError::Invalid(invalid.to_string())
    }
}

impl From<InvalidTuple> for Error {
    fn from(invalid: InvalidTuple) -> Error {
        ClientError::from(invalid).into()
    }
}

/// The key for a tuple of parts. Times are rounded down to microseconds.
///
/// # Errors
/// [`InvalidTuple::Length`] or [`InvalidTuple::Time`].
pub fn make_key(parts: impl ToParts) -> Result<String, InvalidTuple> {
    checked_length(Parts(parts.to_parts()?).key())
}

/// The prefix for listing the keys that begin with these parts and have at least one more part.
///
/// # Errors
/// As for [`make_key`].
pub fn key_prefix(parts: impl ToParts) -> Result<String, InvalidTuple> {
    checked_length(Parts(parts.to_parts()?).key_prefix())
}

/// A key without its first part, for the bounds of a [range](crate::range). Pass only the later parts.
///
/// # Errors
/// As for [`make_key`].
pub fn sort_key(parts: impl ToParts) -> Result<String, InvalidTuple> {
    checked_length(Parts(parts.to_parts()?).sort_key())
}

/// The prefix of a range over the keys whose later parts begin with these parts, and that have at least one more part.
///
/// # Errors
/// As for [`make_key`].
pub fn sort_key_prefix(parts: impl ToParts) -> Result<String, InvalidTuple> {
    checked_length(Parts(parts.to_parts()?).sort_key_prefix())
}

/// The parts of a key. A key does not record the types of its parts, so the caller names them.
///
/// # Errors
/// [`InvalidTuple::Mismatch`] unless [`make_key`] makes this key from parts of these types.
pub fn split_key<T: FromParts>(key: impl AsRef<[u8]>) -> Result<T, InvalidTuple> {
    let key = std::str::from_utf8(key.as_ref()).map_err(|_| InvalidTuple::Mismatch)?;
    let parts = T::from_parts(key.replacen(FIRST_SEPARATOR, &LATER_SEPARATOR.to_string(), 1).split(LATER_SEPARATOR));
    // Accept only the canonical encoding, so that the returned parts make the same key again.
    parts.filter(|parts| make_key(parts).is_ok_and(|made| made == key)).ok_or(InvalidTuple::Mismatch)
}

/// A tuple of one to eight [parts](ToPart), or any number of parts as `parts.as_slice()`.
pub trait ToParts {
    #[doc(hidden)]
    fn to_parts(&self) -> Result<Vec<String>, InvalidTuple>;
}

/// A tuple of one to eight [owned parts](FromPart).
pub trait FromParts: ToParts + Sized {
    #[doc(hidden)]
    fn from_parts<'a>(parts: impl Iterator<Item = &'a str>) -> Option<Self>;
}

impl<T: ToParts + ?Sized> ToParts for &T {
    fn to_parts(&self) -> Result<Vec<String>, InvalidTuple> {
        T::to_parts(self)
    }
}

impl<T: ToPart> ToParts for [T] {
    fn to_parts(&self) -> Result<Vec<String>, InvalidTuple> {
        self.iter().map(T::to_part).collect()
    }
}

macro_rules! tuple {
    ($($part:ident $index:tt),+) => {
        impl<$($part: ToPart),+> ToParts for ($($part,)+) {
            fn to_parts(&self) -> Result<Vec<String>, InvalidTuple> {
                Ok(vec![$(self.$index.to_part()?),+])
            }
        }

        impl<$($part: FromPart),+> FromParts for ($($part,)+) {
            fn from_parts<'a>(mut parts: impl Iterator<Item = &'a str>) -> Option<Self> {
                Some(($($part::from_part(parts.next()?)?,)+))
            }
        }
    };
}

tuple!(A 0);
tuple!(A 0, B 1);
tuple!(A 0, B 1, C 2);
tuple!(A 0, B 1, C 2, D 3);
tuple!(A 0, B 1, C 2, D 3, E 4);
tuple!(A 0, B 1, C 2, D 3, E 4, F 5);
tuple!(A 0, B 1, C 2, D 3, E 4, F 5, G 6);
tuple!(A 0, B 1, C 2, D 3, E 4, F 5, G 6, H 7);

fn checked_length(key: String) -> Result<String, InvalidTuple> {
    if (1..=MAX_KEY_BYTES).contains(&key.len()) { Ok(key) } else { Err(InvalidTuple::Length(key.len())) }
}

#[cfg(test)]
mod tests;
