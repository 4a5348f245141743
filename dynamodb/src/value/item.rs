//! Items, which are also the contents of maps.

use super::{Budget, Value};
use crate::{Error, Result};

const MAX_NAME_BYTES: usize = 65_535;

/// Attributes in the order of their names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Item(Vec<(String, Value)>);

impl Item {
    pub fn get(&self, name: &str) -> Option<&Value> {
        self.0.binary_search_by(|(of, _)| of.as_str().cmp(name)).ok().map(|at| &self.0[at].1)
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value))
    }

    pub fn retain(&mut self, mut keeps: impl FnMut(&str) -> bool) {
        self.0.retain(|(name, _)| keeps(name));
    }

    /// The bytes that DynamoDB counts for limits and capacity, including the names.
    pub fn size(&self) -> usize {
        Item::size_of(self.iter())
    }

    /// The size of an item with these attributes.
    pub(crate) fn size_of<'a>(attributes: impl IntoIterator<Item = (&'a str, &'a Value)>) -> usize {
        attributes.into_iter().map(|(name, value)| name.len() + value.size()).sum()
    }

    /// Refuses an item that is too large or too deep for [`Item::parse`].
    pub fn check_limits(&self) -> Result<()> {
        Budget::of_item().spend_on_attributes(self, 1)
    }
}

/// A repeated name keeps its last value.
impl FromIterator<(String, Value)> for Item {
    fn from_iter<I: IntoIterator<Item = (String, Value)>>(attributes: I) -> Item {
        let mut all = Vec::from_iter(attributes);
        if !all.is_sorted_by(|left, right| left.0 < right.0) {
            all.reverse();
            all.sort_by(|left, right| left.0.cmp(&right.0));
            all.dedup_by(|left, right| left.0 == right.0);
        }
        Item(all)
    }
}

pub(crate) fn check_name(name: &str) -> Result<()> {
    match name.len() {
        0 => Err(Error::validation("Empty attribute name: a name needs at least one character")),
        1..=MAX_NAME_BYTES => Ok(()),
        bytes => Err(Error::validation(format!("An attribute name has {bytes} bytes: the limit is {MAX_NAME_BYTES}"))),
    }
}
