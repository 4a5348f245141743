//! The steps of a client's get, in their order. HTTP and the native protocol both reach [`Coordinator::get`].
//!
//! 1. **Coordinate** (here): work out the quorum, and admit the request. Any node coordinates a read, so nothing is routed.
//! 2. **Fast read** (`fast_read.rs`): compare this node's copy with the clocks of as few peers as the quorum needs.
//! 3. **Full read** (`full_read.rs`), if the fast read has no result: ask all primaries, merge, and repair. A default get
//!    is answered once a majority of the primaries holds its result.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::FutureExt as _;
use starling_core::expiry::ExpiryTime;
use starling_core::get::Answer;
use starling_core::name::ObjectKey;
use starling_core::object::{CausalContext, Object};
use starling_core::quorum::{Level, Quorum};
use starling_core::ring::Ring;
use starling_proto::data::{GetReply, GetRequest, RequestError};

use crate::services::coordinator::response::{check_context_covers, context_of, reply_to_get};
use crate::services::coordinator::{Coordinator, Request, invalid};
use crate::support::security::ContextSigner;

/// The result of a read, and the ring that the read used.
pub struct Found {
    pub ring: Arc<Ring>,
    pub answer: Answer,
    pub quorum: Quorum,
    signer: ContextSigner,
}

/// What a read is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadFor {
    /// A client sees the result, so a later read must not return an older one.
    Get,
    /// A step of a write. The write replicates what it needs, so the read waits for no repair unless it asks for that.
    Write,
}

impl Found {
    /// The context for a client to which the read has shown `seen`.
    pub fn context(&self, key: &ObjectKey, seen: CausalContext) -> Bytes {
        self.signer.sign(key, context_of(&self.ring, key, seen))
    }

    /// The reply for a client of the native protocol.
    ///
    /// # Errors
    /// The object does not fit into a message of `max_bytes`.
    pub fn into_reply(self, key: &ObjectKey, time: &ExpiryTime, max_bytes: usize) -> Result<GetReply, RequestError> {
        let reply = reply_to_get(&self.ring, key, &self.answer.object, time, max_bytes, &self.signer)?;
        Ok(GetReply { quorum: Some(self.quorum), replicas: self.answer.replicas, ..reply })
    }
}

impl Coordinator {
    /// Carries out a get of a stored key.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn get(self: Arc<Self>, mut request: Request, get: GetRequest) -> Result<Found, RequestError> {
        self.learn_settings(&mut request, || 0).await;
        let (began, key) = (Instant::now(), get.key.clone());
        let found = Arc::clone(&self).read(request, get).await;
        self.reads.note(began.elapsed());
        self.note_siblings(&key, &found);
        let found = found?;
        if found.answer.object.siblings().len() > 1 {
            check_context_covers(&found.answer.object, &self.cluster.expiry_time())?;
        }
        Ok(found)
    }

    /// The siblings of a typed key are its entries, and not conflicts.
    pub(super) fn note_siblings(&self, key: &ObjectKey, found: &Result<Found, RequestError>) {
        if let Some(found) = found
            .as_ref()
            .ok()
            .filter(|found| !found.answer.object.is_unwritten() && key.bucket().properties().has_siblings())
        {
            self.telemetry.metrics.note_siblings(concurrent_writes(&found.answer.object));
        }
    }

    /// Reads a key like a get, but counts no metrics of gets.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn read(self: Arc<Self>, request: Request, get: GetRequest) -> Result<Found, RequestError> {
        self.read_as(ReadFor::Get, request, get).await
    }

    /// Like [`Coordinator::read`], for this purpose.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn read_as(
        self: Arc<Self>,
        purpose: ReadFor,
        request: Request,
        get: GetRequest,
    ) -> Result<Found, RequestError> {
        if get.key.bucket().properties().uses_paxos() {
            return self.strict_get(request, get).boxed().await;
        }
        self.read_quorum_of_replicas(purpose, request, &get).await
    }

    /// Repeats the read when a newer ring is in effect.
    pub(super) async fn read_quorum_of_replicas(
        self: &Arc<Self>,
        purpose: ReadFor,
        mut request: Request,
        get: &GetRequest,
    ) -> Result<Found, RequestError> {
        loop {
            let read = self.coordinate_read(purpose, &request, get).await;
            match self.retry_by_newer_ring(&request, read.as_ref().err()).await {
                Some(newer) => request = newer,
                None => return read.map_err(|error| self.error_of_read(error)),
            }
        }
    }

    /// Reads from replicas until the quorum is met or cannot be met. Read repair continues after that.
    async fn coordinate_read(
        self: &Arc<Self>,
        purpose: ReadFor,
        request: &Request,
        get: &GetRequest,
    ) -> Result<Found, RequestError> {
        let (r, pr, quorum) = self.read_quorum(request, get)?;
        let (mut admitted, began) = (self.admission.admit(0)?, Instant::now());
        let answer = match self.fast_read(request, get, quorum, &mut admitted).await? {
            Some(answer) => {
                self.counters.reads_coordinated.add(1);
                answer
            }
            None => {
                let get = GetRequest { r, pr, ..get.clone() };
                Box::pin(self.full_read(purpose, request.clone(), get, quorum, admitted, began.elapsed())).await?
            }
        };
        self.admission.note_answered(began);
        self.found(request, quorum, answer)
    }

    /// The levels `r` and `pr` of a read, and its quorum.
    pub(super) fn read_quorum(
        &self,
        request: &Request,
        get: &GetRequest,
    ) -> Result<(Level, Level, Quorum), RequestError> {
        self.check_served(get.key.bucket())?;
        if get.options.is_failover {
            self.check_failover(get.key.bucket())?;
        }
        let copies = request.ring.read().replicas_of(get.key.bucket());
        // The bucket's defaults are applied again for each ring, because the number of replicas may have changed.
        let settings = self.cluster.bucket_settings(&get.key);
        let (r, pr) = (settings.r_for(get.r, copies), settings.pr_for(get.pr, copies));
        Ok((r, pr, Quorum::of_read(r, pr, copies).map_err(invalid)?))
    }

    pub(super) fn found(&self, request: &Request, quorum: Quorum, answer: Answer) -> Result<Found, RequestError> {
        self.counters.longest_clock.raise_to(answer.object.clock().len() as u64);
        if !answer.met {
            self.counters.quorums_missed.add(1);
            return Err(RequestError::ReadQuorumNotMet { quorum, counted: answer.counted, replicas: answer.replicas });
        }
        Ok(Found { ring: Arc::clone(&request.ring), answer, quorum, signer: self.signer.clone() })
    }
}

/// A hedged write can leave a sibling for each attempt. Readers see at most one of them, so they count as one write.
fn concurrent_writes(object: &Object) -> usize {
    if object.siblings().len() == 1 {
        return 1;
    }
    let current = object.siblings().iter().filter(|sibling| !object.has_replaced(sibling));
    current.map(|sibling| (sibling.request, sibling.value_hash)).collect::<BTreeSet<_>>().len().max(1)
}
