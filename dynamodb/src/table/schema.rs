//! Parses and checks keys and indexes.

use std::collections::BTreeSet;

use starling_core::index::{Attribute, ScalarKind};

use super::request::{object, objects, required_choice, texts};
use super::settings::Capacity;
use super::{Context, Index, IndexProjection, KeySchema, MAX_NAME_BYTES, Table, check_name, ensure, tags};
use crate::json::{self, Parameters};
use crate::{Error, ErrorKind, Result};

pub(super) const MAX_GLOBAL_INDEXES: usize = 20;
pub(super) const MAX_LOCAL_INDEXES: usize = 5;
/// The most attributes in the partition key of a global index, and also in its sort key.
const MAX_KEY_WIDTH: usize = 4;
const MAX_DEFINED_ATTRIBUTES: usize = 2 + MAX_LOCAL_INDEXES + MAX_GLOBAL_INDEXES * 2 * MAX_KEY_WIDTH;
const MAX_INCLUDED_BY_INDEX: usize = 20;
const MAX_INCLUDED_BY_TABLE: usize = 100;

/// The parameter `AttributeDefinitions`.
pub(super) struct AttributeTypes(Vec<Attribute>);

impl AttributeTypes {
    pub fn read(given: &mut Parameters<'_>) -> Result<AttributeTypes> {
        let kinds = [ScalarKind::Text, ScalarKind::Number, ScalarKind::Binary].map(|kind| (kind.tag(), kind));
        let all = objects(given, "AttributeDefinitions", MAX_DEFINED_ATTRIBUTES, |one| {
            Ok(Attribute { name: attribute_name(one)?, kind: required_choice(one, "AttributeType", &kinds)? })
        })?;
        check_distinct("AttributeDefinitions has a duplicate", all.iter().map(|attribute| &attribute.name))?;
        Ok(AttributeTypes(all))
    }

    pub fn check_all_used(&self, table: &Table) -> Result<()> {
        let used = table.defined_attributes();
        let Some(unused) = self.0.iter().find(|attribute| !used.contains(attribute)) else { return Ok(()) };
        Err(Error::validation(format!("AttributeDefinitions has {}, which no KeySchema uses", unused.name)))
    }

    fn find(&self, name: &str) -> Result<Attribute> {
        let found = self.0.iter().find(|attribute| attribute.name == name).cloned();
        found.ok_or_else(|| Error::validation(format!("AttributeDefinitions lacks the key attribute {name}")))
    }
}

impl KeySchema {
    /// The table's key in a response of DescribeTable.
    pub fn of_description(response: &[u8]) -> Result<KeySchema> {
        let mut table = Parameters::of("Table", Parameters::of_body(response)?.required_raw("Table")?)?;
        let types = AttributeTypes::read(&mut table)?;
        KeySchema::read_elements(&mut table, &types, 1)
    }

    /// The partition key and the sort key can each have up to `width` attributes.
    pub(super) fn read_elements(given: &mut Parameters<'_>, types: &AttributeTypes, width: usize) -> Result<KeySchema> {
        let elements = objects(given, "KeySchema", 2 * width, |element| {
            let is_sort = required_choice(element, "KeyType", &[("HASH", false), ("RANGE", true)])?;
            Ok((types.find(&attribute_name(element)?)?, is_sort))
        })?;
        let mut key = KeySchema { partition: Vec::new(), sort: Vec::new() };
        for (attribute, is_sort) in elements {
            ensure(is_sort || key.sort.is_empty(), "KeySchema must list HASH before RANGE")?;
            let part = if is_sort { &mut key.sort } else { &mut key.partition };
            part.push(attribute);
        }
        ensure(!key.partition.is_empty(), "KeySchema needs a HASH attribute")?;
        let widest = key.partition.len().max(key.sort.len());
        ensure(widest <= width, format_args!("This KeySchema allows at most {width} of each KeyType"))?;
        check_distinct("KeySchema has a duplicate", key.attributes().map(|attribute| &attribute.name))?;
        Ok(key)
    }
}

impl Index {
    pub(super) fn read(
        given: &mut Parameters<'_>,
        types: &AttributeTypes,
        is_local: bool,
        context: &Context<'_>,
    ) -> Result<Index> {
        let name = index_name(given)?;
        Ok(Index {
            id: context.index_id(&name),
            name,
            is_local,
            key: KeySchema::read_elements(given, types, if is_local { 1 } else { MAX_KEY_WIDTH })?,
            projection: object(given, "Projection", projection)?.ok_or_else(|| json::missing("Projection"))?,
            is_backfilling: false,
            capacity: if is_local { Capacity::default() } else { Capacity::read(given)? },
        })
    }

    fn check_against(&self, table: &Table) -> Result<()> {
        if !self.is_local {
            return self.capacity.check(&self.name, table.capacity.billing());
        }
        ensure(!table.key.sort.is_empty(), "Only a table with a RANGE key can have a local index")?;
        let fits = self.key.partition == table.key.partition && !self.key.sort.is_empty();
        ensure(fits, format_args!("The local index {} needs the table's HASH key, and a RANGE key", self.name))
    }

    fn included_count(&self) -> usize {
        match &self.projection {
            IndexProjection::Include(names) => names.len(),
            IndexProjection::All | IndexProjection::KeysOnly => 0,
        }
    }
}

impl Table {
    /// Checks the rules that involve several parts of a new or changed definition.
    pub(super) fn check_definition(&self) -> Result<()> {
        check_distinct("An index of this name already exists", self.indexes.iter().map(|index| &index.name))?;
        let names = self.defined_attributes().into_iter().map(|attribute| &attribute.name);
        check_distinct("Another key has this attribute with a different type", names)?;
        self.indexes.iter().try_for_each(|index| index.check_against(self))?;
        if self.indexes.iter().filter(|index| !index.is_local).count() > MAX_GLOBAL_INDEXES {
            let message = format!("A table has at most {MAX_GLOBAL_INDEXES} global indexes");
            return Err(Error::new(ErrorKind::LimitExceeded, message));
        }
        ensure(
            self.indexes.iter().map(Index::included_count).sum::<usize>() <= MAX_INCLUDED_BY_TABLE,
            format_args!("The indexes of a table have at most {MAX_INCLUDED_BY_TABLE} NonKeyAttributes in total"),
        )?;
        tags::check_total(&self.tags)
    }

    /// The attributes in the keys of the table and its indexes.
    pub(super) fn defined_attributes(&self) -> BTreeSet<&Attribute> {
        self.key.attributes().chain(self.indexes.iter().flat_map(|index| index.key.attributes())).collect()
    }

    pub(super) fn position_of_global_index(&self, name: &str) -> Result<usize> {
        self.indexes.iter().position(|index| index.name == name && !index.is_local).ok_or_else(|| {
            let message = format!("Requested resource not found: there is no global index {}", json::shortened(name));
            Error::new(ErrorKind::ResourceNotFound, message)
        })
    }
}

pub(super) fn index_name(given: &mut Parameters<'_>) -> Result<String> {
    let name: String = given.required("IndexName")?;
    check_name("IndexName", &name).map(|()| name)
}

pub(super) fn attribute_name(given: &mut Parameters<'_>) -> Result<String> {
    let name: String = given.required("AttributeName")?;
    check_attribute_name(&name).map(|()| name)
}

fn projection(given: &mut Parameters<'_>) -> Result<IndexProjection> {
    let names = texts(given, "NonKeyAttributes", MAX_INCLUDED_BY_INDEX)?;
    names.iter().map(String::as_str).try_for_each(check_attribute_name)?;
    check_distinct("NonKeyAttributes has a duplicate", names.iter())?;
    match (given.required::<String>("ProjectionType")?.as_str(), names.is_empty()) {
        ("ALL", true) => Ok(IndexProjection::All),
        ("KEYS_ONLY", true) => Ok(IndexProjection::KeysOnly),
        ("INCLUDE", false) => Ok(IndexProjection::Include(names)),
        _ => {
            Err(Error::validation("ProjectionType must be INCLUDE with NonKeyAttributes, or ALL or KEYS_ONLY without"))
        }
    }
}

fn check_attribute_name(name: &str) -> Result<()> {
    let fits = (1..=MAX_NAME_BYTES).contains(&name.len());
    ensure(fits, format_args!("An attribute's name in a table's definition must have 1 to {MAX_NAME_BYTES} bytes"))
}

pub(super) fn check_distinct<'a>(problem: &str, mut names: impl Iterator<Item = &'a String>) -> Result<()> {
    let mut seen = BTreeSet::new();
    names.try_for_each(|name| ensure(seen.insert(name), format_args!("{problem}: {name}")))
}
