//! The encoding of terms. It is part of the on-disk format and of cursors, so it never changes.
//!
//! ```text
//! entry     term | key
//! term      scalar ... | 00
//! null      10
//! false     20
//! true      21
//! negative  30 | the rest of the positive number, with all bits inverted
//! zero      31
//! positive  32 | exponent + 32768 (u16, big-endian) | digits (ASCII) | 00
//! text      40 | UTF-8, with 00 FF for each 00 | 00 01
//! ```
//!
//! No scalar is a prefix of another, so the bytes sort like the tuples.

use std::cmp::Ordering;

use bytes::Bytes;

use super::{Number, Scalar};

/// The most bytes of an encoded term.
pub const MAX_TERM_BYTES: usize = 4096;
/// The most bytes of a [cut](Term::cut) term. A zero in a text takes two bytes.
pub(super) const MAX_CUT_BYTES: usize = 2 * MAX_TERM_BYTES + 16;

const END: u8 = 0;
const NULL: u8 = 0x10;
const FALSE: u8 = 0x20;
const TRUE: u8 = 0x21;
const NEGATIVE: u8 = 0x30;
const ZERO: u8 = 0x31;
const POSITIVE: u8 = 0x32;
const TEXT: u8 = 0x40;
/// The tags of one JSON type differ only in these bits.
const WITHIN_TYPE: u8 = 0x0f;
const END_OF_TEXT: [u8; 2] = [0, 1];
const ESCAPED_ZERO: [u8; 2] = [0, 0xff];
const EXPONENT_BIAS: u16 = 0x8000;

/// An encoded tuple, with one scalar for each field of an index.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Term(Bytes);

impl Term {
    /// The empty tuple marks the values that an index leaves out, so that they can be counted and listed.
    pub const LEFT_OUT: Term = Term(Bytes::from_static(&[END]));
    /// Marks the left-out values that may have the fields, so that queries can check them. No index has nine fields.
    /// Earlier releases can decode this term, and treat its entries as stale.
    pub const UNINDEXED: Term = Term(Bytes::from_static(&[NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, END]));

    pub fn of(scalars: &[Scalar]) -> Term {
        Term::ending(scalars.iter().flat_map(encode).collect())
    }

    /// The term and the key of an entry. None if the bytes are not a valid entry.
    pub fn split_entry(entry: &Bytes) -> Option<(Term, Bytes)> {
        let mut rest = &entry[..];
        while *rest.first()? != END {
            decode(&mut rest)?;
        }
        let length = entry.len() - rest.len() + 1;
        Some((Term(entry.slice(..length)), entry.slice(length..)))
    }

    pub fn entry(&self, key: &[u8]) -> Bytes {
        [&self.0, key].concat().into()
    }

    pub fn scalars(&self) -> Vec<Scalar> {
        let mut rest = self.as_bytes();
        std::iter::from_fn(|| decode(&mut rest)).collect()
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Whether the term is too long for an index.
    pub fn is_long(&self) -> bool {
        self.0.len() > MAX_TERM_BYTES
    }

    /// The start of a long term, which stands for the term in candidates and cursors. It is still long, so it compares with
    /// all bounds and indexed terms as the whole term does.
    #[must_use]
    pub fn cut(self) -> Term {
        if !self.is_long() {
            return self;
        }
        Term::ending(self.scalars().iter().fold(Vec::new(), |start, scalar| append(&start, &encode(scalar))))
    }

    pub(super) fn ending(mut encoded_scalars: Vec<u8>) -> Term {
        encoded_scalars.push(END);
        Term(encoded_scalars.into())
    }
}

pub(super) fn encode(scalar: &Scalar) -> Vec<u8> {
    match scalar {
        Scalar::Null => vec![NULL],
        Scalar::Bool(false) => vec![FALSE],
        Scalar::Bool(true) => vec![TRUE],
        Scalar::Number(number) => encode_number(number),
        Scalar::Text(text) => [&text_prefix(text), END_OF_TEXT.as_slice()].concat(),
    }
}

/// Appends an encoded scalar to the start of a [cut](Term::cut) term.
pub(super) fn append(start: &[u8], scalar: &[u8]) -> Vec<u8> {
    let room = MAX_TERM_BYTES.saturating_sub(start.len());
    if room == 0 {
        return start.to_vec();
    }
    if scalar.len() <= room {
        return [start, scalar].concat();
    }
    let mut shorter = decode(&mut { scalar }).expect("the scalar was encoded here");
    match &mut shorter {
        Scalar::Text(text) => text.truncate(text.ceil_char_boundary(room)),
        Scalar::Number(number) => number.digits.truncate(room),
        Scalar::Null | Scalar::Bool(_) => {}
    }
    [start, &encode(&shorter)].concat()
}

/// The common start of all texts that begin with `prefix`.
pub(super) fn text_prefix(prefix: &str) -> Vec<u8> {
    let pieces: Vec<&[u8]> = prefix.as_bytes().split(|byte| *byte == 0).collect();
    [&[TEXT], pieces.join(ESCAPED_ZERO.as_slice()).as_slice()].concat()
}

/// The first and the last tag of the scalar's type, or of all types.
pub(super) fn tags_of(scalar: Option<&Scalar>) -> (u8, u8) {
    scalar.map(|scalar| encode(scalar)[0]).map_or((NULL, TEXT), |tag| (tag & !WITHIN_TYPE, tag | WITHIN_TYPE))
}

fn encode_number(Number { sign, exponent, digits }: &Number) -> Vec<u8> {
    let (tag, mask) = match sign {
        Ordering::Less => (NEGATIVE, u8::MAX),
        Ordering::Equal => return vec![ZERO],
        Ordering::Greater => (POSITIVE, 0),
    };
    let body = (exponent.cast_unsigned() ^ EXPONENT_BIAS).to_be_bytes().into_iter().chain(digits.bytes()).chain([END]);
    [tag].into_iter().chain(body.map(|byte| byte ^ mask)).collect()
}

/// Removes the first scalar from the bytes.
fn decode(bytes: &mut &[u8]) -> Option<Scalar> {
    Some(match *bytes.split_off_first()? {
        NULL => Scalar::Null,
        FALSE => Scalar::Bool(false),
        TRUE => Scalar::Bool(true),
        NEGATIVE => Scalar::Number(decode_number(bytes, Ordering::Less, u8::MAX)?),
        ZERO => Scalar::Number(Number::ZERO),
        POSITIVE => Scalar::Number(decode_number(bytes, Ordering::Greater, 0)?),
        TEXT => Scalar::Text(decode_text(bytes)?),
        _ => return None,
    })
}

fn decode_number(bytes: &mut &[u8], sign: Ordering, mask: u8) -> Option<Number> {
    let mut next = || bytes.split_off_first().map(|byte| byte ^ mask);
    let exponent = (u16::from_be_bytes([next()?, next()?]) ^ EXPONENT_BIAS).cast_signed();
    let mut digits = String::new();
    loop {
        match next()? {
            digit @ b'0'..=b'9' => digits.push(digit.into()),
            end => return (end == END).then_some(Number { sign, exponent, digits }),
        }
    }
}

fn decode_text(bytes: &mut &[u8]) -> Option<String> {
    let mut text = Vec::new();
    loop {
        let byte = *bytes.split_off_first()?;
        if byte == 0 && [byte, *bytes.split_off_first()?] == END_OF_TEXT {
            return String::from_utf8(text).ok();
        }
        text.push(byte);
    }
}
