//! A page of a range. [`starling_core::range`] explains the steps.
//!
//! `page.rs` collects the entries, and `unsettled.rs` reads the keys on which the replicas differ. `doubts.rs` checks
//! the ranges of clients.

mod doubts;
mod page;
mod unsettled;

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, stream};
use starling_core::fault::{self, Fault};
use starling_core::kind::ValueKind;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::paging::{PageClock, PageState, Purpose, Reach, Uncovered};
use starling_core::quorum::{Level, Quorum, Tally};
use starling_core::range::{Copies, Detail, NamedCopy, Omit, Reply, Span, SparsePage, Step, StepEnd, compare};
use starling_core::report::{Failure, Outcome, Refusal, Repair, ReplicaReport, Role};
use starling_core::strict::{Involvement, Register, Survey};
use starling_proto::data::{GetRequest, RequestError};
use starling_proto::range::{RangePage, RangePageOptions, RangeRequest, ReadRange};

pub(super) use self::page::PageBuilder;
use crate::services::coordinator::paging::{StepError, StepReply, in_time, incomplete, page_clock};
use crate::services::coordinator::{Coordinator, Request, invalid};
use crate::support::admission::Admitted;

/// The most concurrent reads of single keys in a step.
const READS_AT_ONCE: usize = 16;

/// The work on a page within one epoch.
struct RangeRead<'a> {
    node: &'a Arc<Coordinator>,
    request: &'a Request,
    /// The key that stands for the group, and the levels of the request.
    get: &'a GetRequest,
    quorum: Quorum,
    /// See [`compare`].
    survey: Option<Survey>,
    is_complete: bool,
    omit: Omit,
    clock: PageClock,
}

impl StepReply for SparsePage {}

impl Coordinator {
    /// A page of a range.
    ///
    /// # Errors
    /// [`RequestError::Invalid`] for a range that cannot exist, and otherwise the errors of a get.
    pub async fn range(self: &Arc<Self>, mut request: Request, range: RangeRequest) -> Result<RangePage, RequestError> {
        let (group, span) = range.range.resolve(&range.bucket).map_err(invalid)?;
        self.telemetry.keys.note(&group, false, Instant::now());
        let is_complete = range.options.complete;
        // A stale read of strict keys cannot be complete.
        let r = if is_complete && range.bucket.properties().uses_paxos() { Level::Quorum } else { range.r };
        let get = GetRequest { r, pr: range.pr, ..GetRequest::new(group) };
        let mut page = PageBuilder::new(range.bucket, range.contents, range.limit, span);
        let mut admitted = self.admission.admit(0)?;
        let mut state = PageState::new(range.options.allow_incomplete);
        loop {
            let mut read = RangeRead::new(self, &request, &get, is_complete)?;
            // After a late failure, the entries so far are valid. If the failure persists, the client's next request fails.
            let error = match read.fill(&mut page, &mut state, &mut admitted).await {
                Err(error) if !page.progress.has_advanced() => error,
                Ok(()) | Err(_) => break,
            };
            let error = match error {
                StepError::Lost(node, failure) => {
                    state.exclude(node, failure);
                    continue;
                }
                StepError::Uncovered(uncovered) if uncovered.may_be_incomplete => {
                    incomplete(&request, None, &uncovered)
                }
                StepError::Uncovered(uncovered) => Box::pin(read.missed_quorum(uncovered)).await,
                StepError::Request(error) => error,
            };
            state.forget_failures();
            let newer = Box::pin(self.retry_by_newer_ring(&request, Some(&error))).await;
            request = newer.ok_or_else(|| self.error_of_read(error))?;
        }
        self.counters.range_keys_skipped.add(page.skipped);
        let options = RangePageOptions { may_be_incomplete: is_complete.then_some(state.may_be_incomplete()) };
        Ok(RangePage { options, ..page.finish() })
    }
}

impl<'a> RangeRead<'a> {
    fn new(
        node: &'a Arc<Coordinator>,
        request: &'a Request,
        get: &'a GetRequest,
        is_complete: bool,
    ) -> Result<Self, RequestError> {
        let at = |level| GetRequest { r: level, pr: level, ..get.clone() };
        let (levels, survey) = match get.r {
            _ if !get.key.bucket().properties().uses_paxos() => (get.clone(), None),
            Level::One | Level::Count(1) => (at(Level::One), None),
            Level::Default | Level::Quorum | Level::All | Level::Count(_) => {
                (at(Level::Quorum), Some(Survey::of_read(&request.ring.primaries(&get.key))))
            }
        };
        let (_, _, quorum) = node.read_quorum(request, &levels)?;
        let omit =
            if survey.is_some() { Omit::ChosenTombstones { voters: quorum.primaries() } } else { Omit::Tombstones };
        Ok(RangeRead { node, request, get, quorum, survey, is_complete, omit, clock: page_clock(request) })
    }

    async fn fill(
        &mut self,
        page: &mut PageBuilder,
        state: &mut PageState,
        admitted: &mut Admitted,
    ) -> Result<(), StepError> {
        while let Some((span, limit)) = page.next_step(&mut self.clock) {
            let time_limit = self.clock.limit(page.progress.has_advanced());
            let step = in_time(time_limit, self.read_step(page, span, limit, state, admitted)).await?;
            if step.is_cheaper_in_full() {
                self.omit = Omit::Nothing;
                continue;
            }
            if step.end == StepEnd::UnprovenTombstones {
                self.omit = Omit::Nothing;
            }
            self.add_step(page, step).await?;
        }
        Ok(())
    }

    /// A page also says which keys do not exist, and only a primary can say that. So only primaries count towards the quorum.
    async fn read_step(
        &self,
        page: &PageBuilder,
        span: Span,
        limit: usize,
        state: &mut PageState,
        admitted: &mut Admitted,
    ) -> Result<Step, StepError> {
        let RangeRead { node, request, omit, .. } = *self;
        let ring = &request.ring;
        let group = &self.get.key;
        let needed = self.quorum.replicas().max(self.quorum.primaries());
        let asks_all = self.is_complete && !fault::is_on(Fault::DeleteRangeFromQuorum);
        let reach = if asks_all { Reach::AllMembers { needed } } else { Reach::Quorum { needed, group } };
        let partition = ring.read().partition_of(group);
        let scope = node.scope_of(ring, group.bucket(), partition..=partition, reach);
        let read = ReadRange { epoch: ring.epoch(), group: group.clone(), span, limit, detail: page.detail() };
        let gathered = node
            .gather(request, &scope, state, &|replica, ask, plan| {
                let detail = if ask.is_source { read.detail } else { Detail::Nothing };
                // A key that a fallback lacks is no disagreement, so a fallback has to send its tombstones. While there are
                // hints, the primaries send theirs too, or each hinted tombstone would be read by itself.
                let omit =
                    if ask.purpose == Purpose::Primary && plan.hints().is_empty() { omit } else { Omit::Nothing };
                replica.range(ReadRange { detail, ..read.clone() }, omit).boxed()
            })
            .await;
        let replies = gathered.covered()?.into_iter();
        let replies: Vec<Reply> = replies
            .map(|(ask, page)| Reply { node: ask.node, is_primary: ask.purpose == Purpose::Primary, page })
            .collect();
        let bytes: usize = replies.iter().map(|reply| reply.page.sent.weight()).sum();
        node.admission.enlarge(admitted, page.bytes + bytes)?;
        Ok(compare(replies, read.span.direction, self.survey.as_ref()))
    }

    async fn add_step(&self, page: &mut PageBuilder, mut step: Step) -> Result<(), StepError> {
        let ring = &self.request.ring;
        let time = self.node.cluster.expiry_time();
        let kind = ValueKind::of(ring.read(), &self.get.key);
        let context =
            |key: &ObjectKey, object: &Object| self.node.client_context(ring, key, kind.context(object, &time));
        for (_, copies) in step.keys.iter_mut().filter(|_| self.is_strict()) {
            let Copies::Agreed(object) = copies else { continue };
            // Only a Paxos round decides that a strict value has expired. A stale read just hides the value.
            let has_expired = Register::has_expired(object, time.now);
            // An intent may already be committed (R50).
            let has_intent = Involvement::of(object) == Involvement::Intent && !fault::is_on(Fault::RangeIgnoresIntent);
            if self.survey.is_some() && (has_expired || has_intent) {
                *copies = Copies::Unsettled(Vec::new());
            } else if has_expired {
                *object = Object::default();
            }
        }
        page.skipped += step.omitted;
        let unsettled = step.keys.iter().filter_map(|(key, copies)| match copies {
            Copies::Agreed(_) => None,
            Copies::Unsettled(named) => Some((key.clone(), named.clone())),
        });
        let unsettled: Vec<(Bytes, Vec<NamedCopy>)> = unsettled.collect();
        let mut reads =
            stream::iter(unsettled).map(|(key, named)| self.read_key(key, named).boxed()).buffered(READS_AT_ONCE);
        for (key, copies) in step.keys {
            if page.is_full() {
                return Ok(());
            }
            let object = match copies {
                Copies::Agreed(object) => object,
                Copies::Unsettled(_) => {
                    let read = async { reads.next().await.expect("each unsettled key is read") };
                    in_time(self.clock.limit(page.progress.has_advanced()), read).await?
                }
            };
            page.check(&object, &time)?;
            page.add(key.clone(), key, &object, kind, time.now, context);
        }
        page.progress.end_step(step.end != StepEnd::EndOfSpan);
        Ok(())
    }

    async fn missed_quorum(&self, Uncovered { primaries, mut failed, .. }: Uncovered) -> RequestError {
        self.node.counters.quorums_missed.add(1);
        failed.retain(|node, _| self.request.ring.read().is_primary_of(&self.get.key, *node));
        // A get tells a closed partition from a rebuild, and its error says how to reopen the partition.
        if self.survey.is_some()
            && failed.values().any(|why| *why == Failure::Refused(Refusal::Filling))
            && let Err(error) = Arc::clone(self.node).strict_get(self.request.clone(), self.get.clone()).await
        {
            return error;
        }
        let took = self.clock.step_time(Instant::now());
        let report = |(node, failure)| {
            let outcome = Outcome::Failed(failure);
            ReplicaReport { node, role: Role::Primary, hedge: false, outcome, took, repair: Repair::NotNeeded }
        };
        let counted = Tally { primaries, fallbacks: 0 };
        RequestError::ReadQuorumNotMet {
            quorum: self.quorum,
            counted,
            replicas: failed.into_iter().map(report).collect(),
        }
    }

    fn is_strict(&self) -> bool {
        self.get.key.bucket().properties().uses_paxos()
    }
}
