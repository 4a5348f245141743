//! The workload for ranges and index queries. Each value is JSON with a *score*, which two indexes cover.

use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use starling_checker::{FinalState, RangeHistory, RangeRead, Row, ValueId};
use starling_client::range::{Cursor, Entry};
use starling_client::{Bucket, Client, ClientError, Error};
use starling_core::name::BucketName;
use starling_core::quorum::Level;

use crate::final_state::{ANSWER_LIMIT, retry};
use crate::recorder::Recorder;
use crate::verdict::VerdictError;

const KEYS: u32 = 60;
const GROUPS: u32 = 4;
/// Few scores, so that the keys of one score span pages. Above ten, the order of numbers differs from the order of texts.
const SCORES: u32 = 12;
const MAX_PAGE: usize = 8;
const BY_SCORE: &str = "by-score";
const BY_GROUP: &str = "by-group";

/// The ranges and queries of one run, on an ordered bucket that begins empty.
pub struct RangeWorkload {
    bucket: BucketName,
    recorder: Recorder,
    reads: Mutex<Vec<RangeRead>>,
}

enum Selection {
    Range { group: u32, numbers: Range<u32> },
    Query { group: Option<u32>, scores: Range<u32> },
}

impl RangeWorkload {
    /// Creates the indexes, and waits until they are built.
    ///
    /// # Errors
    /// [`VerdictError::NoAnswer`].
    pub async fn create(client: &Client, bucket: BucketName, recorder: &Recorder) -> Result<Self, VerdictError> {
        let indexed = client.bucket_named(bucket.clone());
        retry("create an index", || indexed.create_index(BY_SCORE, ["score"])).await?;
        retry("create an index", || indexed.create_index(BY_GROUP, ["$group", "score"])).await?;
        // The checks of plain keys compare replicas and clocks, so strict keys need a separate history.
        let recorder = if bucket.properties().uses_paxos() { Recorder::default() } else { recorder.clone() };
        Ok(RangeWorkload { bucket, recorder, reads: Mutex::default() })
    }

    /// Must record all gets and writes of the bucket. Each write must have the context of a get.
    pub fn recorder(&self) -> &Recorder {
        &self.recorder
    }

    /// Maps any number to one of the keys.
    pub fn key(number: u32) -> String {
        format!("g{}/{}", number % GROUPS, sort_key(number % KEYS))
    }

    /// A value that is unique if `id` is unique. It sometimes keeps the score of the previous value.
    pub fn value(id: u64, previous: Option<&Bytes>) -> String {
        let kept = previous.and_then(score_of).filter(|_| rand::random_bool(0.3));
        format!(r#"{{"id":{id},"score":{}}}"#, kept.unwrap_or_else(|| rand::random_range(0..SCORES)))
    }

    /// Reads a random range or query in small pages. The timeout applies to all pages together.
    ///
    /// # Errors
    /// The error of the first page that fails.
    pub async fn step(&self, client: &Client, timeout: Duration) -> Result<(), ClientError> {
        let group = rand::random_range(0..GROUPS);
        let selection = match rand::random_range(0..4) {
            0 => Selection::Query { group: None, scores: random_bounds(SCORES, 3) },
            1 => Selection::Query { group: Some(group), scores: random_bounds(SCORES, SCORES) },
            _ => Selection::Range { group, numbers: random_bounds(KEYS, KEYS) },
        };
        self.read(client, &selection, timeout).await
    }

    /// Reads all keys with ranges and with each index, and returns the history. Call this once, after the replicas have
    /// converged.
    ///
    /// # Errors
    /// [`VerdictError::NoAnswer`].
    pub async fn finish(&self, client: &Client) -> Result<RangeHistory, VerdictError> {
        let at = self.recorder.now();
        let ranges = (0..GROUPS).map(|group| Selection::Range { group, numbers: 0..KEYS });
        let queries = (0..GROUPS).map(Some).chain([None]).map(|group| Selection::Query { group, scores: 0..SCORES });
        for selection in ranges.chain(queries) {
            retry("read a range or a query", || self.read(client, &selection, ANSWER_LIMIT)).await?;
        }
        let (records, reads) = (self.recorder.records(), std::mem::take(&mut *self.reads()));
        Ok(RangeHistory {
            operations: records.operations(),
            terms: records.values.iter().filter_map(|(id, value)| Some((*id, score_of(value)?))).collect(),
            reads,
            has_tombstone_gc: records.has_tombstone_gc,
            end: FinalState {
                lost_disks: records.lost_disks,
                recoveries: records.recoveries,
                at,
                ..FinalState::default()
            },
        })
    }

    /// # Errors
    /// The errors of [`Bucket::drop_index`].
    pub async fn drop_indexes(&self, client: &Client) -> Result<(), Error> {
        let bucket = client.bucket_named(self.bucket.clone());
        bucket.drop_index(BY_SCORE).await?;
        bucket.drop_index(BY_GROUP).await.map(drop)
    }

    async fn read(&self, client: &Client, selection: &Selection, timeout: Duration) -> Result<(), ClientError> {
        let (bucket, (keys, terms)) = (client.bucket_named(self.bucket.clone()), selection.bounds());
        let mut read =
            RangeRead { keys, terms, is_reverse: rand::random(), invoked: self.recorder.now(), ..RangeRead::default() };
        let result = match tokio::time::timeout(timeout, selection.read_pages(&bucket, &mut read)).await {
            Ok(result) => result.map_err(Error::into_details),
            Err(_) => Err(ClientError::DeadlinePassed { tried: Vec::new() }),
        };
        self.reads().push(RangeRead { ended: self.recorder.now(), is_finished: result.is_ok(), ..read });
        result
    }

    fn reads(&self) -> MutexGuard<'_, Vec<RangeRead>> {
        self.reads.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Selection {
    /// The bounds of the keys and of the terms, for the checker.
    fn bounds(&self) -> (Range<String>, Option<Range<u32>>) {
        let key = |group: u32, number: u32| format!("g{group}/{}", sort_key(number));
        match self {
            Selection::Range { group, numbers } => (key(*group, numbers.start)..key(*group, numbers.end), None),
            Selection::Query { group, scores } => {
                (key(group.unwrap_or(0), 0)..key(group.unwrap_or(GROUPS), KEYS), Some(scores.clone()))
            }
        }
    }

    async fn read_pages(&self, bucket: &Bucket, read: &mut RangeRead) -> Result<(), Error> {
        let mut next = self.read_page(bucket, None, read).await?;
        while next.is_some() {
            next = self.read_page(bucket, next, read).await?;
        }
        Ok(())
    }

    /// Adds a page to the rows, and returns the cursor of the next page.
    async fn read_page(
        &self,
        bucket: &Bucket,
        after: Option<Cursor>,
        read: &mut RangeRead,
    ) -> Result<Option<Cursor>, Error> {
        let limit = rand::random_range(1..=MAX_PAGE);
        match self {
            Selection::Range { group, numbers } => {
                let range = bucket.range(format!("g{group}")).from(sort_key(numbers.start)).to(sort_key(numbers.end));
                let range = if read.is_reverse { range.reverse() } else { range };
                let page = range.r(Level::Quorum).pr(Level::Quorum).after(after).limit(limit).await?;
                read.rows.extend(page.entries.iter().map(|entry| row(None, entry)));
                Ok(page.next)
            }
            Selection::Query { group, scores } => {
                let query = match group {
                    Some(group) => bucket.query(BY_GROUP).equal(format!("g{group}")),
                    None => bucket.query(BY_SCORE),
                };
                let query = if read.is_reverse { query.reverse() } else { query };
                let page = query.from(scores.start).to(scores.end).after(after).limit(limit).await?;
                for found in &page.matches {
                    let score = found.term.last().and_then(|score| score.to_string().parse().ok());
                    read.rows.push(row(score, &found.entry));
                }
                Ok(page.next)
            }
        }
    }
}

fn sort_key(number: u32) -> String {
    format!("{number:03}")
}

fn score_of(value: &Bytes) -> Option<u32> {
    str::from_utf8(value).ok()?.rsplit_once(':')?.1.strip_suffix('}')?.parse().ok()
}

fn random_bounds(starts: u32, max_width: u32) -> Range<u32> {
    let (start, width): (u32, u32) = (rand::random_range(0..starts), rand::random_range(1..=max_width));
    start..start + width
}

fn row(term: Option<u32>, entry: &Entry) -> Row {
    let values = entry.siblings().iter().map(|sibling| ValueId::of(&sibling.value)).collect();
    Row { term, key: entry.key().escape_ascii().to_string(), values }
}
