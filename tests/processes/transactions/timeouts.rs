//! What HTTP and the CLI report when a transaction runs out of time.
//!
//! On a busy machine, a short timeout can end a request at an earlier step. So each request is sent until it gets its error.

use std::cell::Cell;
use std::time::Duration;

use serde_json::{Value, json};
use starling_core::name::ObjectKey;
use starling_proto::control::InjectedFaults;
use starling_tests::{Cluster, PATIENT_NODES, Reply, Starling, eventually, text, texts};

use super::operations::abandon_intent;

const ID: &str = "Idempotency-Key";

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_on_a_blocked_key_is_reported_as_busy_and_writes_nothing() {
    let mut cluster = Cluster::builder(4).partitions(8).flags(&PATIENT_NODES).start().await;
    let (cli, client) = (Starling::of_node(&cluster, 1), cluster.patient_client().await);
    let stock = client.strict("stock").unwrap();
    let key = |name: &str| ObjectKey::new(stock.name().clone(), name.to_owned()).unwrap();
    let survivors = |name: &str| {
        let nodes = client.layout().preference_list(&key(name));
        nodes.primaries().iter().filter(|node| cluster.index_of(&client, **node) <= 2).count()
    };
    let find =
        |count: usize| (0..1000).map(|number| format!("k{number}")).find(|name| survivors(name) == count).unwrap();
    // No request can abort an intent whose home has no majority.
    let (held, home) = (find(2), find(1));
    cluster.kill(3);
    cluster.kill(4);
    abandon_intent(&cluster, 2, 1, key(&held), key(&home)).await;

    let reply = eventually("HTTP reports the busy key", || http_error(&cluster, &held, "key_busy")).await;
    assert!(!reply.expect(503).headers.contains_key(ID));
    let error = eventually("the CLI reports the busy key", || async { cli_error(&cli, &held, "key_busy", 5) }).await;
    assert!(error["request"].is_null(), "{error}");
    assert!(!stock.get(held).await.unwrap().is_found());
}

/// A transaction of one key has no prepare, so the slow disk delays its commit.
#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_with_an_unknown_outcome_applies_once_when_repeated_with_the_id_from_its_error() {
    let cluster = Cluster::builder(1).partitions(8).flags(&[&PATIENT_NODES[..], &["--chaos"]].concat()).start().await;
    let (cli, stock) = (Starling::of(&cluster), cluster.patient_client().await.strict("stock").unwrap());
    // The first ballot of a node needs a sync of its own.
    stock.add("first", 1).await.unwrap();
    let keys = Cell::new(0_u32);
    let unused_key = || keys.replace(keys.get() + 1).to_string();

    slow_down_disk(&cluster, Duration::from_secs(1)).await;
    let (http_key, reply) = eventually("HTTP reports an unknown outcome", || async {
        let key = unused_key();
        let reply = http_error(&cluster, &key, "outcome_unknown").await?;
        Ok((key, reply.expect(503)))
    })
    .await;
    let (cli_key, error) = eventually("the CLI reports an unknown outcome", || async {
        let key = unused_key();
        cli_error(&cli, &key, "outcome_unknown", 4).map(|error| (key, error))
    })
    .await;
    slow_down_disk(&cluster, Duration::ZERO).await;

    let (http_id, cli_id) = (reply.header(ID), text(&error["request"]));
    assert!(reply.text().contains(http_id), "{reply:?}");
    assert!(text(&error["hint"]).contains(&format!("--request {cli_id}")), "{error}");
    for _ in 0..2 {
        cluster.http(1).send("POST", "/v1/transact", &[(ID, http_id)], addition(&http_key)).await.expect(200);
        cli.json(0, &["transact", "--add", "stock", &cli_key, "1", "--request", cli_id, "--timeout", "60s"]);
    }
    for key in [http_key, cli_key] {
        assert_eq!(texts(&stock.get(key).await.unwrap()), ["1"]);
    }
}

/// Adds 1 to the key, and returns the reply if it is an error of this kind.
async fn http_error(cluster: &Cluster, key: &str, kind: &str) -> Result<Reply, String> {
    let reply = cluster.http(1).send("POST", "/v1/transact?timeout=300", &[], addition(key)).await;
    if reply.status != 200 && reply.header("X-Starling-Error") == kind { Ok(reply) } else { Err(reply.text()) }
}

/// Like [`http_error`], and checks the exit code.
fn cli_error(cli: &Starling, key: &str, kind: &str, code: i32) -> Result<Value, String> {
    let output = cli.run(&["transact", "--add", "stock", key, "1", "--timeout", "400ms", "-o", "json"]);
    let printed: Value = serde_json::from_str(&output.stderr).unwrap_or_default();
    if printed["error"]["kind"] != kind {
        return Err(output.stderr);
    }
    assert_eq!(output.code, Some(code), "{printed}");
    Ok(printed["error"].clone())
}

fn addition(key: &str) -> String {
    json!({ "actions": [{ "action": "add", "bucket": "stock", "key": key, "by": 1 }] }).to_string()
}

async fn slow_down_disk(cluster: &Cluster, slow_disk: Duration) {
    let faults = InjectedFaults { slow_disk, ..InjectedFaults::default() };
    cluster.control(1).await.unwrap().inject_faults(Some(faults), Duration::from_secs(60)).await.unwrap();
}
