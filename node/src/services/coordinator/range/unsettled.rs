//! Reads a key on which the replies of a step differ. Only these reads repair, so they also carry the epoch and the GC fence.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::range::NamedCopy;
use starling_core::tree::Fingerprint;
use starling_proto::data::GetRequest;

use super::RangeRead;
use crate::services::coordinator::get::ReadFor;
use crate::services::coordinator::invalid;
use crate::services::coordinator::paging::StepError;

impl RangeRead<'_> {
    /// The object of a plain key covers all `named` copies, so a delete with its context removes them (R55).
    pub(super) async fn read_key(&self, key: Bytes, named: Vec<NamedCopy>) -> Result<Object, StepError> {
        let RangeRead { node, request, quorum, .. } = *self;
        let _turn = node.admission.wait_for_turn(request.deadline).await;
        node.counters.range_keys_reread.add(1);
        let key = ObjectKey::new(self.get.key.bucket().clone(), key).map_err(invalid)?;
        let get = GetRequest { key: key.clone(), ..self.get.clone() };
        if self.is_strict() {
            return Ok(Arc::clone(node).strict_get(request.clone(), get).await?.answer.object);
        }
        let fallbacks = named.iter().filter(|copy| !copy.is_primary).map(|copy| copy.node).collect();
        let hinted = self.read_copies(&key, fallbacks).await?;
        // A fast read might not ask the replica that needs the repair.
        let answer = node
            .full_read(ReadFor::Get, request.clone(), get, quorum, node.admission.admit(0)?, Duration::ZERO)
            .await?;
        let mut answer = node.found(request, quorum, answer)?.answer;
        let read = answer.object.clock().clone();
        answer.object.merge(&hinted);
        let merged = Fingerprint::of(answer.object.clock());
        let is_unread =
            |copy: &&NamedCopy| copy.is_primary && copy.fingerprint != merged && !answer.has_merged(copy.node);
        let primaries = named.iter().filter(is_unread).map(|copy| copy.node).collect();
        answer.object.merge(&self.read_copies(&key, primaries).await?);
        if *answer.object.clock() != read {
            node.drop_late_attempts(request, key.bucket(), vec![(key.key(), &mut answer.object)]).await;
        }
        Ok(answer.object)
    }

    async fn read_copies(&self, key: &ObjectKey, nodes: Vec<NodeId>) -> Result<Object, StepError> {
        Ok(self.node.read_named(self.request, vec![(key.clone(), nodes)]).await?.pop().flatten().unwrap_or_default())
    }
}
