//! Scans the buckets of a point, one after another. A large strict bucket or table is scanned in several *stretches* of
//! partitions at once.

use futures::StreamExt as _;
use futures::future::try_join_all;
use starling_client::scan::{Cursor, Scan};
use starling_core::name::BucketName;

use super::draft::{Position, UnfinishedScan};
use super::reading::Reading;
use super::setback::Setback;
use crate::BackupError;
use crate::data_file::{DataFile, Record};
use crate::manifest::{BucketPart, NO_CLAIM};

/// How far a stretch is read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    /// A small bucket needs only one file, and is not worth splitting.
    FirstFile,
    All,
}

impl Reading<'_> {
    pub(super) async fn scan_all(&self, names: &[&BucketName]) -> Result<(), BackupError> {
        let partitions = names.iter().map(|name| self.backup.scope.partitions_to_read(name).len() as u64);
        self.backup.progress.begin("scanning", partitions.sum());
        for name in names {
            if self.state().setbacks.contains_key(*name) {
                continue;
            }
            let setback = match self.begin_scan(name).await {
                Ok(()) => self.scan(name).await?,
                Err(setback) => Some(setback),
            };
            self.end_scan(name, setback);
            self.save_if_due()?;
        }
        self.save()
    }

    /// The cursor of the feed is taken first, so the feed has every write that the scan misses.
    async fn begin_scan(&self, name: &BucketName) -> Result<(), Setback> {
        let partitions = self.backup.scope.partitions_to_read(name);
        if let Some(resumed) = self.state().draft.scans.get(name) {
            self.backup.progress.advance(partitions.len().saturating_sub(resumed.partitions_left()) as u64);
            return Ok(());
        }
        let began = self.clock.now();
        let page = self.page(&mut self.backup.watch(name), name, None, &mut self.patience.fork()).await?;
        let part = BucketPart {
            cursor: page.cursor.to_string(),
            complete_through: if page.may_be_incomplete { NO_CLAIM } else { began },
            scan: Some(Vec::new()),
            changes: Vec::new(),
            before: Vec::new(),
            saved_in: None,
            overwrites: self.overwrites(name),
            table_id: self.table_id(name),
        };
        self.state().draft.scans.insert(name.clone(), UnfinishedScan::new(part, partitions));
        Ok(())
    }

    async fn scan(&self, name: &BucketName) -> Result<Option<Setback>, BackupError> {
        if name.properties().uses_paxos() && self.backup.parallel > 1 {
            if self.change_scan(name, |scan| !scan.has_files()) == Some(true)
                && let Some(setback) = self.scan_stretches(name, Extent::FirstFile).await?
            {
                return Ok(Some(setback));
            }
            self.change_scan(name, |scan| scan.split(self.backup.parallel));
        }
        self.scan_stretches(name, Extent::All).await
    }

    /// Moves a finished scan into the manifest. A scan that has failed stays in the draft if it has saved anything.
    fn end_scan(&self, name: &BucketName, setback: Option<Setback>) {
        let mut state = self.state();
        if let Some(setback) = setback {
            state.setbacks.entry(name.clone()).or_insert(setback);
        }
        let Some(scan) = state.draft.scans.remove(name) else { return };
        if scan.stretches.is_empty() {
            state.draft.manifest.buckets.insert(name.clone(), scan.part);
        } else if scan.has_files() {
            state.draft.scans.insert(name.clone(), scan);
        }
    }

    async fn scan_stretches(&self, name: &BucketName, extent: Extent) -> Result<Option<Setback>, BackupError> {
        let stretches = self.change_scan(name, |scan| scan.stretches.clone()).unwrap_or_default();
        let mut scans = Vec::new();
        for (last, from) in stretches {
            scans.push(self.scan_stretch(name, from, last, extent));
        }
        Ok(try_join_all(scans).await?.into_iter().flatten().next())
    }

    async fn scan_stretch(
        &self,
        name: &BucketName,
        from: Position,
        last: u16,
        extent: Extent,
    ) -> Result<Option<Setback>, BackupError> {
        let scan = self.backup.client.bucket_named(name.clone()).scan().allow_incomplete().wait_for_repair();
        let scan = scan.partitions(from.partition..=last).values_only();
        let pages_from =
            |at: &Position| at.cursor.iter().flat_map(|text| text.parse()).fold(scan.clone(), Scan::after).pages();
        let mut pages = pages_from(&from);
        let mut uploads = self.uploads(name);
        let mut patience = self.patience.fork();
        let mut next = Some(from);
        let mut failure = None;
        while let Some(at) = next.clone().filter(|_| extent == Extent::All || !uploads.has_begun())
            && let Some(page) = pages.next().await
        {
            // The scan is void if its feed has had a gap meanwhile.
            let Some(has_claim) = self.change_scan(name, |scan| scan.part.complete_through != NO_CLAIM) else {
                return Ok(None);
            };
            let setback = match &page {
                Ok(page) => (page.may_be_incomplete && has_claim).then_some(Setback::HiddenWrites),
                Err(error) => Some(error.clone().into()),
            };
            if patience.repeats(setback.as_ref()).await {
                pages = pages_from(&at);
                continue;
            }
            let Ok(page) = page else {
                failure = setback;
                break;
            };
            if page.may_be_incomplete {
                self.change_scan(name, |scan| scan.part.complete_through = NO_CLAIM);
            }
            next = page.next.as_ref().map(position_of);
            let reached = next.as_ref().map_or(u64::from(last) + 1, |next| next.partition.into());
            self.backup.progress.advance(reached.saturating_sub(at.partition.into()));
            let records = Vec::from_iter(page.entries.into_iter().map(Record::of));
            self.wait_for_rate(&records).await;
            if let Some((file, rest)) = uploads.add(records, next.clone()).await? {
                self.note_scanned(name, last, [file], rest);
                self.save_if_due()?;
            }
        }
        let files = uploads.finish(None).await?;
        self.note_scanned(name, last, files, next);
        Ok(failure)
    }

    async fn wait_for_rate(&self, records: &[Record]) {
        let _turn = self.scan_turn.lock().await;
        self.backup.progress.pass(records.len(), records.iter().map(Record::bytes).sum()).await;
    }

    /// `rest` is where the stretch that ends with the partition `last` continues after these files.
    fn note_scanned(
        &self,
        name: &BucketName,
        last: u16,
        files: impl IntoIterator<Item = DataFile>,
        rest: Option<Position>,
    ) {
        self.change_scan(name, |scan| {
            scan.part.scan.get_or_insert_default().extend(files);
            match rest {
                Some(rest) => scan.stretches.insert(last, rest),
                None => scan.stretches.remove(&last),
            }
        });
    }

    fn change_scan<T>(&self, name: &BucketName, change: impl FnOnce(&mut UnfinishedScan) -> T) -> Option<T> {
        self.state().draft.scans.get_mut(name).map(change)
    }
}

fn position_of(cursor: &Cursor) -> Position {
    Position { partition: cursor.partition(), cursor: Some(cursor.to_string()) }
}
