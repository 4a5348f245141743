//! The bytes of a sealed datagram. Numbers are big-endian.
//!
//! ```text
//! header, authenticated:  magic 4 | generation 4 | session 16 | counter 8
//! body, encrypted:        time 8 | sender 1+n | addressee 1+n | kind 1 | fields of the kind | payload
//! tag:                    16
//! ```
//!
//! An empty addressee means any node. A datagram that carries a message both plain and sealed is
//! `plain | sealed | length of sealed 2`.

use starling_core::keyring::Generation;
use starling_core::name::MAX_LABEL_BYTES;
use starling_core::wall::WallTime;

/// The largest payload of UDP over IPv4, and the largest message of chitchat.
pub const MAX_DATAGRAM_BYTES: usize = 65_507;
/// The largest payload that fits into one datagram, whatever the names and the kind.
pub(super) const MAX_PAYLOAD_BYTES: usize = MAX_DATAGRAM_BYTES - HEADER_BYTES - MAX_FIELDS_BYTES - TAG_BYTES;
pub(super) const HEADER_BYTES: usize = 4 + 4 + 16 + 8;
const MAX_FIELDS_BYTES: usize = 8 + 2 * (1 + MAX_LABEL_BYTES) + 1 + 16 + 8;
const TAG_BYTES: usize = 16;
/// The last byte is the version of the format. Chitchat's messages begin with other bytes.
const MAGIC: [u8; 4] = *b"STG\x01";

/// Identifies one run of a sender. It must be random: two sealers with the same id and key would repeat nonces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionId(pub [u8; 16]);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Header {
    pub generation: Generation,
    pub session: SessionId,
    pub counter: u64,
}

impl Header {
    pub fn encode(&self) -> Vec<u8> {
        [&MAGIC[..], &self.generation.0.to_be_bytes(), &self.session.0, &self.counter.to_be_bytes()].concat()
    }

    pub fn decode(mut datagram: &[u8]) -> Option<Header> {
        let bytes = &mut datagram;
        (take(bytes)? == MAGIC).then_some(())?;
        let generation = Generation(u32::from_be_bytes(take(bytes)?));
        Some(Header { generation, session: SessionId(take(bytes)?), counter: u64::from_be_bytes(take(bytes)?) })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Body<'a> {
    /// When the datagram was sealed, by the sender's clock.
    pub time: WallTime,
    pub sender: &'a str,
    pub addressee: Option<&'a str>,
    pub kind: Kind,
    pub payload: &'a [u8],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Message,
    /// The first half of a large message. The second half is sent with the next counter.
    FirstPart,
    SecondPart,
    /// Asks `session` for a proof, because its datagram with the counter `refused` was refused.
    Challenge {
        session: SessionId,
        refused: u64,
    },
    /// Answers the challenge that `session` sent with the counter `challenge`. The payload repeats the refused message,
    /// or is empty.
    Proof {
        session: SessionId,
        challenge: u64,
    },
}

impl<'a> Body<'a> {
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(MAX_FIELDS_BYTES + self.payload.len() + TAG_BYTES);
        bytes.extend(self.time.0.to_be_bytes());
        for name in [self.sender, self.addressee.unwrap_or_default()] {
            bytes.push(u8::try_from(name.len()).expect("names are short"));
            bytes.extend(name.as_bytes());
        }
        let (code, fields) = match self.kind {
            Kind::Message => (0, None),
            Kind::FirstPart => (1, None),
            Kind::SecondPart => (2, None),
            Kind::Challenge { session, refused } => (3, Some((session, refused))),
            Kind::Proof { session, challenge } => (4, Some((session, challenge))),
        };
        bytes.push(code);
        if let Some((session, counter)) = fields {
            bytes.extend(session.0);
            bytes.extend(counter.to_be_bytes());
        }
        bytes.extend(self.payload);
        bytes
    }

    pub fn decode(mut body: &'a [u8]) -> Option<Body<'a>> {
        let bytes = &mut body;
        let time = WallTime(u64::from_be_bytes(take(bytes)?));
        let sender = take_name(bytes)?;
        let addressee = Some(take_name(bytes)?).filter(|name| !name.is_empty());
        let kind = match take(bytes)? {
            [0] => Kind::Message,
            [1] => Kind::FirstPart,
            [2] => Kind::SecondPart,
            [3] => Kind::Challenge { session: SessionId(take(bytes)?), refused: u64::from_be_bytes(take(bytes)?) },
            [4] => Kind::Proof { session: SessionId(take(bytes)?), challenge: u64::from_be_bytes(take(bytes)?) },
            _ => return None,
        };
        Some(Body { time, sender, addressee, kind, payload: body })
    }
}

/// What a datagram contains.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Forms<'a> {
    Plain(&'a [u8]),
    Sealed(&'a [u8]),
    Both { plain: &'a [u8], sealed: &'a [u8] },
}

impl<'a> Forms<'a> {
    pub fn of(datagram: &'a [u8]) -> Forms<'a> {
        if datagram.starts_with(&MAGIC) {
            return Forms::Sealed(datagram);
        }
        let both = datagram.split_last_chunk().and_then(|(rest, length)| {
            let (plain, sealed) = rest.split_at(rest.len().checked_sub(u16::from_be_bytes(*length).into())?);
            sealed.starts_with(&MAGIC).then_some(Forms::Both { plain, sealed })
        });
        both.unwrap_or(Forms::Plain(datagram))
    }
}

/// Joins the plain and the sealed form of a message into one datagram. Returns `None` if they do not fit.
pub(super) fn join_forms(plain: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
    let length = u16::try_from(sealed.len()).ok()?.to_be_bytes();
    (plain.len() + sealed.len() + length.len() <= MAX_DATAGRAM_BYTES).then(|| [plain, sealed, &length].concat())
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (taken, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*taken)
}

fn take_name<'a>(bytes: &mut &'a [u8]) -> Option<&'a str> {
    let [length] = take(bytes)?;
    let (name, rest) = bytes.split_at_checked(length.into())?;
    *bytes = rest;
    str::from_utf8(name).ok().filter(|name| name.len() <= MAX_LABEL_BYTES)
}
