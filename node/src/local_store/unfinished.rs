//! This node's records that have an intent or an open commit of a [transaction](starling_core::transaction), or the
//! mark of a [cut](starling_core::cut).

use starling_core::cut::CutId;
use starling_core::name::ObjectKey;
use starling_core::strict::{Ballot, Register};
use starling_core::transaction::Obstacle;
use starling_storage::{Store, StoreError};

use super::LocalStore;

pub const PAGE: usize = 256;

/// This node's copy of a key with unfinished work.
pub struct Unfinished {
    pub key: ObjectKey,
    pub ballot: Ballot,
    pub obstacles: Vec<Obstacle>,
    /// The cut of the key's mark.
    pub cut: Option<CutId>,
    /// The record is damaged, so its obstacles are unknown.
    pub is_unreadable: bool,
}

impl LocalStore {
    /// The next keys in storage order. An empty page marks the end.
    ///
    /// # Errors
    /// The index cannot be read.
    pub(crate) async fn unfinished(&self, after: Option<ObjectKey>) -> Result<Vec<Unfinished>, StoreError> {
        let read = move |store: &Store| {
            let copy = |key: ObjectKey| {
                let object = store.get(&key).ok().map(Option::unwrap_or_default);
                let obstacles = object.as_ref().and_then(|object| Register::obstacles_of(object).ok());
                Unfinished {
                    key,
                    ballot: object.as_ref().map(Ballot::of).unwrap_or_default(),
                    cut: object.as_ref().and_then(|object| Some(Register::mark_of(object).ok()??.cut)),
                    is_unreadable: obstacles.is_none(),
                    obstacles: obstacles.unwrap_or_default(),
                }
            };
            Ok(store.unfinished_keys(after.as_ref(), PAGE)?.into_iter().map(copy).collect())
        };
        self.read(read).await
    }
}
