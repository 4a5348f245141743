//! Checks which nodes apply a write of a counter, a set or a map (R20, R21, R37). Clients notice such a mistake only by coincidence.

use std::collections::BTreeSet;

use starling_core::clock::Clock;
use starling_core::datatype::{Update, UpdateAttempt};
use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;
use starling_core::object::Sibling;
use starling_proto::data::PutRequest;

use super::{Invariant, QuorumSize, Witness};
use crate::kernel::network::HostId;
use crate::kernel::time;
use crate::names;

pub struct TypedWrite {
    /// The clock in the client's context. Only removals have a context.
    seen: Clock,
    /// The nodes that were asked to apply the write, and not only to confirm it.
    may_apply: BTreeSet<HostId>,
    /// None for a delete.
    update: Option<Update>,
}

impl Witness {
    /// Records a write that a client or a forwarding node has sent. The client's message is always the first.
    pub(super) fn typed_write_sent(&mut self, to: HostId, put: &PutRequest) {
        if !put.key.bucket().properties().has_entries() {
            return;
        }
        let seen = put.context.as_ref().and_then(|context| self.decode_context(&put.key, context)).unwrap_or_default();
        let update = put.options.update.and_then(|_| Update::decode(put.value.bytes()?).ok());
        let is_sloppy = QuorumSize::of(put.w, put.pw, self.primaries(&put.key).len()).is_sloppy();
        let is_retried_addition = put.is_marked() && update.as_ref().is_some_and(Update::has_additions);
        let only_confirms = put.options.update == Some(UpdateAttempt::Confirm) || (is_retried_addition && !is_sloppy);
        let write =
            self.typed_writes.entry(put.request_id).or_insert(TypedWrite { seen, update, may_apply: BTreeSet::new() });
        if !only_confirms {
            write.may_apply.insert(to);
        }
    }

    /// Checks a sibling that `host` has minted and sends to a peer. After a fault, no peer may have been there to ask.
    pub(super) fn check_read_before_update(&mut self, host: HostId, key: &ObjectKey, minted: &Sibling, clock: &Clock) {
        let is_undisturbed = self.first_fault.is_none_or(|first| time::now() < first);
        let creates_key = clock.len() == 1 && self.only_adds(minted.request);
        if is_undisturbed && creates_key && !self.peer_reads.contains_key(&(host, key.clone())) {
            let what = format!("{}: {} has created the key without a read", names::key(key), self.names.host(host));
            self.report_violation(Invariant::TypedWritesAllowed, what);
        }
    }

    pub(super) fn only_adds(&self, request: RequestId) -> bool {
        let update = self.typed_writes.get(&request).and_then(|write| write.update.as_ref());
        update.is_some_and(|update| !update.has_removals())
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
