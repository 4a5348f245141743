//! Transfers in MongoDB: a multi-document transaction with one `update` of both accounts.

use std::io;
use std::ops::Range;

use starling_load::StoreError;

use super::documents::batch;
use super::{BENCHMARK, MongoDb, find, synced_by_majority, with_id};
use crate::systems::bank::{Backoff, Bank, OPENING_BALANCE, Teller, no_balance};
use crate::systems::bson::{Document, number_at};
use crate::systems::op_msg::{Connection, TRANSIENT};
use crate::systems::{BUCKET, Name, Outcome, System as _, failed, key_name};

const BALANCE: &str = "balance";

pub struct Session {
    connection: Connection,
    id: [u8; 16],
    /// The number of the current transaction.
    transaction: i64,
}

impl Bank for MongoDb {
    const SYSTEM: Name = Name::MongoDb;
    type Teller = Session;

    fn servers(&self) -> Vec<u32> {
        self.pids()
    }

    async fn open_accounts(&self, accounts: u64) -> anyhow::Result<()> {
        self.insert_all(accounts, |account| with_id(account).number(BALANCE, OPENING_BALANCE)).await
    }

    async fn teller(&self) -> anyhow::Result<Session> {
        Ok(Session { connection: Connection::open(self.addresses[0]).await?, id: rand::random(), transaction: 0 })
    }
}

impl Teller for Session {
    async fn transfer(&mut self, from: u64, to: u64) -> Outcome {
        let mut backoff = Backoff::start();
        loop {
            match self.attempt(from, to).await {
                // The server has already aborted the transaction.
                Err(error) if error.kind() == TRANSIENT => backoff.pause().await?,
                ended => return ended.map_err(failed),
            }
        }
    }

    async fn balances(&mut self, accounts: Range<u64>) -> Result<Vec<i64>, StoreError<()>> {
        let filter = Document::new().document("_id", Document::new().text("$gte", key_name(accounts.start)));
        let page = find(filter, accounts.count()).document("sort", Document::new().number("_id", 1));
        let reply = self.connection.call(BENCHMARK, page).await.map_err(failed)?;
        batch(&reply).map(|account| number_at(account, BALANCE).map(i64::from).ok_or_else(no_balance)).collect()
    }
}

impl Session {
    async fn attempt(&mut self, from: u64, to: u64) -> io::Result<()> {
        self.transaction += 1;
        let payer = with_id(from).document(BALANCE, Document::new().number("$gte", 1));
        let update = Document::new()
            .text("update", BUCKET)
            .array("updates", [increment(payer, -1), increment(with_id(to), 1)])
            .flag("startTransaction")
            .document("readConcern", Document::new().text("level", "snapshot"));
        let updated = self.call(BENCHMARK, update).await?;
        if number_at(&updated, "nModified") != Some(2) {
            self.call("admin", Document::new().number("abortTransaction", 1)).await?;
            return Err(io::Error::other(no_balance().message));
        }
        let commit = Document::new().number("commitTransaction", 1).document("writeConcern", synced_by_majority());
        self.call("admin", commit).await.map(drop)
    }

    /// Runs a command in the current transaction.
    async fn call(&mut self, database: &str, command: Document) -> io::Result<Vec<u8>> {
        let command = command
            .document("lsid", Document::new().uuid("id", self.id))
            .long("txnNumber", self.transaction)
            .boolean("autocommit", false);
        self.connection.call(database, command).await
    }
}

fn increment(filter: Document, by: i32) -> Document {
    let change = Document::new().document("$inc", Document::new().number(BALANCE, by));
    Document::new().document("q", filter).document("u", change)
}
