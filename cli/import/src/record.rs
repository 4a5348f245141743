//! A record of an import, in any format.

use std::sync::Arc;

use bytes::Bytes;
use starling_core::metadata::Metadata;
use starling_core::name::{InvalidName, MAX_KEY_BYTES};
use starling_core::wall::WallTime;

use crate::key::Key;

pub struct Record {
    /// Counted from 1. Malformed records count too.
    pub number: u64,
    /// The name of its file, if the import has several files.
    pub file: Option<Arc<str>>,
    /// Its first line, counted from 1.
    pub line: u64,
    /// The offset of its end in the file, in bytes.
    pub end: u64,
    /// The key and the value, or why the record is malformed.
    pub content: Result<Content, String>,
}

impl Record {
    /// The size of the key, the value and the metadata.
    pub fn bytes(&self) -> usize {
        let bytes = |content: &Content| content.key.len() + content.value.len() + content.metadata.as_bytes().len();
        self.content.as_ref().map_or(0, bytes)
    }
}

pub struct Content {
    pub key: Bytes,
    pub value: Bytes,
    pub expiry: Expiry,
    /// Only the records of an export have metadata.
    pub metadata: Metadata,
    /// The text that decides the order of each field of the key. Empty for the records of an export or a table.
    pub key_fields: Vec<String>,
}

impl Content {
    pub(crate) fn plain(key: Bytes, value: Bytes) -> Content {
        Content { key, value, expiry: Expiry::BucketDefault, metadata: Metadata::default(), key_fields: Vec::new() }
    }

    pub(crate) fn of_fields(key: Key, value: Bytes) -> Content {
        Content { key_fields: key.fields, ..Content::plain(key.bytes, value) }
    }

    pub fn is_exported(&self) -> bool {
        self.expiry != Expiry::BucketDefault
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expiry {
    BucketDefault,
    Never,
    At(WallTime),
}

/// What the reader of a format returns: the line on which a record begins, the byte offset of its end, and its content.
pub type Found = (u64, u64, Result<Content, String>);

pub fn checked_key(key: impl Into<Bytes>) -> Result<Bytes, String> {
    let key = key.into();
    match key.len() {
        1..=MAX_KEY_BYTES => Ok(key),
        length => Err(InvalidName::KeyLength(length).to_string()),
    }
}
