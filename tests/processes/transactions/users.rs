//! Each user has separate names of transactions.

use starling_client::{Action, Client, new_request_id};
use starling_tests::{Cluster, eventually, previous_release};

use super::{balances, transfer};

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
}
