//! Makes a point whole with a [cut](starling_core::cut), so that it has each transaction completely or not at all.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use starling_client::proto::control::call;
use starling_client::proto::cut::Opening;
use starling_client::{ControlClient, Error, ErrorKind};
use starling_core::backoff::Backoff;
use starling_core::cut::{Cut, CutId, LIFETIME};
use starling_core::name::BucketName;
use starling_core::wall::WallTime;

use super::Backup;
use super::following::Follower;
use super::reading::Reading;
use crate::bucket_types::strict_listing;
use crate::catalog::Catalog;
use crate::data_file::Record;
use crate::manifest::Whole;
use crate::whole::last_whole;
use crate::{BackupError, CALL_TIMEOUT};

/// How often `--follow` makes a point whole.
pub const WHOLE_INTERVAL: Duration = Duration::from_secs(60);
/// The pauses after cuts that have failed.
const RETRIES: Backoff = Backoff::new(Duration::from_secs(1), WHOLE_INTERVAL);
/// How often a backup asks whether another backup's cut has ended, and a worker whether another worker has opened a cut.
const POLL: Duration = Duration::from_millis(500);
/// Values from before a cut are added to their files in pages of this length.
const PAGE_RECORDS: usize = 16;

/// Why a point may hold a part of a transaction.
#[derive(Debug, Clone, thiserror::Error)]
pub enum NotWhole {
    #[error("the next whole point is not due yet")]
    NotDue,
    #[error("whole points need this release on all members, with `allow_downgrade` off")]
    Unsupported,
    #[error("several workers make whole points only with --follow")]
    SingleRun,
    #[error("a strict bucket or a table is behind, or may be missing")]
    Behind,
    #[error("a strict bucket or a table was created or deleted during the point")]
    OtherBuckets,
    #[error("another backup is making a whole point")]
    Busy,
    #[error("the changes were too many to read within {} s, or the ring has changed meanwhile", LIFETIME.as_secs())]
    CutEnded,
    #[error(transparent)]
    Cluster(#[from] Error),
}

/// What a process remembers of cuts from one point to the next.
#[derive(Clone)]
pub(super) struct Cutting {
    interval: Duration,
    /// When the next whole point is due. None before the first cut, in which case a point waits for another backup's cut
    /// to end.
    due: Option<Instant>,
    retries: Backoff,
    has_transactions: bool,
    /// The last cut that this process has heard of.
    last_seen: CutId,
    /// Whether another worker has opened a cut, which the next point has to join.
    is_invited: bool,
    /// Whether the backup is about to end, so that each further point has to be whole.
    is_ending: bool,
}

impl NotWhole {
    /// Whether another point of the same command may be whole.
    pub fn is_temporary(&self) -> bool {
        match self {
            NotWhole::Unsupported | NotWhole::SingleRun => false,
            NotWhole::Cluster(error) => error.kind() != ErrorKind::Denied,
            NotWhole::NotDue | NotWhole::Behind | NotWhole::OtherBuckets | NotWhole::Busy | NotWhole::CutEnded => true,
        }
    }
}

impl Backup {
    /// Waits for the time of the next point. One of several workers returns early if another worker opens a cut.
    pub async fn pause(&mut self, control: Option<&ControlClient>, pause: Duration) {
        let until = tokio::time::Instant::now() + pause;
        let Some(control) = control.filter(|_| self.is_one_of_several_workers()) else {
            return tokio::time::sleep_until(until).await;
        };
        while !self.cutting.poll_invitation(control).await
            && tokio::time::timeout_at(until, tokio::time::sleep(POLL)).await.is_ok()
        {}
    }

    /// Whether another worker has opened a cut that waits for the next point.
    pub fn is_invited(&self) -> bool {
        self.cutting.is_invited
    }

    /// Makes each further point whole, even if no whole point is due.
    pub fn prepare_to_end(&mut self) {
        self.cutting.is_ending = true;
    }

    /// Whether the other workers have saved the cut of the last point too. True if that point names no cut.
    ///
    /// # Errors
    /// The target cannot be read.
    pub async fn is_cut_shared(&self) -> Result<bool, BackupError> {
        let Some((name, last)) = self.last.as_ref().filter(|(_, last)| matches!(last.whole, Some(Whole::Cut(_))))
        else {
            return Ok(true);
        };
        let catalog = Catalog::list_once(&self.target).await?;
        let heads = catalog.heads().await?;
        let own = Vec::from_iter(heads.iter().filter(|head| last.is_of_cluster(&head.scope.cluster)));
        let whole = last_whole(&catalog, &own, self.scope.buckets.as_ref(), None).await?;
        Ok(whole.is_some_and(|whole| whole.candidates.iter().any(|(point, _)| point.file == *name)))
    }
}

impl Cutting {
    pub fn every(interval: Duration) -> Cutting {
        Cutting {
            interval,
            due: None,
            retries: RETRIES,
            has_transactions: false,
            last_seen: CutId::default(),
            is_invited: false,
            is_ending: false,
        }
    }

    /// Never returns. A worker that lags must stop catching up when another worker opens a cut, or it would miss that cut.
    pub async fn relay_invitation(&mut self, control: &ControlClient, reading: &Reading<'_>) -> ! {
        if reading.backup.follows && reading.backup.is_one_of_several_workers() {
            while !self.poll_invitation(control).await {
                tokio::time::sleep(POLL).await;
            }
            reading.is_invited.store(true, Ordering::Relaxed);
        }
        std::future::pending().await
    }

    async fn poll_invitation(&mut self, control: &ControlClient) -> bool {
        if !self.is_invited
            && let Ok(cut) = control.ask(call::last_cut(), POLL).await
            && cut.id > self.last_seen
        {
            self.last_seen = cut.id;
            self.is_invited = cut.is_open;
        }
        self.is_invited
    }

    /// Call this after the feeds have caught up. A point without strict buckets and tables needs no proof.
    pub async fn make_whole(
        &mut self,
        control: &ControlClient,
        reading: &Reading<'_>,
        follower: &mut Follower<'_>,
    ) -> Result<Result<Option<Whole>, NotWhole>, BackupError> {
        let backup = reading.backup;
        let is_worker = backup.is_one_of_several_workers();
        let is_invited = std::mem::take(&mut self.is_invited);
        reading.is_invited.store(false, Ordering::Relaxed);
        let strict =
            Vec::from_iter(reading.buckets.names.iter().filter(|name| name.properties().uses_paxos()).cloned());
        // A worker without strict buckets and tables still has to prove that no table of its own is missing.
        if strict.is_empty() && !is_worker {
            return Ok(Ok(None));
        }
        let named = if strict.is_empty() { vec![reading.any_bucket()] } else { strict.clone() };
        if !self.has_transactions {
            match control.try_ask(call::has_run_transactions(named.clone()), CALL_TIMEOUT).await {
                Ok(Some(true)) => self.has_transactions = true,
                Ok(Some(false)) => return Ok(Ok(Some(Whole::NoTransactions))),
                Ok(None) => return Ok(Err(NotWhole::Unsupported)),
                Err(error) if error.kind() == ErrorKind::Unsupported => return Ok(Err(NotWhole::Unsupported)),
                Err(error) => return Ok(Err(error.into())),
            }
        }
        if is_worker && !backup.follows {
            return Ok(Err(NotWhole::SingleRun));
        }
        if reading.buckets.unlisted.is_some() || strict.iter().any(|name| reading.state().setbacks.contains_key(name)) {
            return Ok(Err(NotWhole::Behind));
        }
        // A worker reuses a proof only if it names the last known cut, because the other workers may have a later cut.
        let is_current = |whole: &Whole| !is_worker || (self.due.is_some() && *whole == Whole::Cut(self.last_seen));
        if let Some(whole) = unchanged_proof(backup, &strict, follower).filter(is_current)
            && !reading.can_add_names(control).await
        {
            return Ok(Ok(Some(whole)));
        }
        if backup.follows && !is_invited && !self.is_ending && self.due.is_some_and(|due| Instant::now() < due) {
            return Ok(Err(NotWhole::NotDue));
        }
        let outcome = self.cut(control, reading, follower, &strict, named).await?;
        let pause = match &outcome {
            Ok(_) => {
                self.retries = RETRIES;
                self.interval
            }
            Err(NotWhole::Busy) => Duration::ZERO,
            Err(_) => self.retries.advance().min(self.interval),
        };
        self.due = Some(Instant::now() + pause);
        Ok(outcome.map(|cut| Some(Whole::Cut(cut))))
    }

    async fn cut(
        &mut self,
        control: &ControlClient,
        reading: &Reading<'_>,
        follower: &mut Follower<'_>,
        strict: &[BucketName],
        named: Vec<BucketName>,
    ) -> Result<Result<CutId, NotWhole>, BackupError> {
        let backup = reading.backup;
        let is_worker = backup.is_one_of_several_workers();
        let can_try_later = backup.follows && self.due.is_some() && !self.is_ending;
        let patience = if can_try_later { Duration::ZERO } else { 2 * LIFETIME };
        let began = Instant::now();
        let (cut, opened, ends) = loop {
            let asked_at = reading.clock.now();
            // A backup of all partitions closes its cut when it is done, so it must not join a cut that workers share.
            let joins_after = follower.memory.marks.befores.joins_after().filter(|_| is_worker);
            match control.try_ask(call::open_cut(named.clone(), joins_after), CALL_TIMEOUT).await {
                Ok(Opening::Open { cut, is_new, ends }) => {
                    break (cut, if is_new { asked_at } else { cut.opened }, ends);
                }
                Ok(Opening::Busy(other)) => {
                    follower.memory.marks.befores.skip(other);
                    self.last_seen = self.last_seen.max(other);
                    if began.elapsed() >= patience {
                        return Ok(Err(NotWhole::Busy));
                    }
                    tokio::time::sleep(POLL).await;
                    follower.catch_up().await?;
                }
                Ok(Opening::Unsupported) => return Ok(Err(NotWhole::Unsupported)),
                Err(error) => return Ok(Err(error.into())),
            }
        };
        self.last_seen = self.last_seen.max(cut.id);
        follower.memory.marks.befores.begin(cut.id);
        let is_drained = follower.drain(strict, &ends, Instant::now() + LIFETIME).await?;
        let is_confirmed = control.try_ask(call::confirm_cut(named, cut, !is_worker), CALL_TIMEOUT).await;
        let befores = follower.memory.marks.finish(cut.id);
        let befores = match is_confirmed {
            Ok(is_confirmed) => befores.filter(|_| is_drained && is_confirmed).ok_or(NotWhole::CutEnded),
            Err(error) => Err(error.into()),
        };
        let befores = match befores {
            Ok(befores) => befores,
            Err(reason) => return Ok(Err(reason)),
        };
        if let Err(reason) = reading.check_strict_buckets().await {
            return Ok(Err(reason));
        }
        follower.finish().await?;
        if let Err(reason) = reading.save_names(control, &ends).await? {
            return Ok(Err(reason));
        }
        reading.save_befores(befores, opened).await.map(|()| Ok(cut.id))
    }
}

impl Reading<'_> {
    /// Any bucket of this backup. The calls for cuts check the user's permission on this bucket.
    fn any_bucket(&self) -> BucketName {
        let named = self.backup.scope.buckets.iter().flatten().next().cloned();
        named.unwrap_or_else(|| Cut::key().bucket().clone())
    }

    /// A transaction before the cut may have created a bucket after the point has listed its buckets.
    async fn check_strict_buckets(&self) -> Result<(), NotWhole> {
        let listed = strict_listing(&self.backup.client).await?.ok_or(NotWhole::Behind)?;
        let is_new = |name: &BucketName| self.backup.scope.includes(name) && !self.buckets.names.contains(name);
        if listed.iter().any(is_new) { Err(NotWhole::OtherBuckets) } else { Ok(()) }
    }

    async fn save_befores(
        &self,
        befores: BTreeMap<BucketName, Vec<Record>>,
        opened: WallTime,
    ) -> Result<(), BackupError> {
        let mut saved = BTreeMap::new();
        for (name, records) in befores {
            let mut uploads = self.uploads(&name);
            let mut files = Vec::new();
            for page in records.chunks(PAGE_RECORDS) {
                files.extend(uploads.add(page.to_vec(), ()).await?.map(|(file, ())| file));
            }
            files.extend(uploads.finish(()).await?);
            saved.insert(name, files);
        }
        self.state().draft.note_cut(saved, opened);
        Ok(())
    }
}

/// The proof of the last point still holds if a restore of the new point would write the same strict keys.
fn unchanged_proof(backup: &Backup, strict: &[BucketName], follower: &Follower<'_>) -> Option<Whole> {
    let (_, last) = backup.last.as_ref()?;
    let is_unchanged = last.names().filter(|name| name.properties().uses_paxos()).eq(strict)
        && last.buckets.values().all(|part| part.before.is_empty())
        && !strict.iter().any(|name| follower.has_data(name));
    last.whole.filter(|whole| is_unchanged && *whole != Whole::NoTransactions)
}
