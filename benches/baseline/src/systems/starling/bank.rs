//! Transfers in a strict bucket of Starling.

use std::ops::Range;

use futures::FutureExt as _;
use starling_client::{Action, Bucket, Client, Fetched};
use starling_load::{StoreError, Values};

use super::{BUCKET, Setup, StarlingCluster};
use crate::systems::bank::{Bank, OPENING_BALANCE, Teller, no_balance, parse_balance};
use crate::systems::{Name, Outcome, System as _, failed, key_name};

#[derive(Clone, Copy)]
pub enum TransferMethod {
    /// One transaction with two bounded adds.
    Adds,
    /// The same, but a random half of the transactions have a name.
    HalfNamed,
    /// A snapshot, then a transaction with two conditional puts.
    Snapshot,
}

pub struct StarlingBank {
    pub cluster: StarlingCluster,
    /// The method of new tellers.
    pub method: TransferMethod,
    client: Client,
}

pub struct StarlingTeller {
    client: Client,
    bucket: Bucket,
    method: TransferMethod,
}

impl StarlingBank {
    pub async fn start(setup: Setup<'_>, accounts: u64) -> anyhow::Result<StarlingBank> {
        let mut cluster = StarlingCluster::start(setup, accounts, Values::new(1)).await?;
        let client = cluster.connect().await?;
        cluster.bucket = client.strict(BUCKET)?;
        Ok(StarlingBank { cluster, method: TransferMethod::Adds, client })
    }
}

impl Bank for StarlingBank {
    const SYSTEM: Name = Name::Starling;
    type Teller = StarlingTeller;

    fn servers(&self) -> Vec<u32> {
        self.cluster.pids()
    }

    async fn open_accounts(&self, accounts: u64) -> anyhow::Result<()> {
        let bucket = &self.cluster.bucket;
        let open = |account: u64| bucket.put(key_name(account), OPENING_BALANCE.to_string());
        for missing in self.cluster.put_all(accounts, open).await {
            open(missing).await?;
        }
        Ok(())
    }

    async fn teller(&self) -> anyhow::Result<StarlingTeller> {
        Ok(StarlingTeller { client: self.client.clone(), bucket: self.cluster.bucket.clone(), method: self.method })
    }
}

impl Teller for StarlingTeller {
    async fn transfer(&mut self, from: u64, to: u64) -> Outcome {
        let is_named = match self.method {
            TransferMethod::Adds => false,
            TransferMethod::HalfNamed => rand::random::<bool>(),
            TransferMethod::Snapshot => return self.read_and_put(from, to).await,
        };
        let debit = Action::add(&self.bucket, key_name(from), -1).min(0);
        let mut transaction = self.client.transaction().actions([debit, Action::add(&self.bucket, key_name(to), 1)]);
        if is_named {
            transaction = transaction.name(format!("{:032x}", rand::random::<u128>()));
        }
        transaction.await.map(drop).map_err(failed)
    }

    async fn balances(&mut self, accounts: Range<u64>) -> Result<Vec<i64>, StoreError<()>> {
        let reads = self.bucket.get_many(accounts.map(key_name)).await;
        reads.into_iter().map(|read| balance_in(&read.map_err(failed)?).ok_or_else(no_balance)).collect()
    }
}

impl StarlingTeller {
    async fn read_and_put(&self, from: u64, to: u64) -> Outcome {
        let bucket = &self.bucket;
        let decide = |read: &[Fetched], actions: &mut Vec<Action>| {
            let (Some(payer @ 1..), Some(payee)) = (balance_in(&read[0]), balance_in(&read[1])) else {
                return Ok(Err(no_balance()));
            };
            actions.push(Action::put(bucket, key_name(from), (payer - 1).to_string()));
            actions.push(Action::put(bucket, key_name(to), (payee + 1).to_string()));
            Ok(Ok(()))
        };
        let transfer = self.client.transact_with([(bucket, key_name(from)), (bucket, key_name(to))], decide).boxed();
        transfer.await.map_err(failed)?
    }
}

fn balance_in(read: &Fetched) -> Option<i64> {
    parse_balance(read.values().next()?)
}
