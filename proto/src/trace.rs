//! Traces: which steps a request took, on which nodes, and how long each lasted.
//!
//! Every call carries a [`Trace`]. If it is sampled, each node records its steps as [`Span`]s. The ids are those of W3C Trace
//! Context, so a trace can begin in an application.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tarpc::trace::{Context, SamplingDecision, SpanId, TraceId};

use crate::CallContext;

/// A trace id and the current span within that trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Trace {
    pub id: u128,
    /// The parent of the spans that are recorded next; 0 if they are roots.
    pub parent: u64,
    /// Whether spans are recorded. Log lines carry the trace id either way.
    pub is_sampled: bool,
}

/// The text is not a `traceparent` of W3C Trace Context.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a traceparent looks like 00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01")]
pub struct InvalidTraceparent;

impl Trace {
    /// A new trace that is not sampled.
    pub fn random() -> Trace {
        Trace { id: TraceId::random(&mut rand::rng()).into(), parent: 0, is_sampled: false }
    }

    /// A new trace that every node records.
    pub fn sampled() -> Trace {
        Trace { is_sampled: true, ..Trace::random() }
    }

    pub fn of_call(context: &CallContext) -> Trace {
        let Context { trace_id, span_id, sampling_decision } = context.trace_context;
        Trace {
            id: trace_id.into(),
            parent: span_id.into(),
            is_sampled: sampling_decision == SamplingDecision::Sampled,
        }
    }

    /// The context of a call that belongs to this trace, and ends `within` from now.
    pub fn call_within(self, within: Duration) -> CallContext {
        let mut context = crate::call_for(self.id.into(), within);
        context.trace_context.span_id = SpanId::from(self.parent);
        if self.is_sampled {
            context.trace_context.sampling_decision = SamplingDecision::Sampled;
        }
        context
    }
}

/// The id, as logs and tracing systems show it.
impl fmt::Display for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.id)
    }
}

/// Parses a `traceparent` header. Later versions of the header may have more fields.
impl FromStr for Trace {
    type Err = InvalidTraceparent;

    fn from_str(text: &str) -> Result<Trace, InvalidTraceparent> {
        let mut fields = text.split('-');
        let mut next = |digits| fields.next().and_then(|field| hexadecimal(field, digits)).ok_or(InvalidTraceparent);
        let (version, id, parent, flags) = (next(2)?, next(32)?, next(16)?, next(2)?);
        let is_valid = version != 0xff && id != 0 && parent != 0 && (version > 0 || fields.next().is_none());
        is_valid.then_some(Trace { id, parent: parent as u64, is_sampled: flags & 1 == 1 }).ok_or(InvalidTraceparent)
    }
}

fn hexadecimal(field: &str, digits: usize) -> Option<u128> {
    let is_valid = field.len() == digits && field.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    u128::from_str_radix(field, 16).ok().filter(|_| is_valid)
}

/// One step of a request on one node. It contains no key and no value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    pub trace: u128,
    pub id: u64,
    /// 0 for a root.
    pub parent: u64,
    pub kind: SpanKind,
    /// What was done, such as `put` or `store`.
    pub name: String,
    /// The replica that was asked, if the step waited for one.
    pub replica: Option<String>,
    /// Since the Unix epoch, by the clock of the node.
    pub start: Duration,
    pub took: Duration,
    /// One word, such as `ok` or `no_answer`.
    pub outcome: String,
    pub has_failed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SpanKind {
    /// The node answered a client or a peer.
    Server,
    /// The node waited for a peer.
    Client,
    /// The node waited for its own store.
    Internal,
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    #[test]
    fn a_traceparent_keeps_its_ids_in_a_call() {
        let trace: Trace = PARENT.parse().unwrap();
        assert_eq!(trace.to_string(), "0af7651916cd43dd8448eb211c80319c");
        assert_eq!((trace.parent, trace.is_sampled), (0xb7ad_6b71_6920_3331, true));
        assert_eq!(Trace::of_call(&trace.call_within(Duration::ZERO)), trace);
        assert!(!Trace::of_call(&Trace::random().call_within(Duration::ZERO)).is_sampled);
    }

    #[test]
    fn only_later_versions_of_a_traceparent_may_have_further_fields() {
        assert!(format!("01{}-more", &PARENT[2..]).parse::<Trace>().is_ok());
        let zero = format!("00-{}-b7ad6b7169203331-01", "0".repeat(32));
        let (longer, forbidden) = (format!("{PARENT}-more"), format!("ff{}", &PARENT[2..]));
        for invalid in ["", &PARENT[..52], &PARENT.to_uppercase(), &zero, &longer, &forbidden] {
            assert_eq!(invalid.parse::<Trace>(), Err(InvalidTraceparent), "{invalid}");
        }
    }
}
