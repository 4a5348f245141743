//! Selects parts of an item.

use super::path::{Path, Step};
use super::symbols::Symbols;
use crate::Result;
use crate::value::{Item, Value};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Projection {
    symbols: Symbols,
    /// Sorted and disjoint.
    paths: Vec<Path>,
}

impl Projection {
    pub(super) fn new(symbols: Symbols, mut paths: Vec<Path>) -> Result<Projection> {
        paths.sort_unstable();
        paths.windows(2).try_for_each(|pair| pair[0].check_disjoint(&pair[1], &symbols))?;
        Ok(Projection { symbols, paths })
    }

    /// Leaves out paths that the item lacks. The selected elements of a list keep their order, without gaps.
    pub fn apply(&self, item: &Item) -> Item {
        select(&self.symbols, self.paths.iter(), item)
    }

    /// The top-level attribute of each path.
    pub fn attributes(&self) -> impl Iterator<Item = &str> {
        self.paths.iter().map(|path| self.symbols.name(path.attribute))
    }
}

/// The paths are sorted and disjoint.
pub(super) fn select<'a>(symbols: &Symbols, paths: impl Iterator<Item = &'a Path>, item: &Item) -> Item {
    select_in_map(symbols, &paths.collect::<Vec<_>>(), 0, item)
}

/// The first `depth` steps of all paths lead to the map.
fn select_in_map(symbols: &Symbols, paths: &[&Path], depth: usize, map: &Item) -> Item {
    let entries = paths.chunk_by(|left, right| left.step(depth) == right.step(depth)).filter_map(|group| {
        let Step::Name(name) = group[0].step(depth)? else { return None };
        let name = symbols.name(name);
        select_in(symbols, group, depth + 1, map.get(name)?).map(|value| (name.to_owned(), value))
    });
    entries.collect()
}

fn select_in_list(symbols: &Symbols, paths: &[&Path], depth: usize, list: &[Value]) -> Vec<Value> {
    let elements = paths.chunk_by(|left, right| left.step(depth) == right.step(depth)).filter_map(|group| {
        let Step::Index(index) = group[0].step(depth)? else { return None };
        select_in(symbols, group, depth + 1, list.get(index)?)
    });
    elements.collect()
}

fn select_in(symbols: &Symbols, paths: &[&Path], depth: usize, value: &Value) -> Option<Value> {
    match value {
        _ if paths[0].step(depth).is_none() => Some(value.clone()),
        Value::Map(map) => {
            Some(select_in_map(symbols, paths, depth, map)).filter(|map| !map.is_empty()).map(Value::Map)
        }
        Value::List(list) => {
            Some(select_in_list(symbols, paths, depth, list)).filter(|list| !list.is_empty()).map(Value::List)
        }
        _ => None,
    }
}
