//! Nodes of c5a66c9 ignore intents, so the first transaction has to wait until no member can run that release.

use starling_client::Action;
use starling_proto::data::UPGRADE_NEEDED;
use starling_tests::{Cluster, eventually, previous_release};

#[tokio::test(flavor = "multi_thread")]
async fn an_old_member_prevents_the_first_transaction_even_while_down_and_serves_no_strict_key_afterwards() {
    let Some(previous_release) = previous_release() else { return };
    let mut cluster = Cluster::builder(3).partitions(8).program(previous_release.clone()).start().await;
    cluster.kill_all();
    cluster.set_build(None);
    cluster.launch(1);
    cluster.restart(2).await;
    cluster.wait_serving(1).await;
    let client = cluster.patient_client().await;
    let stock = client.strict("stock").unwrap();
    eventually("n1 and n2 form a majority", || async { stock.get("figs").await.map_err(|error| error.to_string()) })
        .await;

    let body = r#"{"actions": [{"action": "add", "bucket": "stock", "key": "figs", "by": 1}]}"#;
    let refused = cluster.http(2).send("POST", "/v1/transact", &[], body).await.expect_saying(409, "n3");
    assert_eq!(refused.header("X-Starling-Error"), UPGRADE_NEEDED);
    let deliver = || client.transaction().actions(["figs", "tea"].map(|key| Action::put(&stock, key, "1").if_absent()));
    let error = deliver().await.unwrap_err();
    assert!(error.code() == Some(UPGRADE_NEEDED) && error.to_string().contains("n3"), "{error}");

    cluster.restart(3).await;
    cluster.wait_noticed_alive(3).await;
    cluster.kill(3);
    eventually("transactions work, and the refused ones have written nothing", || async {
        deliver().name("first").await.map_err(|error| error.to_string())
    })
    .await;

    // n3 has stored no transaction, so the old release still opens its directory.
    cluster.set_build(Some(previous_release));
    cluster.restart(3).await;
    cluster.wait_noticed_alive(3).await;
    let read = cluster.http(3).send("GET", "/types/strict/buckets/stock/keys/figs", &[], "").await;
    assert!(matches!(read.status, 409 | 503), "an old node has answered with {}", read.status);
}
