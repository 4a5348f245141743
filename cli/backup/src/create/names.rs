//! Saves the [names of transactions](starling_core::transaction::SavedName). The first cut of a generation scans them,
//! and each later cut reads their feed. A whole point has the name of each transaction before its cut, and may have
//! later names. If the user may not turn the feed on, each cut scans the names.

use std::time::{Duration, Instant};

use futures::StreamExt as _;
use starling_client::proto::access::LoginMethod;
use starling_client::proto::control::{SettingsChange, call};
use starling_client::proto::cut::LogEnds;
use starling_client::proto::feed::{FeedRequest, FeedStart, FeedsRequest, MAX_FEED_KEYS};
use starling_client::scan::Scan;
use starling_client::watch::Event;
use starling_client::{ControlClient, Error, ErrorKind};
use starling_core::access::{Need, Rights};
use starling_core::options::NoOptions;
use starling_core::settings::AnySetting;
use starling_core::token::Partition;
use starling_core::transaction::Transaction;

use super::NotWhole;
use super::reading::Reading;
use super::setback::{PATIENCE, Setback};
use crate::data_file::{DataFile, Record};
use crate::manifest::NamesPart;
use crate::uploads::Uploads;
use crate::{BackupError, CALL_TIMEOUT};

/// If the feed has not reached the cut in this time, the names are scanned instead.
const MAX_DRAIN: Duration = Duration::from_secs(60);
/// The pause after a page without names.
const PAUSE: Duration = Duration::from_millis(20);

/// How a backup can read the names.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    /// The user lacks a permission, or a member runs a release that does not show the names.
    None,
    Scan,
    Feed,
}

/// The names that one point reads.
struct Names<'a> {
    reading: &'a Reading<'a>,
    uploads: Uploads<()>,
    files: Vec<DataFile>,
}

impl Reading<'_> {
    /// `ends` are the ends of the logs after the barrier of the point's cut. If the backup has no access to the
    /// names, the point has no names, and a restore into another cluster refuses the point.
    pub(super) async fn save_names(
        &self,
        control: &ControlClient,
        ends: &LogEnds,
    ) -> Result<Result<(), NotWhole>, BackupError> {
        let access = match self.open_names(control).await {
            Ok(access) => access,
            Err(error) => return Ok(Err(error.into())),
        };
        if access == Access::None {
            self.state().draft.manifest.transaction_names = None;
            return Ok(Ok(()));
        }
        let mut names = Names { reading: self, uploads: self.uploads(&Transaction::names_bucket()), files: Vec::new() };
        let earlier = self.state().draft.manifest.transaction_names.clone();
        let mut cursor = None;
        if let Some(earlier) = earlier.filter(|earlier| access == Access::Feed && !earlier.cursor.is_empty()) {
            names.files = earlier.files;
            cursor = names.drain(earlier.cursor, ends).await?;
        }
        let read = match cursor {
            Some(cursor) => Ok(cursor),
            None if access == Access::Feed => names.scan().await?,
            None => names.scan_without_feed().await?.map(|()| String::new()),
        };
        let cursor = match read {
            Ok(cursor) => cursor,
            Err(Setback::Cluster(error)) => return Ok(Err(error.into())),
            Err(_) => return Ok(Err(NotWhole::Behind)),
        };
        let Names { uploads, mut files, .. } = names;
        files.extend(uploads.finish(()).await?);
        self.state().draft.manifest.transaction_names = Some(NamesPart { cursor, files });
        Ok(Ok(()))
    }

    /// Whether the last point lacks the names, although a new cut could save them.
    pub(super) async fn can_add_names(&self, control: &ControlClient) -> bool {
        self.backup.last.as_ref().is_some_and(|(_, last)| last.transaction_names.is_none())
            && self.open_names(control).await.is_ok_and(|access| access != Access::None)
    }

    /// Finds out how the backup can read the names. Turns their feed on, if the user may do that.
    async fn open_names(&self, control: &ControlClient) -> Result<Access, Error> {
        let are_shown = match control.ask(call::shows_names(), CALL_TIMEOUT).await {
            Err(error) if error.kind() == ErrorKind::Unsupported => false,
            answer => answer?,
        };
        let bucket = Transaction::names_bucket();
        let caller = control.ask(call::whoami(), CALL_TIMEOUT).await?;
        let rights = if caller.method == LoginMethod::None { Rights::all() } else { Rights::of_user(caller.grants) };
        let may_read = rights.allows(&Need::Read(bucket.clone())) && rights.allows(&Need::List(bucket.clone()));
        if !are_shown || !may_read {
            return Ok(Access::None);
        }
        if !self.buckets.settings.has_feed(&bucket) {
            if !rights.allows(&Need::Settings(bucket.clone())) {
                return Ok(Access::Scan);
            }
            let changes = [(AnySetting::FEED.to_owned(), Some("on".to_owned()))].into();
            control.change_settings_without_majority(SettingsChange { bucket, changes }, CALL_TIMEOUT).await?;
        }
        Ok(Access::Feed)
    }
}

impl Names<'_> {
    /// Returns the cursor after `ends`. None if the feed cannot get there, for example because it has a gap.
    async fn drain(&mut self, mut cursor: String, ends: &LogEnds) -> Result<Option<String>, BackupError> {
        let backup = self.reading.backup;
        let route = rand::random();
        let began = Instant::now();
        let mut advanced = began;
        while began.elapsed() < MAX_DRAIN && advanced.elapsed() < PATIENCE {
            let feed = FeedRequest {
                first: Partition(backup.scope.first_partition),
                last: Some(Partition(backup.scope.last_partition)),
                from: FeedStart::After(cursor),
                limit: MAX_FEED_KEYS,
                ..FeedRequest::new(Transaction::names_bucket())
            };
            let request = FeedsRequest { feeds: vec![feed], until: Some(ends.clone()), options: NoOptions {} };
            let pages = Box::pin(backup.client.feeds(route, request)).await.unwrap_or_default();
            let Some(page) = pages.into_iter().flatten().next() else { break };
            // An empty page without lag means that the logs only had changes of other buckets.
            let is_waiting = page.changes.is_empty() && !page.lag.is_zero();
            self.add(page.changes.into_iter().map(|entry| Record::new(entry.key, &entry.siblings)).collect()).await?;
            if page.is_drained {
                return Ok(Some(page.cursor));
            } else if page.is_caught_up {
                // The ring has changed since the cut.
                break;
            } else if is_waiting {
                tokio::time::sleep(PAUSE).await;
            } else {
                advanced = Instant::now();
            }
            cursor = page.cursor;
        }
        Ok(None)
    }

    /// Returns the cursor at which the feed continues, with every change that the scan has missed.
    async fn scan(&mut self) -> Result<Result<String, Setback>, BackupError> {
        let mut watch = self.reading.backup.watch(&Transaction::names_bucket()).with_scan().limit(MAX_FEED_KEYS);
        let mut patience = self.reading.patience.fork();
        loop {
            let page = match watch.page().await.map_err(Setback::from) {
                Ok(page) => page,
                Err(setback) => {
                    if patience.retries(&setback).await {
                        continue;
                    }
                    return Ok(Err(setback));
                }
            };
            patience.end_request();
            let has_ended = page.events.contains(&Event::Scanned);
            let record = |event| if let Event::Change(entry) = event { Some(Record::of(entry)) } else { None };
            self.add(page.events.into_iter().filter_map(record).collect()).await?;
            if has_ended {
                return Ok(Ok(page.cursor.to_string()));
            }
        }
    }

    async fn scan_without_feed(&mut self) -> Result<Result<(), Setback>, BackupError> {
        let backup = self.reading.backup;
        let scan = backup.client.bucket_named(Transaction::names_bucket()).scan();
        let scan = scan.partitions(backup.scope.partitions()).values_only();
        let mut pages = scan.clone().pages();
        let mut cursor = None;
        let mut patience = self.reading.patience.fork();
        while let Some(page) = pages.next().await {
            match page.map_err(Setback::from) {
                Ok(page) => {
                    patience.end_request();
                    self.add(page.entries.into_iter().map(Record::of).collect()).await?;
                    cursor = page.next;
                }
                Err(setback) => {
                    if !patience.retries(&setback).await {
                        return Ok(Err(setback));
                    }
                    pages = cursor.iter().cloned().fold(scan.clone(), Scan::after).pages();
                }
            }
        }
        Ok(Ok(()))
    }

    /// A name expires by itself, so the removal of its home needs no record.
    async fn add(&mut self, mut records: Vec<Record>) -> Result<(), BackupError> {
        records.retain(|record| !record.siblings.is_empty());
        self.files.extend(self.uploads.add(records, ()).await?.map(|(file, ())| file));
        Ok(())
    }
}
