//! A restore keeps the request ids that a key remembers, but may undo their writes. A repetition then must not report
//! success.

use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;
use starling_core::object::{Object, Sibling};
use starling_proto::data::{Effect, RequestError};
use starling_proto::strict::REQUEST_FORGOTTEN;

use crate::services::coordinator::Coordinator;

impl Coordinator {
    /// For the repetition of a write of a plain or typed key. `object` has recognised the repetition.
    pub(super) fn check_not_undone(&self, key: &ObjectKey, object: &Object, id: RequestId) -> Result<(), RequestError> {
        let Some(restored) = self.cluster.store.settings().restored_at(key.bucket()) else { return Ok(()) };
        // A typed write has several entries, so a remaining entry proves nothing.
        let is_value = |sibling: &Sibling| sibling.request == id && !object.has_replaced(sibling);
        let is_in_effect = !key.bucket().properties().has_entries() && object.siblings().iter().any(is_value);
        let written = object.traces_of(id).map(|trace| trace.stamp.wall()).min().or(id.date());
        if is_in_effect || written > Some(restored) { Ok(()) } else { Err(applied_before_restore()) }
    }
}

pub(super) fn applied_before_restore() -> RequestError {
    let message = "this write was applied before a restore, which may have undone it: read the key, and send a new write \
                   with a new id if the change is gone";
    RequestError::other(REQUEST_FORGOTTEN, Effect::OutcomeUnknown, message.to_owned())
}
