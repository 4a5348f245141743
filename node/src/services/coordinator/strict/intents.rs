//! Reads of keys that have the intent of a [transaction](starling_core::transaction).

use std::sync::Arc;

use starling_core::fault::{self, Fault};
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::strict::Register;
use starling_core::transaction::{Chosen, KeyRead, Observation, Reply};
use starling_proto::data::RequestError;
use starling_proto::strict::Command;

use super::get::Absence;
use super::{damaged, unexpected_decision};
use crate::services::coordinator::{Coordinator, Request};

impl Coordinator {
    /// Reads one key in a pass of a [`starling_core::transaction::Snapshot`].
    ///
    /// # Errors
    /// As for a get.
    pub(crate) async fn observe(
        self: &Arc<Self>,
        request: &Request,
        key: &ObjectKey,
    ) -> Result<Observation, RequestError> {
        let (object, _) = self.read_chosen(request, key, Absence::Fenced).await?;
        Ok(self.committed_value(request, key, object, Absence::Fenced).await?.0)
    }

    /// Waits until the pending write in a chosen state is resolved, and returns a later state. A scan or a feed that passed
    /// the intent could miss its commit (R50).
    ///
    /// # Errors
    /// As for a get.
    pub(crate) async fn after_pending_write(
        self: &Arc<Self>,
        request: &Request,
        key: &ObjectKey,
        chosen: Object,
    ) -> Result<Object, RequestError> {
        match Register::pending_writer(&chosen).filter(|_| !fault::is_on(Fault::FeedPassesIntent)) {
            Some(owner) => {
                Ok(Box::pin(self.read_at_proposer(request, key, Command::ReadAfter(owner.attempt))).await?.0)
            }
            None => Ok(chosen),
        }
    }

    /// Continues a read that has found `object`. Also returns the state from which the value comes.
    pub(super) async fn committed_value(
        self: &Arc<Self>,
        request: &Request,
        key: &ObjectKey,
        object: Object,
        absence: Absence,
    ) -> Result<(Observation, Object), RequestError> {
        let fence = (request.ring.epoch(), request.gc_fence_of(key));
        let chosen = |object| Chosen { object, fence, now: self.cluster.expiry_time().now };
        let mut state = chosen(object);
        let mut read = KeyRead::after_first_read(key, &state);
        loop {
            read = match read.map_err(damaged)? {
                KeyRead::Done(observation) => return Ok((observation, state.object)),
                KeyRead::Inquire(call) => match self.take_step(request, call).await? {
                    Reply::Fate(fate) => KeyRead::after_inquiry(&state, fate),
                    _ => return Err(unexpected_decision()),
                },
                KeyRead::ReadAgain => {
                    state = chosen(Box::pin(self.read_chosen(request, key, absence)).await?.0);
                    KeyRead::after_second_read(&state)
                }
                KeyRead::Blocked(intent) => {
                    Box::pin(self.read_at_proposer(request, key, Command::ReadAfter(intent.attempt()))).await?;
                    state = chosen(Box::pin(self.read_chosen(request, key, absence)).await?.0);
                    KeyRead::after_first_read(key, &state)
                }
            };
        }
    }
}
