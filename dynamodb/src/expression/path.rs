//! Document paths, such as `order.lines[2].price`.

use serde::{Deserialize, Serialize};

use super::symbols::{NameId, Symbols};
use crate::json::shortened;
use crate::value::{Item, Value};
use crate::{Error, Result};

/// Sorting puts paths with a common prefix next to each other, and the elements of a list in their order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Path {
    pub attribute: NameId,
    pub steps: Vec<Step>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Step {
    Name(NameId),
    Index(usize),
}

impl Path {
    pub fn of(attribute: NameId) -> Path {
        Path { attribute, steps: Vec::new() }
    }

    /// The step at depth 0 is the attribute.
    pub fn step(&self, depth: usize) -> Option<Step> {
        depth.checked_sub(1).map_or(Some(Step::Name(self.attribute)), |at| self.steps.get(at).copied())
    }

    pub fn find<'a>(&self, symbols: &Symbols, item: &'a Item) -> Option<&'a Value> {
        self.steps.iter().try_fold(item.get(symbols.name(self.attribute))?, |value, step| match (value, step) {
            (Value::Map(map), Step::Name(name)) => map.get(symbols.name(*name)),
            (Value::List(list), Step::Index(index)) => list.get(*index),
            _ => None,
        })
    }

    /// Refuses two paths that cannot be in one update or projection. In a sorted list it is enough to check neighbours.
    pub fn check_disjoint(&self, other: &Path, symbols: &Symbols) -> Result<()> {
        if self.attribute != other.attribute {
            return Ok(());
        }
        let (problem, reason) = match self.steps.iter().zip(&other.steps).find(|(left, right)| left != right) {
            Some((Step::Name(_), Step::Name(_)) | (Step::Index(_), Step::Index(_))) => return Ok(()),
            Some(_) => ("conflict", "they treat one value as both a list and a map"),
            None => ("overlap", "one path includes the other"),
        };
        let name = shortened(symbols.name(self.attribute));
        Err(Error::validation(format!("Two document paths {problem} in the attribute {name}: {reason}")))
    }
}
