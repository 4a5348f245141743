//! Shows where a key lives, and what each replica holds.

use std::sync::Arc;
use std::time::Instant;

use starling_core::coordinate::WriteRefused;
use starling_core::ids::NodeId;
use starling_core::kind::ValueKind;
use starling_core::name::ObjectKey;
use starling_core::report::Failure;
use starling_core::token::RingPosition;
use starling_proto::data::{GetReply, Location, ReplicaContent, ReplicaView, RequestError};
use starling_proto::hello::Class;
use starling_proto::trace::Trace;
use starling_storage::StoreError;

use crate::services::coordinator::response::reply_to_get;
use crate::services::coordinator::{Coordinator, Request};

impl Coordinator {
    /// This node's own copy of a key, without asking other replicas.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn get_own_copy(
        self: &Arc<Self>,
        trace: Trace,
        deadline: Instant,
        key: ObjectKey,
        max_bytes: usize,
    ) -> Result<GetReply, RequestError> {
        // A drained node begins no ordinary request, but still shows its copies.
        let request = Request {
            ring: self.cluster.serving_ring()?,
            fences: self.cluster.store.fences(),
            deadline,
            trace,
            distrusted: None,
        };
        let mapping = self.key_mapping(&request, key.bucket()).await?;
        let wanted = mapping.stored_key(&key)?;
        let own = self.cluster.store.read(move |store| store.get(&wanted)).await.map_err(request_error)?;
        mapping.confirm(self, &request).await?;
        reply_to_get(
            &request.ring,
            &key,
            &own.unwrap_or_default(),
            &self.cluster.expiry_time(),
            max_bytes,
            &self.signer,
        )
    }

    /// The preference list of a key, and what each node on it holds.
    ///
    /// # Errors
    /// The key's table is not found.
    pub async fn locate(self: &Arc<Self>, request: &Request, key: ObjectKey) -> Result<Location, RequestError> {
        let mapping = self.key_mapping(request, key.bucket()).await?;
        let key = mapping.stored_key(&key)?;
        let preference = request.ring.read().preference_list(&key);
        let mode = request.ring.read().rules(key.bucket()).mode;
        let kind = ValueKind::of(request.ring.read(), &key);
        let nodes: Vec<NodeId> = preference.primaries().iter().chain(preference.fallbacks()).copied().collect();
        let replicas = nodes.into_iter().map(|node| {
            let key = key.clone();
            async move {
                let alive = node == self.cluster.id() || self.cluster.view().is_alive(node);
                ReplicaView { node, alive, holds: self.held_by(node, request, key, kind).await }
            }
        });
        let replicas = futures::future::join_all(replicas).await;
        mapping.confirm(self, request).await?;
        Ok(Location { token: RingPosition::of(&key).0, preference, mode, replicas })
    }

    async fn held_by(&self, node: NodeId, request: &Request, key: ObjectKey, kind: ValueKind) -> ReplicaContent {
        let timeout = request.time_left().min(self.cluster.config.replica_timeout);
        let object = if node == self.cluster.id() {
            self.cluster.store.read(move |store| store.get(&key)).await.map_err(|error| error.to_string())
        } else {
            match self.cluster.links.get(node, Class::Peer) {
                Some(link) => {
                    let read = link.read(request.ring.epoch(), key, request.trace, timeout).await;
                    read.map(|(_, object)| object).map_err(|failure| failure.to_string())
                }
                None => Err(Failure::Unreachable.to_string()),
            }
        };
        match object {
            Ok(Some(object)) => {
                let live = object.present(kind, self.cluster.expiry_time().now).len();
                let siblings = if matches!(kind, ValueKind::Typed(_)) { live.min(1) } else { live };
                ReplicaContent::Copy { clock: object.clock().clone(), siblings }
            }
            Ok(None) => ReplicaContent::Nothing,
            Err(reason) => ReplicaContent::Unknown(reason),
        }
    }
}

fn request_error(error: StoreError) -> RequestError {
    match error {
        StoreError::Refused(refusal) => RequestError::Refused(refusal),
        StoreError::Write(WriteRefused::ConditionNotMet(not_met)) => RequestError::ConditionNotMet(not_met),
        StoreError::Write(refused) => RequestError::Invalid(refused.to_string()),
        StoreError::Unknown | StoreError::Damaged(_) => RequestError::Internal(error.to_string()),
    }
}
