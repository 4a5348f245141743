//! The retries of SDKs succeed on a busy item, and apply at most once.

use futures::{StreamExt as _, stream};
use serde_json::{Value, json};
use starling_client::Client;
use starling_tests::{Cluster, Starling};

use super::{body, call, count, create_table, increment, item, post};
use crate::ranges::cli::Cli;

const ID: &str = "amz-sdk-invocation-id";
const FIRST: (&str, &str) = ("amz-sdk-request", "attempt=1; max=3");
const RETRY: (&str, &str) = ("amz-sdk-request", "attempt=2; max=3");
/// More writes than an item keeps receipts for, even after rounds that could not drop any receipt.
const CROWD: u64 = 1200;

async fn with_table(nodes: usize) -> (Cluster, Client) {
    let cluster = Cluster::start(nodes).await;
    let client = cluster.patient_client().await;
    create_table(&client, "jobs", &[("id", "S")]).await;
    (cluster, client)
}

fn add() -> Value {
    increment("jobs", "counter")
}

async fn crowd(client: &Client) {
    stream::iter(0..CROWD).for_each_concurrent(32, async |_| drop(call(client, "UpdateItem", add()).await)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_rolling_restart_and_a_kill_a_busy_item_applies_a_retry_only_if_no_attempt_was_applied() {
    let (mut cluster, client) = with_table(3).await;
    post(cluster.http(1), "UpdateItem", &add(), &[(ID, "applied"), FIRST]).await.expect(200);
    crowd(&client).await;
    for index in 1..=3 {
        cluster.stop(index);
        cluster.restart(index).await;
    }
    cluster.kill(3);
    for _ in 0..2 {
        post(cluster.http(1), "UpdateItem", &add(), &[(ID, "never sent"), RETRY]).await.expect(200);
    }
    post(cluster.http(2), "UpdateItem", &add(), &[(ID, "applied"), RETRY]).await.expect(500);
    assert_eq!(count(&client, "jobs", "counter").await, CROWD + 2);

    cluster.kill_all();
    cluster.restart_all().await;
    post(cluster.http(2), "UpdateItem", &add(), &[(ID, "applied"), RETRY]).await.expect(500);
    assert_eq!(count(&cluster.patient_client().await, "jobs", "counter").await, CROWD + 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_retries_of_php_and_ruby_apply_once() {
    let (cluster, client) = with_table(1).await;
    for retries in ["0/0", "1/50"] {
        post(cluster.http(1), "UpdateItem", &add(), &[("aws-sdk-invocation-id", "php"), ("aws-sdk-retry", retries)])
            .await
            .expect(200);
    }
    post(cluster.http(1), "UpdateItem", &add(), &[(ID, "ruby")]).await.expect(200);
    crowd(&client).await;
    post(cluster.http(1), "UpdateItem", &add(), &[(ID, "ruby")]).await.expect(500);
    for call in 0..300 {
        post(cluster.http(1), "UpdateItem", &add(), &[(ID, &call.to_string())]).await.expect(200);
    }
    assert_eq!(count(&client, "jobs", "counter").await, CROWD + 302);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_transaction_stays_cancelled_however_often_its_token_is_used() {
    let (cluster, client) = with_table(1).await;
    let mut check = item("jobs", "open");
    check["ConditionExpression"] = json!("attribute_exists(id)");
    let request =
        json!({ "TransactItems": [{ "ConditionCheck": check }, { "Update": add() }], "ClientRequestToken": "t" });
    let transact =
        async |id: &str, attempt| post(cluster.http(1), "TransactWriteItems", &request, &[(ID, id), attempt]).await;
    transact("late", RETRY).await.expect_saying(400, "TransactionCanceledException");
    for poll in 0..520 {
        transact(&poll.to_string(), FIRST).await.expect(400);
    }
    call(&client, "UpdateItem", increment("jobs", "open")).await;
    transact("late", FIRST).await.expect_saying(400, "TransactionCanceledException");
    assert_eq!(count(&client, "jobs", "counter").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_reports_no_commit_that_a_restore_may_have_undone() {
    let (cluster, client) = with_table(1).await;
    let cli = Cli(Starling::of(&cluster));
    let transact = async |token: &str| {
        let request = json!({ "TransactItems": [{ "Update": add() }], "ClientRequestToken": token });
        post(cluster.http(1), "TransactWriteItems", &request, &[]).await
    };
    call(&client, "UpdateItem", add()).await;
    cli.run(0, "backup create ~/backups");
    transact("undone").await.expect(200);
    cli.run(0, "restore ~/backups --replace -y");
    transact("undone").await.expect_saying(400, "IdempotentParameterMismatchException");
    assert_eq!(count(&client, "jobs", "counter").await, 1);
    transact("replayed").await.expect(200);
    transact("replayed").await.expect(200);
    assert_eq!(count(&client, "jobs", "counter").await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_name_the_scheme_of_the_endpoint_and_the_table_as_the_request_did() {
    let (cluster, _) = with_table(1).await;
    let endpoints = body(&post(cluster.http(1), "DescribeEndpoints", &json!({}), &[]).await.expect(200));
    assert!(starling_tests::text(&endpoints["Endpoints"][0]["Address"]).starts_with("http://127."), "{endpoints}");
    let arn = "arn:aws:dynamodb:us-east-1:000000000000:table/jobs";
    let mut get = item(arn, "a");
    get["ReturnConsumedCapacity"] = json!("TOTAL");
    assert_eq!(
        body(&post(cluster.http(1), "GetItem", &get, &[]).await.expect(200))["ConsumedCapacity"]["TableName"],
        arn
    );
}
