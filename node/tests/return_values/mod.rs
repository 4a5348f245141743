//! Updates of one item whose return values do not fit into one round. All tests run in paused time.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};
use starling_core::ids::RequestId;
use starling_core::options::NoOptions;
use starling_proto::call_within;
use starling_proto::data::spawn_client;
use starling_proto::hello::{Class, Hello, PROTOCOLS};
use starling_proto::network::dial;
use starling_proto::table::DynamodbRequest;
use starling_storage::MemoryDisk;
use tokio::time::{Instant, sleep};

use crate::paused_clock::PausedClock;
use crate::transactions::start;
use crate::{RunningClock, Started, TIMEOUT, TestCluster, address};

const TABLE: &str = "carts";
const SYNC_TIME: Duration = Duration::from_millis(200);
const ITEM_BYTES: usize = 400_000;
/// This number exceeds the 128 commands that one round takes from the queue. A round returns 11 copies of the item,
/// so these updates need 14 rounds.
const UPDATES: u16 = 150;

#[tokio::test(start_paused = true)]
async fn the_output_limit_holds_when_an_item_grows_within_a_round() {
    let _clock = PausedClock::install();
    let (cluster, members) = start_with_table(1).await;
    let before = total(&members, "strict_rounds");
    // The large item and the updates arrive during the round of the small item.
    let grow = async {
        sleep(SYNC_TIME / 4).await;
        put_item(&cluster, ITEM_BYTES).await;
    };
    let update = async {
        sleep(SYNC_TIME / 2).await;
        assert_each_update_gets_its_old_item(&cluster, &members).await;
    };
    tokio::join!(put_item(&cluster, 1), grow, update);
    assert_eq!(total(&members, "strict_rounds") - before, 1 + 14);
}

#[tokio::test(start_paused = true)]
async fn forwarded_updates_wait_for_a_busy_proposer_and_keep_their_return_values() {
    let _clock = PausedClock::install();
    let (cluster, members) = start_with_table(3).await;
    put_item(&cluster, ITEM_BYTES).await;
    // The slow put has made n1 avoid the first primary for a while.
    sleep(Duration::from_secs(3)).await;
    let before = total(&members, "strict_rounds_overtaken");
    assert_each_update_gets_its_old_item(&cluster, &members).await;
    assert_eq!(total(&members, "strict_rounds_overtaken"), before);
}

#[tokio::test(start_paused = true)]
async fn deferred_updates_and_a_transaction_on_one_item_all_succeed() {
    let _clock = PausedClock::install();
    let (cluster, members) = start_with_table(1).await;
    put_item(&cluster, ITEM_BYTES).await;
    let key = |id| json!({ "id": { "S": id } });
    let copy = |id| json!({ "Update": { "TableName": TABLE, "Key": key(id), "UpdateExpression": "SET copied = id" } });
    let transact = async {
        sleep(SYNC_TIME / 2).await;
        call(&cluster, 1, "TransactWriteItems", json!({ "TransactItems": [copy("alice"), copy("bob")] })).await;
    };
    tokio::join!(assert_each_update_gets_its_old_item(&cluster, &members), transact);
    assert_ne!(total(&members, "transaction_conflicts"), 0);
    let found = call(&cluster, 1, "GetItem", json!({ "TableName": TABLE, "Key": key("alice") })).await;
    assert_eq!(found["Item"]["copied"], found["Item"]["id"]);
    assert_eq!(found["Item"]["n"]["N"], UPDATES.to_string());
}

#[tokio::test(start_paused = true)]
async fn a_write_without_return_values_overtakes_deferred_updates() {
    let _clock = PausedClock::install();
    let (cluster, members) = start_with_table(1).await;
    put_item(&cluster, ITEM_BYTES).await;
    let key = json!({ "id": { "S": "alice" } });
    let write = async {
        sleep(SYNC_TIME * 3 / 2).await;
        let began = Instant::now();
        call(&cluster, 1, "UpdateItem", json!({ "TableName": TABLE, "Key": key, "UpdateExpression": "REMOVE a" }))
            .await;
        began.elapsed()
    };
    let ((), took) = tokio::join!(assert_each_update_gets_its_old_item(&cluster, &members), write);
    assert!(took < 2 * SYNC_TIME, "the write has missed the next round: {took:?}");
}

async fn start_with_table(nodes: usize) -> (TestCluster, Vec<Started>) {
    let wall = Arc::new(RunningClock(Instant::now()));
    let cluster = TestCluster { sync_time: Some(SYNC_TIME), wall: Some(wall), ..TestCluster::default() };
    let members = start(&cluster, &Vec::from_iter((0..nodes).map(|_| MemoryDisk::default()))).await;
    let table = json!({
        "TableName": TABLE,
        "AttributeDefinitions": [{ "AttributeName": "id", "AttributeType": "S" }],
        "KeySchema": [{ "AttributeName": "id", "KeyType": "HASH" }],
        "BillingMode": "PAY_PER_REQUEST",
    });
    call(&cluster, 1, "CreateTable", table).await;
    (cluster, members)
}

async fn put_item(cluster: &TestCluster, bytes: usize) {
    let item = json!({ "id": { "S": "alice" }, "n": { "N": "0" }, "v": { "S": "v".repeat(bytes) } });
    call(cluster, 1, "PutItem", json!({ "TableName": TABLE, "Item": item })).await;
}

/// Sends concurrent increments through all members.
async fn assert_each_update_gets_its_old_item(cluster: &TestCluster, members: &[Started]) {
    let increment = async |number: u16| {
        let update = json!({
            "TableName": TABLE,
            "Key": { "id": { "S": "alice" } },
            "UpdateExpression": "ADD n :one",
            "ExpressionAttributeValues": { ":one": { "N": "1" } },
            "ReturnValues": "ALL_OLD",
        });
        let node = 1 + number % u16::try_from(members.len()).unwrap();
        call(cluster, node, "UpdateItem", update).await["Attributes"]["n"]["N"].as_str().unwrap().parse().unwrap()
    };
    let mut counts: Vec<u16> = join_all((0..UPDATES).map(increment)).await;
    counts.sort_unstable();
    assert_eq!(counts, Vec::from_iter(0..UPDATES));
}

fn total(members: &[Started], counter: &str) -> u64 {
    members.iter().map(|member| member.node.counters.snapshot()[counter]).sum()
}

/// Calls this node once, so that no retry hides a failure.
async fn call(cluster: &TestCluster, node: u16, operation: &str, request: Value) -> Value {
    let hello = Hello::of_client(Class::Data, None);
    let (stream, _) = dial(&cluster.network, &address(node), &hello, TIMEOUT).await.unwrap();
    let (client, calls) = spawn_client(stream, PROTOCOLS.newest);
    tokio::spawn(calls);
    let (operation, body, invocation) = (operation.to_owned(), request.to_string().into(), RequestId(rand::random()));
    let asked = DynamodbRequest { operation, body, invocation, is_retry: false, options: NoOptions {} };
    serde_json::from_slice(&client.dynamodb(call_within(TIMEOUT), asked).await.unwrap().unwrap().body).unwrap()
}
