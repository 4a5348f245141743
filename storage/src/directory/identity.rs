//! The file `STARLING`: the identity of a data directory, as TOML.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};
use starling_core::ids::{DirectoryId, NodeId};
use starling_core::name::NodeName;

use super::DirectoryError;

/// The format of the whole directory. Format 1 was never released.
pub(super) const FORMAT: u32 = 2;

/// The owner of a data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub name: NodeName,
    #[serde(with = "hex_text")]
    pub node: NodeId,
    #[serde(with = "hex_text")]
    pub directory: DirectoryId,
}

/// What a reset directory gets from its old store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Inheritance {
    #[default]
    Nothing,
    /// All objects that can be read.
    Objects,
    /// The node has handed off all its data, so the new store gets nothing and the old store is deleted.
    HandedOff,
}

impl Inheritance {
    fn is_nothing(&self) -> bool {
        *self == Inheritance::Nothing
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct IdentityFile {
    pub format: u32,
    #[serde(flatten)]
    pub identity: Identity,
    #[serde(default, skip_serializing_if = "Inheritance::is_nothing")]
    pub inherits: Inheritance,
    /// A new name that the cluster has given to the node. It becomes the node's name at the first start that uses it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renamed_to: Option<NodeName>,
}

impl IdentityFile {
    pub fn of(identity: &Identity, inherits: Inheritance) -> IdentityFile {
        IdentityFile { format: FORMAT, identity: identity.clone(), inherits, renamed_to: None }
    }

    pub fn read(path: &Path) -> Result<IdentityFile, DirectoryError> {
        let bad = |reason: String| DirectoryError::BadIdentity { path: path.to_owned(), reason };
        let directory = || path.parent().unwrap_or(path).to_owned();
        let text = fs::read(path).map_err(|source| DirectoryError::Io { path: directory(), source })?;
        let text = String::from_utf8(text).map_err(|error| bad(error.to_string()))?;
        let table: toml::Table = text.parse().map_err(|error: toml::de::Error| bad(error.message().to_owned()))?;
        let format = table.get("format").and_then(toml::Value::as_integer);
        let format = format.ok_or_else(|| bad("no format".to_owned()))?;
        match u32::try_from(format) {
            Ok(FORMAT) => toml::from_str(&text).map_err(|error| bad(error.message().to_owned())),
            Ok(found) if found > FORMAT => Err(DirectoryError::NewerFormat { path: directory(), found }),
            Ok(_) | Err(_) => Err(bad(format!("format {format}"))),
        }
    }

    /// The file is synced when this returns.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        let text = toml::to_string(self).map_err(io::Error::other)?;
        let mut file = File::create(path)?;
        writeln!(file, "# The identity of a Starling data directory. Do not edit, and do not start a copy of it.")?;
        file.write_all(text.as_bytes())?;
        file.sync_all()
    }
}

/// Ids as hexadecimal text.
mod hex_text {
    use std::fmt::Display;
    use std::str::FromStr;

    use serde::{Deserialize, Deserializer, Serializer, de};

    pub fn serialize<T: Display, S: Serializer>(id: &T, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(id)
    }

    pub fn deserialize<'de, T: FromStr<Err: Display>, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}
