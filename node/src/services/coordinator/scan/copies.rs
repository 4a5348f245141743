//! Finds the records of a step that too few replicas hold. The feed's scan repairs these records before it shows them.
//! Otherwise a consumer would keep a write that the cluster has lost with a single disk, because the feed has no event
//! for that loss.

use std::collections::BTreeMap;

use bytes::Bytes;
use starling_core::clock::Clock;
use starling_core::object::Object;

/// For each key, the clock of each replica's copy.
#[derive(Default)]
pub(super) struct Copies(BTreeMap<Bytes, Vec<Clock>>);

impl Copies {
    /// Adds the records or outlines of one replica.
    pub fn add(&mut self, records: &[(Bytes, Object)]) {
        for (key, object) in records {
            self.0.entry(key.clone()).or_default().push(object.clock().clone());
        }
    }

    /// How many replicas hold all writes of the object.
    pub fn count(&self, key: &Bytes, object: &Object) -> usize {
        self.0.get(key).into_iter().flatten().filter(|clock| clock.covers_all(object.clock())).count()
    }
}
