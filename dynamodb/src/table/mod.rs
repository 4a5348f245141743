//! The definition of a table, and the requests that read and change definitions.
//!
//! | file | job |
//! | --- | --- |
//! | `request.rs` | parses the control operations |
//! | `schema.rs` | parses and checks keys and indexes |
//! | `settings.rs` | capacity, billing and deletion protection |
//! | `safeguards.rs` | encryption and point-in-time recovery |
//! | `tags.rs` | parses and checks tags |
//! | `update.rs` | changes an existing table |
//! | `census.rs` | keeps the item counts |
//! | `describe.rs` | writes the responses |

mod census;
mod describe;
mod request;
mod safeguards;
mod schema;
mod settings;
mod tags;
mod update;

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use starling_core::index::{Attribute, Attributes, Definition, IndexId, ScalarKind, Source};
use starling_core::name::{BucketName, BucketType};
use starling_core::wall::WallTime;

use self::census::Census;
pub use self::describe::Report;
pub use self::request::{Context, ControlRequest, ListTables, TableChange};
pub(crate) use self::safeguards::Safeguards;
use self::settings::Capacity;
pub use self::update::TableUpdate;
use crate::{Error, ErrorKind, Result};

/// The limit for the names of tables, of indexes, and of the attributes in a definition.
const MAX_NAME_BYTES: usize = 255;

/// Random, so a table that is deleted and created again never sees the old table's items.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TableId(pub u64);

/// This type and its parts belong to the stored format of an [`Entry`](crate::catalog::Entry).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Table {
    pub name: BucketName,
    pub id: TableId,
    pub key: KeySchema,
    pub indexes: Vec<Index>,
    pub ttl: Option<Ttl>,
    pub created: WallTime,
    /// The region in the ARN.
    region: String,
    capacity: Capacity,
    is_infrequent_access: bool,
    pub(crate) is_protected: bool,
    tags: BTreeMap<String, String>,
    census: Census,
    /// Format 2 of the entry stores the safeguards after all other fields.
    #[serde(skip)]
    pub(crate) safeguards: Safeguards,
}

/// Only the keys of a global index can have several attributes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySchema {
    pub partition: Vec<Attribute>,
    pub sort: Vec<Attribute>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Index {
    pub name: String,
    pub id: IndexId,
    pub is_local: bool,
    pub key: KeySchema,
    pub projection: IndexProjection,
    /// The index was added to an existing table, and no DescribeTable has found it built yet.
    pub is_backfilling: bool,
    capacity: Capacity,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexProjection {
    All,
    KeysOnly,
    /// The keys and these attributes.
    Include(Vec<String>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ttl {
    pub attribute: String,
    index: IndexId,
}

/// The bucket of a table. The region and the account in an ARN are ignored, because a cluster has one set of tables.
pub fn bucket_of(name_or_arn: &str) -> Result<BucketName> {
    let name = name_in_arn(name_or_arn).unwrap_or(name_or_arn);
    check_name("TableName", name)?;
    Ok(name.parse::<BucketName>().map_err(Error::validation)?.with_type(BucketType::Tables))
}

/// For a request on items. Programs compare the whole message, so it does not name the table.
pub fn not_found() -> Error {
    Error::new(ErrorKind::ResourceNotFound, "Requested resource not found")
}

/// For a request on the table itself. Terraform's provider matches this message when it deletes a table.
pub(crate) fn definition_not_found(table: &BucketName, is_about_backups: bool) -> Error {
    if is_about_backups {
        return Error::new(ErrorKind::TableNotFound, format!("Table not found: {table}"));
    }
    Error::new(ErrorKind::ResourceNotFound, format!("Requested resource not found: Table: {table} not found"))
}

impl Index {
    pub(crate) fn projects(&self, table_key: &KeySchema, name: &str) -> bool {
        let is_included = match &self.projection {
            IndexProjection::All => true,
            IndexProjection::KeysOnly => false,
            IndexProjection::Include(names) => names.iter().any(|included| included == name),
        };
        is_included || table_key.includes(name) || self.key.includes(name)
    }
}

impl TableId {
    /// The start of the stored keys of the table's items.
    pub fn key_prefix(self) -> Bytes {
        starling_core::table_fence::key_prefix(self.0)
    }
}

impl Table {
    /// Whether point-in-time recovery is on, so that the table's owner relies on a continuous backup.
    pub fn asks_for_recovery(&self) -> bool {
        self.safeguards.recovery.is_some()
    }

    /// What the nodes build for one of the table's indexes.
    pub fn definition_of(&self, index: &Index) -> Definition {
        self.definition(index.id, index.key.partition.clone(), index.key.sort.clone())
    }

    /// The index that orders the items by their expiry time.
    pub fn ttl_definition(&self) -> Option<Definition> {
        let Ttl { attribute, index } = self.ttl.clone()?;
        Some(self.definition(index, Vec::new(), vec![Attribute { name: attribute, kind: ScalarKind::Number }]))
    }

    pub(crate) fn definitions(&self) -> Vec<Definition> {
        let mut all: Vec<_> = self.indexes.iter().map(|index| self.definition_of(index)).collect();
        all.extend(self.ttl_definition());
        all.sort();
        all
    }

    /// The id serves as the name, so a query never reaches a later index that has the same name in DynamoDB's API.
    fn definition(&self, id: IndexId, hashed: Vec<Attribute>, ordered: Vec<Attribute>) -> Definition {
        let name = format!("{:016x}", id.0).try_into().expect("hex digits are a valid name");
        let attributes = Attributes { key_prefix: self.id.key_prefix(), hashed, ordered };
        Definition { name, id, source: Source::Attributes(Box::new(attributes)) }
    }
}

impl KeySchema {
    pub fn attributes(&self) -> impl Iterator<Item = &Attribute> + Clone {
        self.partition.iter().chain(&self.sort)
    }
}

fn name_in_arn(arn: &str) -> Option<&str> {
    let mut parts = arn.strip_prefix("arn:")?.splitn(5, ':');
    parts.nth(1).filter(|service| *service == "dynamodb")?;
    parts.nth(2)?.strip_prefix("table/")
}

fn check_name(what: &str, name: &str) -> Result<()> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
    if (3..=MAX_NAME_BYTES).contains(&name.len()) && name.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(Error::validation(format!("{what} must have 3 to {MAX_NAME_BYTES} letters, digits, `_`, `-` or `.`")))
}

fn ensure(holds: bool, rule: impl std::fmt::Display) -> Result<()> {
    if holds { Ok(()) } else { Err(Error::validation(rule)) }
}
