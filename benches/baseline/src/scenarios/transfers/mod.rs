//! The scenarios with transactions. Each put of a load becomes a transfer between two random accounts.

pub mod faults;
mod ledger;
pub mod rates;
pub mod steady;

use std::sync::Arc;

use anyhow::anyhow;
use futures::future::try_join_all;
use starling_load::Store;

use self::ledger::Ledger;
use crate::failed_parts::FailedParts;
use crate::measure::{CLIENTS, ready};
use crate::systems::{Bank, Name, Outcome, PAGE_ACCOUNTS, System, Teller, failed};

/// A load needs a key for each client. Transfers ignore these keys, because all clients share all accounts.
const LOAD_KEYS: u64 = CLIENTS as u64;

struct Transfers<B> {
    bank: B,
    /// New clients choose from the accounts below this number, which is at least 2.
    among: u64,
    ledger: Arc<Ledger>,
}

struct Client<T> {
    teller: T,
    among: u64,
    ledger: Arc<Ledger>,
}

impl<B: Bank> Transfers<B> {
    async fn open(bank: B, accounts: u64) -> anyhow::Result<Transfers<B>> {
        ready(Transfers { bank, among: accounts, ledger: Arc::new(Ledger::new(accounts)) }, accounts).await
    }

    /// Compares all balances with the ledger. No transfer may be running.
    async fn audit(&self, parts: &FailedParts) {
        let checked = self.balances().await.and_then(|balances| self.ledger.check(&balances));
        parts.check(&format!("the check of {}'s balances", B::SYSTEM.text()), checked);
    }

    async fn balances(&self) -> anyhow::Result<Vec<i64>> {
        let (mut teller, accounts, mut balances) = (self.bank.teller().await?, self.ledger.accounts(), Vec::new());
        for first in (0..accounts).step_by(PAGE_ACCOUNTS) {
            let page = teller.balances(first..accounts.min(first + PAGE_ACCOUNTS as u64)).await;
            balances.extend(page.map_err(|error| anyhow!(error.message))?);
        }
        Ok(balances)
    }
}

impl<B: Bank> System for Transfers<B> {
    const NAME: Name = B::SYSTEM;
    type Client = Client<B::Teller>;

    fn pids(&self) -> Vec<u32> {
        self.bank.servers()
    }

    async fn clients(&self, count: usize) -> anyhow::Result<Vec<Self::Client>> {
        let tellers = try_join_all((0..count).map(|_| self.bank.teller())).await?;
        let client = |teller| Client { teller, among: self.among, ledger: Arc::clone(&self.ledger) };
        Ok(tellers.into_iter().map(client).collect())
    }

    async fn preload(&self, accounts: u64) -> anyhow::Result<()> {
        self.bank.open_accounts(accounts).await
    }
}

impl<T: Teller> Store for Client<T> {
    type ErrorKind = ();

    async fn get(&mut self, _key: u64) -> Outcome {
        Err(failed("a load of transfers has no gets"))
    }

    async fn put(&mut self, _key: u64) -> Outcome {
        let (from, distance): (u64, u64) = (rand::random_range(0..self.among), rand::random_range(1..self.among));
        let to = (from + distance) % self.among;
        let outcome = self.teller.transfer(from, to).await;
        self.ledger.record(from, to, &outcome);
        outcome
    }
}
