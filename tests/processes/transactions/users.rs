//! Each user has separate names of transactions, and separate request ids.

use starling_client::{Action, Client, new_request_id};
use starling_core::ids::RequestId;
use starling_tests::{Cluster, Http, eventually, previous_release};

use super::{balances, transfer};

const COUNTER: &str = "/types/counters/buckets/bank/datatypes/sum";

/// Returns whether an earlier request had committed.
async fn pay(client: &Client, name: &str) -> bool {
    transfer(client, &client.strict("bank").unwrap(), 0, 1).name(name).await.unwrap().repeated
}

async fn paid(client: &Client) -> i64 {
    balances(client, &client.strict("bank").unwrap(), 2).await.unwrap()[1]
}

async fn add_shop(cluster: &Cluster, user: &str) -> Client {
    cluster.add_user(user, &["read:bank", "write:bank"], None).await;
    cluster.client_of(user).await
}

/// Adds 1 to a counter and to a strict number under this idempotency key.
async fn count(http: Http, id: &str) {
    let id = [("Idempotency-Key", id)];
    http.send("POST", COUNTER, &id, "1").await.expect(204);
    http.send("POST", "/v1/add?bucket=bank&key=sum&by=1", &id, "").await.expect(200);
}

async fn assert_counted(http: Http, expected: i64) {
    assert_eq!(http.get(COUNTER).await.json()["value"], expected);
    assert_eq!(http.get("/types/strict/buckets/bank/keys/sum").await.text(), expected.to_string());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_request_ids_of_one_user_do_not_affect_another() {
    let cluster = Cluster::start_secure(1).await;
    let mut created = Vec::new();
    for (user, writers) in [("north", 1), ("south", 2)] {
        let bank = add_shop(&cluster, user).await.bucket("bank").unwrap();
        let http = cluster.http(1).over(cluster.tls_of(user));
        let id = [("Idempotency-Key", "order-1")];
        for is_repeated in [false, true] {
            count(http, "order-1").await;
            count(http, "0123456789abcdef0123456789abcdef").await;
            assert_eq!(bank.put("native", user).request(RequestId(1)).await.unwrap().was_repeated(), is_repeated);
            http.send("PUT", "/buckets/bank/keys/single", &id, user).await.expect(204);
            let writes = format!(r#"{{"writes": [{{"key": "bulk", "value": "{user}"}}]}}"#);
            http.send("POST", "/v1/put-many?bucket=bank", &id, writes).await.expect(200);
            created.push(
                http.send("POST", "/buckets/bank/keys", &id, user).await.expect(201).header("Location").to_owned(),
            );
        }
        assert_counted(http, 2 * writers as i64).await;
        for key in ["native", "single", "bulk"] {
            assert_eq!(bank.get(key).await.unwrap().siblings().len(), writers, "{key}");
        }
    }
    created.dedup();
    assert_eq!(created.len(), 2, "{created:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_names_of_one_user_do_not_affect_another() {
    let cluster = Cluster::start_secure(1).await;
    let north = add_shop(&cluster, "north").await;
    let south = add_shop(&cluster, "south").await;
    assert!(!pay(&north, "order-1").await);
    assert!(!pay(&south, "order-1").await);
    assert!(pay(&north, "order-1").await);
    assert_eq!(paid(&north).await, 2);

    let root = cluster.client().await;
    let other_actions = root.transaction().action(Action::put(&root.strict("orders").unwrap(), "1", "paid"));
    assert!(!other_actions.name("order-1").await.unwrap().repeated);

    let body = r#"{"name": "order-1", "actions": [{"action": "add", "bucket": "bank", "key": "0", "by": -1},
        {"action": "add", "bucket": "bank", "key": "1", "by": 1}]}"#;
    let http = cluster.http(1).over(cluster.tls_of("south"));
    http.send("POST", "/v1/transact", &[], body).await.expect_saying(200, r#""repeated":true"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_repetition_applies_again_during_or_after_an_upgrade() {
    let Some(previous_release) = previous_release() else { return };
    let mut cluster = Cluster::builder(3).partitions(8).secure().program(previous_release).start().await;
    add_shop(&cluster, "north").await;
    add_shop(&cluster, "south").await;
    cluster.set_build(None);
    for index in 1..=3 {
        assert!(!pay(&cluster.client_of("north").await, &format!("before n{index}")).await);
        count(cluster.http(index).over(cluster.tls_of("north")), &format!("before n{index}")).await;
        cluster.stop(index);
        cluster.restart(index).await;
        cluster.wait_connected().await;
    }
    let north = cluster.client_of("north").await;
    let south = cluster.client_of("south").await;
    for index in 1..=3 {
        assert!(pay(&north, &format!("before n{index}")).await);
    }
    assert_eq!(paid(&north).await, 3);
    eventually("the users have separate names", || async {
        let name = new_request_id().to_string();
        assert!(!pay(&north, &name).await);
        if pay(&south, &name).await { Err("they share a name".to_owned()) } else { Ok(()) }
    })
    .await;
    let http = cluster.http(1).over(cluster.tls_of("north"));
    for index in 1..=3 {
        count(http, &format!("before n{index}")).await;
    }
    assert_counted(http, 3).await;
}
