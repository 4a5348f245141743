//! The clients' work on strict keys and locks.
//!
//! All clients compete for a few *busy* keys. The *quiet* registers get a burst of requests, and then rest. So a half done write
//! stays undecided while anti-entropy copies it, and tombstone GC removes a deleted key before the next burst creates it again.

mod direct;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::{join, join_all, join3};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use starling_checker::{Answer, Call, Expected, Session, StrictOperation};
use starling_client::Client;
use starling_core::name::ObjectKey;
use starling_core::quorum::Level;
use starling_recorder::{StrictOptions, StrictStep, StrictWorkload, TransactionRecorder};

use super::range::RangeReader;
use super::{
    Levels, RequestMode, STRICT, ScanOrder, connect, has_transactions, is_ordered, partition_of, tags, transactions,
};
use crate::availability::{Access, Failure, Request};
use crate::kernel::network::NetworkHandle;
use crate::kernel::rng::{SimRng, rng_for};
use crate::kernel::time::{self, SimTime};
use crate::names;
use crate::scenario::{InjectedFault, Scenario, ScheduledFault};
use crate::transcript::Transcript;

pub const STRICT_TTL: Duration = Duration::from_millis(700);
pub const LEASE: Duration = Duration::from_secs(1);
const BUSY_REGISTERS: u32 = 2;
const REGISTERS: u32 = 10;
/// Requests for busy keys begin at multiples of this time, so that the requests of different clients collide.
const BEAT: Duration = Duration::from_millis(200);

/// What all clients did to strict keys. Clones share one log.
#[derive(Clone)]
pub struct StrictLog {
    /// Records the requests that go through the client library.
    pub workload: StrictWorkload,
    pub transactions: TransactionRecorder,
    others: Arc<Mutex<StrictHistory>>,
}

#[derive(Default)]
pub struct StrictHistory {
    pub operations: Vec<StrictOperation>,
    pub requests: Vec<Request>,
}

pub struct StrictClient {
    pub number: usize,
    pub scenario: Arc<Scenario>,
    pub network: NetworkHandle,
    pub log: StrictLog,
    pub transcript: Transcript,
}

/// The strict keys at the start of a run. The counter may move to further keys.
pub fn strict_keys() -> Vec<ObjectKey> {
    if has_transactions() {
        return transactions::keys();
    }
    let workload = StrictLog::default().workload;
    workload.present_keys().into_iter().chain(quiet_keys(&workload)).collect()
}

fn quiet_keys(workload: &StrictWorkload) -> Vec<ObjectKey> {
    (BUSY_REGISTERS..REGISTERS).map(|number| workload.register(number)).collect()
}

impl Default for StrictLog {
    fn default() -> StrictLog {
        let (bucket, ttl) = (STRICT.to_owned(), Some(STRICT_TTL));
        let groups = if is_ordered() { 2 } else { 0 };
        let options = StrictOptions {
            bucket,
            groups,
            registers: BUSY_REGISTERS,
            counters: 1,
            locks: 1,
            ttl,
            metadata: tags::metadata,
            lease: LEASE,
        };
        StrictLog {
            workload: StrictWorkload::new(options, || time::now().0),
            transactions: TransactionRecorder::new(|| time::now().0, tags::metadata),
            others: Arc::default(),
        }
    }
}

impl StrictLog {
    pub fn registers(&self) -> Vec<ObjectKey> {
        (0..REGISTERS).map(|number| self.workload.register(number)).collect()
    }

    /// The key of each operation so far.
    pub fn used_keys(&self) -> Vec<ObjectKey> {
        self.others().operations.iter().map(|operation| operation.key.clone()).chain(self.workload.keys()).collect()
    }

    pub fn take(&self) -> StrictHistory {
        let mut history = std::mem::take(&mut *self.others());
        history.operations.extend(self.workload.operations());
        history.operations.sort_by_key(|operation| operation.invoked);
        history
    }

    pub(super) fn others(&self) -> MutexGuard<'_, StrictHistory> {
        self.others.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StrictClient {
    /// Works on all strict keys at once, until the load ends.
    pub async fn run(self) {
        let Some(client) = connect(&self.scenario, &self.network).await else { return };
        if has_transactions() {
            return Box::pin(self.run_transactions(&client)).await;
        }
        let mut quiet = Vec::new();
        for key in quiet_keys(&self.log.workload) {
            quiet.push(self.use_quiet_key(&client, key));
        }
        let mut stalls = Vec::new();
        for scheduled in self.scenario.faults.iter().filter(|_| is_ordered()) {
            if matches!(scheduled.fault, InjectedFault::WriteStall { .. }) {
                stalls.push(self.use_stall(&client, scheduled));
            }
        }
        join3(self.use_busy_keys(&client), join_all(quiet), join_all(stalls)).await;
    }

    /// A write stall leaves deletes that only a minority has accepted. A range must not treat them as chosen (R57).
    async fn use_stall(&self, client: &Client, stall: &ScheduledFault) {
        let rng = &mut rng_for(self.scenario.seed, &format!("client {} in stall at {}", self.number, stall.start.0));
        let writes =
            quiet_keys(&self.log.workload).into_iter().map(|key| self.write_in_stall(client, stall.start, key));
        let read = async {
            while time::now() < stall.start + stall.duration
                && self.wait_until((time::now() + BEAT).max(stall.start)).await
            {
                self.read_range(client, rng).await;
            }
        };
        join(join_all(writes), read).await;
    }

    /// The first client fills the quiet registers in a stall that begins with the load, and deletes them in each later stall.
    async fn write_in_stall(&self, client: &Client, start: SimTime, key: ObjectKey) {
        let (expected, timeout) = (Expected::Anything, Duration::from_secs(1));
        if self.number == 0 && self.wait_until(start + BEAT).await {
            let call = if start == self.scenario.load_start() {
                Call::Put { value: self.log.workload.next_value(), expected, has_ttl: false }
            } else {
                Call::Delete { expected }
            };
            let mut session = self.log.workload.session(self.session());
            self.note_step(&session.perform(client, &key, call, timeout).await, timeout);
        }
    }

    async fn use_busy_keys(&self, client: &Client) {
        let mut session = self.log.workload.session(self.session());
        let beats_each = self.scenario.load.div_duration_f64(BEAT) / self.scenario.operations as f64;
        for number in 0..self.scenario.active_operations {
            let rng = &mut rng_for(self.scenario.seed, &format!("client {} strict operation {number}", self.number));
            let beat = time::now().since_start().div_duration_f64(BEAT) + beats_each * rng.random_range(0.0..2.0);
            if !self.wait_until(SimTime::from_start(BEAT * beat as u32)).await {
                return;
            }
            let timeout = Duration::from_secs(rng.random_range(1..=3));
            match rng.random_range(0..100) {
                0..3 => self.scan(client, timeout, rng).await,
                3..35 => self.use_busy_key_directly(rng).await,
                35..55 if is_ordered() => self.read_range(client, rng).await,
                _ => self.note_step(&session.step(client, rng, timeout).await, timeout),
            }
        }
    }

    /// All clients have the same times for the bursts of a key.
    async fn use_quiet_key(&self, client: &Client, key: ObjectKey) {
        let mut times = rng_for(self.scenario.seed, &format!("bursts of {}", names::key(&key)));
        let rng = &mut rng_for(self.scenario.seed, &format!("client {} on {}", self.number, names::key(&key)));
        let mut session = self.log.workload.session(self.session());
        let mut burst = self.scenario.load_start() + Duration::from_millis(times.random_range(0..4_000));
        while self.wait_until(burst).await {
            let rest = if times.random_bool(0.65) { 500..6_000 } else { 12_000..20_000 };
            burst = burst + Duration::from_millis(times.random_range(rest));
            let (call, timeout) = (self.draw_register_call(rng), Duration::from_secs(1));
            match rng.random_range(0..self.scenario.clients) {
                0 => self.note_step(&session.perform(client, &key, call, timeout).await, timeout),
                1 => self.perform_directly(&key, call, rng).await,
                _ => {}
            }
        }
    }

    fn draw_register_call(&self, rng: &mut SimRng) -> Call {
        let expected = if rng.random_bool(0.5) { Expected::Anything } else { Expected::Absent };
        match rng.random_range(0..3) {
            0 => Call::Get,
            1 => Call::Put { value: self.log.workload.next_value(), expected, has_ttl: rng.random_bool(0.2) },
            _ => Call::Delete { expected: Expected::Anything },
        }
    }

    /// Scans one partition. That counts as a read of each register in the partition.
    async fn scan(&self, client: &Client, timeout: Duration, rng: &mut SimRng) {
        let mut keys = self.log.registers();
        let partition = partition_of(keys.choose(rng).expect("not empty"));
        keys.retain(|key| partition_of(key) == partition);
        let (bucket, invoked) = (keys[0].bucket(), self.log.workload.now());
        let scan = client.bucket_named(bucket.clone()).scan().partitions(partition.0..=partition.0).values().clocks();
        let (shown, end) = ScanOrder::Storage.read(bucket, scan.limit(rng.random_range(1..=3)).timeout(timeout)).await;
        for key in &keys {
            let missing = if end.is_ok() { Answer::Value(None) } else { Answer::Failed };
            let answer = shown.get(key).map_or(missing, |entry| Answer::of_values(entry.values()));
            self.record(key, invoked, Call::Get, answer, RequestMode::Scan, timeout);
        }
    }

    /// Each page counts as a read of the registers that it covers.
    async fn read_range(&self, client: &Client, rng: &mut SimRng) {
        let mut reader = RangeReader::draw(client, &self.log.registers(), rng);
        let levels = Levels { replicas: Level::Default, primaries: Level::Default };
        while !reader.has_ended() && time::now() < self.scenario.load_end() {
            let (invoked, timeout) = (self.log.workload.now(), reader.timeout);
            for (key, shown) in reader.next_page(levels).await {
                let answer = match &shown {
                    Ok(Some(entry)) => Answer::of_values(entry.values()),
                    Ok(None) => Answer::Value(None),
                    Err(_) => Answer::Failed,
                };
                self.record(&key, invoked, Call::Get, answer, RequestMode::Scan, timeout);
            }
        }
    }

    /// Returns whether the load is still running at that time.
    pub(super) async fn wait_until(&self, at: SimTime) -> bool {
        let end = self.scenario.load_end();
        tokio::time::sleep(at.min(end).since_start().saturating_sub(time::now().since_start())).await;
        time::now() < end
    }

    pub(super) fn session(&self) -> Session {
        Session(u32::try_from(self.number + 1).unwrap_or(u32::MAX))
    }

    /// Logs an operation that the shared workload has not sent.
    fn record(&self, key: &ObjectKey, invoked: u64, call: Call, answer: Answer, mode: RequestMode, timeout: Duration) {
        let (session, ended) = (self.session(), self.log.workload.now());
        let operation = StrictOperation { session, key: key.clone(), invoked, ended, call, answer };
        self.note(&operation, mode, timeout, if mode == RequestMode::Scan { " (in a page)" } else { " (directly)" });
        self.log.others().operations.push(operation);
    }

    fn note_step(&self, StrictStep { operation, error }: &StrictStep, timeout: Duration) {
        let detail = error.as_ref().map(|error| format!(" ({error})")).unwrap_or_default();
        self.note(operation, RequestMode::Routed, timeout, &detail);
    }

    /// Prints an operation, and keeps it for the check of availability.
    fn note(&self, operation: &StrictOperation, mode: RequestMode, timeout: Duration, detail: &str) {
        let description = format!("{}: {operation}{detail}", names::key(&operation.key));
        self.transcript.note(&format!("c{}", self.number + 1), description.clone());
        self.log.others().requests.push(Request {
            session: self.number,
            key: operation.key.clone(),
            during: operation.invoked..=operation.ended,
            timeout,
            direct: if let RequestMode::Direct(node) = mode { Some(node) } else { None },
            is_repeated: false,
            levels: Levels { replicas: Level::Quorum, primaries: Level::Quorum },
            // A strict read may have to write back.
            access: if mode == RequestMode::Scan { Access::Scan } else { Access::Write },
            failure: matches!(operation.answer, Answer::Failed | Answer::Unknown).then_some(Failure::Other),
            description,
        });
    }
}
