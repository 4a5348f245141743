//! A page of a range. [`starling_core::range`] explains the steps.
//!
//! `replicas.rs` asks the replicas for a step, and `page.rs` collects the entries. This file reads the keys on which the
//! replicas differ. Only these reads repair, so they also carry the epoch and the GC fence.

mod page;
mod replicas;

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, stream};
use starling_core::fault::{self, Fault};
use starling_core::kind::ValueKind;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::quorum::{Level, Quorum};
use starling_core::range::{Span, Step, compare};
use starling_core::report::Refusal;
use starling_core::strict::{Involvement, Register, Survey};
use starling_proto::data::{GetRequest, PAGE_TIME, RequestError};
use starling_proto::range::{RangePage, RangeRequest, ReadRange};

pub(super) use self::page::PageBuilder;
use crate::services::coordinator::{Coordinator, Request, invalid, is_refused_for};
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
    /// A page that has advanced ends at this time.
    until: Instant,
}

impl Coordinator {
    /// A page of a range.
    ///
    /// # Errors
    /// [`RequestError::Invalid`] for a range that cannot exist, and otherwise the errors of a get.
    pub async fn range(self: &Arc<Self>, mut request: Request, range: RangeRequest) -> Result<RangePage, RequestError> {
        let (group, span) = range.range.resolve(&range.bucket).map_err(invalid)?;
        self.telemetry.keys.note(&group, false, Instant::now());
        let get = GetRequest { r: range.r, pr: range.pr, ..GetRequest::new(group) };
        let (mut page, mut admitted) =
            (PageBuilder::new(range.bucket, range.contents, range.limit, span), self.admission.admit(0)?);
        while let Err(error) = RangeRead::new(self, &request, &get)?.fill(&mut page, &mut admitted).await {
            // The entries so far are valid. If the failure persists, the client's next request fails.
            if page.progress.has_advanced() {
                break;
            }
            request = Box::pin(self.retry_by_newer_ring(&request, Some(&error))).await.ok_or(error)?;
        }
        self.counters.range_keys_skipped.add(page.skipped);
        Ok(page.finish())
    }
}

impl<'a> RangeRead<'a> {
    fn new(node: &'a Arc<Coordinator>, request: &'a Request, get: &'a GetRequest) -> Result<Self, RequestError> {
        let at = |level| GetRequest { r: level, pr: level, ..get.clone() };
        let (levels, survey) = match get.r {
            _ if !get.key.bucket().properties().uses_paxos() => (get.clone(), None),
            Level::One | Level::Count(1) => (at(Level::One), None),
            Level::Default | Level::Quorum | Level::All | Level::Count(_) => {
                (at(Level::Quorum), Some(Survey::of_read(&request.ring.primaries(&get.key))))
            }
        };
        let (_, _, quorum) = node.read_quorum(request, &levels)?;
        let until = Instant::now() + PAGE_TIME.min(request.time_left() / 2);
        Ok(RangeRead { node, request, get, quorum, survey, until })
    }

    async fn fill(&self, page: &mut PageBuilder, admitted: &mut Admitted) -> Result<(), RequestError> {
        while let Some((span, limit)) = page.progress.next_step().filter(|_| !page.is_full()) {
            let step = page.in_time(self.until, self.read_step(page, span, limit, admitted)).await?;
            self.add_step(page, step).await?;
        }
        Ok(())
    }

    async fn read_step(
        &self,
        page: &PageBuilder,
        span: Span,
        limit: usize,
        admitted: &mut Admitted,
    ) -> Result<Step, RequestError> {
        let (epoch, group) = (self.request.ring.epoch(), self.get.key.clone());
        let read = ReadRange { epoch, group, span, limit, detail: page.detail() };
        let replies = self.ask_replicas(&read).await;
        if self.survey.is_some() && replies.as_ref().is_err_and(|error| is_refused_for(error, Refusal::Filling)) {
            // A get tells a closed partition from a rebuild, and its error says how to reopen the partition.
            self.read_key(read.group.key().clone()).boxed().await?;
        }
        let replies = replies?;
        let bytes: usize = replies.iter().map(|reply| reply.page.weight()).sum();
        self.node.admission.enlarge(admitted, page.bytes + bytes)?;
        Ok(compare(replies, read.span.direction, self.survey.as_ref()))
    }

    async fn add_step(&self, page: &mut PageBuilder, mut step: Step) -> Result<(), RequestError> {
        let (ring, time) = (&self.request.ring, self.node.cluster.expiry_time());
        let kind = ValueKind::of(ring.read(), &self.get.key);
        let context =
            |key: &ObjectKey, object: &Object| self.node.client_context(ring, key, kind.context(object, &time));
        if self.is_strict() {
            // Only a Paxos round decides that a strict value has expired. A stale read just hides the value.
            for (_, agreed) in &mut step.keys {
                if agreed.as_ref().is_some_and(|object| Register::has_expired(object, time.now)) {
                    *agreed = self.survey.is_none().then(Object::default);
                }
                // An intent may already be committed (R50).
                let needs_get = self.survey.is_some() && !fault::is_on(Fault::RangeIgnoresIntent);
                agreed.take_if(|object| needs_get && Involvement::of(object) == Involvement::Intent);
            }
        }
        let open: Vec<Bytes> =
            step.keys.iter().filter(|(_, agreed)| agreed.is_none()).map(|(key, _)| key.clone()).collect();
        let mut reads = stream::iter(open).map(|key| self.read_key(key).boxed()).buffered(READS_AT_ONCE);
        for (key, agreed) in step.keys {
            if page.is_full() {
                return Ok(());
            }
            let object = match agreed {
                Some(object) => object,
                None => page.in_time(self.until, async { reads.next().await.expect("each open key is read") }).await?,
            };
            page.add(key.clone(), key, &object, kind, time.now, context);
        }
        page.progress.end_step(step.has_more);
        Ok(())
    }

    /// Skips the fast read, which might not ask the replica that needs the repair.
    async fn read_key(&self, key: Bytes) -> Result<Object, RequestError> {
        let RangeRead { node, request, quorum, .. } = *self;
        let _turn = node.admission.wait_for_turn(request.deadline).await;
        node.counters.range_keys_reread.add(1);
        let key = ObjectKey::new(self.get.key.bucket().clone(), key).map_err(invalid)?;
        let get = GetRequest { key, ..self.get.clone() };
        let found = if self.is_strict() {
            Arc::clone(node).strict_get(request.clone(), get).await?
        } else {
            let answer = node.full_read(request.clone(), get, quorum, node.admission.admit(0)?).await?;
            node.found(request, quorum, answer)?
        };
        Ok(found.answer.object)
    }

    fn is_strict(&self) -> bool {
        self.get.key.bucket().properties().uses_paxos()
    }
}
