//! The writes of plain keys that this node has coordinated most recently. Bulk writes are left out, because no client
//! hedges them.
//!
//! A busy key forgets a write within milliseconds, which can be before its client asks for a receipt (R38). The write's
//! dot then shows that the key has superseded the write rather than missed it.

use std::collections::VecDeque;
use std::sync::Mutex;

use starling_core::clock::{Clock, Dot};
use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;
use starling_core::object::{CausalContext, Object};
use starling_core::request::RequestTrace;
use starling_core::token::Token;

use crate::runtime::lock;

/// The number of writes to remember. They take about 1 MiB. The oldest write is forgotten first.
const CAPACITY: usize = 16_384;

#[derive(Default)]
pub(super) struct RecentWrites(Mutex<VecDeque<(Token, Dot, RequestTrace)>>);

impl RecentWrites {
    /// `object` is this node's copy after the write.
    pub fn note(&self, key: &ObjectKey, request: RequestId, object: &Object) {
        let Some(sibling) = object.siblings().iter().find(|sibling| sibling.request == request) else { return };
        let mut writes = lock(&self.0);
        if writes.len() == CAPACITY {
            writes.pop_front();
        }
        writes.push_back((Token::of(key), sibling.dot, sibling.trace()));
    }

    /// A context that covers the write. It is empty if this node does not remember the write.
    pub fn context_of(&self, key: &ObjectKey, request: RequestId) -> CausalContext {
        let writes = lock(&self.0);
        let found = writes.iter().rev().find(|(token, _, trace)| (*token, trace.request) == (Token::of(key), request));
        let Some((_, dot, trace)) = found else { return CausalContext::default() };
        let mut context = CausalContext::from(Clock::from_iter([(dot.history, dot.counter)]));
        context.requests.add(*trace);
        context
    }
}
