//! The client's part in the accidents that [the run](crate::run) stages after its random faults: a table is replaced
//! while a node is paused, all nodes crash between the attempts of a write to a busy item, and a table's entry is lost.

use std::time::Duration;

use futures::future::join_all;
use rand::RngExt as _;
use serde_json::json;
use starling_core::strict::MAX_RECEIPTS;

use super::calls::{Answer, definition, increment, item_in, request, send, send_after};
use super::{ITEM, TableClient};
use crate::kernel::network::HostId;
use crate::kernel::time::{self, SimTime};
use crate::witness::Invariant;

const DEBITS: &str = "debits";
const CREDITS: &str = "credits";
const LEDGER: &str = "ledger";
/// Each account has its own stream of transfers.
const ACCOUNTS: [&str; 6] = ["a0", "a1", "a2", "a3", "a4", "a5"];
const LATE_ITEM: &str = "late";
/// The invocation id of the write that is sent before the crash, and retried after it.
const INTERRUPTED: u128 = 1;

/// The debits minus the credits of each account.
pub type Balances = Vec<i64>;

impl TableClient {
    pub async fn create_accounts(mut self) -> Result<(), String> {
        self.retry_until_done("CreateTable", definition(DEBITS)).await?;
        self.retry_until_done("CreateTable", definition(CREDITS)).await.map(drop)
    }

    /// Sends transfers through a node until it is paused, and then one write that waits in the node's socket.
    pub async fn transfer_through(mut self, node: HostId, pause: SimTime) {
        let starts = ACCOUNTS.map(|account| (account, self.rng.random::<u128>() >> 1, self.rng.random_range(0..50)));
        let network = &self.network;
        let streams = starts.map(|(account, first, delay)| async move {
            tokio::time::sleep(Duration::from_millis(delay)).await;
            let actions = [DEBITS, CREDITS].map(|table| json!({ "Update": increment(table, account, "n") }));
            for invocation in (first..).take_while(|_| time::now() < pause) {
                send(network, node, &[request("TransactWriteItems", &json!({ "TransactItems": actions }), invocation)])
                    .await;
            }
        });
        let late = async {
            let until_pause = || pause.since_start().saturating_sub(time::now().since_start());
            tokio::time::sleep(until_pause().saturating_sub(Duration::from_millis(300))).await;
            let write = [request("UpdateItem", &increment(CREDITS, LATE_ITEM, "n"), 2)];
            send_after(network, node, &write, async { tokio::time::sleep(until_pause()).await }).await
        };
        futures::join!(join_all(streams), late);
    }

    /// Deletes the credits, and creates their table again.
    pub async fn replace_credits(mut self) -> Result<(), String> {
        self.retry_until_done("DeleteTable", json!({ "TableName": CREDITS })).await?;
        self.retry_until_done("CreateTable", definition(CREDITS)).await.map(drop)
    }

    pub async fn check_accounts(mut self, before: Balances) -> Result<(), String> {
        let after = self.balances().await?;
        let subject = format!("the balances were {before:?} when the new table had no credits");
        self.require(Invariant::DeletionsFinal, after == before, &subject, &Answer::Done(json!(after)));
        let late = self.retry_until_done("GetItem", item_in(CREDITS, LATE_ITEM)).await?;
        self.require(
            Invariant::DeletionsFinal,
            late["Item"].is_null(),
            "a write from before the deletion",
            &Answer::Done(late),
        );
        Ok(())
    }

    /// Applies a write, and makes its item drop the receipt.
    pub async fn bury_receipt(mut self) -> Result<(), String> {
        self.send_to_random_node(&[request("UpdateItem", &increment(DEBITS, ITEM, "once"), INTERRUPTED)]).await;
        for _ in 0..6 {
            let calls =
                Vec::from_iter((0..MAX_RECEIPTS / 5).map(|_| self.request("UpdateItem", increment(DEBITS, ITEM, "n"))));
            self.send_to_random_node(&calls).await;
        }
        Ok(())
    }

    pub async fn retry_buried_write(mut self) -> Result<(), String> {
        self.retry_until_done("GetItem", item_in(DEBITS, ITEM)).await?;
        let mut retry = request("UpdateItem", &increment(DEBITS, ITEM, "once"), INTERRUPTED);
        retry.is_retry = true;
        self.send_to_random_node(&[retry]).await;
        let found = self.retry_until_done("GetItem", item_in(DEBITS, ITEM)).await?;
        let is_once = matches!(found["Item"]["once"]["N"].as_str(), None | Some("1"));
        self.require(Invariant::CallsAppliedOnce, is_once, "a retry after a crash", &Answer::Done(found));
        Ok(())
    }

    pub async fn create_ledger(mut self) -> Result<(), String> {
        self.retry_until_done("CreateTable", definition(LEDGER)).await?;
        self.retry_until_done("UpdateItem", increment(LEDGER, ITEM, "n")).await.map(drop)
    }

    /// Checks that the table is listed, accepts writes, and is gone after its deletion.
    pub async fn use_reopened_ledger(mut self) -> Result<(), String> {
        let listed = self.retry_until_done("ListTables", json!({})).await?;
        let is_listed = listed["TableNames"].as_array().is_some_and(|names| names.contains(&json!(LEDGER)));
        self.require(Invariant::TablesCurrent, is_listed, "the tables after a lost majority", &Answer::Done(listed));
        self.retry_until_done("UpdateItem", increment(LEDGER, ITEM, "n")).await?;
        self.retry_until_done("DeleteTable", json!({ "TableName": LEDGER })).await?;
        for answer in self.read_at_each_node(LEDGER).await {
            self.require(Invariant::TablesCurrent, answer == Answer::NoTable, LEDGER, &answer);
        }
        Ok(())
    }

    /// Reads without writing, so that the read itself aborts no transfer.
    pub async fn balances(&mut self) -> Result<Balances, String> {
        let mut balances = Vec::new();
        for account in ACCOUNTS {
            let mut balance = 0;
            for (table, sign) in [(DEBITS, 1), (CREDITS, -1)] {
                let found = self.retry_until_done("GetItem", item_in(table, account)).await?;
                balance += sign * found["Item"]["n"]["N"].as_str().and_then(|n| n.parse().ok()).unwrap_or(0);
            }
            balances.push(balance);
        }
        Ok(balances)
    }
}
