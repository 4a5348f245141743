//! Moves gets and unconditional writes of plain keys away from a [silent](starling_core::silence) node.
//!
//! New requests try a silent node last. A request that already waits for it sends one hedge to a responsive node,
//! outside the retry budget. The first attempt keeps running, so a hedge never makes a request fail.
//!
//! The first attempt of a write leaves no receipt (R38). So if that attempt succeeds while the hedge's outcome is unknown,
//! the client asks the first node for a receipt. Without a receipt, the hedge could wake in a frozen node and bring a
//! replaced value back. So the write waits for its hedge, up to the patience, unless the node confirms the receipt.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::{Either, FusedFuture as _, select};
use starling_core::silence::{HedgeDebt, Silence, time_to_replicate};
use starling_proto::data::RequestError;
use starling_proto::silence::confirmed;
use starling_proto::{CallContext, RpcError};

use super::{AttemptKind, RequestContext, Router};
use crate::attempt::AttemptError;
use crate::connection::{Connection, lock};
use crate::retry::{Access, Retry};

/// The shortest silence is the patience divided by this number: 30 ms by default. A coordinator needs less time to get
/// past a silent replica, so it is not mistaken for the silent node.
const PATIENCE_DIVISOR: u32 = 25;

/// The address of a node, and the result of the attempt there.
type Ended<T> = (String, Result<T, AttemptError>);

#[derive(Debug, Default)]
pub(super) struct SilentNodes {
    /// The reads and the writes of each address.
    nodes: BTreeMap<String, [Silence; 2]>,
    debt: HedgeDebt,
}

impl SilentNodes {
    pub fn move_last(&self, addresses: &mut [String], access: Access, now: Instant) {
        addresses.sort_by_key(|address| self.get(address, access).is_some_and(|node| node.is_passed_over(now)));
    }

    /// Forgets all nodes but those at these addresses.
    pub fn keep_only(&mut self, addresses: &[String]) {
        self.nodes.retain(|address, _| addresses.contains(address));
    }

    fn get(&self, address: &str, access: Access) -> Option<&Silence> {
        Some(&self.nodes.get(address)?[usize::from(access != Access::Read)])
    }

    fn entry(&mut self, address: &str, request: &RequestContext) -> &mut Silence {
        if !self.nodes.contains_key(address) {
            self.nodes.insert(address.to_owned(), [request.patience / PATIENCE_DIVISOR; 2].map(Silence::new));
        }
        &mut self.nodes.get_mut(address).expect("just inserted")[usize::from(request.access != Access::Read)]
    }
}

impl Router {
    /// Makes an attempt with a value of this many bytes, and hedges it if the node is silent. Returns the attempt that
    /// counts, and records the other attempt in `retry`.
    pub(super) async fn attempt_or_move<T, F>(
        self: &Arc<Self>,
        request: &RequestContext,
        bytes: usize,
        address: String,
        until: Instant,
        retry: &mut Retry,
        call: &impl Fn(Connection, CallContext, AttemptKind) -> F,
    ) -> Ended<T>
    where
        F: Future<Output = Result<Result<T, RequestError>, RpcError>>,
    {
        let attempt = |address: String, until: Instant, kind: AttemptKind| async move {
            let sent = Instant::now();
            self.lead_timer.renew(sent, (request.patience / PATIENCE_DIVISOR).min(until - sent));
            lock(&self.silent).entry(&address, request).note_call(sent);
            let result = self.attempt(request, &address, None, until, &|node, context| call(node, context, kind)).await;
            if !matches!(result, Err(AttemptError::Unknown(_))) {
                lock(&self.silent).entry(&address, request).note_answer(sent, Instant::now());
            }
            (address, result)
        };
        let limit = {
            let mut silent = lock(&self.silent);
            let limit = silent.entry(&address, request).limit();
            silent.debt.begin_request(limit) + time_to_replicate(bytes)
        };
        let mut first = pin!(attempt(address.clone(), until, AttemptKind::First));
        let other = tokio::select! {
            biased;
            ended = &mut first => return ended,
            other = confirmed(limit, |now| self.substitute_for(&address, request.access, limit, retry, now)) => other,
        };
        lock(&self.silent).debt.note_hedge();
        retry.try_last(&other);
        let end_of_patience = || request.deadline.min(Instant::now() + request.patience);
        let hedge = Box::pin(attempt(other, end_of_patience(), AttemptKind::Retry));
        let receipt = async {
            lock(&self.silent).debt.note_hedge();
            attempt(address.clone(), end_of_patience(), AttemptKind::ReceiptOnly).await.1.is_ok()
        };
        let mut receipt = Box::pin(receipt).fuse();
        let (first, hedge) = match select(first, hedge).await {
            Either::Right((hedge @ (_, Ok(_)), _)) => {
                self.note_overtaken(&address, request);
                retry.abandon_attempt();
                return hedge;
            }
            Either::Left((first @ (_, Ok(_)), _)) if request.access == Access::Read => return first,
            Either::Left((first @ (_, Ok(_)), hedge)) => tokio::select! {
                biased;
                hedge = hedge => (first, hedge),
                true = tokio::time::sleep(limit).then(|()| &mut receipt) => {
                    retry.abandon_attempt();
                    return first;
                }
            },
            Either::Left((first, hedge)) => (first, hedge.await),
            Either::Right((hedge, first)) => (first.await, hedge),
        };
        if request.access != Access::Read
            && first.1.is_ok()
            && hedge.1.as_ref().is_err_and(AttemptError::may_have_written)
            && !receipt.is_terminated()
        {
            // The write is acknowledged, even if it gets no receipt.
            receipt.await;
        }
        let (counted, (_, ignored)) = if hedge.1.is_ok() && first.1.is_err() { (hedge, first) } else { (first, hedge) };
        if ignored.err().is_none_or(|error| error.may_have_written()) {
            retry.abandon_attempt();
        }
        counted
    }

    /// The node for a hedge, if the node at `address` has been silent for `limit`.
    fn substitute_for(
        &self,
        address: &str,
        access: Access,
        limit: Duration,
        retry: &Retry,
        now: Instant,
    ) -> Option<String> {
        if self.pool.established(address).is_some_and(|open| open.has_transferred_within(limit)) {
            return None;
        }
        let (avoided, silent) = (lock(&self.avoided), lock(&self.silent));
        silent.get(address, access).filter(|node| node.has_lasted(limit, now))?;
        let is_responsive = |other: &str| silent.get(other, access).is_none_or(|node| node.is_responsive(limit, now));
        retry.untried().find(|other| !avoided.contains(other, now) && is_responsive(other)).cloned()
    }

    /// A node that has been silent for the whole patience has failed, although no request has waited that long. All
    /// requests then avoid the node, and probes look for its new address.
    fn note_overtaken(&self, address: &str, request: &RequestContext) {
        let now = Instant::now();
        if lock(&self.silent).entry(address, request).waited(now) >= request.patience {
            lock(&self.avoided).failed(address, now);
        }
    }
}
