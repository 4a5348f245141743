//! Reads the buckets of one point. The feeds are followed during the scans, so that no cursor expires however long the
//! scans take. A bucket that fails does not stop the others.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use starling_admin::clock::ClusterClock;
use starling_client::watch::{Page, Watch};
use starling_core::name::BucketName;
use starling_core::object::SiblingMode;
use tokio::sync::Notify;

use super::Backup;
use super::buckets::Buckets;
use super::draft::Draft;
use super::following::Follower;
use super::setback::{Patience, Setback};
use crate::BackupError;
use crate::manifest::BucketPart;
use crate::uploads::{Destination, Uploads};

/// A checkpoint names all files so far, so it is not written after each file.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);

/// What the scans and the feeds of a point share. The errors of its methods are those of the target and of the checkpoint.
/// Errors of the cluster are setbacks.
pub(super) struct Reading<'a> {
    pub backup: &'a Backup,
    pub buckets: &'a Buckets,
    pub clock: ClusterClock,
    pub patience: Patience,
    /// Held while a scan waits for the rate limit. So the feeds get half of the rate, however many stretches are scanned.
    pub scan_turn: tokio::sync::Mutex<()>,
    /// Set while another worker has opened a cut that this point has to join.
    pub is_invited: AtomicBool,
    state: Mutex<State>,
}

pub(super) struct State {
    pub draft: Draft,
    pub setbacks: BTreeMap<BucketName, Setback>,
    saved: Option<Instant>,
}

impl<'a> Reading<'a> {
    pub fn new(
        backup: &'a Backup,
        buckets: &'a Buckets,
        clock: ClusterClock,
        patience: Patience,
        draft: Draft,
        setbacks: BTreeMap<BucketName, Setback>,
    ) -> Reading<'a> {
        let state = Mutex::new(State { draft, setbacks, saved: None });
        Reading {
            backup,
            buckets,
            clock,
            patience,
            scan_turn: tokio::sync::Mutex::default(),
            is_invited: false.into(),
            state,
        }
    }

    /// Returns the buckets that needed another scan. A bucket whose scan has failed is then missing from the manifest.
    pub async fn read_all(&self, follower: &mut Follower<'_>) -> Result<Vec<BucketName>, BackupError> {
        self.drop_outdated_parts();
        self.read(follower).await?;
        let has_gap = |_: &BucketName, setback: &mut Setback| matches!(setback, Setback::FeedGap);
        let gaps = Vec::from_iter(self.state().setbacks.extract_if(.., has_gap).map(|(name, _)| name));
        if !gaps.is_empty() {
            self.read(follower).await?;
        }
        Ok(gaps)
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn into_state(self) -> State {
        self.state.into_inner().unwrap_or_else(PoisonError::into_inner)
    }

    /// The page of a bucket's feed after this cursor.
    pub async fn page(
        &self,
        watch: &mut Watch,
        name: &BucketName,
        after: Option<&str>,
        patience: &mut Patience,
    ) -> Result<Page, Setback> {
        loop {
            let mut request =
                after.map(|cursor| cursor.to_owned().into()).into_iter().fold(watch.clone().fail_fast(), Watch::after);
            let page = request.page().await.map_err(Setback::from);
            let setback = match &page {
                Ok(page) => (page.may_be_incomplete && page.is_caught_up).then_some(Setback::HiddenWrites),
                Err(setback) => Some(setback.clone()),
            };
            if !patience.repeats(setback.as_ref()).await {
                return page;
            }
            // Each watch prefers one node, which may be cut off.
            *watch = self.backup.watch(name);
        }
    }

    pub fn overwrites(&self, name: &BucketName) -> bool {
        self.buckets.layout.rules(name).mode == SiblingMode::LastWriteWins
    }

    pub fn table_id(&self, name: &BucketName) -> Option<String> {
        self.buckets.tables.get(name).map(|table| table.id.clone())
    }

    pub fn uploads<P>(&self, name: &BucketName) -> Uploads<P> {
        let to = Destination {
            target: self.backup.target.clone(),
            generation: self.state().draft.manifest.generation.name.clone(),
            recipients: self.backup.recipients.clone(),
            partitions: self.backup.scope.partition_count,
        };
        Uploads::new(to, name.clone())
    }

    /// Writes the checkpoint, unless the last one is recent.
    pub fn save_if_due(&self) -> Result<(), BackupError> {
        let is_due = self.state().saved.is_none_or(|at| at.elapsed() >= CHECKPOINT_INTERVAL);
        if is_due { self.save() } else { Ok(()) }
    }

    pub fn save(&self) -> Result<(), BackupError> {
        let mut state = self.state();
        state.draft.saved_at = self.clock.now();
        state.saved = Some(Instant::now());
        self.backup.checkpoint.save(&state.draft)
    }

    /// A new sibling mode changes what reads return, without any event in the feed. A new table has none of the old items.
    fn drop_outdated_parts(&self) {
        let is_outdated = |name: &BucketName, part: &BucketPart| {
            part.overwrites != self.overwrites(name) || part.table_id != self.table_id(name)
        };
        let State { draft, setbacks, .. } = &mut *self.state();
        draft.scans.retain(|name, scan| setbacks.contains_key(name) || !is_outdated(name, &scan.part));
        let outdated = draft.manifest.buckets.extract_if(.., |name, part| is_outdated(name, part));
        setbacks.extend(outdated.map(|(name, _)| (name, Setback::FeedGap)));
    }

    /// A change that was saved during a scan can be older than the scanned state of its key, and a restore prefers the
    /// change. So the last reading of the feeds begins after all scans.
    async fn read(&self, follower: &mut Follower<'_>) -> Result<(), BackupError> {
        let unscanned = {
            let State { draft, setbacks, .. } = &*self.state();
            let is_unscanned =
                |name: &&BucketName| !draft.manifest.buckets.contains_key(*name) && !setbacks.contains_key(*name);
            Vec::from_iter(self.buckets.names.iter().filter(is_unscanned))
        };
        if !unscanned.is_empty() {
            let scans_ended = Notify::new();
            let scans = async { self.scan_all(&unscanned).await.map(|()| scans_ended.notify_one()) };
            tokio::try_join!(scans, follower.follow_until(&scans_ended))?;
            follower.forget_marks(unscanned);
        }
        self.backup.progress.begin("reading changes", 0);
        follower.catch_up().await
    }
}
