//! A page of a query. [`starling_core::index`] explains the steps.
//!
//! `candidates.rs` asks the nodes for their entries, and `objects.rs` reads their keys. This file checks each candidate.

mod candidates;
mod objects;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt as _;
use starling_core::index::{BucketIndexes, CursorCodec, Definition, InvalidQuery, Scalar, Term, TermRange};
use starling_core::kind::ValueKind;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::token::Partition;
use starling_proto::data::{Effect, ListingOptions, PAGE_TIME, RequestError};
use starling_proto::index::{NO_SUCH_INDEX, QueryPage, QueryRequest};
use starling_proto::range::RangeContents;

use self::candidates::Candidates;
use crate::services::coordinator::get::Found;
use crate::services::coordinator::listing::{FailedNodes, HintHolders};
use crate::services::coordinator::range::PageBuilder;
use crate::services::coordinator::{Coordinator, Request, invalid};

/// The most entries that a step asks each node for.
const STEP_ENTRIES: usize = 256;

/// The work on a page, with one ring and one definition.
struct QueryRead<'a> {
    node: &'a Arc<Coordinator>,
    request: &'a Request,
    query: &'a QueryRequest,
    index: &'a Definition,
    /// The partition of the query's group, if it has one.
    partition: Option<Partition>,
    holders: &'a HintHolders,
    page: PageBuilder,
    terms: Vec<Vec<Scalar>>,
    may_be_incomplete: bool,
}

/// Why a step has no result.
enum StepError {
    Request(RequestError),
    /// Some partition lacks a majority of its primaries.
    Uncovered(FailedNodes),
    /// A node knows that the index has been dropped.
    Outdated(BucketIndexes),
}

impl From<RequestError> for StepError {
    fn from(error: RequestError) -> StepError {
        StepError::Request(error)
    }
}

impl Coordinator {
    /// A page of a query.
    ///
    /// # Errors
    /// The errors of a listing, and those of [`starling_proto::index`].
    pub async fn query(self: &Arc<Self>, request: Request, query: QueryRequest) -> Result<QueryPage, RequestError> {
        self.query_in(request, query, None).await
    }

    /// If the caller knows the `group` of all results, only that group's partition is asked.
    pub(crate) async fn query_in(
        self: &Arc<Self>,
        mut request: Request,
        query: QueryRequest,
        group: Option<ObjectKey>,
    ) -> Result<QueryPage, RequestError> {
        let bucket = &query.bucket;
        self.check_served(bucket)?;
        // A cursor that does not fit may come from a newer definition than this node has.
        if self
            .cluster
            .store
            .catalog()
            .of(bucket)
            .named(&query.index)
            .is_none_or(|index| last_entry(&query, index).is_err())
        {
            self.refresh_indexes(&request, bucket).boxed().await?;
        }
        loop {
            let (catalog, layout) = (self.cluster.store.catalog(), request.ring.read());
            let index = catalog.of(bucket).named(&query.index).ok_or_else(|| no_such_index(&query))?;
            let copies = layout.replicas_of(bucket);
            let holders = self.hint_holders(layout, copies);
            let mut read = QueryRead::new(self, &request, &query, index, group.clone(), &holders)?;
            // After a late failure, the results so far are valid. If the failure persists, the client's next request
            // fails.
            match read.fill().await.err().filter(|_| !read.page.progress.has_advanced()) {
                None => return Ok(read.finish()),
                Some(StepError::Request(error)) => return Err(error),
                Some(StepError::Outdated(newer)) => self.learn_indexes(bucket, newer).boxed().await?,
                Some(StepError::Uncovered(failed)) => {
                    request = self.retry_listing(&request, Some(bucket), failed, copies, &holders).boxed().await?;
                }
            }
        }
    }
}

impl<'a> QueryRead<'a> {
    fn new(
        node: &'a Arc<Coordinator>,
        request: &'a Request,
        query: &'a QueryRequest,
        index: &'a Definition,
        group: Option<ObjectKey>,
        holders: &'a HintHolders,
    ) -> Result<Self, RequestError> {
        let range = TermRange { after: last_entry(query, index).map_err(invalid)?, ..query.range.clone() };
        let span = range.span(&index.source).map_err(invalid)?;
        let group = query.range.group(&query.bucket, &index.source).map_err(invalid)?.or(group);
        group.iter().for_each(|group| node.telemetry.keys.note(group, false, Instant::now()));
        let partition = group.map(|group| request.ring.read().partition_of(&group));
        let page = PageBuilder::new(query.bucket.clone(), query.contents, query.limit, span);
        Ok(QueryRead {
            node,
            request,
            query,
            index,
            partition,
            holders,
            page,
            terms: Vec::new(),
            may_be_incomplete: false,
        })
    }

    async fn fill(&mut self) -> Result<(), StepError> {
        let until = Instant::now() + PAGE_TIME.min(self.request.time_left() / 2);
        let mut admitted = self.node.admission.admit(0)?;
        while let Some((span, room)) = self.page.progress.next_step().filter(|_| !self.page.is_full()) {
            // Each rejected candidate makes the next step larger, so that a small limit does not cost a round trip for
            // each expired key.
            let limit = room.saturating_add(self.page.skipped as usize).min(STEP_ENTRIES);
            let step = self.page.in_time(until, self.read_candidates(span, limit)).await?;
            self.may_be_incomplete |= step.may_be_incomplete;
            let mut rest = step.page.entries.as_slice();
            while !rest.is_empty() && !self.page.is_full() {
                self.node.admission.enlarge(&mut admitted, self.page.bytes + step.page.weight())?;
                rest = &rest[self.check_first(&rest[..limit.min(rest.len())], &step, until).await?..];
            }
            self.page.progress.end_step(step.page.has_more || !rest.is_empty());
        }
        Ok(())
    }

    /// Checks one or more candidates from the start of `entries`. Returns how many were checked, including rejected
    /// candidates.
    async fn check_first(&mut self, entries: &[Bytes], step: &Candidates, until: Instant) -> Result<usize, StepError> {
        let (terms, keys): (Vec<Term>, Vec<ObjectKey>) =
            entries.iter().map(|entry| self.decode(entry)).collect::<Result<_, _>>()?;
        let (reads, mut passed) = (self.page.in_time(until, self.read_objects(&keys, &step.answered)).await?, 0);
        for found in reads {
            if self.page.is_full() {
                break;
            }
            self.check(entries[passed].clone(), &terms[passed], &keys[passed], &found?);
            passed += 1;
        }
        Ok(passed)
    }

    fn decode(&self, entry: &Bytes) -> Result<(Term, ObjectKey), RequestError> {
        let name = |(term, key): (Term, Bytes)| Some((term, ObjectKey::new(self.query.bucket.clone(), key).ok()?));
        let damaged = || RequestError::Internal("an index entry is damaged: run `starling node verify`".to_owned());
        Term::split_entry(entry).and_then(name).ok_or_else(damaged)
    }

    fn check(&mut self, entry: Bytes, term: &Term, key: &ObjectKey, found: &Found) {
        let (object, time) = (&found.answer.object, self.node.cluster.expiry_time());
        let kind = ValueKind::of(found.ring.read(), key);
        if !self.index.source.matches(key, &object.present(kind, time.now), term) {
            self.page.progress.pass(entry, false);
            self.page.skipped += 1;
            return;
        }
        if self.query.contents != RangeContents::Count {
            self.page.bytes += term.as_bytes().len();
            self.terms.push(term.scalars());
        }
        let context = |key: &ObjectKey, object: &Object| found.context(key, kind.context(object, &time));
        self.page.add(entry, key.key().clone(), object, kind, time.now, context);
    }

    /// Leaves time to read the objects after a node has stayed silent.
    fn time_for_call(&self) -> Duration {
        (self.request.time_left() / 2).min(self.node.cluster.config.replica_timeout)
    }

    fn finish(self) -> QueryPage {
        self.node.counters.query_candidates_rejected.add(self.page.skipped);
        let options = ListingOptions { may_be_incomplete: self.may_be_incomplete };
        let codec = CursorCodec::new(&self.query.bucket, &self.index.name, &self.index.source);
        let mut found = self.page.finish();
        found.next = found.next.map(|entry| codec.encode(&entry));
        QueryPage { found, terms: self.terms, codec, options }
    }
}

/// The entry in the query's cursor.
fn last_entry(query: &QueryRequest, index: &Definition) -> Result<Option<Bytes>, InvalidQuery> {
    let decode = |cursor: &[u8]| CursorCodec::new(&query.bucket, &index.name, &index.source).decode(cursor);
    query.range.after.as_deref().map(decode).transpose()
}

fn no_such_index(QueryRequest { bucket, index, .. }: &QueryRequest) -> RequestError {
    let message =
        format!("the bucket {} has no index `{index}`: `starling index list` shows all indexes", bucket.label());
    RequestError::other(NO_SUCH_INDEX, Effect::NothingDone, message)
}
