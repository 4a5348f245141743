//! Lists the buckets, by the rules of a [paged read](starling_core::paging) with a single step.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::FutureExt as _;
use starling_core::completeness::{WriteDefaults, WriteQuorums};
use starling_core::name::{BucketName, BucketType};
use starling_core::paging::{PageState, Scope};
use starling_core::region::Patterns;
use starling_proto::data::{Listed, ListingOptions, RequestError};

use crate::local_store::listing::MAX_BUCKETS;
use crate::services::coordinator::paging::{StepError, StepReply};
use crate::services::coordinator::{Coordinator, Request, invalid};

#[derive(Clone, Copy)]
enum Selection<'a> {
    All,
    OfType(BucketType),
    Linked(&'a Patterns),
}

impl StepReply for Vec<BucketName> {}

impl Coordinator {
    /// The buckets of all types, without a check for unreachable members.
    ///
    /// # Errors
    /// [`RequestError::Incomplete`] if too few nodes answer, [`RequestError::Invalid`] if there are too many buckets.
    pub async fn list_buckets(self: Arc<Self>, request: Request) -> Result<Vec<BucketName>, RequestError> {
        Ok(self.select_buckets(request, Selection::All, PageState::default()).await?.body)
    }

    /// The buckets of one type.
    pub(crate) async fn bucket_listing(
        self: Arc<Self>,
        request: Request,
        bucket_type: BucketType,
        allow_incomplete: bool,
    ) -> Result<Listed<Vec<BucketName>>, RequestError> {
        if bucket_type.properties().holds_items() {
            return self.table_buckets(&request).boxed().await.map(Listed::from);
        }
        self.select_buckets(request, Selection::OfType(bucket_type), PageState::new(allow_incomplete)).boxed().await
    }

    /// The buckets that a link with these patterns replicates. The caller has to check whether the listing may be incomplete.
    pub(crate) async fn linked_bucket_listing(
        self: Arc<Self>,
        request: Request,
        patterns: &Patterns,
    ) -> Result<Listed<Vec<BucketName>>, RequestError> {
        self.select_buckets(request, Selection::Linked(patterns), PageState::new(true)).boxed().await
    }

    async fn select_buckets(
        &self,
        mut request: Request,
        selection: Selection<'_>,
        mut page: PageState,
    ) -> Result<Listed<Vec<BucketName>>, RequestError> {
        let mut all = loop {
            match self.stored_buckets(&request, selection, &mut page).await {
                Ok(all) => break all,
                Err(error) => request = self.retry_step(&request, None, &mut page, error).await?,
            }
        };
        if all.len() > MAX_BUCKETS {
            return Err(invalid(format!("there are more than {MAX_BUCKETS} buckets, too many to list")));
        }
        all.retain(|bucket| match selection {
            Selection::All => true,
            Selection::OfType(bucket_type) => bucket.bucket_type() == bucket_type,
            Selection::Linked(patterns) => patterns.include(bucket),
        });
        Ok(Listed {
            body: all.into_iter().collect(),
            options: ListingOptions { may_be_incomplete: page.may_be_incomplete() },
        })
    }

    async fn stored_buckets(
        &self,
        request: &Request,
        selection: Selection<'_>,
        page: &mut PageState,
    ) -> Result<BTreeSet<BucketName>, StepError> {
        let layout = request.ring.read();
        let defaults =
            WriteDefaults { settings: &self.cluster.store.settings(), upgrade: self.cluster.quorum_upgrade() };
        let quorums = match selection {
            Selection::All => None,
            Selection::OfType(bucket_type) => Some(WriteQuorums::of_type(layout, defaults, bucket_type)),
            Selection::Linked(patterns) => Some(WriteQuorums::of_buckets(layout, defaults, |it| patterns.include(it))),
        };
        let scope = Scope::of_buckets(&request.ring, quorums);
        let gathered = self.gather(request, &scope, page, &|replica, _, _| replica.buckets().boxed()).await;
        let buckets = gathered.covered()?.into_iter().flat_map(|(_, buckets)| buckets);
        Ok(buckets.filter(|bucket| !bucket.is_internal()).collect())
    }
}
