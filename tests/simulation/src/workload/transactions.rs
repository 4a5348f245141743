//! The clients' work in a run with transactions. The recorder keeps the history, and `pages.rs` adds ranges and scans to it.

mod calls;
mod pages;

use std::time::Duration;

use futures::future::join;
use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use starling_checker::transactions::{Action, Effect, Outcome};
use starling_client::Client;
use starling_client::transaction::Action as ClientAction;
use starling_core::name::ObjectKey;
use starling_recorder::{TransactionCall, TransactionStep};

use super::{MAJORITY, STRICT, StrictClient, bucket_name, has_indexes, is_ordered, key_in_group};
use crate::availability::{Access, Failure, Request};
use crate::kernel::rng::{SimRng, rng_for};
use crate::kernel::time::{self, SimTime};
use crate::names;
pub use pages::PageReader;

/// A request may have to wait for the transactions of all other clients.
pub const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(5);
/// A name is repeated within one timeout, and nodes accept the repetition for ten more seconds.
pub const NAME_TTL: Duration = Duration::from_secs(15);
/// Operations begin at multiples of this time, so that they collide with each other and with faults.
pub const TRANSACTION_BEAT: Duration = Duration::from_millis(400);
/// A name is reused only this soon after its first use, so that even a delayed request finds the name.
const REUSE_WITHIN: Duration = Duration::from_secs(1);
const KEYS: usize = 6;
/// The other keys rest during [`REST`], so that only the sweeper and tombstone GC change them.
const BUSY_KEYS: usize = 4;
/// In seconds since the start of the load.
const REST: std::ops::Range<u64> = 3..18;

pub(super) fn keys() -> Vec<ObjectKey> {
    (0..KEYS).map(|number| key_in_group(bucket_name(STRICT), number % 2, format!("t{number}"))).collect()
}

impl StrictClient {
    pub(super) async fn run_transactions(&self, client: &Client) {
        // A transaction takes several rounds, so a client has only half of the usual operations.
        let beats_each = 2.0 * self.scenario.load.div_duration_f64(TRANSACTION_BEAT) / self.scenario.operations as f64;
        let mut must_read = false;
        for number in 0..self.scenario.active_operations.div_ceil(2) {
            let rng = &mut rng_for(self.scenario.seed, &format!("client {} transaction {number}", self.number));
            let beat =
                time::now().since_start().div_duration_f64(TRANSACTION_BEAT) + beats_each * rng.random_range(0.0..2.0);
            if !self.wait_until(SimTime::from_start(TRANSACTION_BEAT * beat as u32)).await {
                return;
            }
            // The checker's search is exponential in the unknown writes between two reads.
            let outcome = if must_read {
                self.call(client, &TransactionCall::Snapshot(self.active_keys())).await
            } else {
                self.use_random_keys(client, number, rng).await
            };
            must_read = !outcome.is_definite();
        }
    }

    async fn use_random_keys(&self, client: &Client, number: usize, rng: &mut SimRng) -> Outcome {
        let mut keys = self.active_keys();
        keys.shuffle(rng);
        keys.truncate(*[1, 2, 2, 2, 3, 4].choose(rng).expect("not empty"));
        let actions = match rng.random_range(0..100) {
            0..10 => return self.call(client, &TransactionCall::Snapshot(keys)).await,
            10..30 => return self.call(client, &TransactionCall::Single(calls::single(&keys[0], rng))).await,
            30..55 => match self.call(client, &TransactionCall::Snapshot(keys.clone())).await {
                Outcome::Values(values) => calls::if_unchanged(&keys, values, rng),
                failed => return failed,
            },
            _ => calls::without_read(&keys, rng),
        };
        let outcome = self.transact(client, actions, number, rng).await;
        if time::now() < self.scenario.load_end() {
            self.read_during_cleanup(client, &keys[0], rng).await;
        }
        outcome
    }

    /// Half of the named transactions are repeated, usually while the first call still runs. Some other names are reused.
    async fn transact(&self, client: &Client, actions: Vec<Action>, number: usize, rng: &mut SimRng) -> Outcome {
        let name = rng.random_bool(0.25).then(|| format!("c{}.{number}", self.number + 1));
        let is_repeated = name.is_some() && rng.random_bool(0.5);
        let call = TransactionCall::Transact { actions, name: name.clone() };
        if !is_repeated {
            let limit = time::now() + REUSE_WITHIN;
            let outcome = self.call(client, &call).await;
            // A wrong clock can make a name expire early.
            let is_held =
                outcome.is_definite() && time::now() < limit && self.scenario.clock_errors().max_skew.is_zero();
            if let Some(name) = name.filter(|_| is_held && rng.random_bool(0.5)) {
                Box::pin(self.reuse_name(client, name, calls::first_key(&call), &outcome)).await;
            }
            return outcome;
        }
        let pause = Duration::from_millis(*[0, 5, 20, 500].choose(rng).expect("not empty"));
        let repetition = async {
            tokio::time::sleep(pause).await;
            self.call(client, &call).await
        };
        join(self.call(client, &call), repetition).await.1
    }

    /// The answer must be `name_in_use`, with the first outcome. The put is not in the history, so no read may show it.
    async fn reuse_name(&self, client: &Client, name: String, key: &ObjectKey, first: &Outcome) {
        let (recorder, invoked) = (&self.log.transactions, time::now());
        let put = ClientAction::put(&client.bucket_named(key.bucket().clone()), key.key().clone(), "-1");
        let error = client.transaction().name(name).action(put).timeout(TRANSACTION_TIMEOUT).await.err();
        let verdict = error.as_ref().and_then(starling_client::Error::name_has_committed);
        let is_wrong = error.is_none() || verdict == Some(*first != Outcome::Committed);
        if is_wrong {
            // The checker rejects a value that is no number, unless the home may have lost its verdict.
            recorder.observe(self.session(), recorder.now(), key, ["wrong answer"]);
        }
        let remark = if is_wrong { ", which is wrong" } else { "" };
        let description = format!("reuse a name for {} → first has committed: {verdict:?}{remark}", names::key(key));
        self.note_request(
            key,
            invoked,
            description,
            error.filter(|_| verdict.is_none()).map(|error| error.to_string()),
        );
    }

    /// A client gets its answer before the intents are resolved.
    async fn read_during_cleanup(&self, client: &Client, key: &ObjectKey, rng: &mut SimRng) {
        let (recorder, keys) = (&self.log.transactions, self.scenario.strict_keys());
        let (reader, invoked) = (PageReader { client, recorder, session: self.session(), keys }, time::now());
        let (verb, result) = match rng.random_range(0..10) {
            0..2 if is_ordered() && keys.contains(key) => ("range from", reader.range_from(key).await),
            2 if is_ordered() => ("random range after a write of", reader.random_range(rng).await),
            3..5 if has_indexes() => return reader.query().await,
            5 if keys.contains(key) => ("scan around", reader.scan_around(key).await),
            _ => {
                self.call(client, &TransactionCall::Single(Action::new(key, Effect::Read))).await;
                return;
            }
        };
        self.note_request(key, invoked, format!("{verb} {}", names::key(key)), result.err());
    }

    async fn call(&self, client: &Client, call: &TransactionCall) -> Outcome {
        let invoked = time::now();
        let TransactionStep { outcome, error } =
            self.log.transactions.perform(self.session(), client, call, TRANSACTION_TIMEOUT).await;
        let description = format!("{} → {outcome:?}", calls::describe(call));
        self.note_request(calls::first_key(call), invoked, description, error.map(|error| error.to_string()));
        outcome
    }

    fn active_keys(&self) -> Vec<ObjectKey> {
        let elapsed = time::now().since_start().saturating_sub(self.scenario.setup);
        let mut keys = self.scenario.transaction_keys();
        if REST.contains(&elapsed.as_secs()) {
            keys.drain(BUSY_KEYS..KEYS);
        }
        keys
    }

    /// Prints a request, and keeps it for the check of availability.
    fn note_request(&self, key: &ObjectKey, invoked: SimTime, mut description: String, error: Option<String>) {
        description.extend(error.as_ref().map(|error| format!(" ({error})")));
        self.transcript.note(&format!("c{}", self.number + 1), &description);
        // A request for the second bucket may depend on the first bucket, which may have fewer replicas.
        let keys = self.scenario.strict_keys();
        let key = if keys.contains(key) { key } else { &keys[0] };
        self.log.others().requests.push(Request {
            session: self.number,
            key: key.clone(),
            during: invoked.0..=time::now().0,
            timeout: TRANSACTION_TIMEOUT,
            direct: None,
            is_repeated: false,
            levels: MAJORITY,
            access: Access::WithIntents,
            failure: error.map(|_| Failure::Other),
            description,
        });
    }
}
