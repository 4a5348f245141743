//! Checks which nodes apply a write of a counter, a set or a map (R20, R21). Clients notice such a mistake only by coincidence.

use std::collections::BTreeSet;

use starling_core::clock::Clock;
use starling_core::datatype::UpdateAttempt;
use starling_core::name::ObjectKey;
use starling_core::object::Sibling;
use starling_proto::data::PutRequest;

use super::{Invariant, Witness};
use crate::kernel::network::HostId;
use crate::names;

pub struct TypedWrite {
    /// The clock in the client's context. Only removals have a context.
    seen: Clock,
    /// The nodes that were asked to apply the write, and not only to confirm it.
    may_apply: BTreeSet<HostId>,
}

impl Witness {
    /// Records a write that a client or a forwarding node has sent. The client's message is always the first.
    pub(super) fn typed_write_sent(&mut self, to: HostId, put: &PutRequest) {
        if !put.key.bucket().is_mergeable() {
            return;
        }
        let seen = put.context.as_ref().and_then(|context| self.decode_context(&put.key, context)).unwrap_or_default();
        let write = self.typed_writes.entry(put.request_id).or_insert(TypedWrite { seen, may_apply: BTreeSet::new() });
        if put.options.update != Some(UpdateAttempt::Confirm) {
            write.may_apply.insert(to);
        }
    }

    /// Checks a sibling that `host` has minted. `clock` is the clock of its copy.
    pub(super) fn check_typed_write(&mut self, host: HostId, key: &ObjectKey, minted: &Sibling, clock: &Clock) {
        let Some(write) = self.typed_writes.get(&minted.request) else { return };
        let mistake = match (write.may_apply.contains(&host), clock.covers_all(&write.seen)) {
            (true, true) => None,
            (false, _) => Some("an update that it may only confirm"),
            (true, false) => Some("a removal whose context covers more than its copy"),
        };
        self.count_check(Invariant::TypedWritesAllowed);
        if let Some(mistake) = mistake {
            let (host, dot) = (self.names.host(host), self.names.dot(&minted.dot));
            let what = format!("{}: with {dot}, {host} has applied {mistake}", names::key(key));
            self.report_violation(Invariant::TypedWritesAllowed, what);
        }
    }
}
