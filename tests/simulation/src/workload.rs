//! The clients: which requests they send, and a log of what they were told.
//!
//! Each operation of each client has its own random stream. So the operations that remain in a reduced run stay the same.

mod bank;
mod bulk;
mod burst;
mod consumer;
mod direct;
mod indexes;
mod operation;
mod ordered;
mod race;
mod range;
mod regions;
mod scan;
mod strict;
mod tables;
pub mod tags;
mod transactions;
mod typed;
mod write;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use starling_client::{Bucket, Client, ClientOptions, Fetched, Get};
use starling_core::condition::Condition;
use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::quorum::Level;
use starling_core::token::{Partition, PartitionCount};

use crate::kernel::network::NetworkHandle;
use crate::kernel::rng::{SimRng, rng_for};
use crate::kernel::time;
use crate::names;
use crate::scenario::Scenario;
use crate::transcript::Transcript;

pub use bank::{Bank, BankLog, bank_keys};
pub use burst::RUNS_PER_BURSTS;
pub use consumer::{Consumer, ConsumerCopy, CopyState, Expiry};
pub use direct::call_directly;
pub use indexes::{GROUP_INDEX, INDEX, IndexClient, query_all};
pub use operation::{
    ClientOperation, DEFAULTS, Found, Levels, MAJORITY, OperationKind, OperationLog, RequestMode, WriteResult,
};
pub use range::group_of;
pub use scan::ScanOrder;
pub use strict::{LEASE, STRICT_TTL, StrictClient, StrictHistory, StrictLog, strict_keys};
pub use tables::TableClient;
pub use transactions::{NAME_TTL, PageReader, TRANSACTION_BEAT, TRANSACTION_TIMEOUT};
pub use typed::{TypedClient, TypedContexts, TypedLog, typed_keys};

/// A bucket that keeps siblings.
pub const CARTS: &str = "carts";
/// A last-write-wins bucket.
pub const SESSIONS: &str = "sessions";
/// A bucket with two replicas of each key.
pub const PAIRS: &str = "pairs";
pub const BUCKETS: [&str; 3] = [CARTS, SESSIONS, PAIRS];
/// The name of the strict bucket, and of the bucket of locks.
pub const STRICT: &str = "strict";

/// How many [`neighbours`] a run has.
pub const NEIGHBOURS: usize = 3;
/// How many [`expiring_keys`] a single-cluster run with ordered buckets has.
pub const EXPIRING_KEYS: usize = 4;
/// How many single keys share the name of a group.
const KEYS_PER_GROUP: usize = 4;

/// A process has only one run.
static PARTITIONS: OnceLock<PartitionCount> = OnceLock::new();
static ORDERED: OnceLock<bool> = OnceLock::new();
static INDEXES: OnceLock<bool> = OnceLock::new();
static BACKUPS: OnceLock<bool> = OnceLock::new();
static TABLES: OnceLock<bool> = OnceLock::new();
static TRANSACTIONS: OnceLock<bool> = OnceLock::new();
static SLOPPINESS: OnceLock<Sloppiness> = OnceLock::new();

/// Which quorums of a run are sloppy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sloppiness {
    FewRequests,
    ManyRequests,
    /// The default of every bucket of the clients, unless the bucket is strict.
    Buckets,
}

fn sloppiness() -> Sloppiness {
    *SLOPPINESS.get_or_init(|| Sloppiness::FewRequests)
}

pub fn set_sloppiness(sloppiness: Sloppiness) {
    SLOPPINESS.set(sloppiness).expect("no quorum has been drawn yet");
}

pub fn has_sloppy_buckets() -> bool {
    sloppiness() == Sloppiness::Buckets
}

pub fn partitions() -> PartitionCount {
    *PARTITIONS.get_or_init(|| PartitionCount::try_from(16).expect("a power of two"))
}

pub fn set_partitions(count: PartitionCount) {
    PARTITIONS.set(count).expect("no key has been placed yet");
}

/// Whether the plain keys and the strict keys are in ordered buckets.
pub fn is_ordered() -> bool {
    *ORDERED.get_or_init(|| false)
}

pub fn set_ordered(is_ordered: bool) {
    ORDERED.set(is_ordered).expect("no key has been drawn yet");
}

/// Whether values have [`tags`], and clients create and query indexes.
pub fn has_indexes() -> bool {
    *INDEXES.get_or_init(|| false)
}

pub fn set_indexes(has_indexes: bool) {
    INDEXES.set(has_indexes).expect("no value has been written yet");
}

/// Whether transactions replace the usual work on strict keys.
pub fn has_transactions() -> bool {
    *TRANSACTIONS.get_or_init(|| false)
}

pub fn set_transactions(has_transactions: bool) {
    TRANSACTIONS.set(has_transactions).expect("no key has been drawn yet");
}

/// Whether a [`Bank`] runs beside the other transactions.
pub fn has_backups() -> bool {
    *BACKUPS.get_or_init(|| false)
}

pub fn set_backups(has_backups: bool) {
    BACKUPS.set(has_backups).expect("no client has started yet");
}

/// Whether a [`TableClient`] replaces all other clients.
pub fn has_tables() -> bool {
    *TABLES.get_or_init(|| false)
}

pub fn set_tables(has_tables: bool) {
    TABLES.set(has_tables).expect("no scenario has been drawn yet");
}

pub fn partition_of(key: &ObjectKey) -> Partition {
    partitions().place(key)
}

/// More keys in the bucket and the partition of `key`. With these keys, bulk messages between nodes carry several keys,
/// and pages of a scan end within a partition. In an ordered bucket, `key` must be in the first group.
pub fn neighbours(key: &ObjectKey) -> Vec<ObjectKey> {
    let numbered = |number| key_in_group(key.bucket().clone(), 0, format!("m{number:03}"));
    (0_u32..).map(numbered).filter(|other| partition_of(other) == partition_of(key)).take(NEIGHBOURS).collect()
}

/// Keys whose values all expire. They are in no group, so no range covers them.
pub fn expiring_keys(bucket: &BucketName) -> Vec<ObjectKey> {
    let key = |number: usize| ObjectKey::new(bucket.clone(), format!("e{number}")).expect("a valid key");
    (0..EXPIRING_KEYS).map(key).collect()
}

/// Draws the bucket of the key with this number.
pub fn key(number: usize, rng: &mut SimRng) -> ObjectKey {
    let bucket = match rng.random_range(0..10) {
        0..5 => CARTS,
        5..7 => SESSIONS,
        _ => PAIRS,
    };
    key_in_group(bucket_name(bucket), number / KEYS_PER_GROUP, format!("k{number}"))
}

/// Only the keys of ordered buckets name their group.
fn key_in_group(bucket: BucketName, group: usize, name: String) -> ObjectKey {
    let name = if bucket.properties().has_ranges() { format!("g{group}/{name}") } else { name };
    ObjectKey::new(bucket, name).expect("a valid key")
}

pub fn bucket(key: &ObjectKey) -> &'static str {
    if key.bucket().explicit_type().is_some() && !key.bucket().properties().has_ranges() {
        return key.bucket().bucket_type().as_str();
    }
    let name = key.bucket().as_str();
    BUCKETS.into_iter().chain([STRICT]).find(|bucket| *bucket == name).expect("the clients use no other bucket")
}

/// The name of a type stands for the run's bucket of that type.
pub fn bucket_name(name: &str) -> BucketName {
    let bucket_type: BucketType = match name {
        CARTS | SESSIONS | PAIRS if is_ordered() => BucketType::Ordered,
        STRICT if is_ordered() => BucketType::OrderedStrict,
        _ => name.parse().unwrap_or_default(),
    };
    let name = if bucket_type == BucketType::Locks { STRICT } else { name };
    name.parse::<BucketName>().expect("a valid name").with_type(bucket_type)
}

/// The number of replicas before any change of the ring.
pub fn initial_replicas(bucket: &str) -> u8 {
    if bucket == PAIRS { 2 } else { 3 }
}

#[derive(Clone)]
pub struct WorkloadClient {
    number: usize,
    scenario: Arc<Scenario>,
    client: Client,
    network: NetworkHandle,
    log: OperationLog,
    transcript: Transcript,
    /// The latest context that this client has received for each key.
    contexts: BTreeMap<ObjectKey, Bytes>,
}

impl WorkloadClient {
    /// Returns `None` if no node can be reached before the load ends.
    pub async fn connect(
        number: usize,
        scenario: Arc<Scenario>,
        network: NetworkHandle,
        log: OperationLog,
        transcript: Transcript,
    ) -> Option<WorkloadClient> {
        let client = connect(&scenario, &network).await?;
        Some(WorkloadClient { number, scenario, client, network, log, transcript, contexts: BTreeMap::new() })
    }

    pub async fn run(self) {
        let mut tasks = self.start_short_lives();
        tasks.extend(self.start_rewrites());
        self.run_operations().await;
        // The run reports a panic of a task.
        futures::future::join_all(tasks).await;
    }

    /// Carries out one operation after another until the load ends.
    async fn run_operations(mut self) {
        for number in 0..self.scenario.active_operations {
            let mut rng = rng_for(self.scenario.seed, &format!("client {} operation {number}", self.number));
            let longest_pause = self.scenario.load.as_millis() as u64 / self.scenario.operations as u64 * 2;
            tokio::time::sleep(Duration::from_millis(rng.random_range(0..=longest_pause))).await;
            if time::now() >= self.scenario.load_end() {
                return;
            }
            let mut of_bulk = rng_for(self.scenario.seed, &format!("client {} bulk {number}", self.number));
            match of_bulk.random_range(0..100) {
                0..8 => self.run_bulk_operation(number, &mut of_bulk).await,
                8..11 => self.scan(&mut of_bulk).await,
                11..31 if self.scenario.is_linked_at(time::now()) => self.write_across_regions(number, &mut rng).await,
                31..51 if is_ordered() => self.read_random_range(&mut rng).await,
                51..56 if is_ordered() => self.delete_during_ranges(number, &mut rng).await,
                91..94 if self.has_bursts() => self.bursts(number, &mut rng).await,
                94..100 => self.race(number, &mut rng).await,
                _ => self.run_operation(number, &mut rng).await,
            }
        }
    }

    async fn run_operation(&mut self, number: usize, rng: &mut SimRng) {
        let parameters = self.draw_parameters(&number.to_string(), rng);
        let key = &parameters.key;
        let value = Some(Bytes::from(parameters.label.clone()));
        match rng.random_range(0..100) {
            0..15 => drop(self.read(&parameters, rng.random_bool(0.5)).await),
            // Read, then write back.
            15..45 => {
                let of_read = Parameters { levels: draw_levels(rng), ..parameters.clone() };
                if self.read(&of_read, rng.random_bool(0.2)).await {
                    self.write(&parameters, value, self.known_context(key), rng).await;
                }
            }
            // Write with the context of an earlier read or write.
            45..62 => self.write(&parameters, value, self.known_context(key), rng).await,
            62..85 => self.write(&parameters, value, None, rng).await,
            85..94 => self.write(&parameters, None, self.known_context(key), rng).await,
            94..96 => self.write_with_foreign_context(&parameters, rng).await,
            _ => self.write(&parameters, None, None, rng).await,
        }
    }

    /// `number` identifies the operation among those of this client.
    fn draw_parameters(&self, number: &str, rng: &mut SimRng) -> Parameters {
        let key = self.scenario.single_keys().choose(rng).expect("not empty").clone();
        let timeout = Duration::from_secs(rng.random_range(1..=3));
        // Do not rename this stream: its name seeds the random numbers, so a new name would change the run of every
        // seed.
        let (seed, client) = (self.scenario.seed, self.number);
        let mut of_ttl = rng_for(seed, &format!("how long what client {client} puts as {number} lives"));
        let ttl = of_ttl
            .random_bool(self.scenario.expiring_puts)
            .then(|| Duration::from_millis(of_ttl.random_range(1..=8_000)));
        let mut of_condition = rng_for(seed, &format!("what client {client} puts as {number} depends on"));
        let is_conditional = of_condition.random_bool(0.2);
        let label = names::qualified(self.scenario.region_number(), format!("c{}.{number}", client + 1));
        Parameters { key, levels: draw_levels(rng), timeout, ttl, is_conditional, label }
    }

    fn known_context(&self, key: &ObjectKey) -> Option<Bytes> {
        self.contexts.get(key).cloned()
    }

    /// Returns whether the read succeeded.
    async fn read(&mut self, parameters: &Parameters, waits_for_repair: bool) -> bool {
        let invoked = time::now().0;
        let fetched = self.get(parameters, waits_for_repair).await;
        let result = fetched.as_ref().map(found).map_err(ToString::to_string);
        let found = self.note_read("read", parameters, waits_for_repair, result);
        let kind = OperationKind::Read { waits_for_repair, found };
        self.log_operation(parameters, invoked, parameters.timeout, RequestMode::Routed, kind);
        fetched.is_ok()
    }

    fn get(&self, Parameters { key, levels, timeout, .. }: &Parameters, waits_for_repair: bool) -> Get {
        let get = self.bucket_of(key).get(key.key().clone()).r(levels.replicas).pr(levels.primaries);
        get.wait_for_repair(waits_for_repair).timeout(*timeout)
    }

    fn bucket_of(&self, key: &ObjectKey) -> Bucket {
        self.client.bucket_named(key.bucket().clone())
    }

    /// Prints the result of a read, and remembers its context.
    fn note_read(
        &mut self,
        verb: &str,
        parameters: &Parameters,
        waits_for_repair: bool,
        result: Result<Found, String>,
    ) -> Option<Found> {
        let answer = result.as_ref().map_or_else(String::clone, describe_values);
        let waits = if waits_for_repair { ", waiting for its repair" } else { "" };
        self.note(format!("{verb} {}{waits} → {answer}", parameters.describe("r")));
        let found = result.ok()?;
        self.contexts.extend(found.context.clone().map(|context| (parameters.key.clone(), context)));
        Some(found)
    }

    fn note(&self, text: String) {
        self.transcript.note(&format!("c{}", self.number + 1), text);
    }

    fn log_operation(
        &self,
        parameters: &Parameters,
        invoked: u64,
        time_limit: Duration,
        mode: RequestMode,
        kind: OperationKind,
    ) {
        let Parameters { key, levels, timeout, ttl, .. } = parameters.clone();
        self.log.append(ClientOperation {
            session: self.number,
            key,
            invoked,
            ended: time::now().0,
            deadline: invoked + time_limit.as_nanos() as u64,
            timeout,
            levels,
            mode,
            ttl,
            kind,
        });
    }
}

#[derive(Clone)]
struct Parameters {
    key: ObjectKey,
    levels: Levels,
    /// The timeout of each attempt.
    timeout: Duration,
    /// The TTL of a put.
    ttl: Option<Duration>,
    /// Whether a put has a condition.
    is_conditional: bool,
    /// The value that a put writes. Unique in the run.
    label: String,
}

impl Parameters {
    /// A conditional put with a context requires that the key has not changed since. Without a context, it requires that the
    /// key does not exist.
    fn condition(&self, value: Option<&Bytes>, context: Option<&Bytes>) -> Option<Condition> {
        let condition = if context.is_some() { Condition::Unchanged } else { Condition::Absent };
        (self.is_conditional && value.is_some()).then_some(condition)
    }

    /// Describes the key and the quorum, as in `carts/k0 w=quorum pw=one`.
    fn describe(&self, letter: &str) -> String {
        let (key, Levels { replicas, primaries }) = (names::key(&self.key), self.levels);
        format!("{key} {letter}={replicas} p{letter}={primaries}")
    }
}

/// Tries until a node can be reached. Returns `None` if the load ends first.
async fn connect(scenario: &Scenario, network: &NetworkHandle) -> Option<Client> {
    let options = ClientOptions { timeout: Duration::from_secs(3), ..ClientOptions::default() };
    while time::now() < scenario.load_end() {
        if let Ok(client) = Client::connect_over(Arc::new(network.clone()), scenario.seed_addresses(), options).await {
            return Some(client);
        }
    }
    None
}

/// Even in a sloppy run, half of the requests need a majority of the primaries, because only these give guarantees that the
/// checker can test exactly.
fn draw_levels(rng: &mut SimRng) -> Levels {
    let primaries = match sloppiness() {
        Sloppiness::ManyRequests => Level::SLOPPY,
        Sloppiness::FewRequests | Sloppiness::Buckets => Level::Default,
    };
    match rng.random_range(0..10) {
        0..5 if has_sloppy_buckets() => MAJORITY,
        0..5 => DEFAULTS,
        5..7 => Levels { primaries, ..DEFAULTS },
        7 => Levels { replicas: Level::One, primaries },
        8 => Levels { primaries: if rng.random() { Level::One } else { Level::SLOPPY }, ..DEFAULTS },
        _ => Levels { replicas: Level::All, primaries },
    }
}

fn found(fetched: &Fetched) -> Found {
    Found {
        values: fetched.values().cloned().collect(),
        context: fetched.context().map(|context| context.as_bytes().clone()),
        clock: fetched.clock().clone(),
        deleted: fetched.is_deleted(),
    }
}

fn describe_values(found: &Found) -> String {
    let values: Vec<_> = found.values.iter().map(|value| String::from_utf8_lossy(value)).collect();
    format!("[{}]", values.join(", "))
}
