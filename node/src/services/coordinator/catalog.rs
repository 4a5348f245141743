//! Reads and changes the strict keys that decide the [definitions of indexes](starling_core::index::Catalog).

use std::sync::Arc;

use starling_core::ids::RequestId;
use starling_core::index::{BucketIndexes, Catalog, InvalidIndex};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::Value;
use starling_core::report::{Outcome, Refusal};
use starling_core::strict::{Register, Version};
use starling_proto::data::{Effect, GetRequest, PutRequest, RequestError};
use starling_proto::index::INDEX_EXISTS;
use starling_storage::StoreError;

use crate::services::coordinator::{Coordinator, Request, invalid};

impl Coordinator {
    /// Brings this node's copy of a bucket's indexes up to date, and returns the version of their strict key.
    pub(crate) async fn refresh_indexes(
        self: &Arc<Self>,
        request: &Request,
        bucket: &BucketName,
    ) -> Result<Version, RequestError> {
        if bucket.properties().holds_items() {
            let (entry, version) = self.read_table_entry(request, bucket).await?;
            return self.learn_indexes(bucket, entry.indexes()).await.map(|()| version);
        }
        if !bucket.properties().has_indexes() || bucket.is_internal() {
            return Err(invalid(InvalidIndex::BucketType));
        }
        let found = Box::pin(Arc::clone(self).read(request.clone(), GetRequest::new(Catalog::key_of(bucket)))).await;
        let found = found.map_err(|error| self.catalog_error(error))?;
        let Some(chosen) = Register::value_of(&found.answer.object) else { return Ok(Version::ABSENT) };
        let indexes = BucketIndexes::decode(chosen.value.bytes().expect("the sibling is no tombstone"));
        self.learn_indexes(bucket, indexes.map_err(|error| RequestError::Internal(error.to_string()))?).await?;
        Ok(Version::of(chosen))
    }

    /// Has a change of a bucket's indexes chosen. Returns false if `change` finds nothing to do.
    ///
    /// The change builds on this node's copy, which is newer than the strict key if that key's partition has lost data.
    pub(crate) async fn change_indexes(
        self: &Arc<Self>,
        request: &Request,
        bucket: &BucketName,
        change: impl Fn(&Catalog) -> Result<Option<BucketIndexes>, InvalidIndex>,
    ) -> Result<bool, RequestError> {
        while !request.time_left().is_zero() {
            let version = self.refresh_indexes(request, bucket).await?;
            let Some(indexes) = change(&self.cluster.store.catalog()).map_err(refusal)? else { return Ok(false) };
            let put = self.replace_definition(request, Catalog::key_of(bucket), version, Value::live(indexes.encode()));
            if put.await.map_err(|error| self.catalog_error(error))? {
                return self.learn_indexes(bucket, indexes).await.map(|()| true);
            }
        }
        Err(RequestError::Refused(Refusal::DeadlinePassed))
    }

    /// Writes a strict key of an internal bucket. Returns false if the key no longer has this version.
    pub(super) async fn replace_definition(
        self: &Arc<Self>,
        request: &Request,
        key: ObjectKey,
        version: Version,
        value: Value,
    ) -> Result<bool, RequestError> {
        let mut put = PutRequest::new(key, value, RequestId::dated(self.cluster.expiry_time().now, rand::random()));
        put.options.precondition.get_or_insert_default().require(version);
        (put.options.first_attempt, put.options.exceeds_limits) = (true, true);
        match Box::pin(self.strict_put(request.clone(), put)).await {
            Ok(_) => Ok(true),
            Err(RequestError::ConditionNotMet(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    pub(super) async fn learn_indexes(&self, bucket: &BucketName, chosen: BucketIndexes) -> Result<(), RequestError> {
        self.cluster.store.merge_catalog(vec![(bucket.clone(), chosen)]).await.map_err(|error| match error {
            StoreError::Refused(refusal) => RequestError::Refused(refusal),
            StoreError::Unknown | StoreError::Write(_) | StoreError::Damaged(_) => {
                RequestError::Internal(error.to_string())
            }
        })
    }

    /// Rewords a missed quorum, because the user has not asked for the strict key and cannot choose its quorum.
    fn catalog_error(&self, error: RequestError) -> RequestError {
        let RequestError::ReadQuorumNotMet { quorum, replicas, .. } = &error else { return error };
        let mut reasons =
            vec![format!("the index definitions need {} of the nodes that store them", quorum.replicas())];
        for replica in replicas {
            if let Outcome::Failed(failure) = replica.outcome {
                reasons.push(format!("{} {failure}", self.cluster.name_of(replica.node)));
            }
        }
        RequestError::Incomplete(reasons.join("; "))
    }
}

fn refusal(why: InvalidIndex) -> RequestError {
    if matches!(why, InvalidIndex::Exists(_)) {
        return RequestError::other(INDEX_EXISTS, Effect::NothingDone, why.to_string());
    }
    invalid(why)
}
