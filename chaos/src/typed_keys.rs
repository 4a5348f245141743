//! The keys of the workloads `counters`, `sets` and `maps`. The checker can tell apart only [`TypedChange::PER_KEY`] changes of
//! one key, so each *slot* of the workload moves on to a new key after that many changes.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use starling_client::Context;
use starling_core::datatype::DataType;
use starling_core::name::{BucketName, ObjectKey};
use starling_recorder::TypedChange;

pub struct TypedKeys {
    bucket: BucketName,
    data_type: DataType,
    slots: Mutex<BTreeMap<u32, Slot>>,
}

#[derive(Default)]
struct Slot {
    /// How many keys the slot has used up.
    generation: u32,
    /// How many changes its present key has had.
    changes: u8,
    last_read: Option<(ObjectKey, Context)>,
}

impl TypedKeys {
    /// None for a bucket of plain values.
    pub fn of(bucket: &BucketName) -> Option<TypedKeys> {
        let data_type = bucket.properties().data_type()?;
        Some(TypedKeys { bucket: bucket.clone(), data_type, slots: Mutex::default() })
    }

    /// The present key of a slot, and its next change.
    pub fn next_change(&self, number: u32) -> (ObjectKey, TypedChange) {
        let mut slots = self.slots();
        let slot = slots.entry(number).or_default();
        if slot.changes == TypedChange::PER_KEY {
            (slot.generation, slot.changes) = (slot.generation + 1, 0);
        }
        let change = TypedChange::draw(self.data_type, slot.changes, &mut rand::rng());
        slot.changes += 1;
        let key = format!("{}-{number}.{}", self.bucket.bucket_type(), slot.generation);
        (ObjectKey::new(self.bucket.clone(), key).expect("the key is short"), change)
    }

    /// Remembers the context of a read. Returns the context of the slot's previous read, if that read had the same key.
    pub fn swap_context(&self, number: u32, key: &ObjectKey, context: Option<Context>) -> Option<Context> {
        let read = context.map(|context| (key.clone(), context));
        let earlier = std::mem::replace(&mut self.slots().entry(number).or_default().last_read, read);
        earlier.filter(|(of, _)| of == key).map(|(_, context)| context)
    }

    fn slots(&self) -> MutexGuard<'_, BTreeMap<u32, Slot>> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
