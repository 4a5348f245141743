//! Makes a bucket last-write-wins, with a TTL, in one step.
//!
//! Applications ask for this at each start, often from many processes at once. So a request changes only what differs, and only
//! these changes need a permission and get an audit record. The sibling mode is part of the layout (R1). The TTL is a setting.
//! So an ordered bucket has its own TTL, and shares its mode with the plain bucket of the same name.

use std::fmt::Display;
use std::sync::Arc;

use futures::FutureExt as _;
use starling_core::access::Need;
use starling_core::kind::SiblingMode;
use starling_core::layout::{BucketRules, Layout};
use starling_core::name::BucketName;
use starling_core::ring::{Phase, Ring};
use starling_core::settings::Setting;
use starling_core::wall::Lifetime;
use starling_proto::control::{ControlError, OVERWRITE_TIMEOUT, OverwriteError, SettingsChange};
use tokio::sync::Mutex as AsyncMutex;

use crate::cluster::Cluster;
use crate::services::bucket_config::BucketConfig;
use crate::services::bucket_settings::SettingsSync;
use crate::services::ring_change::check_may_have_rules;
use crate::support::security::{Caller, Security};

const TIMED_OUT: &str = "the sibling mode is part of the layout, and a change of the layout has not ended: start the members \
                         that are down, or wait for what `starling cluster transfers` shows, and then try again";

pub struct Overwriting {
    cluster: Arc<Cluster>,
    config: Arc<BucketConfig>,
    settings: Arc<SettingsSync>,
    security: Arc<Security>,
    /// Held during a change, so that the callers of this node do not compete, and do not repeat each other's changes.
    changing: Arc<AsyncMutex<()>>,
}

impl Overwriting {
    pub fn new(
        cluster: Arc<Cluster>,
        config: Arc<BucketConfig>,
        settings: Arc<SettingsSync>,
        security: Arc<Security>,
    ) -> Arc<Overwriting> {
        Arc::new(Overwriting { cluster, config, settings, security, changing: Arc::default() })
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
    ) -> Result<bool, OverwriteError> {
        // Otherwise the answer would reveal the settings of any bucket.
        if !self.security.rights(caller).sees(&bucket) {
            self.authorize(caller, &Need::Settings(bucket.clone()))?;
        }
        check_may_have_rules(&bucket.rules_owner())?;
        let ensured = tokio::time::timeout(OVERWRITE_TIMEOUT, self.change_and_spread(caller, &bucket, ttl).boxed());
        ensured.await.map_err(|_elapsed| unavailable(TIMED_OUT))?
    }

    async fn change_and_spread(
        self: &Arc<Self>,
        caller: &Caller,
        bucket: &BucketName,
        ttl: Option<Lifetime>,
    ) -> Result<bool, OverwriteError> {
        let known = || self.ring().map(|ring| (ring.epoch(), self.cluster.store.settings_checksum()));
        let before = known()?;
        // Another node may have made the change a moment ago. The caller then needs no permission for it.
        self.config.sync_members(bucket).await?;
        let has_changed = self.change(caller, bucket, ttl).await?;
        // The end of the layout's change would need every member, but reads and writes use the new mode before that.
        self.config.wait_for(|ring| overwrites(ring.read(), bucket)).await;
        if known()? != before {
            self.config.sync_members(bucket).await?;
        }
        Ok(has_changed)
    }

    /// Changes the mode before the TTL, because the mode needs a majority vote, which can fail.
    async fn change(
        self: &Arc<Self>,
        caller: &Caller,
        bucket: &BucketName,
        ttl: Option<Lifetime>,
    ) -> Result<bool, OverwriteError> {
        let (ttl, mut has_changed) = (ttl.filter(|ttl| !self.has_ttl(bucket, *ttl)), false);
        if ttl.is_some() {
            self.authorize(caller, &Need::Settings(bucket.clone()))?;
        }
        while !overwrites(self.ring()?.newest(), bucket) {
            self.authorize(caller, &Need::Operate)?;
            self.config.wait_for(|ring| ring.phase() == Phase::Settled || overwrites(ring.newest(), bucket)).await;
            let act = format!("change the sibling mode of `{bucket}` to last-write-wins");
            let owner = bucket.rules_owner().into_owned();
            has_changed |= self.audited(caller, act, Arc::clone(self).propose_mode(owner)).await?;
        }
        if let Some(ttl) = ttl {
            let act = format!("change ttl of bucket {}", bucket.label());
            has_changed |= self.audited(caller, act, Arc::clone(self).set_ttl(bucket.clone(), ttl)).await?;
        }
        Ok(has_changed)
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
        self.settings.set(SettingsChange { bucket, changes }).await.map(|_| true)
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

fn unavailable(reason: impl Display) -> OverwriteError {
    OverwriteError::Unavailable(reason.to_string())
}
