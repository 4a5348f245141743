//! A client of DynamoDB's API. It sends the attempts of a call to any nodes and in any order, as an SDK does behind a load
//! balancer with a paused node. It checks each answer at once.

mod accidents;
mod calls;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use rand::RngExt as _;
use serde_json::{Value, json};
use starling_core::strict::MAX_RECEIPTS;
use starling_proto::table::DynamodbRequest;

use self::calls::{Answer, definition, increment, item_in, send};
use crate::kernel::network::{HostId, NetworkHandle};
use crate::kernel::rng::SimRng;
use crate::kernel::time;
use crate::scenario::Scenario;
use crate::transcript::Transcript;
use crate::witness::{Invariant, Witness};

const RETRY_PAUSE: Duration = Duration::from_millis(300);
/// A repeated call must succeed within this time after the last fault.
const RECOVERY: Duration = Duration::from_secs(60);
const ITEM: &str = "counters";
/// The counters of an item. Each gets one increment, in two attempts.
const COUNTERS: [&str; 4] = ["a", "b", "c", "d"];

pub struct TableClient {
    pub scenario: Arc<Scenario>,
    pub network: NetworkHandle,
    pub witness: Arc<Mutex<Witness>>,
    pub transcript: Transcript,
    pub rng: SimRng,
    /// The nodes that the client sends its calls to.
    pub nodes: Vec<usize>,
    /// Whether a call has failed since the client has chosen its table.
    pub has_failed: bool,
}

impl TableClient {
    /// Uses one table after another, until the load ends. Each table counts as one operation of the scenario.
    ///
    /// # Errors
    /// A call keeps failing after all faults are healed.
    pub async fn run(mut self) -> Result<(), String> {
        let mut table = String::new();
        for _ in 0..self.scenario.active_operations {
            if time::now() >= self.scenario.load_end() {
                break;
            }
            // The network may still hold back a call that has failed, and that call could reach a later table.
            if table.is_empty() || self.has_failed || self.rng.random_bool(0.3) {
                table = format!("t{:08x}", self.rng.random::<u32>());
            }
            self.has_failed = false;
            self.retry_until_done("CreateTable", definition(&table)).await?;
            self.retry_until_done("UpdateItem", increment(&table, ITEM, "n")).await?;
            let acknowledged = self.increment_counters(&table).await;
            for answer in self.read_at_each_node(&table).await {
                self.check_counters(&table, &answer, &acknowledged);
            }
            if self.rng.random_bool(0.3) {
                self.use_index(&table).await?;
            }
            self.retry_until_done("DeleteTable", json!({ "TableName": table })).await?;
            for answer in self.read_at_each_node(&table).await {
                self.require(Invariant::TablesCurrent, answer == Answer::NoTable, &table, &answer);
            }
            tokio::time::sleep(self.scenario.load / self.scenario.operations as u32).await;
        }
        Ok(())
    }

    /// Adds an index, finds the item through it, and sometimes drops it.
    async fn use_index(&mut self, table: &str) -> Result<(), String> {
        let key = json!([{ "AttributeName": "id", "KeyType": "HASH" }]);
        let index = json!({ "IndexName": "by-id", "KeySchema": key, "Projection": { "ProjectionType": "ALL" } });
        let types = definition(table)["AttributeDefinitions"].take();
        let update = |change| json!({ "TableName": table, "GlobalSecondaryIndexUpdates": [change] });
        let mut create = update(json!({ "Create": index }));
        create["AttributeDefinitions"] = types;
        self.retry_until_done("UpdateTable", create).await?;
        let query = json!({
            "TableName": table,
            "IndexName": "by-id",
            "KeyConditionExpression": "id = :id",
            "ExpressionAttributeValues": { ":id": { "S": ITEM } },
        });
        let found = self.retry_until_done("Query", query).await?;
        self.require(Invariant::TablesCurrent, found["Count"] == 1, table, &Answer::Done(found));
        if self.rng.random_bool(0.5) {
            self.retry_until_done("UpdateTable", update(json!({ "Delete": { "IndexName": "by-id" } }))).await?;
        }
        Ok(())
    }

    /// Returns the counters whose increment was acknowledged.
    async fn increment_counters(&mut self, table: &str) -> Vec<&'static str> {
        let mut calls = COUNTERS.map(|counter| self.request("UpdateItem", increment(table, ITEM, counter)));
        calls.iter_mut().for_each(|call| call.is_retry = self.rng.random_bool(0.5));
        let mut answers = self.send_to_random_node(&calls).await;
        if self.rng.random_bool(0.25) {
            self.overflow_receipts(table).await;
        }
        calls.iter_mut().for_each(|call| call.is_retry = !call.is_retry);
        answers.extend(self.send_to_random_node(&calls).await);
        let done = COUNTERS.into_iter().cycle().zip(answers).filter(|(_, answer)| matches!(answer, Answer::Done(_)));
        done.map(|(counter, _)| counter).collect()
    }

    /// Fills the item's room for retries, and then makes the item drop receipts.
    async fn overflow_receipts(&mut self, table: &str) {
        for is_retry in [true, true, true, false, false, false] {
            let call = |_| DynamodbRequest { is_retry, ..self.request("UpdateItem", increment(table, ITEM, "n")) };
            let calls = Vec::from_iter((0..MAX_RECEIPTS / 5).map(call));
            self.send_to_random_node(&calls).await;
        }
    }

    /// Leaves out the reads that fail.
    async fn read_at_each_node(&mut self, table: &str) -> Vec<Answer> {
        let read = [self.request("GetItem", item_in(table, ITEM))];
        let answers = join_all((0..self.scenario.nodes).map(|node| send(&self.network, HostId(node), &read))).await;
        answers.into_iter().flatten().filter(|answer| !matches!(answer, Answer::Failed(_))).collect()
    }

    fn check_counters(&self, table: &str, answer: &Answer, acknowledged: &[&str]) {
        self.require(Invariant::TablesCurrent, *answer != Answer::NoTable, table, answer);
        let Answer::Done(response) = answer else { return };
        for counter in COUNTERS {
            let value = response["Item"][counter]["N"].as_str();
            let is_right = value == Some("1") || (value.is_none() && !acknowledged.contains(&counter));
            self.require(Invariant::CallsAppliedOnce, is_right, &format!("{table}, counter {counter}"), answer);
        }
    }

    fn require(&self, invariant: Invariant, holds: bool, subject: &str, answer: &Answer) {
        let mut witness = self.witness.lock().unwrap_or_else(PoisonError::into_inner);
        witness.count_check(invariant);
        if !holds {
            witness.report_violation(invariant, format!("{subject}: a read answers {answer:?}"));
        }
    }

    async fn retry_until_done(&mut self, operation: &str, body: Value) -> Result<Value, String> {
        let give_up = time::now().max(self.scenario.load_end()) + RECOVERY;
        let mut call = [self.request(operation, body)];
        loop {
            match self.send_to_random_node(&call).await.remove(0) {
                Answer::Done(response) => return Ok(response),
                // An earlier attempt has deleted the table, and the purge has removed that attempt's id.
                Answer::NoTable if operation == "DeleteTable" && call[0].is_retry => return Ok(Value::Null),
                Answer::NoTable => return Err(format!("{operation} does not find its table")),
                Answer::Failed(error) if time::now() > give_up => {
                    return Err(format!("{operation} fails, although all faults are healed: {error}"));
                }
                Answer::Failed(_) => call[0].is_retry = true,
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn send_to_random_node(&mut self, calls: &[DynamodbRequest]) -> Vec<Answer> {
        let node = self.nodes[self.rng.random_range(0..self.nodes.len())];
        let answers = send(&self.network, HostId(node), calls).await;
        let done = answers.iter().filter(|answer| matches!(answer, Answer::Done(_))).count();
        self.has_failed |= answers.iter().any(|answer| matches!(answer, Answer::Failed(_)));
        self.transcript.note("c1", format!("{} at n{}: {done} of {} done", calls[0].operation, node + 1, calls.len()));
        answers
    }

    fn request(&mut self, operation: &str, body: Value) -> DynamodbRequest {
        calls::request(operation, &body, self.rng.random())
    }
}
