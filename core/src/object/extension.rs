//! Extensions: siblings that postpone the expiry of a typed key.
//!
//! A sibling never changes, so a later expiry time would need a new dot for each entry. That would undo concurrent
//! removals. Instead, an update adds one *extension*: a span of time in which nothing in the key expires. An entry whose own
//! expiry time lies in that span lives until the span ends. The span begins while the key is alive, so it covers concurrent
//! additions, and brings back nothing that had expired before.
//!
//! The spans of concurrent extensions overlap, and act as one span. Outlines keep extensions, so listings and tombstone GC
//! see them.

use std::iter::successors;

use bytes::Bytes;

use super::{Object, Sibling, Value, ValueOptions};
use crate::metadata::Metadata;
use crate::wall::WallTime;

/// Nothing expires after `from` and before `until`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TtlExtension {
    pub from: WallTime,
    pub until: WallTime,
}

impl TtlExtension {
    pub fn of(sibling: &Sibling) -> Option<TtlExtension> {
        Some(TtlExtension { from: sibling.value.options()?.extends_from?, until: sibling.value.until()? })
    }

    pub(crate) fn into_value(self) -> Value {
        let options = ValueOptions { extends_from: Some(self.from) };
        Value::with_options(Bytes::new(), Some(self.until), Metadata::default(), options)
    }

    pub(crate) fn contains(self, other: TtlExtension) -> bool {
        self.from <= other.from && other.until <= self.until
    }
}

impl Object {
    pub fn has_extension(&self) -> bool {
        self.siblings().iter().any(|sibling| TtlExtension::of(sibling).is_some())
    }

    /// When a sibling with the expiry time `until` really expires.
    pub fn effective_expiry(&self, until: WallTime) -> WallTime {
        successors(Some(until), |at| self.extensions_at(*at).map(|span| span.until).max()).last().unwrap_or(until)
    }

    /// At time `now`, a sibling has expired if its own expiry time is at or before the result.
    pub(crate) fn expired_up_to(&self, now: WallTime) -> WallTime {
        successors(Some(now), |at| self.extensions_at(*at).map(|span| span.from).min()).last().unwrap_or(now)
    }

    fn extensions_at(&self, at: WallTime) -> impl Iterator<Item = TtlExtension> {
        self.siblings().iter().filter_map(TtlExtension::of).filter(move |span| span.from < at && at < span.until)
    }
}
