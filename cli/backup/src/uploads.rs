//! Collects the records of one bucket into data files, and uploads some files while the next ones are read.

use std::collections::VecDeque;

use starling_core::codec;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::token::PartitionCount;
use tokio::task::JoinHandle;

use crate::data_file::{DataFile, Record};
use crate::manifest::home_partition;
use crate::{BackupError, Recipients, Target};

/// A file ends with the page that reaches this size, or this number of records.
const FILE_BYTES: usize = 8 << 20;
const FILE_RECORDS: usize = 50_000;
const UPLOADS_AT_ONCE: usize = 4;

/// Where the files of a generation go.
#[derive(Clone)]
pub(crate) struct Destination {
    pub target: Target,
    pub generation: String,
    pub recipients: Recipients,
    pub partitions: PartitionCount,
}

/// `P` says where the reading continues after a file.
pub(crate) struct Uploads<P> {
    to: Destination,
    bucket: BucketName,
    records: Vec<Record>,
    bytes: usize,
    /// The oldest upload is first.
    running: VecDeque<Upload<P>>,
    has_begun: bool,
}

struct Upload<P> {
    task: JoinHandle<Result<DataFile, BackupError>>,
    bytes: usize,
    next: P,
}

impl<P> Uploads<P> {
    pub fn new(to: Destination, bucket: BucketName) -> Uploads<P> {
        Uploads { to, bucket, records: Vec::new(), bytes: 0, running: VecDeque::new(), has_begun: false }
    }

    /// Whether the records have filled a file.
    pub fn has_begun(&self) -> bool {
        self.has_begun
    }

    /// The size of the records that are not known to be uploaded.
    pub fn bytes(&self) -> usize {
        let buffered = self.bytes + self.records.len() * size_of::<Record>();
        buffered + self.running.iter().map(|upload| upload.bytes).sum::<usize>()
    }

    /// Adds a page, after which the reading continues at `next`. Returns the oldest file if its upload has ended.
    pub async fn add(&mut self, page: Vec<Record>, next: P) -> Result<Option<(DataFile, P)>, BackupError> {
        self.bytes += page.iter().map(Record::bytes).sum::<usize>();
        self.records.extend(page);
        if self.bytes >= FILE_BYTES || self.records.len() >= FILE_RECORDS {
            self.upload(next);
        }
        let has_ended = self.running.front().is_some_and(|upload| upload.task.is_finished());
        if has_ended || self.running.len() >= UPLOADS_AT_ONCE { self.oldest().await } else { Ok(None) }
    }

    /// Uploads the rest, and returns the files that [`Uploads::add`] has not returned.
    pub async fn finish(mut self, end: P) -> Result<Vec<DataFile>, BackupError> {
        if !self.records.is_empty() {
            self.upload(end);
        }
        let mut files = Vec::new();
        while let Some((file, _)) = self.oldest().await? {
            files.push(file);
        }
        Ok(files)
    }

    fn upload(&mut self, next: P) {
        let (to, bucket, records) = (self.to.clone(), self.bucket.clone(), std::mem::take(&mut self.records));
        let bytes = std::mem::take(&mut self.bytes);
        self.has_begun = true;
        let upload = async move {
            let partitions = records.iter().filter_map(|record| partition_of(&bucket, record, to.partitions));
            let partitions = partitions.fold((u16::MAX, 0), |(first, last), at| (at.min(first), at.max(last)));
            let (count, contents) = (records.len() as u64, codec::encode(&records));
            drop(records);
            let file = DataFile::write(&to.target, &to.generation, to.recipients, contents).await?;
            Ok(DataFile { records: count, partitions, ..file })
        };
        self.running.push_back(Upload { task: tokio::spawn(upload), bytes, next });
    }

    async fn oldest(&mut self) -> Result<Option<(DataFile, P)>, BackupError> {
        let Some(Upload { task, next, .. }) = self.running.pop_front() else { return Ok(None) };
        let file = task.await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))?;
        Ok(Some((file, next)))
    }
}

impl<P> Drop for Uploads<P> {
    fn drop(&mut self) {
        self.running.iter().for_each(|upload| upload.task.abort());
    }
}

/// None if no key can have this name.
pub(crate) fn partition_of(bucket: &BucketName, record: &Record, partitions: PartitionCount) -> Option<u16> {
    home_partition(bucket, partitions).or_else(|| {
        let key = ObjectKey::new(bucket.clone(), record.key.clone()).ok()?;
        Some(partitions.place(&key).0)
    })
}
