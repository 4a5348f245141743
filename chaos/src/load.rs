//! The clients of an experiment. Their operations are recorded and measured.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rand::RngExt as _;
use rand::rngs::StdRng;
use starling_checker::Call;
use starling_client::{Client, ClientError, Error, ErrorKind};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::quorum::Level;
use starling_recorder::{ContextChoice, RangeWorkload, Recorder, Session, StrictOptions, StrictSession, TypedRequest};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use crate::bank::Bank;
use crate::classify_error::classify_error;
use crate::experiment::{Levels, Workload};
use crate::metrics::{Metrics, RequestKind, RequestOutcome};
use crate::plan::NodeNumber;
use crate::tables::{TableSession, TableWorkload};
use crate::test_cluster::TestCluster;
use crate::typed_keys::TypedKeys;

/// Number of clients, each with its own connections.
pub const CLIENTS: usize = 8;
/// Requests per second of each worker. This is low, so that enough workers remain while others wait for an answer.
const RATE_PER_WORKER: u32 = 8;
const MAX_WORKERS: u32 = 256;
/// Few keys, so that concurrent writes to one key are frequent.
const KEYS: u32 = 200;
/// The typed keys that are in use at one time. Each is soon replaced by a new key.
const TYPED_SLOTS: u32 = 36;
/// In a sloppy experiment, every ninth key uses strict quorums. Nine has no common factor with the number of workloads, so
/// each workload has such keys.
const STRICT_KEY_INTERVAL: u32 = 9;
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// For all pages of a range or a query. It is short, so that writes go on while a fault blocks all queries.
const RANGE_TIMEOUT: Duration = Duration::from_secs(3);

pub struct LoadOptions {
    /// The bucket must hold no keys from other sources.
    pub bucket: BucketName,
    pub workload: Workload,
    pub levels: Levels,
    /// The number of regions that share the load; 1 for a single cluster.
    pub regions: usize,
    pub rate: u32,
    /// The nodes at which clients are placed. A partition that cuts off such a node also cuts off its client. If this
    /// is empty, every client reaches all nodes.
    pub colocated_with: Vec<NodeNumber>,
    pub ranges: Option<Arc<RangeWorkload>>,
    pub bank: Option<Arc<Bank>>,
    pub tables: Option<Arc<TableWorkload>>,
    pub metrics: Arc<Metrics>,
}

/// The running workers.
pub struct Load {
    stop: watch::Sender<bool>,
    workers: JoinSet<()>,
}

impl Load {
    /// # Errors
    /// [`ClientError`] if no node can be reached.
    pub async fn start(cluster: &TestCluster, recorder: &Recorder, options: LoadOptions) -> Result<Load, ClientError> {
        let mut clients = Vec::new();
        for client in 0..CLIENTS {
            clients.push(match options.colocated_with.as_slice() {
                [] => cluster.client().await?,
                nodes => cluster.colocated_client(nodes[client % nodes.len()]).await?,
            });
        }
        Ok(Load::of_clients(&clients, recorder, options))
    }

    /// The workers use these clients in turn.
    pub fn of_clients(clients: &[Client], recorder: &Recorder, options: LoadOptions) -> Load {
        let (stop, stopped) = watch::channel(false);
        let (options, written) = (Arc::new(options), Arc::<AtomicU64>::default());
        let typed = TypedKeys::of(&options.bucket).map(Arc::new);
        let count = worker_count(options.rate, options.regions);
        let (recorder, requests_per_round) = match &options.ranges {
            Some(ranges) => (ranges.recorder(), 3),
            None => (recorder, 2),
        };
        let mut workers = JoinSet::new();
        let mut homes = options.colocated_with.iter().copied().cycle();
        for (client, _) in clients.iter().cycle().zip(0..count) {
            let worker = Worker {
                client: client.clone(),
                session: recorder.session(client),
                typed: typed.clone(),
                options: Arc::clone(&options),
                written: Arc::clone(&written),
            };
            let interval = Duration::from_secs(requests_per_round) * count / options.rate;
            let session = match &options.tables {
                Some(tables) => Some(LinearizableSession::Table(Box::new(tables.session(homes.next())))),
                None => recorder.strict_session().map(LinearizableSession::Native),
            };
            workers.spawn(worker.run(session, interval, stopped.clone()));
        }
        Load { stop, workers }
    }

    /// Waits for pending requests.
    pub async fn stop(mut self) {
        self.stop.send_replace(true);
        while self.workers.join_next().await.is_some() {}
    }
}

/// The number of workers for this rate. Each of the `groups` gets the same number.
pub fn worker_count(rate: u32, groups: usize) -> u32 {
    rate.div_ceil(RATE_PER_WORKER).clamp(1, MAX_WORKERS).next_multiple_of(groups as u32)
}

/// All keys that the clients use. Typed keys keep changing, so for them these keys are only a sample of the ring.
pub fn keys(bucket: &BucketName, workload: Workload) -> Vec<ObjectKey> {
    (0..KEYS).filter_map(|number| ObjectKey::new(bucket.clone(), key(workload, number)).ok()).collect()
}

/// The keys of the workload `strict`. At the default rate, each key gets about ten requests a second.
pub fn strict_options(bucket: String) -> StrictOptions {
    StrictOptions { bucket, registers: 30, counters: 12, locks: 8, ..StrictOptions::default() }
}

fn key(workload: Workload, number: u32) -> String {
    if workload.has_ranges() { RangeWorkload::key(number) } else { format!("{}-{number}", workload.of_key(number)) }
}

enum LinearizableSession {
    Native(StrictSession),
    Table(Box<TableSession>),
}

struct Worker {
    client: Client,
    session: Session,
    /// None if the workload has plain values.
    typed: Option<Arc<TypedKeys>>,
    options: Arc<LoadOptions>,
    /// A counter that makes every value unique, as the checker requires.
    written: Arc<AtomicU64>,
}

impl Worker {
    async fn run(
        self,
        mut strict: Option<LinearizableSession>,
        interval: Duration,
        mut stopped: watch::Receiver<bool>,
    ) {
        let mut rounds = tokio::time::interval(interval);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        tokio::time::sleep(interval.mul_f64(rand::random())).await;
        loop {
            tokio::select! {
                _ = stopped.wait_for(|stopped| *stopped) => return,
                _ = rounds.tick() => {}
            }
            let started = Instant::now();
            match (&mut strict, &self.typed, &self.options.bank) {
                (Some(LinearizableSession::Table(session)), _, _) => session.round(&self.options.metrics).await,
                (Some(LinearizableSession::Native(session)), _, _) => self.call_strict_keys(session).await,
                (None, Some(keys), _) => self.read_and_write_typed(keys).await,
                (None, None, Some(bank)) => bank.round(&self.client, &self.options.metrics).await,
                (None, None, None) => self.read_and_write().await,
            }
            if let Some(ranges) = &self.options.ranges {
                drop(self.measure(true, RequestKind::Read, ranges.step(&self.client, RANGE_TIMEOUT)).await);
            }
            if self.options.regions > 1 {
                for kind in [RequestKind::Read, RequestKind::Write] {
                    self.options.metrics.record_unsent(kind, started..Instant::now(), interval);
                }
            }
        }
    }

    /// Reads a random key, then writes it. After an error, the next round uses another key.
    async fn read_and_write(&self) {
        let number = rand::random_range(0..KEYS);
        let workload = self.options.workload.of_key(number);
        let key = key(self.options.workload, number);
        let (Levels { r, pr, w, pw }, is_strict) = self.levels_of(number);
        let bucket = self.session.bucket_named(self.options.bucket.clone());
        let get = bucket.get(key.clone()).r(r).pr(pr).timeout(REQUEST_TIMEOUT);
        let Ok(read) = self.measure(is_strict, RequestKind::Read, get.into_future()).await else { return };
        let id = self.written.fetch_add(1, Ordering::Relaxed);
        let value = if workload.has_ranges() {
            RangeWorkload::value(id, read.values().next())
        } else {
            format!("{id} after {} values", read.siblings().len())
        };
        let put = bucket.put(key.clone(), value);
        let write = match workload {
            Workload::Set if rand::random_range(0..3) == 0 => put,
            Workload::Delete if read.is_found() && rand::rng().random_bool(0.5) => {
                bucket.delete(key).context(read.context())
            }
            Workload::Ordered | Workload::OrderedStrict if read.is_found() && rand::random_bool(0.25) => {
                bucket.delete(key).context(read.context())
            }
            Workload::Counter | Workload::OrderedStrict => put.if_unchanged(read.context()),
            Workload::Set | Workload::Register | Workload::Delete | Workload::Mixed | Workload::Ordered => {
                put.context(read.context())
            }
            Workload::Counters
            | Workload::Sets
            | Workload::Maps
            | Workload::Strict
            | Workload::Bank
            | Workload::Tables => {
                unreachable!("these workloads have typed keys")
            }
        };
        let write = write.w(w).pw(pw).timeout(REQUEST_TIMEOUT);
        let answer = async {
            match write.send().await {
                // Like a failed condition, this is a normal answer: another client has written at the same time.
                Err(error) if error.kind() != ErrorKind::ConcurrentWrite => Err(error.into_details()),
                Ok(_) | Err(_) => Ok(()),
            }
        };
        drop(self.measure(is_strict, RequestKind::Write, answer).await);
    }

    /// Reads a random typed key, then changes it.
    async fn read_and_write_typed(&self, keys: &TypedKeys) {
        let slot = rand::random_range(0..TYPED_SLOTS);
        let (key, change) = keys.next_change(slot);
        let (Levels { r, pr, w, pw }, is_strict) = self.levels_of(slot);
        let (client, log) = (&self.client, &self.session);
        let read = TypedRequest {
            client,
            log,
            key: &key,
            replicas: r,
            primaries: pr,
            timeout: REQUEST_TIMEOUT,
            ttl: None,
            extends_ttl: false,
        };
        // An update needs no read, so it is sent even if the read has failed.
        let fresh = self.measure(is_strict, RequestKind::Read, read.read()).await.ok().flatten();
        let earlier = keys.swap_context(slot, &key, fresh.clone());
        let context = match change.context {
            ContextChoice::None => None,
            ContextChoice::Fresh => fresh,
            ContextChoice::Earlier => earlier.or(fresh),
        };
        let write = TypedRequest { replicas: w, primaries: pw, ..read };
        drop(self.measure(is_strict, RequestKind::Write, write.write(change, context)).await);
    }

    /// Makes two random calls on strict keys or locks.
    async fn call_strict_keys(&self, session: &mut StrictSession) {
        let mut rng: StdRng = rand::make_rng();
        for _ in 0..2 {
            let started = Instant::now();
            let step = session.step(&self.client, &mut rng, REQUEST_TIMEOUT).await;
            let kind = if step.operation.call == Call::Get { RequestKind::Read } else { RequestKind::Write };
            count_request(&self.options.metrics, kind, started, step.error.as_ref().map(Error::details));
        }
    }

    /// The levels for the key with this number, and whether it is one of the keys with strict quorums.
    fn levels_of(&self, number: u32) -> (Levels, bool) {
        let levels = self.options.levels;
        // During faults, only the writes with strict quorums can show that a range is incomplete.
        let is_chosen = if self.options.workload.has_ranges() {
            !number.is_multiple_of(3)
        } else {
            number.is_multiple_of(STRICT_KEY_INTERVAL)
        };
        // The quorums of two regions do not overlap.
        let is_strict = self.options.regions == 1 && is_chosen && levels.is_sloppy();
        (if is_strict { Levels { pr: Level::Quorum, pw: Level::Quorum, ..levels } } else { levels }, is_strict)
    }

    async fn measure<T>(
        &self,
        is_strict: bool,
        kind: RequestKind,
        request: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let started = Instant::now();
        let result = request.await;
        let error = result.as_ref().err();
        if is_strict {
            self.options.metrics.record_strict(error.map_or(RequestOutcome::Answered, outcome_of));
        } else {
            count_request(&self.options.metrics, kind, started, error);
        }
        result
    }
}

pub fn count_request(metrics: &Metrics, kind: RequestKind, started: Instant, error: Option<&ClientError>) {
    let outcome = error.map_or(RequestOutcome::Answered, outcome_of);
    metrics.record(kind, started.elapsed(), outcome);
    if let (Some(error), RequestOutcome::Refused | RequestOutcome::Unknown) = (error, outcome) {
        metrics.record_reason(kind, classify_error(error));
    }
}

pub fn outcome_of(error: &ClientError) -> RequestOutcome {
    match error {
        // A normal answer: another client wrote first.
        ClientError::ConditionNotMet(_) => RequestOutcome::Answered,
        ClientError::Invalid(_)
        | ClientError::Unavailable { .. }
        | ClientError::Overloaded { .. }
        | ClientError::RetriesSpent { .. }
        | ClientError::ReadQuorumNotMet { .. } => RequestOutcome::Refused,
        ClientError::WriteQuorumNotMet { .. }
        | ClientError::OutcomeUnknown { .. }
        | ClientError::DeadlinePassed { .. }
        | ClientError::Incomplete(_)
        | ClientError::Internal { .. } => RequestOutcome::Unknown,
    }
}
