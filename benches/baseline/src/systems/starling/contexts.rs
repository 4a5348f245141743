//! The context of the last write of each key, with which a put replaces the value without a read.

use std::sync::{Mutex, MutexGuard, PoisonError};

use starling_client::Context;

/// All clients share the contexts, because a different client may write the key in the next run.
pub struct Contexts(Vec<Mutex<LastWrite>>);

#[derive(Default)]
pub enum LastWrite {
    #[default]
    None,
    Known(Context),
    /// The last write is still running, has failed, has left siblings, or was not made by these clients.
    Unknown,
}

impl Contexts {
    pub fn new(keys: u64) -> Contexts {
        Contexts((0..keys).map(|_| Mutex::default()).collect())
    }

    pub fn begin_write(&self, key: u64) -> LastWrite {
        std::mem::replace(&mut *self.of(key), LastWrite::Unknown)
    }

    pub fn end_write(&self, key: u64, context: Option<Context>) {
        *self.of(key) = context.map_or(LastWrite::Unknown, LastWrite::Known);
    }

    pub fn forget_all(&self) {
        (0..self.0.len() as u64).for_each(|key| *self.of(key) = LastWrite::Unknown);
    }

    fn of(&self, key: u64) -> MutexGuard<'_, LastWrite> {
        self.0[key as usize].lock().unwrap_or_else(PoisonError::into_inner)
    }
}
