//! Refuses a range whose group or bounds have another form than the stored keys. See [`Doubt`].

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use starling_core::range::{Doubt, GroupRange};
use starling_proto::data::RequestError;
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

    /// A read that fails proves nothing. The other group has other replicas, whose outage must not fail this range.
    async fn is_proven(self: &Arc<Self>, request: &Request, asked: &RangeRequest, doubt: &Doubt) -> bool {
        let request = &Request { deadline: Instant::now() + request.time_left() / 4, ..request.clone() };
        let Some(Some(key)) = self.first_key(request, asked, &doubt.evidence).await else { return false };
        match &doubt.alibi {
            _ if !doubt.is_shown_by(&key) => false,
            Some(alibi) => self.first_key(request, asked, alibi).await == Some(None),
            None => true,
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
