//! The workload `bank`: transactions move money between accounts, and every snapshot of all accounts must have the same total.
//!
//! The experiment has too many concurrent clients for [`starling_checker::transactions`], so only the balances are checked.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use rand::seq::SliceRandom as _;
use serde::{Deserialize, Serialize};
use starling_admin::units::{count, plural};
use starling_checker::Answer;
use starling_client::{Action, Client, Error, Fetched};
use starling_core::name::{BucketName, ObjectKey};
use starling_recorder::retry_until;

use crate::ChaosError;
use crate::healing::HEALING_LIMIT;
use crate::judgement::{AssertionResult, Judgement, ViolationKind};
use crate::load::{REQUEST_TIMEOUT, count_request, outcome_of};
use crate::metrics::{Metrics, RequestKind, RequestOutcome};

const ACCOUNTS: usize = 20;
const OPENING_BALANCE: i64 = 1_000;
const TOTAL: i64 = ACCOUNTS as i64 * OPENING_BALANCE;
/// Large amounts make some transfers exceed their bound.
const MAX_AMOUNT: i64 = 500;
/// The share of rounds that read all accounts. It is low, because a contended snapshot blocks all transfers.
const AUDIT_SHARE: f64 = 0.2;
const NAMED_SHARE: f64 = 0.25;
const PROMISE: &str = "every read of all accounts has the same total, and no negative balance";

/// The successful reads of all accounts. The last read comes after the faults have healed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audits {
    pub accounts: usize,
    /// The sum of the opening balances.
    pub total: i64,
    pub reads: u64,
    pub wrong_reads: u64,
}

impl Audits {
    pub fn summary(&self) -> String {
        let (reads, total) = (plural(self.reads, "read"), count(self.total));
        let result = match self.wrong_reads {
            0 => format!("every read had the same total, {total}"),
            wrong => format!("{} had a total other than {total}, or an invalid balance", count(wrong)),
        };
        format!("{reads} of all {} accounts: {result}.", self.accounts)
    }
}

pub struct Bank {
    bucket: BucketName,
    tally: Mutex<Tally>,
}

#[derive(Default)]
struct Tally {
    transfers: u64,
    committed: u64,
    unknown: u64,
    reads: u64,
    wrong_reads: u64,
    first_violation: Option<String>,
}

impl Bank {
    /// Creates the accounts in one transaction.
    pub async fn open(client: &Client, bucket: BucketName) -> Result<Bank, ChaosError> {
        let handle = client.bucket_named(bucket.clone());
        let puts: Vec<Action> =
            accounts().into_iter().map(|key| Action::put(&handle, key, OPENING_BALANCE.to_string())).collect();
        let name = unique_name();
        let open = || client.transaction().actions(puts.clone()).name(name.clone()).send();
        retry_until(Instant::now() + HEALING_LIMIT, open).await.map_err(Error::into_details)?;
        Ok(Bank { bucket, tally: Mutex::default() })
    }

    pub fn keys(&self) -> Vec<ObjectKey> {
        accounts().into_iter().filter_map(|key| ObjectKey::new(self.bucket.clone(), key).ok()).collect()
    }

    /// Reads two accounts or all accounts, and then makes a transfer.
    pub async fn round(&self, client: &Client, metrics: &Metrics) {
        let mut keys = accounts();
        keys.shuffle(&mut rand::rng());
        keys.truncate(if rand::random_bool(AUDIT_SHARE) { ACCOUNTS } else { 2 });
        let started = Instant::now();
        let read = self.read(client, &keys).await;
        count_request(metrics, RequestKind::Read, started, read.as_ref().err().map(Error::details));

        let actions = self.transfer(client, &keys, &read.unwrap_or_default());
        let transfer = client.transaction().actions(actions).timeout(REQUEST_TIMEOUT);
        let transfer = if rand::random_bool(NAMED_SHARE) { transfer.name(unique_name()) } else { transfer };
        let started = Instant::now();
        let result = transfer.await;
        // A failed condition or bound is an answer.
        let error = result.as_ref().err().filter(|error| error.failed_action().is_none()).map(Error::details);
        count_request(metrics, RequestKind::Write, started, error);
        let mut tally = self.tally();
        tally.transfers += 1;
        tally.committed += u64::from(result.is_ok());
        tally.unknown += u64::from(matches!(error.map(outcome_of), Some(RequestOutcome::Unknown)));
    }

    /// Reads all accounts once more, and adds the results of all reads to the judgement.
    pub async fn judge(&self, client: &Client, judgement: &mut Judgement) {
        let keys = accounts();
        if let Err(error) = retry_until(Instant::now() + HEALING_LIMIT, || self.read(client, &keys)).await {
            judgement.add_not_recovered(&format!("could not read all accounts within {HEALING_LIMIT:?}: {error}"));
        }
        self.tally().add_to(judgement);
    }

    async fn read(&self, client: &Client, keys: &[String]) -> Result<Vec<Fetched>, Error> {
        let bucket = client.bucket_named(self.bucket.clone());
        let snapshot = client.snapshot(keys.iter().map(|key| (&bucket, key.clone())));
        let found = snapshot.timeout(REQUEST_TIMEOUT).await?;
        if keys.len() == ACCOUNTS {
            self.tally().audit(&found.iter().map(balance).collect::<Vec<_>>());
        }
        Ok(found)
    }

    /// Moves money from the first key to the second key. `found` is empty after a failed read.
    fn transfer(&self, client: &Client, keys: &[String], found: &[Fetched]) -> [Action; 2] {
        let (bucket, from, to) = (client.bucket_named(self.bucket.clone()), keys[0].clone(), keys[1].clone());
        let amount: i64 = rand::random_range(1..=MAX_AMOUNT);
        let put = |at: usize, by: i64| {
            let read = found.get(at)?;
            let sum = balance(read)?.checked_add(by).filter(|sum| *sum >= 0)?;
            Some(Action::put(&bucket, keys[at].clone(), sum.to_string()).if_unchanged(read.context()))
        };
        match (put(0, -amount), put(1, amount)) {
            (Some(debit), Some(credit)) if rand::random_bool(0.5) => [debit, credit],
            _ => [Action::add(&bucket, from, -amount).min(0), Action::add(&bucket, to, amount)],
        }
    }

    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Tally {
    fn audit(&mut self, balances: &[Option<i64>]) {
        self.reads += 1;
        let total = balances.iter().try_fold(0_i64, |sum, balance| sum.checked_add(balance.filter(|it| *it >= 0)?));
        let what = match total {
            Some(TOTAL) => return,
            Some(total) => format!("a total of {} instead of {}", count(total), count(TOTAL)),
            None => "a balance that was negative, missing or not a number".to_owned(),
        };
        self.wrong_reads += 1;
        self.first_violation.get_or_insert(format!("read {} of all accounts had {what}", self.reads));
    }

    fn add_to(&self, judgement: &mut Judgement) {
        judgement.operations += self.transfers + self.reads;
        judgement.keys += ACCOUNTS as u64;
        judgement.acknowledged += self.committed;
        judgement.unknown += self.unknown;
        judgement.bank =
            Some(Audits { accounts: ACCOUNTS, total: TOTAL, reads: self.reads, wrong_reads: self.wrong_reads });
        judgement.assertions.push(AssertionResult {
            assertion: ViolationKind::WrongBalances,
            promise: PROMISE.to_owned(),
            tested: self.reads,
            violated: self.wrong_reads,
            excused: 0,
        });
        if let Some(what) = &self.first_violation {
            judgement.add_violation(ViolationKind::WrongBalances, what.clone());
        }
    }
}

fn accounts() -> Vec<String> {
    (0..ACCOUNTS).map(|number| format!("account-{number}")).collect()
}

/// Names are cluster-wide, so they must differ from the names of earlier experiments too.
fn unique_name() -> String {
    format!("chaos-{:032x}", rand::random::<u128>())
}

fn balance(read: &Fetched) -> Option<i64> {
    if let Answer::Value(value) = Answer::of_values(read.values()) { value } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_read_with_a_wrong_total_or_an_invalid_balance_breaks_the_promise() {
        for (balances, wrong) in [
            ([Some(TOTAL), Some(0)], 0),
            ([Some(TOTAL), Some(1)], 1),
            ([Some(TOTAL + 1), Some(-1)], 1),
            ([Some(TOTAL), None], 1),
        ] {
            let (mut tally, mut judgement) =
                (Tally::default(), Judgement { passed: true, ..Judgement::without_data() });
            tally.audit(&balances);
            tally.audit(&[Some(TOTAL - 1), Some(1)]);
            tally.add_to(&mut judgement);
            assert_eq!((judgement.passed, judgement.violation_count()), (wrong == 0, wrong));
            assert_eq!(judgement.bank.unwrap().summary().contains("every read had the same total"), wrong == 0);
        }
    }
}
