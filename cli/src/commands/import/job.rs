//! Writes a record, or compares it with the stored value. Transient failures are retried.

use std::future::IntoFuture;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_admin::blob::Blob;
use starling_admin::clock::ClusterClock;
use starling_admin::names::Names;
use starling_admin::units::plural;
use starling_backup::{SavedValue, expire_together, is_partly_written, may_be_partly_written, parts_of};
use starling_client::{Batcher, Bucket, ClientError, Context, Fetched, KeyedRequest, Stored};
use starling_core::backoff::Backoff;
use starling_core::ids::RequestId;
use starling_core::name::BucketName;
use starling_core::quorum::Level;
use starling_import::{Content, Expiry, Record};

use crate::args::Ttl;
use crate::commands::import::ImportArgs;
use crate::commands::import::last_values::{LastValues, Writer};
use crate::connect::session::Session;
use crate::output::{Failure, Intent, Kind};
use crate::report::import::{Problem, RecordFailure};

/// The number of attempts for each record. Within each attempt, the client retries until `--timeout`.
const ATTEMPTS: u32 = 6;
/// The pause before the second attempt. It doubles for each further attempt.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
/// Within one attempt, a request is repeated this often if the cluster stays overloaded until `--timeout`.
const OVERLOAD_REPEATS: u32 = 10;

pub struct RecordResult {
    pub number: u64,
    /// The end of the record in the file.
    pub end: u64,
    pub outcome: Outcome,
}

pub enum Outcome {
    Stored {
        bytes: u64,
        siblings: usize,
    },
    Repeated,
    /// An interrupted run has imported the record, and it is still stored.
    Skipped,
    /// An earlier run has imported the record, and this user may not read it back.
    Unchecked,
    /// The key already had this value.
    Unchanged,
    /// A counter, a set, a map or a strict key has another value, and keeps it.
    Kept,
    /// The record is from an export, and has expired.
    Expired,
    /// The verification found the same value.
    Matching,
    Failed(RecordFailure, Option<Failure>),
}

pub struct Job {
    pub record: Record,
    /// The checkpoint says that an earlier run has imported the record.
    pub was_imported: bool,
    pub worker: Arc<Worker>,
}

impl KeyedRequest for Job {
    /// Malformed records have no key.
    fn place(&self) -> (BucketName, Bytes) {
        let key = self.record.content.as_ref().map_or_else(|_| Bytes::new(), |content| content.key.clone());
        (self.worker.bucket.name().clone(), key)
    }

    fn batch(&mut self, batcher: &Batcher) -> Option<usize> {
        self.worker.batcher.get_or_init(|| batcher.clone());
        Some(self.record.bytes())
    }
}

impl IntoFuture for Job {
    /// None if the import was interrupted before the record was done.
    type Output = Option<RecordResult>;
    type IntoFuture = BoxFuture<'static, Option<RecordResult>>;

    fn into_future(self) -> Self::IntoFuture {
        async move {
            let Record { number, file, line, end, content } = self.record;
            let outcome = match content {
                Ok(content) => self.worker.import(number, file.as_deref(), line, &content, self.was_imported).await?,
                Err(reason) => Outcome::Failed(RecordFailure::malformed(number, file.as_deref(), line, reason), None),
            };
            Some(RecordResult { number, end, outcome })
        }
        .boxed()
    }
}

/// What the jobs of all records share.
pub struct Worker {
    bucket: Bucket,
    names: Names,
    action: Action,
    ttl: Option<Ttl>,
    r: Level,
    pr: Level,
    timeout: Duration,
    clock: ClusterClock,
    stop: Arc<AtomicBool>,
    /// A key that an earlier run has imported was found without a value.
    has_lost_records: AtomicBool,
    last_values: LastValues,
    /// An unfinished run may have restored only the first records of a deleted key, even beyond its checkpoint.
    follows_unfinished_run: bool,
    /// A read was denied.
    is_write_only: AtomicBool,
    batcher: OnceLock<Batcher>,
    /// The pause before a second attempt, with jitter. All records pause equally long, so that they are retried in bulk.
    first_pause: Duration,
}

enum Action {
    Store { replace: bool, w: Level, pw: Level },
    Compare,
}

enum Attempt {
    Done(Outcome),
    /// The stored value does not match.
    Mismatch(Problem, String),
}

impl Worker {
    /// After `stop`, no record is started or retried.
    pub fn new(
        args: &ImportArgs,
        session: &Session,
        clock: ClusterClock,
        follows_unfinished_run: bool,
        stop: Arc<AtomicBool>,
    ) -> Worker {
        let store = Action::Store { replace: args.replace, w: args.write.w, pw: args.write.pw };
        let bucket = session.bucket(&args.bucket.name());
        // The bucket's default may be one replica. If that replica lacked a counter, the import would add to the counter.
        let r =
            if !bucket.name().properties().has_siblings() && args.r == Level::Default { Level::Quorum } else { args.r };
        Worker {
            bucket,
            names: session.names.clone(),
            action: if args.verify { Action::Compare } else { store },
            ttl: args.ttl,
            r,
            pr: args.pr,
            timeout: args.timeout,
            clock,
            stop,
            has_lost_records: AtomicBool::new(false),
            last_values: LastValues::default(),
            follows_unfinished_run,
            is_write_only: AtomicBool::new(false),
            batcher: OnceLock::new(),
            first_pause: FIRST_PAUSE.mul_f64(rand::random_range(0.5..1.5)),
        }
    }

    /// None if the import was interrupted, and the record was certainly not written.
    async fn import(
        &self,
        number: u64,
        file: Option<&str>,
        line: u64,
        content: &Content,
        mut was_imported: bool,
    ) -> Option<Outcome> {
        let mut backoff = Backoff::new(self.first_pause, Duration::MAX);
        // Keeps the first failure that may have written the record. A later failure would hide that possibility.
        let mut doubt: Option<Failure> = None;
        let mut typed_read: Option<Fetched> = None;
        let failed = |kind, message| {
            let (file, key) = (file.map(str::to_owned), Some(Blob(content.key.clone())));
            RecordFailure { record: number, file, line, key, kind, message, again: true }
        };
        let given_up = |failure: Failure| {
            Outcome::Failed(failed(Problem::Request(failure.kind), failure.message.clone()), Some(failure))
        };
        for attempt in 1..=ATTEMPTS {
            if self.stop.load(Ordering::Relaxed) {
                return doubt.map(given_up);
            }
            typed_read.take_if(|_| doubt.is_none() || self.bucket.name().properties().context_is_condition());
            match self.attempt(content, attempt == 1, &mut was_imported, &mut typed_read).await {
                Ok(Attempt::Done(outcome)) => return Some(outcome),
                Ok(Attempt::Mismatch(problem, message)) => {
                    return Some(Outcome::Failed(failed(problem, message), None));
                }
                Err(failure) if attempt < ATTEMPTS && failure.kind.is_transient() => {
                    doubt = doubt.or((failure.kind == Kind::OutcomeUnknown).then_some(failure));
                    tokio::time::sleep(backoff.advance()).await;
                }
                // Tombstone GC may have removed a typed key since the read, so that the put's context was refused.
                Err(failure)
                    if attempt == 1
                        && failure.kind == Kind::Refused
                        && self.bucket.name().properties().has_entries() => {}
                // A strict key was written since the read.
                Err(failure) if attempt < ATTEMPTS && failure.kind == Kind::ConditionNotMet => {}
                Err(failure) => return Some(given_up(doubt.unwrap_or(failure))),
            }
        }
        None
    }

    /// `typed_read` is the read before a put of a typed key that may have been applied. The attempt repeats exactly that put.
    /// Another context would give the put another request id, and a counter would add up both puts.
    async fn attempt(
        &self,
        content: &Content,
        is_first: bool,
        was_imported: &mut bool,
        typed_read: &mut Option<Fetched>,
    ) -> Result<Attempt, Failure> {
        if let Expiry::At(until) = content.expiry
            && until <= self.clock.now()
        {
            return Ok(Attempt::Done(Outcome::Expired));
        }
        if *was_imported {
            // Sending the record again could replace a newer value, because a key remembers only its last requests.
            let Some(read) = self.read_if_allowed(content).await? else { return Ok(Attempt::Done(Outcome::Unchecked)) };
            if self.is_still_stored(&read, content) {
                if holds(&read, content) {
                    self.last_values.add(&content.key, &content.value);
                }
                return Ok(Attempt::Done(Outcome::Skipped));
            }
        }
        // A later read could find this run's own write, although that write has missed its quorum.
        *was_imported = false;
        match self.action {
            Action::Compare => Ok(compare(&self.read(content).await?, content)),
            // A put adds up with whatever its context has not seen, so a typed key is read first.
            Action::Store { replace, w, pw } if !self.bucket.name().properties().has_siblings() => {
                if typed_read.is_none() {
                    let read = self.read(content).await?;
                    let renews_ttl = replace && (self.ttl.is_some() || !expiry_matches(&read, content));
                    if holds(&read, content) && !renews_ttl {
                        return Ok(Attempt::Done(Outcome::Unchanged));
                    }
                    let lacks_parts = |live: &Bytes| is_partly_written(self.bucket.name(), &content.value, live);
                    if read.is_found() && !replace && !read.values().any(lacks_parts) {
                        return Ok(self.keep(&read, content));
                    }
                    *typed_read = Some(read);
                }
                let context = typed_read.as_ref().and_then(Fetched::context);
                let mut stored = None;
                for value in parts_of(self.bucket.name(), &content.value) {
                    let part = Content {
                        key_fields: Vec::new(),
                        key: content.key.clone(),
                        value,
                        expiry: content.expiry,
                        metadata: content.metadata.clone(),
                    };
                    let request = self.request_id(&part, context.as_ref());
                    stored = Some(self.write(&part, context.clone(), request, w, pw).await?);
                }
                Ok(Attempt::Done(outcome(&stored.expect("a value has a part"), content)))
            }
            Action::Store { replace: false, w, pw } => {
                // Without this read, every exported value that is still stored would get a sibling.
                if is_first && content.is_exported() && holds(&self.read(content).await?, content) {
                    return Ok(Attempt::Done(Outcome::Repeated));
                }
                let stored = self.write(content, None, self.request_id(content, None), w, pw).await?;
                if !stored.was_repeated() && stored.siblings() == 1 && !content.is_exported() {
                    self.last_values.add(&content.key, &content.value);
                }
                // Trust "repeated" only on the first attempt. After a retry, it may refer to this import's own earlier
                // attempt. A key that is empty or partly restored needs the record in either case.
                let was_before = stored.was_repeated()
                    && ((is_first && stored.attempts() == 1)
                        || stored.siblings() == 0
                        || self.follows_unfinished_run
                        || self.last_values.may_contain(&content.key));
                match was_before {
                    true => self.restore(content, w, pw).await,
                    false => Ok(Attempt::Done(outcome(&stored, content))),
                }
            }
            Action::Store { replace: true, w, pw } => {
                let read = self.read(content).await?;
                if read.siblings().len() == 1
                    && holds(&read, content)
                    && expiry_matches(&read, content)
                    && self.ttl.is_none()
                {
                    return Ok(Attempt::Done(Outcome::Unchanged));
                }
                let request = self.request_id(content, read.context().as_ref());
                let stored = self.write(content, read.context(), request, w, pw).await?;
                Ok(Attempt::Done(outcome(&stored, content)))
            }
        }
    }

    fn keep(&self, read: &Fetched, content: &Content) -> Attempt {
        if read.values().any(|live| may_be_partly_written(self.bucket.name(), &content.value, live)) {
            let message = "the key has changes of clients, and only a part of this value: --replace overwrites it";
            return Attempt::Mismatch(Problem::Different, message.to_owned());
        }
        Attempt::Done(Outcome::Kept)
    }

    /// The checkpoint is not trusted, because the bucket may have been emptied since the interrupted run.
    fn is_still_stored(&self, read: &Fetched, content: &Content) -> bool {
        if matches!(self.action, Action::Store { replace: true, .. }) {
            return read.siblings().len() == 1 && holds(read, content);
        }
        // Another value comes from a client or from a later record, unless this run has just written the key again.
        let has_lost_records = self.has_lost_records.fetch_or(!read.is_found(), Ordering::Relaxed);
        holds(read, content) || (read.is_found() && !has_lost_records && !content.is_exported())
    }

    /// Handles a record that was imported before. The record is written again if it was deleted since, so that deleted
    /// data can be restored. If an exported value has since been replaced, it is written again as a sibling of the new
    /// value.
    async fn restore(&self, content: &Content, w: Level, pw: Level) -> Result<Attempt, Failure> {
        let read = self.read(content).await?;
        if holds(&read, content) {
            if self.follows_unfinished_run {
                self.last_values.add(&content.key, &content.value);
            }
            return Ok(Attempt::Done(Outcome::Repeated));
        }
        if read.is_found() && !content.is_exported() {
            match self.last_values.writer_of(&content.key, read.values()) {
                Writer::ThisImport => {}
                Writer::Other => return Ok(Attempt::Done(Outcome::Repeated)),
                Writer::Unknown => {
                    let message = "the record was imported before, and the key now has another value, from a client or \
                                   from a much earlier record: --restart --replace overwrites it";
                    return Ok(Attempt::Mismatch(Problem::Different, message.to_owned()));
                }
            }
        }
        let context = read.context().filter(|_| !read.is_found());
        let request = self.request_id(content, read.context().as_ref());
        let stored = self.write(content, context, request, w, pw).await?;
        self.last_values.add(&content.key, &content.value);
        Ok(Attempt::Done(outcome(&stored, content)))
    }

    async fn read_if_allowed(&self, content: &Content) -> Result<Option<Fetched>, Failure> {
        if !self.is_write_only.load(Ordering::Relaxed) {
            match self.read(content).await {
                Err(failure) if failure.kind == Kind::Denied => self.is_write_only.store(true, Ordering::Relaxed),
                read => return read.map(Some),
            }
        }
        Ok(None)
    }

    async fn read(&self, content: &Content) -> Result<Fetched, Failure> {
        let get = || self.bucket.get(content.key.clone()).r(self.r).pr(self.pr).timeout(self.timeout);
        self.send(get).await.map_err(|error| self.explain_read(self.failure(error, Intent::Read)))
    }

    /// Says why a majority is not enough to write a counter.
    fn explain_read(&self, mut failure: Failure) -> Failure {
        let writes_counters =
            matches!(self.action, Action::Store { .. }) && self.bucket.name().properties().has_counters();
        if writes_counters && self.r == Level::All && failure.kind.is_transient() {
            failure.message.push_str(
                "; an unreachable primary may hold this counter from a failed import or restore, so it could count twice. \
                 If no import or restore has failed, pass `--r quorum`",
            );
        }
        failure
    }

    /// `after` makes a write differ from the first import of the record.
    fn request_id(&self, Content { key, value, metadata, .. }: &Content, after: Option<&Context>) -> RequestId {
        SavedValue { key, value, metadata }.request_id(self.bucket.name().as_str(), after)
    }

    async fn write(
        &self,
        content: &Content,
        context: Option<Context>,
        request: RequestId,
        w: Level,
        pw: Level,
    ) -> Result<Stored, Failure> {
        let Content { key, value, expiry, metadata, .. } = content;
        let saved = SavedValue { key, value, metadata };
        let put = || {
            let put = match (expiry, self.ttl) {
                (Expiry::BucketDefault, None) => saved.put(&self.bucket, &self.clock),
                (Expiry::BucketDefault, Some(Ttl::After(ttl))) => saved.put(&self.bucket, &self.clock).ttl(ttl),
                (Expiry::BucketDefault, Some(Ttl::Never)) | (Expiry::Never, _) => {
                    saved.put_until(&self.bucket, &self.clock, None)
                }
                (Expiry::At(until), _) => saved.put_until(&self.bucket, &self.clock, Some(*until)),
            };
            // A strict key could take a fixed id for a retry of an earlier import. The condition makes a repetition harmless.
            let put = match self.bucket.name().properties().has_versions() {
                true => put.if_unchanged(context.clone()),
                false => put.context(context.clone()).request_without_receipt(request),
            };
            put.w(w).pw(pw).timeout(self.timeout)
        };
        self.send(put).await.map_err(|error| self.failure(error, Intent::Write(None)))
    }

    /// Sends a request in a bulk call. An overloaded cluster is working, so the import waits longer for it than for a
    /// cluster that fails.
    async fn send<R, T>(&self, request: impl Fn() -> R) -> Result<T, ClientError>
    where
        R: KeyedRequest + IntoFuture<Output = Result<T, ClientError>>,
    {
        let batched = || {
            let mut request = request();
            if let Some(batcher) = self.batcher.get() {
                request.batch(batcher);
            }
            request.into_future()
        };
        for _ in 0..OVERLOAD_REPEATS {
            let pause = match batched().await {
                Err(ClientError::Overloaded { retry_after, .. }) if !self.stop.load(Ordering::Relaxed) => retry_after,
                answer => return answer,
            };
            tokio::time::sleep(pause).await;
        }
        batched().await
    }

    fn failure(&self, error: ClientError, intent: Intent) -> Failure {
        Failure::in_bucket(self.bucket.name(), error, intent, &self.names)
    }
}

fn outcome(stored: &Stored, content: &Content) -> Outcome {
    if stored.was_repeated() {
        return Outcome::Repeated;
    }
    // Siblings in an export are intended.
    let siblings = if content.is_exported() { 1 } else { stored.siblings() };
    Outcome::Stored { bytes: content.value.len() as u64, siblings }
}

/// Whether the record is one of the siblings.
fn holds(read: &Fetched, content: &Content) -> bool {
    // Metadata is compared only for exports, because other formats have none.
    let has_metadata = |number| !content.is_exported() || read.metadata(number) == content.metadata;
    read.siblings().iter().enumerate().any(|(number, sibling)| sibling.value == content.value && has_metadata(number))
}

/// Whether the key's only value expires when the record does. Only exports have expiry times.
fn expiry_matches(read: &Fetched, content: &Content) -> bool {
    match content.expiry {
        Expiry::BucketDefault => true,
        Expiry::Never => read.expires(0).is_none(),
        Expiry::At(until) => expire_together(Some(until), read.expires(0)),
    }
}

/// Only exported values may have siblings.
fn compare(read: &Fetched, content: &Content) -> Attempt {
    match read.siblings() {
        [_] if holds(read, content) && !expiry_matches(read, content) => {
            Attempt::Mismatch(Problem::Different, "the value is stored with a different expiry time".to_owned())
        }
        [_] if holds(read, content) => Attempt::Done(Outcome::Matching),
        _ if content.is_exported() && holds(read, content) => Attempt::Done(Outcome::Matching),
        [] if read.is_deleted() => Attempt::Mismatch(Problem::Missing, "it was deleted".to_owned()),
        [] => Attempt::Mismatch(Problem::Missing, "not found".to_owned()),
        [_] => Attempt::Mismatch(Problem::Different, "another value is stored".to_owned()),
        several => {
            let siblings = plural(several.len(), "sibling");
            let matching = if holds(read, content) { "including the record" } else { "but not the record" };
            Attempt::Mismatch(Problem::Different, format!("the key has {siblings}, {matching}"))
        }
    }
}
