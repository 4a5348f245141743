//! Counts the primaries that hold each record of a step.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use starling_core::clock::Clock;
use starling_core::ids::NodeId;
use starling_core::object::Object;

/// For each key, the clock of each primary's copy.
#[derive(Default)]
pub(super) struct Copies(BTreeMap<Bytes, Vec<(NodeId, Clock)>>);

impl Copies {
    /// Adds the records or outlines of one primary.
    pub fn add(&mut self, primary: NodeId, records: &[(Bytes, Object)]) {
        for (key, object) in records {
            self.0.entry(key.clone()).or_default().push((primary, object.clock().clone()));
        }
    }

    /// How many primaries hold all writes of the object.
    pub fn count(&self, key: &Bytes, object: &Object) -> usize {
        let holders = self.0.get(key).into_iter().flatten().filter(|(_, clock)| clock.covers_all(object.clock()));
        holders.map(|(primary, _)| primary).collect::<BTreeSet<_>>().len()
    }
}
