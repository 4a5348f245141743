//! Consumers of the change feed. Each keeps a copy of one bucket, which has to equal the cluster at the end of the run.
//!
//! A consumer turns the feed on while the clients write. It then loses answers, changes nodes and pauses at random.

mod backups;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use starling_client::scan::Entry;
use starling_client::watch::{Cursor, Event, Page, Watch};
use starling_client::{Bucket, Client, ClientOptions, ControlClient, ErrorKind};
use starling_core::clock::Clock;
use starling_core::name::ObjectKey;
use starling_core::settings::AnySetting;
use starling_core::wall::WallTime;
use starling_proto::control::SettingsChange;
use starling_proto::feed::{FEED_OFF, MAX_FEED_KEYS};

use crate::kernel::network::{HostId, NetworkHandle};
use crate::kernel::rng::{SimRng, rng_for};
use crate::kernel::time::{self, SimTime};
use crate::scenario::{Scenario, has_turnover};
use crate::transcript::Transcript;
use crate::witness::Witness;

const TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(200);

/// A consumer's copy of its bucket. Clones share the copy.
#[derive(Clone, Default)]
pub struct ConsumerCopy(Arc<Mutex<CopyState>>);

#[derive(Default)]
pub struct CopyState {
    keys: BTreeMap<Bytes, Entry>,
    /// The keys whose latest event is from a scan. During a ring change, a scan may show a write that the new primaries
    /// still lack.
    scanned: BTreeSet<Bytes>,
    is_scanning: bool,
    /// Whether a page of the last scan has said that it may be incomplete.
    scan_may_be_incomplete: bool,
    /// Set by the simulation once the cluster has converged.
    pub must_finish: bool,
    /// Whether a page that was requested after `must_finish` has caught up.
    pub has_finished: bool,
    pub expiries: Vec<Expiry>,
    /// The keys of events that went back in time.
    pub regressions: Vec<(Bytes, SimTime)>,
    /// Whether a rollback has undone a write in this copy, and no reset has followed yet.
    pub awaits_reset: bool,
    pub last_reset: Option<SimTime>,
}

/// A cursor has expired.
pub struct Expiry {
    pub at: SimTime,
    /// When the consumer asked for the last page that began its scan or caught up.
    pub current_at: SimTime,
    pub error: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Habit {
    /// Asks for the next page at once.
    Eager,
    /// Pauses for seconds, so that tombstones are removed and rings change between two pages.
    Lazy,
    /// Stays away from the end of its scan until the end of the run.
    Absent,
}

pub struct Consumer {
    bucket: &'static str,
    scenario: Arc<Scenario>,
    network: NetworkHandle,
    witness: Arc<Mutex<Witness>>,
    transcript: Transcript,
    rng: SimRng,
    pub copy: ConsumerCopy,
}

impl Consumer {
    pub fn new(
        bucket: &'static str,
        scenario: Arc<Scenario>,
        network: NetworkHandle,
        witness: Arc<Mutex<Witness>>,
        transcript: Transcript,
    ) -> Consumer {
        let rng = rng_for(scenario.seed, &format!("consumer of {bucket}"));
        Consumer { bucket, scenario, network, witness, transcript, rng, copy: ConsumerCopy::default() }
    }

    /// Runs until the simulation ends.
    pub async fn run(mut self) {
        let habit = *[Habit::Eager, Habit::Lazy, Habit::Absent].choose(&mut self.rng).expect("not empty");
        // Only a consumer that misses the whole turnover depends on the logs of the nodes that have left.
        let habit = if has_turnover(self.scenario.seed) && self.rng.random_bool(0.7) { Habit::Absent } else { habit };
        let habit = if self.scenario.is_large() { Habit::Eager } else { habit };
        if self.rng.random_bool(0.4) && !self.scenario.is_large() {
            tokio::time::sleep(self.scenario.load.mul_f64(self.rng.random_range(0.0..1.0))).await;
        }
        let bucket = self.connect().await.bucket_named(super::bucket_name(self.bucket));
        let (mut watch, mut cursor) = (self.watch(&bucket), None::<Cursor>);
        let mut current_at = time::now();
        while !self.copy.lock().has_finished {
            if self.rng.random_bool(0.1) {
                watch = self.watch(&bucket);
            }
            let (is_final, asked) = (self.copy.lock().must_finish, time::now());
            let mut next =
                cursor.clone().map_or_else(|| watch.clone().with_scan(), |cursor| watch.clone().after(cursor));
            match next.page().await {
                Ok(_) if self.rng.random_bool(0.1) => self.note("loses a page"),
                Ok(page) => {
                    self.copy.lock().has_finished = is_final && page.is_caught_up;
                    if cursor.is_none() || page.is_caught_up {
                        current_at = asked;
                    }
                    let Page { is_caught_up, may_be_incomplete, .. } = page;
                    cursor = Some(self.apply(page));
                    if is_caught_up && super::has_transactions() {
                        self.check_as_backup(asked, may_be_incomplete);
                    }
                    self.pause(habit).await;
                }
                Err(error) => {
                    self.note(&error.to_string());
                    if error.kind() == ErrorKind::CursorExpired {
                        self.copy.lock().expiries.push(Expiry {
                            at: time::now(),
                            current_at,
                            error: error.to_string(),
                        });
                        cursor = None;
                    } else if error.code() == Some(FEED_OFF) {
                        self.turn_feed_on(&bucket).await;
                    } else {
                        tokio::time::sleep(PAUSE).await;
                    }
                }
            }
        }
    }

    async fn connect(&self) -> Client {
        let options = ClientOptions { timeout: TIMEOUT, ..ClientOptions::default() };
        loop {
            match Client::connect_over(Arc::new(self.network.clone()), self.scenario.seed_addresses(), options).await {
                Ok(client) => return client,
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }
    }

    /// Each watch prefers another node.
    fn watch(&mut self, bucket: &Bucket) -> Watch {
        let limit = *[1, 2, 100, 100].choose(&mut self.rng).expect("not empty");
        bucket.watch().limit(if self.scenario.is_large() { MAX_FEED_KEYS } else { limit }).wait(Duration::from_secs(2))
    }

    async fn turn_feed_on(&mut self, bucket: &Bucket) {
        let address = HostId(self.rng.random_range(0..self.scenario.members)).address().to_string();
        let changes = [(AnySetting::FEED.to_owned(), Some("on".to_owned()))].into();
        let change = SettingsChange { bucket: bucket.name().clone(), changes };
        let set = async {
            ControlClient::connect_over(&self.network, &address)
                .await?
                .change_settings_without_majority(change, TIMEOUT)
                .await
        };
        if set.await.is_err() {
            tokio::time::sleep(PAUSE).await;
        }
    }

    fn apply(&self, Page { events, cursor, may_be_incomplete, .. }: Page) -> Cursor {
        if events.contains(&Event::Reset) {
            self.copy.lock().scan_may_be_incomplete = may_be_incomplete;
        } else if self.copy.lock().is_scanning {
            self.copy.lock().scan_may_be_incomplete |= may_be_incomplete;
        }
        for event in events {
            self.note(&describe(self.bucket, &event));
            self.copy.lock().apply(event);
        }
        cursor
    }

    async fn pause(&mut self, habit: Habit) {
        let mut pauses = match habit {
            _ if self.copy.lock().is_scanning => 0,
            Habit::Eager => 0,
            Habit::Lazy => self.rng.random_range(0..30),
            Habit::Absent => u32::MAX,
        };
        while pauses > 0 && !self.copy.lock().must_finish {
            tokio::time::sleep(PAUSE).await;
            pauses -= 1;
        }
    }

    fn note(&self, text: &str) {
        self.transcript.note("c1", format!("feed of {}: {text}", self.bucket));
    }
}

impl ConsumerCopy {
    pub fn lock(&self) -> MutexGuard<'_, CopyState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CopyState {
    /// The values that have not expired. Expiry causes no event.
    pub fn values(&self, key: &ObjectKey, now: WallTime) -> BTreeSet<Bytes> {
        let siblings = self.keys.get(key.key()).into_iter().flat_map(Entry::siblings);
        siblings
            .filter(|sibling| sibling.expires.is_none_or(|at| now < at))
            .map(|sibling| sibling.value.clone())
            .collect()
    }

    pub fn clock(&self, key: &ObjectKey) -> Option<&Clock> {
        self.keys.get(key.key())?.clock()
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::Reset => {
                (self.keys, self.scanned) = (BTreeMap::new(), BTreeSet::new());
                (self.is_scanning, self.awaits_reset, self.last_reset) = (true, false, Some(time::now()));
            }
            Event::Scanned => self.is_scanning = false,
            Event::Change(entry) => {
                let key = entry.key().clone();
                let was_scanned =
                    if self.is_scanning { !self.scanned.insert(key.clone()) } else { self.scanned.remove(&key) };
                if !was_scanned && self.keys.get(&key).is_some_and(|before| is_older(&entry, before)) {
                    self.regressions.push((key.clone(), time::now()));
                }
                self.keys.insert(key, entry);
            }
            other => panic!("the consumer does not know the event {other:?}"),
        }
    }
}

/// The clock of a key that tombstone GC has removed is empty, and is not older.
fn is_older(entry: &Entry, before: &Entry) -> bool {
    entry
        .clock()
        .zip(before.clock())
        .is_some_and(|(now, before)| !now.is_empty() && now != before && before.covers_all(now))
}

fn describe(bucket: &str, event: &Event) -> String {
    let Event::Change(entry) = event else { return format!("{event:?}").to_lowercase() };
    let values: Vec<_> = entry.values().map(|value| String::from_utf8_lossy(value)).collect();
    format!("{bucket}/{} = [{}]", entry.key().escape_ascii(), values.join(", "))
}
