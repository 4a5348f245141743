//! The strict key of an item. It is an on-disk format, so it never changes.
//!
//! ```text
//! stored key  %% | table id (16 hex digits) | item key
//! item key    partition | / | sort
//! partition   the text, bytes or decimal number, with %25 for % and %2F for /
//!             if that exceeds 1,000 bytes: %# | its SHA-256 (64 hex digits)
//! sort        the text or bytes, or the number's sort key; empty in a table without a sort key
//! ```
//!
//! The hash lets DynamoDB's longest keys fit into a strict key. The item itself always has the whole attributes.

use bytes::Bytes;
use sha2::{Digest as _, Sha256};
use starling_core::index::{Attribute, ScalarKind};
use starling_core::name::ObjectKey;

use crate::table::{KeySchema, Table};
use crate::value::{Item, Number, Value};
use crate::{Error, Result};

pub const MAX_PARTITION_KEY_BYTES: usize = 2048;
pub const MAX_SORT_KEY_BYTES: usize = 1024;
const MAX_UNHASHED_BYTES: usize = 1000;
const TABLE_ID_BYTES: usize = 18;

/// Applications match on this text, so it must not change.
pub(crate) const SCHEMA_MISMATCH: &str = "The provided key element does not match the schema";

/// The item key in a stored key. None if the key is not a stored key.
pub fn without_table_id(stored_key: &Bytes) -> Option<Bytes> {
    (stored_key.starts_with(b"%%") && stored_key.len() >= TABLE_ID_BYTES).then(|| stored_key.slice(TABLE_ID_BYTES..))
}

impl Table {
    /// # Errors
    /// The key is too long.
    pub fn stored_key(&self, item_key: &[u8]) -> Result<ObjectKey> {
        ObjectKey::new(self.name.clone(), [&self.id.key_prefix(), item_key].concat()).map_err(Error::validation)
    }

    /// # Errors
    /// The item is too large, or does not fit the key of the table or of an index.
    pub fn check_item(&self, item: &Item) -> Result<()> {
        item.check_limits()?;
        self.key.check_complete(item)?;
        self.indexes.iter().try_for_each(|index| index.key.check_present(item))
    }

    /// The stored key for the parameter `Key`.
    pub(crate) fn locate(&self, key: &Item) -> Result<ObjectKey> {
        if !self.key.matches(key) {
            return Err(Error::validation(SCHEMA_MISMATCH));
        }
        self.stored_key(&self.key.item_key(key)?)
    }
}

impl KeySchema {
    /// # Errors
    /// An attribute of the key is missing, empty, too long or of another type.
    pub fn item_key(&self, item: &Item) -> Result<Bytes> {
        self.check_complete(item)?;
        let first = |attributes: &[Attribute]| item.get(&attributes.first()?.name);
        let mut key = first(&self.partition).map(partition_bytes).unwrap_or_default();
        key.push(b'/');
        key.extend(first(&self.sort).map(sort_bytes).unwrap_or_default());
        Ok(key.into())
    }

    /// The inverse of [`KeySchema::item_key`]. None if the partition key is hashed.
    pub fn attributes_of(&self, item_key: &[u8]) -> Option<Item> {
        let (partition, sort) = item_key.split_at(item_key.iter().position(|byte| *byte == b'/')?);
        let parse = |text: &[u8]| str::from_utf8(text).ok()?.parse().ok();
        let partition = decode(self.partition.first()?, unescape(partition)?, parse);
        let sort = self.sort.first().map(|attribute| decode(attribute, sort[1..].to_vec(), Number::from_sort_key));
        [partition].into_iter().chain(sort).collect()
    }

    /// Whether the parameter `Key` has exactly the key's attributes, with their types.
    pub(crate) fn matches(&self, key: &Item) -> bool {
        key.len() == self.attributes().count() && self.has_types_in(key)
    }

    pub(crate) fn includes(&self, name: &str) -> bool {
        self.attributes().any(|attribute| attribute.name == name)
    }

    pub(crate) fn has_types_in(&self, item: &Item) -> bool {
        self.attributes().all(|attribute| item.get(&attribute.name).and_then(Value::kind) == Some(attribute.kind))
    }

    /// Checks only the attributes that the item has, because an index leaves out the items that lack one.
    pub(crate) fn check_present(&self, item: &Item) -> Result<()> {
        check_part(&self.partition, item, MAX_PARTITION_KEY_BYTES)?;
        check_part(&self.sort, item, MAX_SORT_KEY_BYTES)
    }

    fn check_complete(&self, item: &Item) -> Result<()> {
        match self.attributes().find(|attribute| item.get(&attribute.name).is_none()) {
            Some(missing) => Err(Error::validation(format!("Missing the key {} in the item", missing.name))),
            None => self.check_present(item),
        }
    }
}

pub(crate) fn partition_bytes(value: &Value) -> Vec<u8> {
    escape(if let Value::Number(number) = value { number.to_string().into_bytes() } else { sort_bytes(value) })
}

pub(crate) fn escape(plain: Vec<u8>) -> Vec<u8> {
    let mut escaped = Vec::with_capacity(plain.len());
    for byte in plain {
        match byte {
            b'%' => escaped.extend(b"%25"),
            b'/' => escaped.extend(b"%2F"),
            _ => escaped.push(byte),
        }
    }
    if escaped.len() <= MAX_UNHASHED_BYTES {
        return escaped;
    }
    Sha256::digest(escaped).iter().fold("%#".to_owned(), |text, byte| text + &format!("{byte:02x}")).into_bytes()
}

/// Empty for a type that no key can have.
pub(crate) fn sort_bytes(value: &Value) -> Vec<u8> {
    match value {
        Value::Text(text) => text.as_bytes().to_vec(),
        Value::Number(number) => number.sort_key(),
        Value::Binary(bytes) => bytes.clone(),
        _ => Vec::new(),
    }
}

/// `room` is the size that the value may have.
pub(crate) fn check_value(Attribute { name, kind }: &Attribute, value: &Value, room: usize) -> Result<()> {
    let fault = match value.size() {
        _ if value.kind() != Some(*kind) => format!("Type mismatch: expected {}, found {}", kind.tag(), value.tag()),
        0 if *kind == ScalarKind::Text => "A key cannot have an empty string value".to_owned(),
        0 => "A key cannot have an empty binary value".to_owned(),
        size if size > room => format!(
            "The size of a partition key is at most {MAX_PARTITION_KEY_BYTES} bytes, and that of a sort key at most \
             {MAX_SORT_KEY_BYTES} bytes"
        ),
        _ => return Ok(()),
    };
    Err(Error::validation(format!("{fault}. Key: {name}")))
}

fn check_part(attributes: &[Attribute], item: &Item, mut room: usize) -> Result<()> {
    for (attribute, value) in attributes.iter().filter_map(|attribute| Some((attribute, item.get(&attribute.name)?))) {
        check_value(attribute, value, room)?;
        room -= value.size();
    }
    Ok(())
}

pub(crate) fn unescape(escaped: &[u8]) -> Option<Vec<u8>> {
    let mut pieces = escaped.split(|byte| *byte == b'%');
    let mut plain = pieces.next()?.to_vec();
    for piece in pieces {
        let (code, rest) = piece.split_at_checked(2)?;
        plain.push(u8::from_str_radix(str::from_utf8(code).ok()?, 16).ok()?);
        plain.extend(rest);
    }
    Some(plain)
}

fn decode(attribute: &Attribute, bytes: Vec<u8>, number: fn(&[u8]) -> Option<Number>) -> Option<(String, Value)> {
    let value = match attribute.kind {
        ScalarKind::Text => Value::Text(String::from_utf8(bytes).ok()?),
        ScalarKind::Number => Value::Number(number(&bytes)?),
        ScalarKind::Binary => Value::Binary(bytes),
    };
    Some((attribute.name.clone(), value))
}
