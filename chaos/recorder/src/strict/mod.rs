//! The workload for strict keys and locks. It has no clock and no random numbers of its own, so the simulator runs it too.
//!
//! *Registers* take gets, puts and deletes with every condition. *Counters* take gets and bounded adds. *Locks* are acquired,
//! renewed, released and abandoned. This file has what all sessions share, and `session.rs` chooses and sends the calls.

mod session;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

pub use session::{PendingCall, StrictSession, StrictStep};
use starling_checker::{Answer, Call, Session, StrictOperation};
use starling_core::metadata::Metadata;
use starling_core::name::{BucketName, BucketType, ObjectKey};

/// The checker's search is exponential in the open writes of a key. With this many writes in flight, a register is read
/// instead. With this many adds in flight or unknown, a counter moves to a new key.
const MAX_OPEN_WRITES: usize = 6;

#[derive(Debug, Clone)]
pub struct StrictOptions {
    /// The name of the strict bucket, and of the bucket of locks. Both must be empty.
    pub bucket: String,
    /// Above 0, the bucket has the type `ordered-strict`, and the registers are spread over this many groups.
    pub groups: u32,
    pub registers: u32,
    pub counters: u32,
    pub locks: u32,
    /// The TTL of one put in five.
    pub ttl: Option<Duration>,
    /// The metadata of the put of a value.
    pub metadata: fn(i64) -> Metadata,
    /// The duration of each lock.
    pub lease: Duration,
}

impl Default for StrictOptions {
    fn default() -> StrictOptions {
        let second = Duration::from_secs(1);
        StrictOptions {
            bucket: "strict".to_owned(),
            groups: 0,
            registers: 3,
            counters: 2,
            locks: 1,
            ttl: Some(second),
            metadata: |_| Metadata::default(),
            lease: second,
        }
    }
}

/// The keys and the history of one run. Clones share them.
#[derive(Clone)]
pub struct StrictWorkload(Arc<Shared>);

struct Shared {
    options: StrictOptions,
    bucket: BucketName,
    /// The bucket type of the registers and the counters.
    value_type: BucketType,
    clock: Box<dyn Fn() -> u64 + Send + Sync>,
    log: Mutex<Log>,
}

#[derive(Default)]
struct Log {
    operations: Vec<StrictOperation>,
    keys: BTreeMap<ObjectKey, OpenWrites>,
    /// How many keys each counter has used up.
    generations: BTreeMap<u32, u32>,
    last_time: u64,
    last_value: i64,
}

#[derive(Default)]
struct OpenWrites {
    /// Each write holds a clone until it ends or is cancelled.
    in_flight: Arc<()>,
    /// The writes that are in flight, or have an unknown outcome.
    unanswered: usize,
}

impl StrictWorkload {
    /// `now` gives nanoseconds on the clock of the history.
    ///
    /// # Panics
    /// If the name of the bucket is not valid.
    pub fn new(options: StrictOptions, now: impl Fn() -> u64 + Send + Sync + 'static) -> StrictWorkload {
        let value_type = if options.groups == 0 { BucketType::Strict } else { BucketType::OrderedStrict };
        StrictWorkload::of_type(value_type, options, Box::new(now))
    }

    pub(crate) fn of_type(
        value_type: BucketType,
        options: StrictOptions,
        clock: Box<dyn Fn() -> u64 + Send + Sync>,
    ) -> StrictWorkload {
        let bucket = options.bucket.parse().expect("a valid bucket name");
        StrictWorkload(Arc::new(Shared { options, bucket, value_type, clock, log: Mutex::default() }))
    }

    pub fn session(&self, number: Session) -> StrictSession {
        StrictSession::new(self.clone(), number)
    }

    pub fn register(&self, number: u32) -> ObjectKey {
        let group = number.checked_rem(self.0.options.groups).map(|group| format!("g{group}/")).unwrap_or_default();
        self.key(self.0.value_type, format!("{group}r{number}"))
    }

    /// The present key of a counter.
    pub fn counter(&self, number: u32) -> ObjectKey {
        let key = |generation: u32| self.key(self.0.value_type, format!("c{number}-{generation}"));
        let Log { keys, generations, .. } = &mut *self.log();
        let generation = generations.entry(number).or_default();
        *generation += u32::from(keys.get(&key(*generation)).is_some_and(|open| open.unanswered >= MAX_OPEN_WRITES));
        key(*generation)
    }

    pub fn lock(&self, number: u32) -> ObjectKey {
        self.key(BucketType::Locks, format!("l{number}"))
    }

    /// The present key of each register, counter and lock.
    pub fn present_keys(&self) -> Vec<ObjectKey> {
        let StrictOptions { registers, counters, locks, .. } = self.0.options;
        let values = (0..registers).map(|it| self.register(it)).chain((0..counters).map(|it| self.counter(it)));
        values.chain((0..locks).map(|it| self.lock(it))).collect()
    }

    /// A value that no put has had.
    pub fn next_value(&self) -> i64 {
        let mut log = self.log();
        log.last_value += 1;
        log.last_value
    }

    /// The time of the history. It rises with each call, so events keep their order even while a simulated clock stands still.
    pub fn now(&self) -> u64 {
        let (now, mut log) = ((self.0.clock)(), self.log());
        log.last_time = now.max(log.last_time + 1);
        log.last_time
    }

    /// Every key that was read or written.
    pub fn keys(&self) -> BTreeSet<ObjectKey> {
        self.log().keys.keys().cloned().collect()
    }

    /// The history. An operation that is in flight or was cancelled has an unknown outcome.
    pub fn operations(&self) -> Vec<StrictOperation> {
        self.log().operations.clone()
    }

    fn is_crowded(&self, key: &ObjectKey) -> bool {
        self.log().keys.get(key).is_some_and(|open| Arc::strong_count(&open.in_flight) > MAX_OPEN_WRITES)
    }

    /// Returns the position of the operation, and what a write must hold while it is in flight.
    fn begin(&self, session: Session, key: &ObjectKey, call: Call) -> (usize, Option<Arc<()>>) {
        let (invoked, mut log) = (self.now(), self.log());
        let (position, answer) = (log.operations.len(), Answer::Unknown);
        log.operations.push(StrictOperation { session, key: key.clone(), invoked, ended: invoked, call, answer });
        let open = log.keys.entry(key.clone()).or_default();
        open.unanswered += usize::from(call != Call::Get);
        (position, (call != Call::Get).then(|| Arc::clone(&open.in_flight)))
    }

    fn end(&self, position: usize, answer: Answer) -> StrictOperation {
        let ended = self.now();
        let Log { keys, operations, .. } = &mut *self.log();
        let operation = &mut operations[position];
        (operation.ended, operation.answer) = (ended, answer);
        if operation.call != Call::Get && answer != Answer::Unknown {
            keys.entry(operation.key.clone()).and_modify(|open| open.unanswered -= 1);
        }
        operation.clone()
    }

    fn key(&self, bucket_type: BucketType, name: String) -> ObjectKey {
        ObjectKey::new(self.0.bucket.clone().with_type(bucket_type), name).expect("the key is short")
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        self.0.log.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
