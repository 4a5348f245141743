//! Checks the entries that nodes send (R40), and the pages of queries (R41).
//!
//! The checks start from what the disks held when a call was sent. So the outcome that a writer was told does not matter.
//! `messages.rs` also judges each match like the answer to a get, and `strict/indexes.rs` has the rules for strict keys.

mod window;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use starling_core::index::EntryPage;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::range::Span;
use starling_core::wall::WallTime;
use starling_proto::data::{DataServiceRequest, DataServiceResponse, SiblingView};
use starling_proto::index::{NodeEntries, QueryPage, QueryRequest};
use starling_proto::peer::{PeerServiceRequest, PeerServiceResponse};
use starling_proto::range::RangeRequest;
use starling_proto::scan::ScanEntry;

use super::completeness::{BucketState, Promise};
use super::{Invariant, Witness};
use crate::excuse::{Ceiling, Excuse};
use crate::kernel::network::HostId;
use crate::message_decoder::{Body, Message};
use crate::names;
use crate::workload::GROUP_INDEX;
use crate::workload::tags::{self, Tag};
use window::{Position, Window};

/// Clocks count milliseconds.
const ROUNDING: Duration = Duration::from_millis(2);

const REMOVED_ENTRY: Excuse = Excuse(
    "missing index entry: its node has removed the record or lost its disk meanwhile",
    Ceiling { percent: 10, times: 5 },
);

/// A request that has no reply yet.
pub enum IndexCall {
    Entries(Span, BucketState),
    Query(Box<QueryRequest>, BucketState),
    CompleteRange(Box<RangeRequest>, BucketState),
}

impl Witness {
    pub(super) fn check_index_message(&mut self, message: &Message) {
        let Some(id) = message.call else { return };
        match &message.body {
            Body::PeerRequest(PeerServiceRequest::ReadIndex { request }) => {
                let call = IndexCall::Entries(request.body.span.clone(), self.bucket_state(&request.body.bucket));
                self.index_calls.insert(id, call);
            }
            Body::ClientRequest(DataServiceRequest::Query { request })
                if request.contents.has_values() && request.contents.has_contexts() =>
            {
                let call = IndexCall::Query(Box::new(request.clone()), self.bucket_state(&request.bucket));
                self.index_calls.insert(id, call);
            }
            Body::ClientRequest(DataServiceRequest::Range { request })
                if request.options.complete
                    && request.contents.has_contexts()
                    && !request.bucket.properties().uses_paxos() =>
            {
                let call = IndexCall::CompleteRange(Box::new(request.clone()), self.bucket_state(&request.bucket));
                self.index_calls.insert(id, call);
            }
            Body::ClientResponse(DataServiceResponse::Range(reply)) => {
                if let Some(IndexCall::CompleteRange(range, before)) = self.index_calls.remove(&id)
                    && let Ok(page) = reply
                {
                    self.check_complete_range(&range, &before, page);
                }
            }
            Body::PeerResponse(PeerServiceResponse::ReadIndex(reply)) => {
                if let Some(IndexCall::Entries(span, before)) = self.index_calls.remove(&id)
                    && let Ok(NodeEntries::Complete(page) | NodeEntries::Partial(page)) = &reply.body
                {
                    self.check_sent_entries(message.from, &span, &before, page);
                }
            }
            Body::ClientResponse(DataServiceResponse::Query(reply)) => {
                if let Some(IndexCall::Query(query, before)) = self.index_calls.remove(&id)
                    && let Ok(page) = reply
                {
                    self.check_query(&query, &before, page);
                }
            }
            _ => {}
        }
    }

    /// How far the time that decides expiry on any node can be from the true time.
    pub fn expiry_error(&self) -> Duration {
        self.clock_errors.max_skew + self.clock_errors.common_time_ahead + ROUNDING
    }

    /// The tags of the values that a read of this copy returns.
    pub fn shown_tags(&self, key: &ObjectKey, object: &Object, at: WallTime) -> BTreeSet<Tag> {
        tags::of(object.present(self.kind(key), at))
    }

    /// A node must send the entries of each record that has not changed during the call.
    fn check_sent_entries(&mut self, host: HostId, span: &Span, before: &BucketState, page: &EntryPage) {
        let last = page.entries.last().filter(|_| page.has_more);
        let is_covered = |entry: &Bytes| {
            span.from <= *entry
                && *entry < span.until
                && last.is_none_or(|last| span.direction.order(entry, last).is_le())
        };
        for (key, copies) in &before.copies {
            let now = self.disk(host).record(key).map(|record| &record.object);
            let Some(object) = copies.get(&host.0).filter(|object| now == Some(*object)) else { continue };
            let has_removal = self.has_removed_since(host.0, key, before.sent);
            for tag in tags::indexed(object) {
                let entry = tags::term(tag).entry(key.key());
                // A read of the index on `$group` covers none of these entries.
                if !is_covered(&entry) {
                    continue;
                }
                if !has_removal {
                    self.count_check(Invariant::IndexEntriesKept);
                }
                if !page.entries.contains(&entry) && !REMOVED_ENTRY.count_if(has_removal) {
                    let (key, host) = (names::key(key), self.names.host(host));
                    let what = format!("{key} has the tag {tag} on {host}, which sends no entry for it");
                    self.report_violation(Invariant::IndexEntriesKept, what);
                }
            }
        }
    }

    fn check_query(&mut self, query: &QueryRequest, before: &BucketState, page: &QueryPage) {
        let (QueryRequest { bucket, range, limit, .. }, entries) = (query, &page.found.entries);
        let matches = page.terms.iter().zip(entries);
        let shown: Vec<Position> =
            matches.filter_map(|(term, entry)| Some((tags::in_term(term)?, entry.key.clone()))).collect();
        let window = Window::of(range, page.found.next.as_ref());
        if shown.len() != entries.len() || shown.len() > *limit || !window.allows(&shown) {
            let what = format!("a page of {bucket} with the limit {limit} over {window:?} shows {shown:?}");
            return self.report_violation(Invariant::OnlyMatchesReturned, what);
        }
        for ((tag, name), entry) in shown.iter().zip(entries) {
            let key = ObjectKey::new(bucket.clone(), name.clone()).expect("nodes store valid keys");
            self.check_match(&key, *tag, entry, before);
        }
        self.check_warning(bucket, page.options.may_be_incomplete, query.options.allow_incomplete);
        // A query of one group learns of hints and outages by gossip.
        let is_complete = !page.options.may_be_incomplete && query.index.as_str() != GROUP_INDEX;
        let promise = if is_complete { Promise::WriteQuorum } else { Promise::Majority };
        for key in before.copies.keys() {
            let mut required = self.required_tags(key, before, promise);
            if query.index.as_str() == GROUP_INDEX {
                // Any required value puts the key into its group. A value without an excuse sorts first.
                let excuse = required.iter().map(|(_, excuse)| *excuse).min();
                required = tags::of_group(key).zip(excuse).into_iter().collect();
            }
            for (tag, excuse) in required {
                let at = (tag, key.key().clone());
                if window.contains(&at) {
                    self.check_returned(key, tag, shown.contains(&at), excuse);
                }
            }
        }
    }

    fn check_match(&mut self, key: &ObjectKey, tag: Tag, entry: &ScanEntry, before: &BucketState) {
        self.count_check(Invariant::OnlyMatchesReturned);
        let has_tag = |sibling: &SiblingView| {
            (tags::in_metadata(&sibling.metadata).contains(&tag) || tags::of_group(key) == Some(tag))
                && sibling.expires.is_none_or(|at| at.after(self.expiry_error()) >= before.sent.wall())
        };
        if !entry.siblings.iter().any(has_tag) {
            let what = format!("a query returns {} for the tag {tag}, which no live value has", names::key(key));
            self.report_violation(Invariant::OnlyMatchesReturned, what);
        }
        if let Some((chosen, clock)) = before.chosen.get(key).zip(entry.clock.as_ref()) {
            self.check_sees_chosen(key, names::ballot_in(clock).unwrap_or_default(), *chosen);
        }
    }

    fn check_returned(&mut self, key: &ObjectKey, tag: Tag, is_shown: bool, excuse: Option<Excuse>) {
        if let Some(excuse) = excuse {
            excuse.count_if(!is_shown);
            return;
        }
        self.count_check(Invariant::AllMatchesReturned);
        if !is_shown {
            let what = format!("a query leaves out {}, which had the tag {tag} during the whole page", names::key(key));
            self.report_violation(Invariant::AllMatchesReturned, what);
        }
    }

    /// The tags that the key has had since the call was sent, each with the reason why a query may miss it.
    fn required_tags(&self, key: &ObjectKey, before: &BucketState, promise: Promise) -> Vec<(Tag, Option<Excuse>)> {
        if key.bucket().properties().uses_paxos() {
            let tags = before.chosen.get(key).map(|chosen| self.chosen_tags(key, *chosen, before.sent));
            return tags.into_iter().flatten().map(|tag| (tag, None)).collect();
        }
        let required = self.required_values(key, before, promise).into_iter();
        required.flat_map(|(value, excuse)| tags::of([&value]).into_iter().map(move |tag| (tag, excuse))).collect()
    }
}
