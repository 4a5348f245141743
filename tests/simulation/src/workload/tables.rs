//! A client of DynamoDB's API. It sends the attempts of a call to any nodes and in any order, as an SDK does behind a load
//! balancer with a paused node. It checks each answer at once.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use rand::RngExt as _;
use serde_json::{Value, json};
use starling_core::ids::RequestId;
use starling_core::options::NoOptions;
use starling_core::strict::MAX_RECEIPTS;
use starling_proto::data::RequestError;
use starling_proto::table::DynamodbRequest;

use super::direct::call_directly;
use crate::kernel::network::{HostId, NetworkHandle};
use crate::kernel::rng::SimRng;
use crate::kernel::time;
use crate::scenario::Scenario;
use crate::transcript::Transcript;
use crate::witness::{Invariant, Witness};

const RETRY_PAUSE: Duration = Duration::from_millis(300);
/// A repeated call must succeed within this time after the last fault.
const RECOVERY: Duration = Duration::from_secs(60);
/// The counters of an item. Each gets one increment, in two attempts.
const COUNTERS: [&str; 4] = ["a", "b", "c", "d"];

pub struct TableClient {
    pub scenario: Arc<Scenario>,
    pub network: NetworkHandle,
    pub witness: Arc<Mutex<Witness>>,
    pub transcript: Transcript,
    pub rng: SimRng,
}

#[derive(Debug, Clone, PartialEq)]
enum Answer {
    Done(Value),
    NoTable,
    /// A write may have been applied.
    Failed(String),
}

impl TableClient {
    /// Uses one table after another, until the load ends. Each table counts as one operation of the scenario.
    ///
    /// # Errors
    /// A call keeps failing after all faults are healed.
    pub async fn run(mut self) -> Result<(), String> {
        for _ in 0..self.scenario.active_operations {
            if time::now() >= self.scenario.load_end() {
                break;
            }
            let table = format!("t{:08x}", self.rng.random::<u32>());
            self.retry_until_done("CreateTable", definition(&table)).await?;
            self.retry_until_done("UpdateItem", increment(&table, "n")).await?;
            let acknowledged = self.increment_counters(&table).await;
            for answer in self.read_at_each_node(&table).await {
                self.check_counters(&table, &answer, &acknowledged);
            }
            self.retry_until_done("DeleteTable", json!({ "TableName": table })).await?;
            for answer in self.read_at_each_node(&table).await {
                self.require(Invariant::TablesCurrent, answer == Answer::NoTable, &table, &answer);
            }
            tokio::time::sleep(self.scenario.load / self.scenario.operations as u32).await;
        }
        Ok(())
    }

    /// Returns the counters whose increment was acknowledged.
    async fn increment_counters(&mut self, table: &str) -> Vec<&'static str> {
        let mut calls = COUNTERS.map(|counter| self.request("UpdateItem", increment(table, counter)));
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
            let call = |_| DynamodbRequest { is_retry, ..self.request("UpdateItem", increment(table, "n")) };
            let calls = Vec::from_iter((0..MAX_RECEIPTS / 5).map(call));
            self.send_to_random_node(&calls).await;
        }
    }

    /// Leaves out the reads that fail.
    async fn read_at_each_node(&mut self, table: &str) -> Vec<Answer> {
        let read = [self.request("GetItem", item_in(table))];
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
            witness.report_violation(invariant, format!("{subject}: GetItem answers {answer:?}"));
        }
    }

    async fn retry_until_done(&mut self, operation: &str, body: Value) -> Result<(), String> {
        let mut call = [self.request(operation, body)];
        loop {
            match self.send_to_random_node(&call).await.remove(0) {
                Answer::Done(_) => return Ok(()),
                // An earlier attempt has deleted the table, and the purge has removed that attempt's id.
                Answer::NoTable if operation == "DeleteTable" && call[0].is_retry => return Ok(()),
                Answer::NoTable => return Err(format!("{operation} does not find its table")),
                Answer::Failed(error) if time::now() > self.scenario.load_end() + RECOVERY => {
                    return Err(format!("{operation} fails, although all faults are healed: {error}"));
                }
                Answer::Failed(_) => call[0].is_retry = true,
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn send_to_random_node(&mut self, calls: &[DynamodbRequest]) -> Vec<Answer> {
        let node = self.rng.random_range(0..self.scenario.nodes);
        let answers = send(&self.network, HostId(node), calls).await;
        let done = answers.iter().filter(|answer| matches!(answer, Answer::Done(_))).count();
        self.transcript.note("c1", format!("{} at n{}: {done} of {} done", calls[0].operation, node + 1, calls.len()));
        answers
    }

    fn request(&mut self, operation: &str, body: Value) -> DynamodbRequest {
        DynamodbRequest {
            operation: operation.to_owned(),
            body: body.to_string().into(),
            invocation: RequestId(self.rng.random()),
            is_retry: false,
            options: NoOptions::default(),
        }
    }
}

/// Sends the calls at once, over one connection.
async fn send(network: &NetworkHandle, node: HostId, calls: &[DynamodbRequest]) -> Vec<Answer> {
    let owned = calls.to_vec();
    let replies = call_directly(network, node, |service, context| async move {
        Ok(join_all(owned.into_iter().map(|call| service.dynamodb(context, call))).await)
    });
    let Ok(replies) = replies.await else { return vec![Answer::Failed("no reply".to_owned()); calls.len()] };
    let answers = replies.into_iter().map(|reply| match reply {
        Ok(Ok(response)) => Answer::Done(serde_json::from_slice(&response.body).expect("a response is JSON")),
        Ok(Err(RequestError::Other(other))) if other.kind == "ResourceNotFoundException" => Answer::NoTable,
        Ok(Err(error)) => Answer::Failed(error.to_string()),
        Err(error) => Answer::Failed(error.to_string()),
    });
    answers.collect()
}

fn definition(table: &str) -> Value {
    json!({
        "TableName": table,
        "BillingMode": "PAY_PER_REQUEST",
        "AttributeDefinitions": [{ "AttributeName": "id", "AttributeType": "S" }],
        "KeySchema": [{ "AttributeName": "id", "KeyType": "HASH" }],
    })
}

fn item_in(table: &str) -> Value {
    json!({ "TableName": table, "Key": { "id": { "S": "counters" } } })
}

fn increment(table: &str, counter: &str) -> Value {
    let mut request = item_in(table);
    request["UpdateExpression"] = json!(format!("ADD {counter} :one"));
    request["ExpressionAttributeValues"] = json!({ ":one": { "N": "1" } });
    request
}
