//! The bank of a run with backups: transfers between two buckets, and a backup worker for each bucket. The workers share
//! their cuts, as those of `starling backup create --follow` do. Their copies stay in memory.

mod worker;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{join, join_all};
use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use starling_client::{Action, Client, ClientOptions, Error};
use starling_core::cut::CutId;
use starling_core::name::{BucketName, BucketType, ObjectKey};

use self::worker::Worker;
use super::TRANSACTION_TIMEOUT;
use crate::kernel::network::NetworkHandle;
use crate::kernel::rng::{SimRng, rng_for};
use crate::kernel::time;
use crate::scenario::Scenario;
use crate::transcript::Transcript;

const BUCKETS: [&str; 2] = ["bank-a", "bank-b"];
const ACCOUNTS: [&str; 3] = ["x", "y", "z"];
/// Some transfers also increment this key of the first bucket. It is no account.
const COUNTER: &str = "count";
const TELLERS: usize = 3;
/// How long transfers run between the points of the two workers in [`Bank::straddle_accident`].
const STRADDLE: Duration = Duration::from_secs(3);

/// The numbers in the keys of a bucket.
type Balances = BTreeMap<Bytes, i64>;

/// What the tellers and the workers have been told. Clones share it.
#[derive(Clone, Default)]
pub struct BankLog(Arc<Mutex<BankState>>);

#[derive(Default)]
struct BankState {
    /// The acknowledged increments of the counter.
    counted: i64,
    cuts: BTreeMap<CutId, CutRecord>,
}

#[derive(Default)]
struct CutRecord {
    /// [`BankState::counted`] before the cut was opened.
    counted: i64,
    /// The workers that have asked for a confirmation.
    finished: BTreeSet<usize>,
    /// The whole points, by worker.
    points: BTreeMap<usize, Balances>,
}

#[derive(Clone)]
pub struct Bank {
    pub scenario: Arc<Scenario>,
    pub network: NetworkHandle,
    pub log: BankLog,
    pub transcript: Transcript,
}

/// The accounts, and then the counter.
pub fn bank_keys() -> Vec<ObjectKey> {
    let accounts = (0..BUCKETS.len()).flat_map(|number| ACCOUNTS.map(|account| (number, account)));
    let key = |(number, name): (usize, &'static str)| ObjectKey::new(bucket(number), name).expect("a valid key");
    accounts.chain([(0, COUNTER)]).map(key).collect()
}

impl BankLog {
    /// For each cut at which both workers have a whole point: what is wrong with these points, if anything.
    pub fn judge(&self) -> Vec<Option<String>> {
        let judge = |(cut, record): (&CutId, &CutRecord)| {
            let all = || record.points.values().flatten();
            let total: i64 = all().filter(|(key, _)| *key != COUNTER).map(|(_, balance)| balance).sum();
            let counted: i64 = all().filter(|(key, _)| *key == COUNTER).map(|(_, count)| count).sum();
            let expected = record.counted;
            (total != 0 || counted < expected).then(|| {
                format!(
                    "the point of cut {} has the total {total}, and {counted} of {expected} counts: {:?}",
                    cut.0, record.points
                )
            })
        };
        self.lock().cuts.iter().filter(|(_, record)| record.points.len() == BUCKETS.len()).map(judge).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BankState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Bank {
    /// Runs until the end of the load.
    pub async fn run(self) {
        let options = ClientOptions { timeout: Duration::from_secs(3), ..ClientOptions::default() };
        while self.is_open() {
            let network = Arc::new(self.network.clone());
            if let Ok(client) = Client::connect_over(network, self.scenario.seed_addresses(), options).await {
                let tellers = join_all((0..TELLERS).map(|number| self.run_teller(&client, number)));
                let workers = join_all((0..BUCKETS.len()).map(|number| Worker::new(&self, &client, number).run()));
                join(tellers, workers).await;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// One worker ends its point before some transfers, and the other worker after them. `is_between` is set meanwhile. Each
    /// transfer has new accounts, which have no marks yet.
    pub async fn straddle_accident(self, is_between: Arc<AtomicBool>) -> Result<(), Error> {
        let network = Arc::new(self.network.clone());
        let client = Client::connect_over(network, self.scenario.seed_addresses(), ClientOptions::default()).await?;
        let [mut first, mut second] = [0, 1].map(|number| Worker::new(&self, &client, number));
        first.prepare().await?;
        second.prepare().await?;
        let (Some(early), Some(late)) = (first.open_cut().await?, second.open_cut().await?) else { return Ok(()) };
        first.end_point(early.0, early.1).await?;
        is_between.store(true, Ordering::Relaxed);
        let until = time::now() + STRADDLE;
        let teller = async |number: usize| {
            for round in (0..).take_while(|_| time::now() < until) {
                let add = |side, by| Action::add(&client.bucket_named(bucket(side)), format!("{number}-{round}"), by);
                drop(client.transaction().actions([add(0, -1), add(1, 1)]).timeout(STRADDLE).await);
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        };
        join_all((0..TELLERS).map(teller)).await;
        is_between.store(false, Ordering::Relaxed);
        second.end_point(late.0, late.1).await
    }

    fn is_open(&self) -> bool {
        time::now() < self.scenario.load_end()
    }

    async fn run_teller(&self, client: &Client, number: usize) {
        let rng = &mut rng_for(self.scenario.seed, &format!("teller {number}"));
        while self.is_open() {
            let counts = rng.random_bool(0.2);
            let counter = counts.then(|| Action::add(&client.bucket_named(bucket(0)), COUNTER, 1));
            let actions = transfer(client, rng).await.into_iter().chain(counter);
            let mut transaction = client.transaction().actions(actions).timeout(TRANSACTION_TIMEOUT);
            if rng.random_bool(0.2) {
                transaction = transaction.name(format!("bank {}", rng.random::<u64>()));
            }
            let has_committed = transaction.await.is_ok();
            self.log.lock().counted += i64::from(counts && has_committed);
            tokio::time::sleep(Duration::from_millis(rng.random_range(0..300))).await;
        }
    }
}

/// Moves an amount between two accounts, or closes the first account and moves all its money.
async fn transfer(client: &Client, rng: &mut SimRng) -> [Action; 2] {
    let mut accounts = bank_keys();
    accounts.pop();
    accounts.shuffle(rng);
    let [from, to] =
        [0, 1].map(|index| (client.bucket_named(accounts[index].bucket().clone()), accounts[index].key().clone()));
    if rng.random_bool(0.15)
        && let Ok(read) = from.0.get(from.1.clone()).await
        && let Some(balance) = read.values().next().map(number_in)
    {
        return [Action::delete(&from.0, from.1).if_unchanged(read.context()), Action::add(&to.0, to.1, balance)];
    }
    let amount = rng.random_range(1..1000);
    [Action::add(&from.0, from.1, -amount), Action::add(&to.0, to.1, amount)]
}

fn bucket(number: usize) -> BucketName {
    BUCKETS[number].parse::<BucketName>().expect("a valid name").with_type(BucketType::Strict)
}

fn number_in(value: &Bytes) -> i64 {
    String::from_utf8_lossy(value).parse().expect("the bank writes only numbers")
}
