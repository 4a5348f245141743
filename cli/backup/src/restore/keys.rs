//! Restores the keys of one data file. It compares each key with the cluster first, so repeating it changes nothing.
//!
//! Values are written as new values, and no dot of the backup enters the cluster. Merging the old objects instead would roll
//! nothing back, because the clocks of later writes and deletes cover them.

use std::ops::AddAssign;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use starling_client::{Bucket, Context, Delete, Error, ErrorKind, Fetched, Many, Put};
use starling_core::codec;
use starling_core::ids::RequestId;
use starling_core::quorum::Level;
use starling_core::wall::{Lifetime, WallTime};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use crate::data_file::{Record, Sibling};
use crate::now;
use crate::retry::Outage;

/// A value is written with a TTL, so its expiry time moves by the time that the request takes, and by the skew of the clocks.
const EXPIRY_TOLERANCE: Duration = Duration::from_secs(10);

/// What a restore has done to the keys, or would do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counts {
    /// Keys that had no value.
    pub created: u64,
    /// Keys that had other values.
    pub changed: u64,
    /// Keys that had no value at the restored time.
    pub deleted: u64,
    /// Keys that have the values of the backup already.
    pub unchanged: u64,
    /// Keys that have other values, and keep them because the restore does not replace.
    pub kept: u64,
    /// Values that have expired while they lay in the backup, and are left out.
    pub expired: u64,
}

/// Values that exceed a limit of the cluster. Merges between replicas can make such objects, and they must not stop the rest of
/// the restore.
#[derive(Default)]
pub(super) struct Refusals {
    pub values: u64,
    pub example: Option<Error>,
}

/// How the keys of one bucket are restored.
pub(super) struct KeyWriter {
    pub bucket: Bucket,
    pub replaces: bool,
    pub is_dry_run: bool,
    /// Values that have expired since this time get the TTL that they had left then.
    pub revives_from: Option<WallTime>,
    /// Random for each run. Request ids from the backup alone would make a second restore do nothing.
    pub run: u64,
}

/// What the attempts for one key have to remember.
#[derive(Clone)]
struct KeyState {
    /// This restore may have written some of the key's siblings.
    is_begun: bool,
    /// The context of the first read of a typed key; none before that read.
    first_context: Option<Option<Context>>,
}

#[derive(Default)]
struct Writes {
    puts: Vec<Put>,
    deletes: Vec<Delete>,
    counts: Counts,
}

impl KeyWriter {
    /// With `is_begun`, an earlier run may have written only some siblings of these keys.
    pub async fn restore(&self, mut records: Vec<Record>, is_begun: bool) -> Result<(Counts, Refusals), Error> {
        let expired = records.iter_mut().map(|record| self.drop_expired(record)).sum();
        records.retain(|record| self.replaces || !record.siblings.is_empty());
        let (mut outage, mut first_counts, mut refusals) = (Outage::default(), None, Refusals::default());
        let mut states = vec![KeyState { is_begun, first_context: None }; records.len()];
        let mut retries_refusals = self.bucket.name().is_mergeable();
        loop {
            let attempt = async {
                let Writes { puts, deletes, counts } = self.compare(&records, &mut states).await?;
                let mut counts = *first_counts.get_or_insert(counts);
                if !self.is_dry_run {
                    let failures = Many::from(puts).await.into_iter().filter_map(Result::err).map(Error::from);
                    let (refused, mut failed): (Vec<Error>, Vec<Error>) =
                        failures.partition(|error| error.kind() == ErrorKind::Invalid);
                    // These strict keys have got a value since the read.
                    let taken =
                        failed.extract_if(.., |error| error.kind() == ErrorKind::ConditionNotMet).count() as u64;
                    (counts.created, counts.kept) = (counts.created.saturating_sub(taken), counts.kept + taken);
                    failed.into_iter().next().map_or(Ok(()), Err)?;
                    refusals = Refusals { values: refused.len() as u64, example: refused.into_iter().next() };
                    Many::from(deletes).await.into_iter().try_for_each(|stored| stored.map(drop))?;
                }
                Ok::<Counts, Error>(counts)
            };
            match attempt.await {
                // Tombstone GC may have removed a typed key since the read, so that the put's context was refused.
                Ok(_) if retries_refusals && refusals.values > 0 => retries_refusals = false,
                Ok(counts) => return Ok((Counts { expired, ..counts }, refusals)),
                Err(error) => outage.wait(error).await?,
            }
        }
    }

    /// Returns how many values it has dropped.
    fn drop_expired(&self, record: &mut Record) -> u64 {
        let (now, before) = (now(), record.siblings.len());
        for expires in record.siblings.iter_mut().filter_map(|sibling| sibling.expires.as_mut()) {
            if let Some(then) = self.revives_from.filter(|_| *expires <= now) {
                *expires = now.after(then.until(*expires));
            }
        }
        record.siblings.retain(|sibling| sibling.expires.is_none_or(|expires| now < expires));
        (before - record.siblings.len()) as u64
    }

    async fn compare(&self, records: &[Record], states: &mut [KeyState]) -> Result<Writes, Error> {
        let mut writes = Writes::default();
        let gets =
            self.bucket.get_many(records.iter().map(|record| record.key.clone())).each(|get| get.r(Level::Quorum));
        let mut found = std::pin::pin!(gets.outcomes());
        for (record, KeyState { is_begun, first_context }) in records.iter().zip(states) {
            let live = found.next().await.expect("each get has an outcome")?;
            // A context would make the write of a strict key conditional.
            let mut context = live.context().filter(|_| !self.bucket.name().is_strict());
            if self.bucket.name().is_mergeable() {
                // A retry keeps its context, and so its request id. Otherwise a counter could add up both puts. If tombstone GC
                // has removed the key meanwhile, the first context is no longer valid.
                context = context.and(first_context.get_or_insert_with(|| live.context()).clone());
            }
            self.plan(record, siblings_of(&live), context, *is_begun, &mut writes);
            *is_begun |= !live.is_found();
        }
        Ok(writes)
    }

    fn plan(&self, record: &Record, live: Vec<Sibling>, context: Option<Context>, is_begun: bool, writes: &mut Writes) {
        let Writes { puts, deletes, counts } = writes;
        let all = || (0..record.siblings.len()).collect();
        let (count, siblings, context) = match missing(&record.siblings, &live) {
            Some(missing) if missing.is_empty() => {
                counts.unchanged += u64::from(!live.is_empty());
                return;
            }
            Some(_) if live.is_empty() => (&mut counts.created, all(), context),
            Some(missing) if self.replaces || is_begun => (&mut counts.changed, missing, None),
            None if self.replaces && record.siblings.is_empty() => {
                deletes.push(self.bucket.delete(record.key.clone()).context(context));
                counts.deleted += 1;
                return;
            }
            None if self.replaces => (&mut counts.changed, all(), context),
            Some(_) | None => (&mut counts.kept, Vec::new(), None),
        };
        *count += 1;
        // All siblings have the same context, so none of them replaces another.
        puts.extend(siblings.into_iter().map(|at| self.put(record, at, context.clone())));
    }

    fn put(&self, record: &Record, at: usize, context: Option<Context>) -> Put {
        let Sibling { value, expires, metadata } = record.siblings[at].clone();
        let write: (&Bytes, usize, Option<&Bytes>) = (&record.key, at, context.as_ref().map(Context::as_bytes));
        // Concurrent puts of a counter add up. So two runs that find a typed key in the same state make the same request.
        let seed = if self.bucket.name().is_mergeable() { xxh3_64(&value) } else { self.run };
        let request = RequestId(xxh3_128_with_seed(&codec::encode(&write), seed));
        let put = self.bucket.put(record.key.clone(), value).metadata(metadata);
        // A strict write keeps the dated id that the client gives it.
        let put = match self.bucket.name().is_strict() {
            true if self.replaces => put,
            true => put.if_absent(),
            false => put.context(context).request(request),
        };
        match expires {
            Some(expires) => put.ttl(now().until(expires).clamp(Lifetime::LEAST, Lifetime::MOST)),
            None => put.for_good(),
        }
    }
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Counts) {
        self.created += other.created;
        self.changed += other.changed;
        self.deleted += other.deleted;
        self.unchanged += other.unchanged;
        self.kept += other.kept;
        self.expired += other.expired;
    }
}

impl AddAssign for Refusals {
    fn add_assign(&mut self, other: Refusals) {
        self.values += other.values;
        self.example = self.example.take().or(other.example);
    }
}

fn siblings_of(live: &Fetched) -> Vec<Sibling> {
    let sibling = |(at, value): (usize, &Bytes)| Sibling {
        value: value.clone(),
        expires: live.expires(at),
        metadata: live.metadata(at),
    };
    live.values().enumerate().map(sibling).collect()
}

/// The positions of the wanted siblings that are not live. None if a live sibling is not wanted.
fn missing(wanted: &[Sibling], live: &[Sibling]) -> Option<Vec<usize>> {
    let mut missing: Vec<usize> = (0..wanted.len()).collect();
    for live in live {
        missing.remove(missing.iter().position(|at| is_same(&wanted[*at], live))?);
    }
    Some(missing)
}

fn is_same(one: &Sibling, other: &Sibling) -> bool {
    let expire_together = match (one.expires, other.expires) {
        (Some(one), Some(other)) => one.until(other).max(other.until(one)) <= EXPIRY_TOLERANCE,
        (one, other) => one == other,
    };
    expire_together && one.value == other.value && one.metadata == other.metadata
}
