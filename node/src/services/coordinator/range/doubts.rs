//! Refuses a range, a query or a listing whose group, bounds or prefix have another form than the stored keys. See [`Doubt`].

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use starling_core::index::{Mismatch, MismatchCheck};
use starling_core::name::BucketName;
use starling_core::range::{Doubt, GroupRange, Mistake, encoded_prefix};
use starling_proto::data::{KeysRequest, RequestError};
use starling_proto::index::{QueryPage, QueryRequest};
use starling_proto::range::{RangeContents, RangePage, RangeRequest};

use crate::services::coordinator::{Coordinator, Request, invalid};

impl Coordinator {
    /// A page of a range. The first page is checked before a client can delete its keys.
    ///
    /// # Errors
    /// [`RequestError::Invalid`] for a proven mistake, and the errors of [`Coordinator::range`].
    pub(crate) async fn checked_range(
        self: &Arc<Self>,
        request: &Request,
        asked: RangeRequest,
    ) -> Result<RangePage, RequestError> {
        let page = self.range(request.clone(), asked.clone()).await?;
        if asked.range.after.is_some() || asked.bucket.properties().holds_items() {
            return Ok(page);
        }
        let first_key = page.entries.first().map(|entry| &entry.key[..]);
        for doubt in asked.range.doubts(first_key) {
            if Box::pin(self.is_proven(request, &asked, &doubt)).await {
                return Err(invalid(doubt.mistake));
            }
        }
        Ok(page)
    }

    /// # Errors
    /// [`RequestError::Invalid`] for a proven mistake, and the errors of [`Coordinator::query`].
    pub(crate) async fn checked_query(
        self: &Arc<Self>,
        request: &Request,
        query: QueryRequest,
    ) -> Result<QueryPage, RequestError> {
        let page = self.query(request.clone(), query.clone()).await?;
        let catalog = self.cluster.store.catalog();
        let source = catalog.of(&query.bucket).named(&query.index).map(|index| &index.source);
        if let Some(source) = source.filter(|_| query.range.after.is_none()) {
            for check in query.range.mismatch_checks(source, page.found.count, &page.terms) {
                if let Some(mismatch) = Box::pin(self.settle(request, &query, check)).await {
                    return Err(invalid(mismatch));
                }
            }
        }
        let doubt = source.and_then(|source| query.range.doubt(source));
        let asked = RangeRequest::new(query.bucket.clone(), GroupRange::default());
        match doubt.filter(|_| page.found.entries.is_empty()) {
            Some(doubt) if Box::pin(self.is_proven(request, &asked, &doubt)).await => Err(invalid(doubt.mistake)),
            _ => Ok(page),
        }
    }

    /// Call this before the first page of a listing or a scan.
    ///
    /// # Errors
    /// [`RequestError::Invalid`] if an ordered bucket has the prefix only in its encoded form.
    pub(crate) async fn check_prefix(
        self: &Arc<Self>,
        request: &Request,
        bucket: &BucketName,
        prefix: &Bytes,
    ) -> Result<(), RequestError> {
        let is_for_parts = bucket.properties().has_ranges() && !bucket.properties().holds_items();
        let Some(encoded) = encoded_prefix(prefix).filter(|_| is_for_parts) else { return Ok(()) };
        let request = for_probes(request);
        let has_keys = |prefix: Bytes| {
            let keys = KeysRequest { prefix, limit: 1, ..KeysRequest::new(bucket.clone()) };
            let listing = Box::pin(Arc::clone(self).list_keys(request.clone(), keys));
            async {
                let page = listing.await.ok()?.body;
                (!page.keys.is_empty() || page.next.is_none()).then_some(!page.keys.is_empty())
            }
        };
        let is_proven = has_keys(encoded.into()).await == Some(true) && has_keys(prefix.clone()).await == Some(false);
        if is_proven { Err(invalid(Mistake::UnencodedPrefix)) } else { Ok(()) }
    }

    /// A read that fails proves nothing. The other group has other replicas, whose outage must not fail this range.
    async fn is_proven(self: &Arc<Self>, request: &Request, asked: &RangeRequest, doubt: &Doubt) -> bool {
        let request = &for_probes(request);
        let Some(Some(key)) = self.first_key(request, asked, &doubt.evidence).await else { return false };
        match &doubt.alibi {
            _ if !doubt.is_shown_by(&key) => false,
            Some(alibi) => self.first_key(request, asked, alibi).await == Some(None),
            None => true,
        }
    }

    /// Runs the probes of a check. None if they prove no mismatch.
    async fn settle(
        self: &Arc<Self>,
        request: &Request,
        asked: &QueryRequest,
        mut check: MismatchCheck,
    ) -> Option<Mismatch> {
        loop {
            let probe = match check {
                MismatchCheck::Proven(mismatch) => return Some(mismatch),
                MismatchCheck::Open(probe) => probe,
            };
            let contents = RangeContents::Entries { values: false, contexts: false };
            let query = QueryRequest { range: probe.range.clone(), limit: probe.limit, contents, ..asked.clone() };
            let page = self.query(for_probes(request), query).await.ok()?;
            if page.terms.is_empty() && page.found.next.is_some() {
                return None;
            }
            check = probe.judge(&page.terms)?;
        }
    }

    /// None if the read fails, or ends among deleted keys.
    async fn first_key(
        self: &Arc<Self>,
        request: &Request,
        asked: &RangeRequest,
        range: &GroupRange,
    ) -> Option<Option<Bytes>> {
        let contents = RangeContents::Entries { values: false, contexts: false };
        let probe =
            RangeRequest { limit: 1, contents, r: asked.r, ..RangeRequest::new(asked.bucket.clone(), range.clone()) };
        let page = self.range(request.clone(), probe).await.ok()?;
        let first = page.entries.into_iter().next().map(|entry| entry.key);
        (first.is_some() || page.next.is_none()).then_some(first)
    }
}

/// Leaves most of the time to the request itself.
fn for_probes(request: &Request) -> Request {
    Request { deadline: Instant::now() + request.time_left() / 4, ..request.clone() }
}
