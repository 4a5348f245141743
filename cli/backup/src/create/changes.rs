//! Buffers the changes of all buckets, and uploads them. A cursor enters the draft only after the changes before it are
//! uploaded, so a checkpoint never skips a change.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use starling_core::name::BucketName;
use starling_core::wall::WallTime;

use super::reading::Reading;
use crate::BackupError;
use crate::data_file::{DataFile, Record};
use crate::uploads::Uploads;

/// Above this size of all buffers and running uploads, the largest buffer is uploaded early.
const MAX_BYTES: usize = 64 << 20;
/// Small buffers are uploaded this often, so that the cursors in the checkpoint stay valid. A file for each page would
/// overfill the manifest.
const MAX_AGE: Duration = Duration::from_secs(3 * 60);
const BUCKETS_AT_ONCE: usize = 8;

pub(super) struct Changes<'a> {
    reading: &'a Reading<'a>,
    buffers: BTreeMap<BucketName, Buffer>,
    /// For each feed that has caught up: the time through which it is complete. None if the feed may lack writes.
    caught_up: BTreeMap<BucketName, Option<WallTime>>,
    all_uploaded: Instant,
}

struct Buffer {
    uploads: Uploads<String>,
    /// Where the feed continues after the buffered changes.
    cursor: String,
}

impl<'a> Changes<'a> {
    pub fn new(reading: &'a Reading<'a>) -> Changes<'a> {
        Changes { reading, buffers: BTreeMap::new(), caught_up: BTreeMap::new(), all_uploaded: Instant::now() }
    }

    /// None if the draft has no part of the bucket.
    pub fn cursor_of(&self, name: &BucketName) -> Option<String> {
        let saved = self.reading.state().draft.part(name)?.cursor.clone();
        Some(self.buffers.get(name).map_or(saved, |buffer| buffer.cursor.clone()))
    }

    pub fn has_buffered(&self, name: &BucketName) -> bool {
        self.buffers.contains_key(name)
    }

    /// Adds a page, after which the feed continues at `cursor`.
    pub async fn add(&mut self, name: &BucketName, records: Vec<Record>, cursor: String) -> Result<(), BackupError> {
        if records.is_empty() && !self.has_buffered(name) {
            self.note_uploaded(name, Vec::new(), cursor);
            return Ok(());
        }
        self.reading.backup.progress.pass(records.len(), records.iter().map(Record::bytes).sum()).await;
        let new = || Buffer { uploads: self.reading.uploads(name), cursor: String::new() };
        let buffer = self.buffers.entry(name.clone()).or_insert_with(new);
        buffer.cursor.clone_from(&cursor);
        if let Some((file, cursor)) = buffer.uploads.add(records, cursor).await? {
            self.note_uploaded(name, vec![file], cursor);
        }
        while self.buffers.values().map(|buffer| buffer.uploads.bytes()).sum::<usize>() > MAX_BYTES {
            let largest = self.buffers.iter().max_by_key(|(_, buffer)| buffer.uploads.bytes());
            let largest = largest.map(|(name, _)| name.clone()).and_then(|name| self.buffers.remove_entry(&name));
            self.upload(largest.into_iter().collect()).await?;
        }
        Ok(())
    }

    pub fn note_caught_up(&mut self, name: &BucketName, claim: Option<WallTime>) {
        let known = self.caught_up.entry(name.clone()).or_default();
        *known = claim.max(*known);
    }

    pub fn forget(&mut self, name: &BucketName) {
        self.buffers.remove(name);
        self.caught_up.remove(name);
    }

    /// Uploads all buffers if that has not happened for a while.
    pub async fn upload_old(&mut self) -> Result<(), BackupError> {
        if self.all_uploaded.elapsed() > MAX_AGE {
            self.all_uploaded = Instant::now();
            let all = std::mem::take(&mut self.buffers);
            self.upload(all).await?;
        }
        Ok(())
    }

    /// Uploads all buffers, and then puts the claims into the draft.
    pub async fn finish(&mut self) -> Result<(), BackupError> {
        let all = std::mem::take(&mut self.buffers);
        self.upload(all).await?;
        let mut state = self.reading.state();
        for (name, claim) in std::mem::take(&mut self.caught_up) {
            if let Some(part) = state.draft.manifest.buckets.get_mut(&name) {
                part.complete_through = claim.unwrap_or(part.complete_through);
                part.saved_in = None;
            }
        }
        Ok(())
    }

    async fn upload(&self, buffers: BTreeMap<BucketName, Buffer>) -> Result<(), BackupError> {
        let mut uploads = Vec::new();
        for (name, Buffer { uploads: buffered, cursor }) in buffers {
            uploads.push(async move {
                let files = buffered.finish(cursor.clone()).await?;
                self.note_uploaded(&name, files, cursor);
                Ok(())
            });
        }
        stream::iter(uploads).buffer_unordered(BUCKETS_AT_ONCE).try_collect().await
    }

    fn note_uploaded(&self, name: &BucketName, files: Vec<DataFile>, cursor: String) {
        if let Some(part) = self.reading.state().draft.part(name) {
            part.saved_in.take_if(|_| !files.is_empty());
            part.changes.extend(files);
            part.cursor = cursor;
        }
    }
}
