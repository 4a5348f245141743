//! Transfers in etcd: one linearizable read of both accounts, then a transaction that compares their revisions.

use std::ops::Range;

use bytes::Bytes;
use starling_load::StoreError;

use super::{Client, Etcd, MAX_BATCH_KEYS, RANGE_KVS, TXN, TXN_ON_SUCCESS, TXN_SUCCEEDED, has_revision, put_operation};
use crate::systems::bank::{Backoff, Bank, OPENING_BALANCE, Teller, no_balance, parse_balance};
use crate::systems::grpc::{Field, field, messages, put_bytes};
use crate::systems::{Name, Outcome, System as _, failed, key_name, preload};

/// Numbers of fields in etcd's `rpc.proto` and `kv.proto`.
const TXN_COMPARE: u64 = 1;
const TXN_RESPONSES: u64 = 3;
const REQUEST_RANGE: u64 = 1;
const RESPONSE_RANGE: u64 = 1;
const RANGE_KEY: u64 = 1;
const KV_MOD_REVISION: u64 = 3;
const KV_VALUE: u64 = 5;

#[derive(Clone, Copy)]
struct Account {
    balance: i64,
    revision: u64,
}

impl Bank for Etcd {
    const SYSTEM: Name = Name::Etcd;
    type Teller = Client;

    fn servers(&self) -> Vec<u32> {
        self.pids()
    }

    async fn open_accounts(&self, accounts: u64) -> anyhow::Result<()> {
        let mut channel = self.client.channel.clone();
        for batch in preload::batches(accounts, &self.client.values, MAX_BATCH_KEYS) {
            let puts = batch.map(|account| write_operation(account, OPENING_BALANCE.into())).collect();
            channel.call_numbered(TXN, puts).await?;
        }
        Ok(())
    }

    async fn teller(&self) -> anyhow::Result<Client> {
        Ok(self.client.clone())
    }
}

impl Teller for Client {
    async fn transfer(&mut self, from: u64, to: u64) -> Outcome {
        let mut backoff = Backoff::start();
        loop {
            let accounts = self.read_accounts(vec![from, to]).await?;
            let [payer @ Account { balance: 1.., .. }, payee] = accounts[..] else { return Err(no_balance()) };
            let transaction = vec![
                (TXN_COMPARE, has_revision(&key_name(from), payer.revision)),
                (TXN_COMPARE, has_revision(&key_name(to), payee.revision)),
                write_operation(from, payer.balance - 1),
                write_operation(to, payee.balance + 1),
            ];
            let reply = self.channel.call_numbered(TXN, transaction).await.map_err(failed)?;
            if field(reply, TXN_SUCCEEDED) == Some(Field::Number(1)) {
                return Ok(());
            }
            backoff.pause().await?;
        }
    }

    async fn balances(&mut self, accounts: Range<u64>) -> Result<Vec<i64>, StoreError<()>> {
        Ok(self.read_accounts(accounts.collect()).await?.iter().map(|account| account.balance).collect())
    }
}

impl Client {
    /// A transaction that only reads does not go through Raft's log.
    async fn read_accounts(&mut self, accounts: Vec<u64>) -> Result<Vec<Account>, StoreError<()>> {
        let reads = accounts.into_iter().map(read_operation).collect();
        let reply = self.channel.call_numbered(TXN, reads).await.map_err(failed)?;
        messages(reply, TXN_RESPONSES).map(|response| account_in(response).ok_or_else(no_balance)).collect()
    }
}

fn write_operation(account: u64, balance: i64) -> (u64, Vec<u8>) {
    (TXN_ON_SUCCESS, put_operation(&key_name(account), balance.to_string().as_bytes()))
}

fn read_operation(account: u64) -> (u64, Vec<u8>) {
    let (mut range, mut operation) = (Vec::new(), Vec::new());
    put_bytes(&mut range, RANGE_KEY, &key_name(account));
    put_bytes(&mut operation, REQUEST_RANGE, &range);
    (TXN_ON_SUCCESS, operation)
}

fn account_in(response: Bytes) -> Option<Account> {
    let entry = messages(messages(response, RESPONSE_RANGE).next()?, RANGE_KVS).next()?;
    let Field::Number(revision) = field(entry.clone(), KV_MOD_REVISION)? else { return None };
    let Field::Bytes(value) = field(entry, KV_VALUE)? else { return None };
    Some(Account { balance: parse_balance(&value)?, revision })
}
