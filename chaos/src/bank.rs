//! The workload `bank`: transactions move money between accounts, and every snapshot of all accounts must have the same total.
//! So must each whole point of a backup that runs meanwhile.
//!
//! The experiment has too many concurrent clients for [`starling_checker::transactions`], so only the balances are checked.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use rand::seq::SliceRandom as _;
use serde::{Deserialize, Serialize};
use starling_admin::units::{count, moment, plural};
use starling_backup::BackupError;
use starling_checker::Answer;
use starling_client::{Action, Client, Error, Fetched};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::wall::WallTime;
use starling_recorder::retry_until;

use crate::ChaosError;
use crate::bank_backup::BankBackup;
use crate::healing::HEALING_LIMIT;
use crate::judgement::{AssertionResult, Judgement, ViolationKind};
use crate::load::{REQUEST_TIMEOUT, count_request, outcome_of};
use crate::metrics::{Metrics, RequestKind, RequestOutcome};
use crate::test_cluster::TestCluster;

const ACCOUNTS: usize = 20;
const OPENING_BALANCE: i64 = 1_000;
const TOTAL: i64 = ACCOUNTS as i64 * OPENING_BALANCE;
/// Large amounts make some transfers exceed their bound.
const MAX_AMOUNT: i64 = 500;
/// The share of rounds that read all accounts. It is low, because a contended snapshot blocks all transfers.
const AUDIT_SHARE: f64 = 0.2;
const NAMED_SHARE: f64 = 0.25;
const PROMISE: &str = "every read and whole restore point has the same total, and no negative balance";

/// The successful reads of all accounts. The last read comes after the faults have healed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audits {
    pub accounts: usize,
    /// The sum of the opening balances.
    pub total: i64,
    pub reads: u64,
    pub wrong_reads: u64,
    /// The whole points of the backup that were restored.
    #[serde(default)]
    pub restores: u64,
    #[serde(default)]
    pub wrong_restores: u64,
}

impl Audits {
    pub fn summary(&self) -> String {
        let (reads, total) = (plural(self.reads, "read"), count(self.total));
        let result = match self.wrong_reads {
            0 => format!("every read had the same total, {total}"),
            wrong => format!("{} had a total other than {total}, or an invalid balance", count(wrong)),
        };
        let restores = match (self.restores, self.wrong_restores) {
            (0, _) => "No whole point of the backup was restored.".to_owned(),
            (restores, 0) => format!("{} of the backup had that total too.", plural(restores, "whole restore point")),
            (restores, wrong) => {
                format!("{} of {} had a wrong total.", count(wrong), plural(restores, "whole restore point"))
            }
        };
        format!("{reads} of all {} accounts: {result}. {restores}", self.accounts)
    }
}

pub struct Bank {
    bucket: BucketName,
    pub backup: BankBackup,
    tally: Mutex<Tally>,
}

#[derive(Default)]
struct Tally {
    transfers: u64,
    committed: u64,
    unknown: u64,
    reads: u64,
    wrong_reads: u64,
    restores: u64,
    wrong_restores: u64,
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
        let backup = BankBackup::new(&bucket).map_err(ChaosError::BackupDirectory)?;
        Ok(Bank { bucket, backup, tally: Mutex::default() })
    }

    /// The bucket into which the backup is restored.
    pub fn restored_bucket(&self) -> BucketName {
        let name: BucketName = format!("{}-restored", self.bucket.as_str()).parse().expect("the name is short");
        name.with_type(self.bucket.bucket_type())
    }

    /// The accounts, and their restored copies.
    pub fn all_keys(&self) -> Vec<ObjectKey> {
        let restored = accounts().into_iter().filter_map(|key| ObjectKey::new(self.restored_bucket(), key).ok());
        self.keys().into_iter().chain(restored).collect()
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

    /// Reads all accounts once more, restores the backup, and adds all results to the judgement.
    pub async fn judge(&self, cluster: &TestCluster, client: &Client, judgement: &mut Judgement) {
        let keys = accounts();
        if let Err(error) = retry_until(Instant::now() + HEALING_LIMIT, || self.read(client, &keys)).await {
            judgement.add_not_recovered(&format!("could not read all accounts within {HEALING_LIMIT:?}: {error}"));
        } else if let Err(error) = Box::pin(self.audit_restores(cluster, client)).await {
            judgement.add_not_recovered(&format!("could not restore the backup: {error}"));
        }
        self.tally().add_to(judgement);
    }

    async fn audit_restores(&self, cluster: &TestCluster, client: &Client) -> Result<(), BackupError> {
        let bucket = client.bucket_named(self.restored_bucket());
        for closed in self.backup.points_to_restore() {
            self.backup.restore(cluster, client, closed, bucket.name()).await?;
            let read = || client.snapshot(accounts().into_iter().map(|key| (&bucket, key))).send();
            let found = retry_until(Instant::now() + HEALING_LIMIT, read).await?;
            self.tally().audit_restore(&found.iter().map(balance).collect::<Vec<_>>(), closed);
        }
        Ok(())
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
        if let Some(what) = mistake_in(balances) {
            self.wrong_reads += 1;
            self.first_violation.get_or_insert(format!("read {} of all accounts had {what}", self.reads));
        }
    }

    fn audit_restore(&mut self, balances: &[Option<i64>], closed: WallTime) {
        self.restores += 1;
        if let Some(what) = mistake_in(balances) {
            self.wrong_restores += 1;
            self.first_violation.get_or_insert(format!("the whole restore point of {} had {what}", moment(closed)));
        }
    }

    fn add_to(&self, judgement: &mut Judgement) {
        judgement.operations += self.transfers + self.reads;
        judgement.keys += ACCOUNTS as u64;
        judgement.acknowledged += self.committed;
        judgement.unknown += self.unknown;
        let Tally { reads, wrong_reads, restores, wrong_restores, .. } = *self;
        judgement.bank =
            Some(Audits { accounts: ACCOUNTS, total: TOTAL, reads, wrong_reads, restores, wrong_restores });
        judgement.assertions.push(AssertionResult {
            assertion: ViolationKind::WrongBalances,
            promise: PROMISE.to_owned(),
            tested: reads + restores,
            violated: wrong_reads + wrong_restores,
            excused: 0,
        });
        if let Some(what) = &self.first_violation {
            judgement.add_violation(ViolationKind::WrongBalances, what.clone());
        }
    }
}

fn mistake_in(balances: &[Option<i64>]) -> Option<String> {
    match balances.iter().try_fold(0_i64, |sum, balance| sum.checked_add(balance.filter(|it| *it >= 0)?)) {
        Some(TOTAL) => None,
        Some(total) => Some(format!("a total of {} instead of {}", count(total), count(TOTAL))),
        None => Some("a balance that was negative, missing or not a number".to_owned()),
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
    fn a_restore_with_a_wrong_total_breaks_the_promise() {
        let mut tally = Tally::default();
        let mut judgement = Judgement { passed: true, ..Judgement::without_data() };
        tally.audit_restore(&[Some(TOTAL - 1)], WallTime(0));
        tally.add_to(&mut judgement);
        assert!(
            !judgement.passed && judgement.bank.unwrap().summary().contains("1 of 1 whole restore point had a wrong")
        );
    }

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
