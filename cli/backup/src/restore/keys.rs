//! Restores a batch of keys. It compares each key with the cluster first, so repeating it changes nothing.
//!
//! Values are written as new values, and no dot of the backup enters the cluster. Merging the old objects instead would roll
//! nothing back, because the clocks of later writes and deletes cover them.

use std::collections::HashSet;

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use starling_admin::clock::ClusterClock;
use starling_client::{Bucket, ClientError, Context, Delete, Error, ErrorKind, Fetched, Many, Put};
use starling_core::codec;
use starling_core::name::BucketName;
use starling_core::quorum::Level;
use starling_core::wall::WallTime;
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::Restore;
use super::compare::{Action, EXPIRY_TOLERANCE, Policy, align_revived};
use super::tally::{Counts, Tally};
use crate::BackupError;
use crate::data_file::{Record, Sibling};
use crate::parts::{is_partly_written, may_be_partly_written, parts_of};
use crate::retry::Outage;
use crate::saved_value::{SavedValue, redated_request, request_of_hash};

/// How the keys of one bucket are restored.
pub(super) struct KeyWriter<'a> {
    pub restore: &'a Restore,
    /// The bucket's name in the backup.
    pub saved_name: BucketName,
    pub bucket: Bucket,
    pub policy: Policy,
    pub is_dry_run: bool,
    pub is_linked: bool,
    /// A failed restore or import may have left a counter on one primary. If the read misses that counter, the put adds
    /// to it.
    pub needs_all_primaries: bool,
    /// Values that have expired since this time get the TTL that they had left then.
    pub revives_from: Option<WallTime>,
    pub clock: ClusterClock,
}

/// What the attempts for one key have to remember.
struct KeyState {
    /// This restore may have written some of the key's siblings.
    is_begun: bool,
    /// An interrupted run or another worker may have revived a value of the key.
    was_revived: bool,
    /// The context of the first read of a typed key that allows a put; none before that read.
    first_context: Option<Option<Context>>,
}

#[derive(Default)]
struct Writes {
    puts: Vec<Put>,
    deletes: Vec<Delete>,
    tally: Tally,
}

impl KeyWriter<'_> {
    /// With `is_begun`, an earlier run may have written only some siblings of these keys.
    pub async fn restore(&self, mut records: Vec<Record>, is_begun: bool) -> Result<Tally, BackupError> {
        let mut states: Vec<KeyState> = Vec::with_capacity(records.len());
        let mut expired = 0;
        records.retain_mut(|record| {
            let follows_other_run = self.restore.is_resumed() || self.restore.is_of_all_workers;
            let was_revived = follows_other_run && self.revives(record);
            expired += self.drop_expired(record);
            let is_needed = self.policy.replaces || !record.siblings.is_empty();
            states.extend(is_needed.then_some(KeyState { is_begun, was_revived, first_context: None }));
            is_needed
        });
        if self.is_dry_run && self.restore.is_missing_table(self.bucket.name()) {
            let created = records.iter().filter(|record| !record.siblings.is_empty()).count() as u64;
            return Ok(Tally { counts: Counts { created, ..Counts::default() }, ..Tally::default() });
        }
        let (mut outage, mut first_tally, mut was_refused) = (Outage::default(), None, false);
        let (mut written, mut exceeds_limits) = (HashSet::new(), false);
        let refused = loop {
            let attempt = async {
                let Writes { puts, deletes, mut tally } = self.compare(&records, &mut states).await?;
                let puts = if exceeds_limits { puts.into_iter().map(Put::exceed_limits).collect() } else { puts };
                written.extend(tally.written.drain());
                let counts = &mut first_tally.get_or_insert(tally).counts;
                if self.is_dry_run { Ok(Vec::new()) } else { send(puts, deletes, counts).await }
            };
            match attempt.await {
                Ok(refused) if refused.is_empty() || was_refused => break refused,
                Ok(refused) if self.saved_name.properties().holds_items() => break refused,
                // A value may exceed a limit of its bucket. Or tombstone GC has removed a typed key since the read, so that
                // the put's context was refused.
                Ok(_) => {
                    exceeds_limits = self.restore.may_exceed_limits(&self.saved_name).await?;
                    was_refused = true;
                }
                Err(error) => outage.wait(error).await?,
            }
        };
        let mut tally = first_tally.expect("an attempt has succeeded");
        tally.counts.expired = expired;
        if self.saved_name.properties().holds_items() {
            refused.iter().for_each(|_| tally.refused_items.count(self.bucket.name()));
        }
        Ok(Tally { refused: refused.len() as u64, refusal: refused.into_iter().next(), written, ..tally })
    }

    /// Counts the keys that [have diverged](Policy::has_diverged).
    pub async fn check(&self, mut records: Vec<Record>) -> Result<Tally, BackupError> {
        // A revived value expires no earlier than if the restore had written it first.
        records.iter_mut().for_each(|record| self.revive(record, self.restore.began));
        let mut outage = Outage::default();
        loop {
            match self.find_diverged(&records).await {
                Ok(tally) => return Ok(tally),
                Err(error) => outage.wait(error).await?,
            }
        }
    }

    /// Identifies a key among those of all buckets.
    pub fn hash_of(&self, record: &Record) -> u128 {
        xxh3_128_with_seed(&codec::encode(&(self.bucket.name(), &record.key)), 0)
    }

    async fn find_diverged(&self, records: &[Record]) -> Result<Tally, Error> {
        let mut tally = Tally::default();
        let mut found = std::pin::pin!(self.read(records, Level::Quorum));
        for record in records {
            let live = found.next().await.expect("each get has an outcome")?;
            // A value near or past its expiry time may rightly be there or be gone.
            let soon = self.clock.now().after(EXPIRY_TOLERANCE);
            let is_far_from_expiry =
                record.siblings.iter().all(|sibling| sibling.expires.is_none_or(|expires| soon < expires));
            if (is_far_from_expiry || live.adds_up_puts())
                && self.policy.has_diverged(&record.siblings, &siblings_of(&live))
            {
                tally.diverged.count(self.bucket.name());
            }
        }
        Ok(tally)
    }

    fn revives(&self, record: &Record) -> bool {
        let has_expired = |sibling: &Sibling| sibling.expires.is_some_and(|expires| expires <= self.clock.now());
        self.revives_from.is_some() && record.siblings.iter().any(has_expired)
    }

    /// Returns how many values it has dropped.
    fn drop_expired(&self, record: &mut Record) -> u64 {
        let (now, before) = (self.clock.now(), record.siblings.len());
        self.revive(record, now);
        record.siblings.retain(|sibling| sibling.expires.is_none_or(|expires| now < expires));
        (before - record.siblings.len()) as u64
    }

    fn revive(&self, record: &mut Record, now: WallTime) {
        for expires in record.siblings.iter_mut().filter_map(|sibling| sibling.expires.as_mut()) {
            if let Some(then) = self.revives_from.filter(|_| *expires <= now) {
                *expires = now.after(then.until(*expires));
            }
        }
    }

    fn read(&self, records: &[Record], r: Level) -> impl Stream<Item = Result<Fetched, ClientError>> {
        // In a sloppy bucket, a fallback could answer for a primary.
        let pr = if r == Level::All { Level::All } else { Level::Default };
        self.bucket
            .get_many(records.iter().map(|record| record.key.clone()))
            .each(move |get| get.r(r).pr(pr))
            .outcomes()
    }

    async fn compare(&self, records: &[Record], states: &mut [KeyState]) -> Result<Writes, Error> {
        if self.needs_all_primaries {
            match self.compare_at(Level::All, records, states).await {
                // A majority can still tell which keys need no put.
                Err(error) if error.kind().is_temporary() => {}
                compared => return compared,
            }
        }
        self.compare_at(Level::Quorum, records, states).await
    }

    async fn compare_at(&self, r: Level, records: &[Record], states: &mut [KeyState]) -> Result<Writes, Error> {
        let mut writes = Writes::default();
        let mut found = std::pin::pin!(self.read(records, r));
        let allows_puts = r == Level::All || !self.needs_all_primaries;
        for (record, state) in records.iter().zip(states) {
            let live = found.next().await.expect("each get has an outcome")?;
            // A context would make the write of a strict key conditional.
            let mut context = live.context().filter(|_| !self.bucket.name().properties().context_is_condition());
            if self.bucket.name().properties().has_entries() && (allows_puts || state.first_context.is_some()) {
                // A retry keeps its context, and so its request id. Otherwise a counter could add up both puts. If tombstone GC
                // has removed the key meanwhile, the first context is no longer valid.
                context = context.and(state.first_context.get_or_insert_with(|| live.context()).clone());
            }
            self.plan(record, &live, context, state, &mut writes);
            state.is_begun |= !live.is_found();
        }
        Ok(writes)
    }

    fn plan(&self, record: &Record, found: &Fetched, context: Option<Context>, state: &KeyState, writes: &mut Writes) {
        let Writes { puts, deletes, tally } = writes;
        let (counts, puts_before) = (&mut tally.counts, puts.len());
        let mut live = siblings_of(found);
        if state.was_revived {
            align_revived(&mut live, &record.siblings);
        }
        let may_double = self.needs_all_primaries && state.first_context.is_none();
        let action = match self.policy.action(&record.siblings, &live, state.is_begun) {
            // A client may have deleted a sibling that the earlier run wrote. The key would ignore a put with the same
            // request id, so all siblings are written again.
            Action::Complete(_) if self.policy.replaces && self.restore.is_resumed() => Action::Write,
            action => action,
        };
        match action {
            Action::Nothing => counts.unchanged += u64::from(!live.is_empty()),
            Action::Write if may_double => tally.withheld.count(self.bucket.name()),
            Action::Keep if may_double && self.lacks_parts(&record.siblings, &live) => {
                tally.withheld.count(self.bucket.name())
            }
            Action::Keep | Action::Write if self.lacks_parts(&record.siblings, &live) => {
                counts.changed += 1;
                puts.extend(self.puts(record, 0, context.as_ref()));
            }
            Action::Keep if self.is_linked && found.adds_up_puts() => {
                tally.doubled.count_named(self.bucket.name(), &record.key)
            }
            Action::Keep if self.may_lack_parts(&record.siblings, &live) => {
                tally.partial.count_named(self.bucket.name(), &record.key)
            }
            Action::Keep => counts.kept += 1,
            Action::Ambiguous => tally.ambiguous.count(self.bucket.name()),
            Action::Write => {
                *(if live.is_empty() { &mut counts.created } else { &mut counts.changed }) += 1;
                // All siblings have the same context, so none of them replaces another.
                puts.extend((0..record.siblings.len()).flat_map(|at| self.puts(record, at, context.as_ref())));
            }
            Action::Complete(missing) => {
                counts.changed += 1;
                puts.extend(missing.into_iter().flat_map(|at| self.puts(record, at, None)));
            }
            Action::Delete => {
                counts.deleted += 1;
                let delete = self.bucket.delete(record.key.clone()).context(context);
                deletes.push(redated_request(&self.bucket, &self.clock).into_iter().fold(delete, Delete::request));
            }
        }
        if self.is_linked && !self.is_dry_run && !self.policy.replaces && puts.len() > puts_before {
            tally.written.insert(self.hash_of(record));
        }
    }

    fn lacks_parts(&self, saved: &[Sibling], live: &[Sibling]) -> bool {
        matches!((saved, live), ([saved], [live]) if is_partly_written(self.bucket.name(), &saved.value, &live.value))
    }

    fn may_lack_parts(&self, saved: &[Sibling], live: &[Sibling]) -> bool {
        matches!((saved, live), ([saved], [live]) if may_be_partly_written(self.bucket.name(), &saved.value, &live.value))
    }

    /// One put for each part of a sibling.
    fn puts(&self, record: &Record, at: usize, context: Option<&Context>) -> Vec<Put> {
        let parts = parts_of(self.bucket.name(), &record.siblings[at].value);
        parts.iter().map(|part| self.put(record, at, part, context.cloned())).collect()
    }

    fn put(&self, record: &Record, at: usize, value: &Bytes, context: Option<Context>) -> Put {
        let (Sibling { expires, metadata, .. }, name) = (&record.siblings[at], self.bucket.name());
        let saved = SavedValue { key: &record.key, value, metadata };
        let put = saved.put_until(&self.bucket, &self.clock, *expires);
        if name.properties().has_versions() {
            return if self.policy.replaces { put } else { put.if_absent() };
        }
        // Concurrent puts of a counter add up. So all runs that find a typed key in the same state make the same request.
        let request = if name.properties().has_entries() {
            saved.request_id(name.as_str(), context.as_ref())
        } else {
            let write: (&Bytes, usize, Option<&Bytes>) = (&record.key, at, context.as_ref().map(Context::as_bytes));
            request_of_hash(xxh3_128_with_seed(&codec::encode(&write), self.restore.request_seed))
        };
        put.context(context).request_without_receipt(request)
    }
}

/// Returns the errors of the values that the cluster has refused. They must not stop the rest of the restore.
async fn send(puts: Vec<Put>, deletes: Vec<Delete>, counts: &mut Counts) -> Result<Vec<Error>, Error> {
    let failures = Many::from(puts).await.into_iter().filter_map(Result::err).map(Error::from);
    let (refused, mut failed): (Vec<Error>, Vec<Error>) =
        failures.partition(|error| error.kind() == ErrorKind::Invalid);
    // These strict keys have got a value since the read.
    let taken = failed.extract_if(.., |error| error.kind() == ErrorKind::ConditionNotMet).count() as u64;
    (counts.created, counts.kept) = (counts.created.saturating_sub(taken), counts.kept + taken);
    failed.into_iter().next().map_or(Ok(()), Err)?;
    Many::from(deletes).await.into_iter().try_for_each(|stored| stored.map(drop))?;
    Ok(refused)
}

fn siblings_of(live: &Fetched) -> Vec<Sibling> {
    let sibling = |(at, value): (usize, &Bytes)| Sibling {
        value: value.clone(),
        expires: live.expires(at),
        metadata: live.metadata(at),
    };
    live.values().enumerate().map(sibling).collect()
}
