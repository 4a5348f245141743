//! A page of a query. [`starling_core::index`] explains the steps.
//!
//! `candidates.rs` asks the nodes for their entries, and `objects.rs` reads and checks their keys. `unindexed.rs` adds
//! the keys whose terms the index cannot hold. `parsing.rs` chooses the thread that parses a value.

mod candidates;
mod objects;
mod parsing;
mod unindexed;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::FutureExt as _;
use starling_core::expiry::ExpiryTime;
use starling_core::index::{BucketIndexes, CursorCodec, Definition, InvalidQuery, Scalar, Term, TermRange};
use starling_core::kind::ValueKind;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::paging::{PageClock, PageState};
use starling_core::token::Partition;
use starling_proto::data::{Effect, ListingOptions, RequestError};
use starling_proto::index::{NO_SUCH_INDEX, QueryPage, QueryRequest};
use starling_proto::range::RangeContents;

use self::candidates::Candidates;
use self::objects::Checked;
use crate::services::coordinator::paging::{StepError, in_time, page_clock};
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
    clock: PageClock,
    page: PageBuilder,
    terms: Vec<Vec<Scalar>>,
    /// The marked keys that have no term in the rest of the span, so that later steps need not read them.
    unindexed_without_match: BTreeSet<Bytes>,
}

/// An index entry, and its two parts.
struct Candidate {
    entry: Bytes,
    term: Term,
    key: ObjectKey,
}

enum QueryError {
    Step(StepError),
    /// A node knows that the index has been dropped.
    Outdated(BucketIndexes),
}

impl<E: Into<StepError>> From<E> for QueryError {
    fn from(error: E) -> QueryError {
        QueryError::Step(error.into())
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
        if query.options.is_failover {
            self.check_failover(bucket)?;
        }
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
        let mut state = PageState::new(query.options.allow_incomplete);
        loop {
            let catalog = self.cluster.store.catalog();
            let index = catalog.of(bucket).named(&query.index).ok_or_else(|| no_such_index(&query))?;
            let mut read = QueryRead::new(self, &request, &query, index, group.clone())?;
            // After a late failure, the results so far are valid. If the failure persists, the client's next request
            // fails.
            match read.fill(&mut state).await.err().filter(|_| !read.page.progress.has_advanced()) {
                None => return Ok(read.finish(&state)),
                Some(QueryError::Outdated(newer)) => self.learn_indexes(bucket, newer).boxed().await?,
                Some(QueryError::Step(error)) => {
                    request = self.retry_step(&request, Some(bucket), &mut state, error).boxed().await?;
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
            clock: page_clock(request),
            page,
            terms: Vec::new(),
            unindexed_without_match: BTreeSet::new(),
        })
    }

    async fn fill(&mut self, state: &mut PageState) -> Result<(), QueryError> {
        let mut admitted = self.node.admission.admit(0)?;
        while let Some((span, room)) = self.page.next_step(&mut self.clock) {
            // Each rejected candidate makes the next step larger, so that a small limit does not cost a round trip for
            // each expired key.
            let limit = room.saturating_add(self.page.skipped as usize).min(STEP_ENTRIES);
            let mut step = in_time(self.time_limit(), self.read_candidates(span.clone(), limit, state)).await?;
            if step.has_markers() && !self.query.range.left_out {
                in_time(self.time_limit(), self.add_unindexed(&mut step, span, limit, state).boxed()).await?;
            }
            let mut rest = step.page.entries.as_slice();
            while !rest.is_empty() && !self.page.is_full() {
                self.node.admission.enlarge(&mut admitted, self.page.bytes + step.page.weight())?;
                rest = &rest[self.check_first(&rest[..limit.min(rest.len())], &step).await?..];
            }
            self.page.progress.end_step(step.page.has_more || !rest.is_empty());
        }
        Ok(())
    }

    /// Checks one or more candidates from the start of `entries`. Returns how many were checked, including rejected
    /// candidates.
    async fn check_first(&mut self, entries: &[Bytes], step: &Candidates) -> Result<usize, StepError> {
        let mut candidates: Vec<Candidate> =
            entries.iter().map(|entry| self.decode(entry)).collect::<Result<_, _>>()?;
        // An unindexed value can have hundreds of candidates, and each check parses the whole value.
        if let Some(large) = candidates.iter().position(|it| step.sent.iter().any(|sent| sent.marks(it))) {
            candidates.truncate(large + 1);
        }
        let (matches, time) = in_time(self.time_limit(), self.read_matches(&candidates, step)).await?;
        let mut passed = 0;
        for (candidate, checked) in candidates.into_iter().zip(matches) {
            if self.page.is_full() {
                break;
            }
            let checked = checked?;
            if checked.is_match {
                self.page.check(&checked.found.answer.object, &time)?;
            }
            self.add(candidate, checked, &time).await?;
            passed += 1;
        }
        Ok(passed)
    }

    fn decode(&self, entry: &Bytes) -> Result<Candidate, RequestError> {
        let candidate = |(term, key): (Term, Bytes)| {
            Some(Candidate { entry: entry.clone(), term, key: ObjectKey::new(self.query.bucket.clone(), key).ok()? })
        };
        let damaged = || RequestError::Internal("an index entry is damaged: run `starling node verify`".to_owned());
        Term::split_entry(entry).and_then(candidate).ok_or_else(damaged)
    }

    async fn add(
        &mut self,
        Candidate { entry, term, key }: Candidate,
        checked: Checked,
        time: &ExpiryTime,
    ) -> Result<(), RequestError> {
        let Checked { found, is_match } = checked;
        if !is_match {
            self.page.progress.pass(entry, false);
            self.page.skipped += 1;
            return Ok(());
        }
        let kind = ValueKind::of(found.ring.read(), &key);
        if self.query.contents != RangeContents::Count {
            let term = if term.is_long() {
                let live = found.answer.object.present(kind, time.now);
                self.parse(&key, &live, move |source, key, live| source.whole_term(key, live, term)).await?
            } else {
                term
            };
            self.page.bytes += term.as_bytes().len();
            self.terms.push(term.scalars());
        }
        let context = |key: &ObjectKey, object: &Object| found.context(key, kind.context(object, time));
        self.page.add(entry, key.key().clone(), &found.answer.object, kind, time.now, context);
        Ok(())
    }

    fn time_limit(&self) -> Option<Instant> {
        self.clock.limit(self.page.progress.has_advanced())
    }

    fn finish(self, state: &PageState) -> QueryPage {
        self.node.counters.query_candidates_rejected.add(self.page.skipped);
        let options = ListingOptions { may_be_incomplete: state.may_be_incomplete() };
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
