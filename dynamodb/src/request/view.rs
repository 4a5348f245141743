//! What a query or a scan shows of an item: the index's projection, the filter, and the selected attributes.

use crate::expression::{Condition, Expressions, Projection};
use crate::json::Parameters;
use crate::table::{Index, IndexProjection, KeySchema, Table};
use crate::value::Item;
use crate::{Error, PageOperation, Result};

/// A table, or one of its indexes.
#[derive(Clone, Copy)]
pub(crate) struct Target<'t> {
    pub table: &'t Table,
    pub index: Option<&'t Index>,
}

pub(super) struct View {
    filter: Option<Condition>,
    projection: Option<Projection>,
    select: Option<Select>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Select {
    All,
    Projected,
    Specific,
    Count,
}

impl<'t> Target<'t> {
    pub fn new(table: &'t Table, index: Option<&str>) -> Result<Target<'t>> {
        let find = |name: &str| {
            table.indexes.iter().find(|index| index.name == name).ok_or_else(|| {
                Error::validation(format!(
                    "The table does not have the specified index: {}",
                    crate::json::shortened(name)
                ))
            })
        };
        Ok(Target { table, index: index.map(find).transpose()? })
    }

    pub fn key(self) -> &'t KeySchema {
        self.index.map_or(&self.table.key, |index| &index.key)
    }

    pub fn is_global_index(self) -> bool {
        self.index.is_some_and(|index| !index.is_local)
    }

    /// Whether the attribute belongs to `LastEvaluatedKey`. The table's key tells apart the items with one index key.
    pub fn is_in_cursor(self, name: &str) -> bool {
        self.table.key.includes(name) || self.key().includes(name)
    }

    /// The size of the projected attributes.
    pub fn size_of(self, item: &Item) -> usize {
        Item::size_of(item.iter().filter(|(name, _)| self.projects(name)))
    }

    pub fn projects(self, name: &str) -> bool {
        self.index.is_none_or(|index| index.projects(&self.table.key, name))
    }
}

impl View {
    pub fn parse(
        operation: PageOperation,
        expressions: &mut Expressions,
        parameters: &mut Parameters<'_>,
    ) -> Result<View> {
        let legacy_filter = match operation {
            PageOperation::Query => "QueryFilter",
            PageOperation::Scan => "ScanFilter",
        };
        let (filter, projection) =
            (expressions.filter(parameters, legacy_filter)?, expressions.projection(parameters)?);
        let choices = [
            ("ALL_ATTRIBUTES", Select::All),
            ("ALL_PROJECTED_ATTRIBUTES", Select::Projected),
            ("SPECIFIC_ATTRIBUTES", Select::Specific),
            ("COUNT", Select::Count),
        ];
        let select = parameters.choice("Select", &choices)?;
        if select.is_some_and(|select| (select == Select::Specific) != projection.is_some()) {
            return Err(Error::validation(
                "Select SPECIFIC_ATTRIBUTES needs a ProjectionExpression or AttributesToGet, and no other Select takes them",
            ));
        }
        Ok(View { filter, projection, select })
    }

    pub fn check(&self, operation: PageOperation, target: Target<'_>) -> Result<()> {
        let filtered =
            || self.filter.iter().filter(|_| operation == PageOperation::Query).flat_map(Condition::attributes);
        if let Some(name) = filtered().find(|name| target.key().includes(name)) {
            return Err(Error::validation(format!(
                "A filter cannot name the primary key attribute {name}: use a key condition"
            )));
        }
        if self.select == Some(Select::Projected) && target.index.is_none() {
            return Err(Error::validation("Select ALL_PROJECTED_ATTRIBUTES needs an IndexName"));
        }
        let Some(global) = target.index.filter(|index| !index.is_local) else { return Ok(()) };
        let mut named = self.projection.iter().flat_map(Projection::attributes).chain(filtered());
        let lacks_some = self.select == Some(Select::All) && !matches!(global.projection, IndexProjection::All);
        match named.find(|name| !target.projects(name)).or(lacks_some.then_some("ALL_ATTRIBUTES")) {
            Some(name) => Err(Error::validation(format!("The index {} does not project {name}", global.name))),
            None => Ok(()),
        }
    }

    pub fn only_counts(&self) -> bool {
        self.select == Some(Select::Count)
    }

    /// Whether each item of a table is shown as it is stored.
    pub fn is_transparent(&self) -> bool {
        self.filter.is_none() && self.projection.is_none()
    }

    /// None if the filter rejects the item. Only a local index can reach the attributes that it does not project.
    pub fn show(&self, mut item: Item, target: Target<'_>) -> Option<Item> {
        if target.is_global_index() {
            item.retain(|name| target.projects(name));
        }
        if self.filter.as_ref().is_some_and(|filter| !filter.holds(&item)) {
            return None;
        }
        match &self.projection {
            Some(projection) => item = projection.apply(&item),
            None => item.retain(|name| self.select == Some(Select::All) || target.projects(name)),
        }
        Some(item)
    }
}
