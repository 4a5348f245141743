//! Limits on keys, values and objects. They apply to writes of clients, never to what replicas send each other (R14).

use std::time::Duration;

use starling_client::{Client, ClientError, ClientOptions};
use starling_core::coordinate::MAX_OBJECT_BYTES;
use starling_proto::connection::{MAX_MESSAGE_BYTES, payload_of};
use starling_tests::{Cluster, level};

/// A long timeout, because large objects are slow with debug builds and slow disks.
const TIMEOUT: Duration = Duration::from_secs(60);

async fn start_with(nodes: usize, flags: &[&str]) -> (Cluster, Client) {
    let cluster = Cluster::start_with_flags(nodes, flags).await;
    // With shorter timeouts, the client would retry at another node, which could refuse the retry because the first
    // attempt already counts towards the limit.
    let options = ClientOptions { timeout: TIMEOUT, patience: TIMEOUT };
    let client = Client::connect_with(cluster.addresses(), options).await.unwrap();
    (cluster, client)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_larger_than_a_message_can_be_written_read_handed_off_and_copied() {
    const SIBLINGS: usize = 5;
    let value = |n: usize| vec![u8::try_from(n).unwrap(); 8 << 20];
    assert!(SIBLINGS * value(0).len() > payload_of(MAX_MESSAGE_BYTES), "the object has to be larger than a message");
    let size = MAX_OBJECT_BYTES.to_string();
    let flags = ["--max-object-size", &size, "--request-timeout", "60s", "--replica-timeout", "30s"];
    let (mut cluster, client) = start_with(3, &flags).await;
    let carts = client.bucket("carts").unwrap();
    for n in 1..SIBLINGS {
        carts.put("big", value(n)).w(level("all")).await.unwrap();
    }
    cluster.kill(3);
    carts.put("big", value(SIBLINGS)).await.unwrap();
    let held = carts.get("big").await.unwrap();
    assert_eq!(held.siblings().len(), SIBLINGS);

    // The object reaches a node that was down, and a node that has lost its disk.
    cluster.restart(3).await;
    carts.get("big").r(level("all")).wait_for_repair(true).await.unwrap();
    let own = cluster.own_copy(&client, 3, "carts", "big").await.unwrap();
    assert_eq!(own.siblings().len(), SIBLINGS);
    cluster.kill(2);
    cluster.wipe(2);
    cluster.launch(2);
    cluster.wait_rebuilt(2).await;
    let own = cluster.own_copy(&client, 2, "carts", "big").await.unwrap();
    let mut values: Vec<u8> = own.values().map(|value| value[0]).collect();
    values.sort_unstable();
    assert_eq!(values, (1..=SIBLINGS).map(|n| u8::try_from(n).unwrap()).collect::<Vec<_>>());

    carts.put("big", "small again").context(held.context()).w(level("all")).await.unwrap();
    assert_eq!(carts.get("big").await.unwrap().siblings().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_over_a_limit_is_refused_and_the_error_names_the_limit() {
    let flags =
        ["--max-key-size", "16B", "--max-value-size", "1000B", "--max-siblings", "3", "--max-object-size", "2500B"];
    let (_cluster, client) = start_with(3, &flags).await;
    let carts = client.bucket("carts").unwrap();
    let refused = |put: Result<_, ClientError>| match put.map(|_stored: starling_client::Stored| ()) {
        Err(ClientError::Invalid(reason)) => reason,
        other => panic!("expected a refusal, got {other:?}"),
    };
    let long_key = refused(carts.put("k".repeat(17), "v").await);
    assert_eq!(long_key, "the key has 17 bytes, over the limit of 16 (max_key_size)");
    let long_name = refused(client.bucket(&"b".repeat(129)).unwrap().put("k", "v").await);
    assert_eq!(long_name, "the bucket's name has 129 bytes, over the limit of 128");
    let long_value = refused(carts.put("k", "v".repeat(1001)).await);
    assert_eq!(long_value, "the value has 1001 bytes, over the limit of 1000 (max_value_size)");
    for value in ["a", "b", "c"] {
        carts.put("many", value).await.unwrap();
    }
    let many = refused(carts.put("many", "d").await);
    assert!(many.contains("would have 4 siblings, over the limit of 3"), "{many}");
    for value in ["a", "b"] {
        carts.put("much", value.repeat(1000)).await.unwrap();
    }
    let much = refused(carts.put("much", "c".repeat(1000)).await);
    assert!(much.contains("would hold 3000 bytes in its siblings, over the limit of 2500"), "{much}");
    assert!(much.contains("max_object_size"), "{much}");

    // A write that resolves siblings is never refused.
    for key in ["many", "much"] {
        let read = carts.get(key).await.unwrap();
        carts.put(key, "one").context(read.context()).await.unwrap();
        carts.delete(key).await.unwrap();
    }
}
