//! Makes a bucket last-write-wins, with a TTL, in one step.
//!
//! Applications ask for this at each start, often from many processes at once. So a request changes only what differs, and only
//! these changes need a permission and get an audit record. The sibling mode is part of the layout (R1). The TTL is a setting.
//! So an ordered bucket has its own TTL, and shares its mode with the plain bucket of the same name.
//!
//! The bucket that the caller has not named must not lose its siblings. So the change is refused if that bucket has keys,
//! unless the caller means [both types](Types::Both). An empty bucket refuses values after the change, until
//! somebody asks for last-write-wins there too.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt as _;
use starling_core::access::Need;
use starling_core::kind::SiblingMode;
use starling_core::layout::{BucketRules, Layout};
use starling_core::name::BucketName;
use starling_core::ring::{Phase, Ring};
use starling_core::settings::Setting;
pub use starling_core::settings::Types;
use starling_core::wall::Lifetime;
use starling_proto::control::{ControlError, OVERWRITE_TIMEOUT, OverwriteError, SettingsChange};
use starling_proto::data::KeysRequest;
use starling_proto::trace::Trace;
use starling_storage::SetError;
use tokio::sync::Mutex as AsyncMutex;

use crate::cluster::Cluster;
use crate::local_store::listing::has_records;
use crate::services::bucket_config::BucketConfig;
use crate::services::bucket_settings::SettingsSync;
use crate::services::coordinator::Coordinator;
use crate::services::ring_change::check_may_have_rules;
use crate::support::security::{Caller, Security};

const TIMED_OUT: &str = "the sibling mode is part of the layout, and a change of the layout has not ended: start the members \
                         that are down, or wait for what `starling cluster transfers` shows, and then try again";

pub struct Overwriting {
    cluster: Arc<Cluster>,
    coordinator: Arc<Coordinator>,
    config: Arc<BucketConfig>,
    settings: Arc<SettingsSync>,
    security: Arc<Security>,
    /// Held during a change, so that the callers of this node do not compete, and do not repeat each other's changes.
    changing: Arc<AsyncMutex<()>>,
}

impl Overwriting {
    pub fn new(
        cluster: Arc<Cluster>,
        coordinator: Arc<Coordinator>,
        config: Arc<BucketConfig>,
        settings: Arc<SettingsSync>,
        security: Arc<Security>,
    ) -> Arc<Overwriting> {
        Arc::new(Overwriting { cluster, coordinator, config, settings, security, changing: Arc::default() })
    }

    /// Returns whether this call has changed something, once the reachable members use the mode and the TTL. Without `ttl`, the
    /// bucket keeps its TTL.
    ///
    /// # Errors
    /// [`OverwriteError`], after [`OVERWRITE_TIMEOUT`] at the latest.
    pub async fn ensure(
        self: &Arc<Self>,
        caller: &Caller,
        bucket: BucketName,
        ttl: Option<Lifetime>,
        types: Types,
    ) -> Result<bool, OverwriteError> {
        // Otherwise the answer would reveal the settings of any bucket.
        if !self.security.rights(caller).sees(&bucket) {
            self.authorize(caller, &Need::Settings(bucket.clone()))?;
        }
        check_may_have_rules(&bucket.rules_owner())?;
        let ensured =
            tokio::time::timeout(OVERWRITE_TIMEOUT, self.change_and_spread(caller, &bucket, ttl, types).boxed());
        ensured.await.map_err(|_elapsed| unavailable(TIMED_OUT))?
    }

    /// Call this before a change to last-write-wins is staged. If the bucket already has that mode from its namesake,
    /// this call lets the bucket take values.
    ///
    /// # Errors
    /// The errors of [`Overwriting::protect_namesakes`].
    pub async fn prepare(&self, caller: &Caller, bucket: &BucketName) -> Result<(), ControlError> {
        check_may_have_rules(&bucket.rules_owner())?;
        let prepare = async {
            self.protect_namesakes(bucket).await?;
            self.accept_mode(caller, bucket).await
        };
        let prepared = tokio::time::timeout(OVERWRITE_TIMEOUT, prepare.boxed()).await;
        match prepared.unwrap_or_else(|_elapsed| Err(unavailable("the namesake of the bucket was not checked in time")))
        {
            Ok(_has_changed) => Ok(()),
            Err(OverwriteError::Unavailable(reason)) => Err(ControlError::Incomplete(reason)),
            Err(error @ (OverwriteError::Invalid(_) | OverwriteError::Denied(_))) => {
                Err(ControlError::Invalid(error.to_string()))
            }
        }
    }

    /// Call this before the vote on a change to last-write-wins. The members then know the mark before they use the
    /// mode. A member of release 5 could not record that the namesake accepts the mode, so there is no mark until all
    /// members are upgraded.
    ///
    /// # Errors
    /// [`OverwriteError::Invalid`] if the namesake has keys. [`OverwriteError::Unavailable`] if its keys cannot be
    /// listed.
    pub async fn protect_namesakes(&self, bucket: &BucketName) -> Result<(), OverwriteError> {
        let is_due = || self.ring().map(|ring| !overwrites(ring.newest(), bucket));
        if is_due()? {
            self.check_namesakes(bucket).await?;
        }
        if is_due()? && self.cluster.has_primary_quorums() {
            mark(Arc::clone(&self.cluster), bucket.clone(), Types::Named).await?;
            self.config.sync_members(&bucket.rules_owner()).await?;
        }
        Ok(())
    }

    /// Lets a bucket take values with the mode that its namesake has chosen. Returns whether the bucket refused values.
    ///
    /// # Errors
    /// [`OverwriteError::Denied`] if the caller has none of the permissions `write`, `settings` and `operate`.
    pub async fn accept_mode(&self, caller: &Caller, bucket: &BucketName) -> Result<bool, OverwriteError> {
        if !self.cluster.store.settings().forbids_overwriting(bucket) {
            return Ok(false);
        }
        let needs = [Need::Write(bucket.clone()), Need::Settings(bucket.clone())];
        if !needs.iter().any(|need| self.security.rights(caller).allows(need)) {
            self.authorize(caller, &Need::Operate)?;
        }
        let act = format!("accept last-write-wins for `{}`", bucket.label());
        self.audited(caller, act, mark(Arc::clone(&self.cluster), bucket.clone(), Types::Both)).await?;
        self.config.sync_members(&bucket.rules_owner()).await?;
        Ok(true)
    }

    async fn check_namesakes(&self, bucket: &BucketName) -> Result<(), OverwriteError> {
        for other in bucket.sharing_rules().into_iter().filter(|other| other != bucket) {
            if self.has_keys(&other).await? {
                let (name, of_type) = (other.as_str(), other.bucket_type());
                return Err(OverwriteError::Invalid(format!(
                    "the bucket {name} of the type `{of_type}` has keys, and would become last-write-wins too. If you mean \
                     that bucket, name its type. If you mean both, run `starling bucket overwrite {name} --both-types`, \
                     or send PUT /v1/buckets/BUCKET/overwriting?both_types=true"
                )));
            }
        }
        Ok(())
    }

    async fn change_and_spread(
        self: &Arc<Self>,
        caller: &Caller,
        bucket: &BucketName,
        ttl: Option<Lifetime>,
        types: Types,
    ) -> Result<bool, OverwriteError> {
        let known = || self.ring().map(|ring| (ring.epoch(), self.cluster.store.settings_checksum()));
        let before = known()?;
        // Another node may have made the change a moment ago. The caller then needs no permission for it.
        self.config.sync_members(bucket).await?;
        let owner = bucket.rules_owner();
        if *owner != *bucket {
            self.config.sync_members(&owner).await?;
        }
        let mut has_changed = self.change(caller, bucket, ttl, types).await?;
        // The end of the layout's change would need every member, but reads and writes use the new mode before that.
        self.config.wait_for(|ring| overwrites(ring.read(), bucket)).await;
        if known()? != before {
            self.config.sync_members(bucket).await?;
        }
        // This comes last, because a concurrent call for the namesake may have set its mark meanwhile.
        for meant in bucket.sharing_rules() {
            if types == Types::Both || meant == *bucket {
                has_changed |= self.accept_mode(caller, &meant).await?;
            }
        }
        Ok(has_changed)
    }

    /// Changes the mode before the TTL, because the mode needs a majority vote, which can fail.
    async fn change(
        self: &Arc<Self>,
        caller: &Caller,
        bucket: &BucketName,
        ttl: Option<Lifetime>,
        types: Types,
    ) -> Result<bool, OverwriteError> {
        let (ttl, mut has_changed) = (ttl.filter(|ttl| !self.has_ttl(bucket, *ttl)), false);
        if ttl.is_some() {
            self.authorize(caller, &Need::Settings(bucket.clone()))?;
        }
        while !overwrites(self.ring()?.newest(), bucket) {
            self.authorize(caller, &Need::Operate)?;
            self.config.wait_for(|ring| ring.phase() == Phase::Settled || overwrites(ring.newest(), bucket)).await;
            if types == Types::Named {
                self.protect_namesakes(bucket).await?;
            }
            let act = format!("change the sibling mode of `{bucket}` to last-write-wins");
            let owner = bucket.rules_owner().into_owned();
            has_changed |= self.audited(caller, act, Arc::clone(self).propose_mode(owner)).await?;
        }
        if let Some(ttl) = ttl {
            self.config.check_majority(bucket).await.map_err(unavailable)?;
            let act = format!("change ttl of bucket {}", bucket.label());
            has_changed |= self.audited(caller, act, Arc::clone(self).set_ttl(bucket.clone(), ttl)).await?;
        }
        Ok(has_changed)
    }

    /// A listing needs a majority in each partition, but a change of the mode needs only a majority of the members. So if
    /// the listing fails, and this node is a primary of every partition, its own store can show that the bucket is empty.
    async fn has_keys(&self, bucket: &BucketName) -> Result<bool, OverwriteError> {
        let (listed, bucket) = (self.lists_a_key(bucket).await, bucket.clone());
        let ring = self.ring()?;
        let has_all_partitions = ring.read().members().len() <= ring.read().replicas().get();
        if listed.is_err()
            && has_all_partitions
            && matches!(self.cluster.store.read(move |store| has_records(store, &bucket)).await, Ok(false))
        {
            return Ok(false);
        }
        listed
    }

    /// [`OVERWRITE_TIMEOUT`] ends a walk over very many deleted keys.
    async fn lists_a_key(&self, bucket: &BucketName) -> Result<bool, OverwriteError> {
        let failed = |reason: String| unavailable(format!("cannot tell whether {} has keys: {reason}", bucket.label()));
        let mut keys = KeysRequest { limit: 1, ..KeysRequest::new(bucket.clone()) };
        keys.options.allow_incomplete = true;
        loop {
            let deadline = Instant::now() + OVERWRITE_TIMEOUT / 4;
            let request = self.coordinator.request(Trace::random(), deadline).map_err(|not| failed(not.reason))?;
            let listed = Arc::clone(&self.coordinator).list_keys(request, keys.clone()).boxed().await;
            let page = listed.map_err(|error| failed(error.to_string()))?.body;
            if !page.keys.is_empty() || page.next.is_none() {
                return Ok(!page.keys.is_empty());
            }
            keys.after = page.next;
        }
    }

    /// Runs a change in a task of its own, so that the audit record is written even if the caller disconnects.
    async fn audited(
        &self,
        caller: &Caller,
        act: String,
        change: impl Future<Output = Result<bool, ControlError>> + Send + 'static,
    ) -> Result<bool, OverwriteError> {
        let turn = Arc::clone(&self.changing).lock_owned().await;
        let (security, caller) = (Arc::clone(&self.security), caller.clone());
        let task = self.cluster.tasks.spawn_for_request(async move {
            let has_changed = change.await;
            drop(turn);
            if has_changed != Ok(false) {
                security.audit(&caller, &act, has_changed.as_ref().map(drop).map_err(ToString::to_string));
            }
            has_changed
        });
        Ok(task.await.map_err(unavailable)??)
    }

    /// False if another entry of the layout log came first. The proposal continues the very ring from which it takes the replica
    /// count, so it cannot undo a concurrent change of that count.
    async fn propose_mode(self: Arc<Self>, bucket: BucketName) -> Result<bool, ControlError> {
        let is_due = |ring: &Arc<Ring>| ring.phase() == Phase::Settled && !overwrites(ring.newest(), &bucket);
        let Some(ring) = self.cluster.store.ring().filter(is_due) else { return Ok(false) };
        let rules = BucketRules { mode: SiblingMode::LastWriteWins, ..ring.newest().rules(&bucket) };
        Ok(self.config.propose_rules(&ring, bucket, rules).await?.is_some())
    }

    async fn set_ttl(self: Arc<Self>, bucket: BucketName, ttl: Lifetime) -> Result<bool, ControlError> {
        if self.has_ttl(&bucket, ttl) {
            return Ok(false);
        }
        let changes = [(Setting::Ttl.name().to_owned(), Some(ttl.get().as_millis().to_string()))].into();
        self.settings.set(SettingsChange { bucket: bucket.clone(), changes }).await?;
        self.config.confirm_majority(&bucket).await?;
        Ok(true)
    }

    /// Settings have whole milliseconds.
    fn has_ttl(&self, bucket: &BucketName, ttl: Lifetime) -> bool {
        self.cluster.store.settings().of(bucket).ttl.is_some_and(|set| set.get().as_millis() == ttl.get().as_millis())
    }

    fn ring(&self) -> Result<Arc<Ring>, OverwriteError> {
        let name = &self.cluster.config.name;
        self.cluster.serving_ring().map_err(|not| unavailable(format!("{name} does not serve: {}", not.reason)))
    }

    fn authorize(&self, caller: &Caller, need: &Need) -> Result<(), OverwriteError> {
        self.security.authorize(caller, need, "make a bucket overwriting").map_err(OverwriteError::Denied)
    }
}

fn overwrites(layout: &Layout, bucket: &BucketName) -> bool {
    layout.rules(bucket).mode == SiblingMode::LastWriteWins
}

async fn mark(cluster: Arc<Cluster>, bucket: BucketName, types: Types) -> Result<bool, ControlError> {
    let now = cluster.store.wall();
    match cluster.store.change(move |store| store.mark_overwriting(&bucket, types, now)).await {
        Ok(_settings) => Ok(true),
        Err(SetError::Invalid(error)) => Err(ControlError::Invalid(error.to_string())),
        Err(SetError::Store(error)) => Err(ControlError::Internal(error.to_string())),
    }
}

fn unavailable(reason: impl Display) -> OverwriteError {
    OverwriteError::Unavailable(reason.to_string())
}
