//! The changes of an existing table.

use std::collections::BTreeMap;

use super::request::{object, objects};
use super::safeguards::Recovery;
use super::schema::{AttributeTypes, MAX_GLOBAL_INDEXES, attribute_name, check_distinct, index_name};
use super::settings::{Capacity, Settings};
use super::{Context, Index, Table, Ttl, ensure, tags};
use crate::json::{self, Parameters};
use crate::{Error, ErrorKind, Result};

/// A request of UpdateTable, UpdateTimeToLive, UpdateContinuousBackups, TagResource or UntagResource.
#[derive(Debug)]
pub struct TableUpdate(pub(super) Update);

#[derive(Debug)]
pub(super) enum Update {
    Table(Settings, Vec<IndexUpdate>),
    Ttl { ttl: Ttl, is_enabled: bool },
    Recovery(Option<Recovery>),
    Tag(BTreeMap<String, String>),
    Untag(Vec<String>),
}

#[derive(Debug)]
pub(super) enum IndexUpdate {
    Create(Index),
    SetCapacity(String, Capacity),
    Delete(String),
}

impl TableUpdate {
    pub(super) fn of_table(given: &mut Parameters<'_>, context: &Context<'_>) -> Result<TableUpdate> {
        let disables_feature = given.has("StreamSpecification");
        let (settings, types) = (Settings::read(given, context)?, AttributeTypes::read(given)?);
        let indexes = objects(given, "GlobalSecondaryIndexUpdates", MAX_GLOBAL_INDEXES, |update| {
            IndexUpdate::read(update, &types, context)
        })?;
        let has_change = disables_feature || settings != Settings::default() || !indexes.is_empty();
        ensure(has_change, "UpdateTable needs at least one change that Starling supports")?;
        check_distinct("GlobalSecondaryIndexUpdates has a duplicate", indexes.iter().map(IndexUpdate::name))?;
        if indexes.iter().filter(|update| update.creates_or_deletes()).count() > 1 {
            return Err(Error::new(ErrorKind::LimitExceeded, "One UpdateTable can create or delete only one index"));
        }
        Ok(TableUpdate(Update::Table(settings, indexes)))
    }

    pub(super) fn of_ttl(given: &mut Parameters<'_>, context: &Context<'_>) -> Result<TableUpdate> {
        let update = object(given, "TimeToLiveSpecification", |specification| {
            let ttl = Ttl { attribute: attribute_name(specification)?, index: context.index_id("") };
            Ok(Update::Ttl { ttl, is_enabled: specification.required("Enabled")? })
        })?;
        update.map(TableUpdate).ok_or_else(|| json::missing("TimeToLiveSpecification"))
    }

    pub(super) fn of_recovery(given: &mut Parameters<'_>, context: &Context<'_>) -> Result<TableUpdate> {
        Recovery::read(given, context).map(Update::Recovery).map(TableUpdate)
    }

    pub(crate) fn is_about_backups(&self) -> bool {
        matches!(self.0, Update::Recovery(_))
    }

    pub(super) fn of_new_tags(given: &mut Parameters<'_>) -> Result<TableUpdate> {
        let tags = tags::read(given)?;
        ensure(!tags.is_empty(), "Tags needs at least one tag")?;
        Ok(TableUpdate(Update::Tag(tags)))
    }

    pub(super) fn of_removed_tags(given: &mut Parameters<'_>) -> Result<TableUpdate> {
        let keys = tags::read_keys(given)?;
        ensure(!keys.is_empty(), "TagKeys needs at least one key")?;
        Ok(TableUpdate(Update::Untag(keys)))
    }

    pub(super) fn changes_indexes(&self) -> bool {
        match &self.0 {
            Update::Table(_, indexes) => indexes.iter().any(IndexUpdate::creates_or_deletes),
            Update::Ttl { .. } => true,
            Update::Recovery(_) | Update::Tag(_) | Update::Untag(_) => false,
        }
    }

    pub(crate) fn apply(&self, mut table: Table) -> Result<Table> {
        match &self.0 {
            Update::Table(settings, indexes) => {
                settings.apply(&mut table)?;
                indexes.iter().try_for_each(|update| update.apply(&mut table))?;
            }
            Update::Ttl { ttl, is_enabled: true } => {
                ensure(table.ttl.replace(ttl.clone()).is_none(), "TimeToLive is already enabled")?;
            }
            Update::Ttl { ttl, is_enabled: false } => {
                let old = table.ttl.take().ok_or_else(|| Error::validation("TimeToLive is already disabled"))?;
                ensure(
                    old.attribute == ttl.attribute,
                    format_args!("TimeToLive uses the attribute {}", old.attribute),
                )?;
            }
            Update::Recovery(recovery) => table.safeguards.recovery = *recovery,
            Update::Tag(tags) => table.tags.extend(tags.clone()),
            Update::Untag(keys) => table.tags.retain(|key, _| !keys.contains(key)),
        }
        table.check_definition().map(|()| table)
    }
}

impl IndexUpdate {
    fn read(given: &mut Parameters<'_>, types: &AttributeTypes, context: &Context<'_>) -> Result<IndexUpdate> {
        let create = object(given, "Create", |index| Index::read(index, types, false, context))?;
        let update = object(given, "Update", |index| Ok((index_name(index)?, Capacity::read(index)?)))?;
        match (create, update, object(given, "Delete", index_name)?) {
            (Some(index), None, None) => Ok(IndexUpdate::Create(Index { is_backfilling: true, ..index })),
            (None, Some((name, capacity)), None) => {
                ensure(capacity != Capacity::default(), "The Update of an index needs a throughput")?;
                Ok(IndexUpdate::SetCapacity(name, capacity))
            }
            (None, None, Some(name)) => Ok(IndexUpdate::Delete(name)),
            _ => Err(Error::validation("Each update of an index needs exactly one of Create, Update and Delete")),
        }
    }

    fn name(&self) -> &String {
        match self {
            IndexUpdate::Create(Index { name, .. }) | IndexUpdate::SetCapacity(name, _) | IndexUpdate::Delete(name) => {
                name
            }
        }
    }

    fn creates_or_deletes(&self) -> bool {
        !matches!(self, IndexUpdate::SetCapacity(..))
    }

    fn apply(&self, table: &mut Table) -> Result<()> {
        let position = table.position_of_global_index(self.name());
        match self {
            IndexUpdate::Create(index) => table.indexes.push(index.clone()),
            IndexUpdate::SetCapacity(_, capacity) => table.indexes[position?].capacity.update(capacity),
            IndexUpdate::Delete(_) => drop(table.indexes.remove(position?)),
        }
        Ok(())
    }
}
