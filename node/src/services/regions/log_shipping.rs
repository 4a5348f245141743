//! Ships this node's change log. The log is read twice: at once for the writes that this node has coordinated, and a
//! little later for all other changes. So a value usually crosses the link once, and the other replicas deliver the
//! writes of a dead coordinator.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use starling_core::feed::{LogItem, LogPage, LogPosition};
use starling_core::region::{Duty, Lane, OfferKind};
use starling_proto::bulk::{MAX_BULK_BYTES, MAX_BULK_KEYS};
use starling_storage::{Store, StoreError};

use super::sender::Sender;
use crate::support::region::{LinkFailure, Purpose, Version};

/// Offers follow the sends by one to two times this delay.
pub(super) const OFFER_DELAY: Duration = Duration::from_secs(1);
/// The shortest time between two shipments that are not full. Writes share the cost of a call and of a sync.
const BATCH_INTERVAL: Duration = Duration::from_millis(25);
/// The most pages of one lane that are in flight. A node with little memory has fewer.
const MAX_PAGES: usize = 6;
/// How often the backlog is counted, the position is stored, and keys that were set aside are retried.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The keys of one retry. A region that keeps refusing them gets their values again each time.
const KEYS_PER_RETRY: usize = 64;
/// The pages that one measurement counts. After a restart, a long backlog is counted over several measurements.
const COUNTED_PAGES: usize = 64;

impl Sender {
    pub(super) async fn ship_log(&self) {
        let region = self.remote.id.origin;
        let start = self
            .until_done(|| async { Ok(self.cluster.store.read(move |store| store.shipped_to(region)).await?) })
            .await;
        for duty in [Duty::Send, Duty::Offer] {
            *self.progress().lane(duty) = Lane::at(start);
        }
        futures::join!(
            self.follow(Duty::Send, start),
            self.follow(Duty::Offer, start),
            self.keep_position(start),
            self.retry_set_aside()
        );
    }

    /// Brings the counts and the ages of the lanes up to date. Returns whether the whole log was counted.
    pub(super) async fn measure(&self) -> bool {
        let lanes = [self.measure_lane(Duty::Send).await, self.measure_lane(Duty::Offer).await];
        lanes.into_iter().all(|lane| {
            lane.inspect_err(|error| tracing::debug!(%error, "cannot count the changes for another region"))
                .unwrap_or(false)
        })
    }

    async fn follow(&self, duty: Duty, start: LogPosition) {
        let next_page = |(from, mut up_to): (LogPosition, LogPosition)| async move {
            if from >= up_to {
                up_to = self.wait_for_changes(duty, from).await;
            }
            let page =
                self.until_done(|| async move { Ok(self.read(duty, (from, up_to), MAX_BULK_KEYS).await?) }).await;
            let next = page.next;
            Some((page, (next, up_to)))
        };
        let at_once = (self.cluster.config.memory.background_sends / MAX_BULK_BYTES / 2).clamp(1, MAX_PAGES);
        let mut shipped =
            stream::unfold((start, start), next_page).map(|page| self.ship(duty, page)).buffered(at_once).boxed();
        while let Some(page) = shipped.next().await {
            self.progress().lane(duty).finish(&page);
        }
    }

    /// Returns the position up to which a lane may continue.
    async fn wait_for_changes(&self, duty: Duty, from: LogPosition) -> LogPosition {
        tokio::time::sleep(BATCH_INTERVAL).await;
        let end = self.cluster.store.watch_log().wait_for(|end| *end > from).await.map_or(from, |end| *end);
        if duty == Duty::Offer {
            // The other coordinators need about as long for their backlog as this node needs.
            while self.progress().sends.done < end {
                tokio::time::sleep(OFFER_DELAY / 10).await;
            }
            tokio::time::sleep(OFFER_DELAY).await;
        }
        end
    }

    async fn read(&self, duty: Duty, span: (LogPosition, LogPosition), limit: usize) -> Result<LogPage, StoreError> {
        let own = self.cluster.store.identity().directory;
        let theirs = self.remote.contact().map(|session| session.terms.profile.directories.clone()).unwrap_or_default();
        let read =
            move |store: &Store| store.linked_changes(span, limit, |by| Duty::of(by, own, &theirs) == Some(duty));
        let (page, has_gap) = self.cluster.store.read(read).await?;
        self.progress().gaps += u64::from(has_gap);
        Ok(page)
    }

    async fn ship(&self, duty: Duty, page: LogPage) -> LogPage {
        let (versions, since) = (versions_in(&page), self.cluster.store.wall().before(page.age));
        let sent = match duty {
            Duty::Send => self.remote.send(Purpose::Replication, &versions).await.ok(),
            Duty::Offer => None,
        };
        // A page can take longer than a connection lasts, so a further attempt sends only what is still missing.
        let outcomes = match sent {
            Some(outcomes) => outcomes,
            None => self.until_done(|| self.remote.offer(OfferKind::First, &versions)).await,
        };
        let mut progress = self.progress();
        if !progress.note(versions, &outcomes, since) {
            progress.gaps += 1;
        }
        page
    }

    /// Repeats a step after each heartbeat, for as long as the link exists. Only the log grows meanwhile.
    async fn until_done<T, F: Future<Output = Result<T, LinkFailure>>>(&self, step: impl Fn() -> F) -> T {
        let mut outcome = step().await;
        loop {
            match outcome {
                Ok(done) => return done,
                Err(_) => self.remote.next_heartbeat().await,
            }
            outcome = step().await;
            self.progress().failure = outcome.as_ref().err().cloned();
        }
    }

    async fn keep_position(&self, mut stored: LogPosition) {
        loop {
            tokio::time::sleep(UPKEEP_INTERVAL).await;
            self.measure().await;
            let (region, done) = (self.remote.id.origin, self.progress().offers.done);
            if done <= stored || self.has_skipped_changes() {
                continue;
            }
            if self.cluster.store.change(move |store| store.note_shipped(region, done)).await.is_ok() {
                stored = done;
            }
        }
    }

    async fn retry_set_aside(&self) {
        loop {
            let versions = self.progress().set_aside.next_retry(KEYS_PER_RETRY);
            let outcomes = self.remote.offer(OfferKind::First, &versions).await.unwrap_or_default();
            self.progress().note(versions, &outcomes, self.cluster.store.wall());
            if !outcomes.contains(&Ok(())) {
                tokio::time::sleep(UPKEEP_INTERVAL).await;
            }
        }
    }

    async fn measure_lane(&self, duty: Duty) -> Result<bool, StoreError> {
        let end = self.cluster.store.log_end().await?;
        for _ in 0..COUNTED_PAGES {
            let from = self.progress().lane(duty).counted;
            if from >= end {
                break;
            }
            let page = self.read(duty, (from, end), MAX_BULK_KEYS).await?;
            self.progress().lane(duty).count(from, &page);
        }
        let done = self.progress().lane(duty).done;
        let age = if done < end { self.read(duty, (done, end), 1).await?.age } else { Duration::ZERO };
        let mut progress = self.progress();
        let lane = progress.lane(duty);
        lane.age = if lane.waiting > 0 { age } else { Duration::ZERO };
        Ok(lane.counted >= end)
    }
}

/// The last version of each key.
pub(super) fn versions_in(page: &LogPage) -> Vec<Version> {
    let versions = page.items.iter().filter_map(|(_, item)| match item {
        LogItem::Changed { key, clock, .. } => Some((key.clone(), clock.clone())),
        LogItem::Copied { .. } => None,
    });
    versions.collect::<BTreeMap<_, _>>().into_iter().collect()
}
