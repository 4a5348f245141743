//! Upgrades from 97ec63a4, which has the version 0.1.5. It is the last release whose quorums are sloppy by default.

#[path = "../../../fixtures/97ec63a4/client.rs"]
#[expect(dead_code, reason = "the tests call `run`, not `main`")]
mod program;
mod rolling;
mod stored;

use std::process::Command;

use starling_core::context::Context;
use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::token::Token;
use starling_tests::{Cluster, blocking, level, previous_release};

#[tokio::test(flavor = "multi_thread")]
async fn a_program_for_the_released_client_runs_with_todays_client() {
    let cluster = Cluster::builder(1).partitions(8).start().await;
    program::run(&cluster.patient_client().await).await.unwrap();
}

/// The released clients send an undated id with every write. A receipt for each id would make every key larger.
#[tokio::test(flavor = "multi_thread")]
async fn the_released_clients_get_no_receipts() {
    let Some(previous_release) = previous_release() else { return };
    let cluster = Cluster::builder(3).partitions(8).start().await;
    let mut client = Command::new(previous_release.with_file_name("client"));
    let output = blocking(|| client.arg(cluster.address(1)).output().unwrap());
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let profiles: BucketName = "profiles".parse().unwrap();
    let clicks = "clicks".parse::<BucketName>().unwrap().with_type(BucketType::Counters);
    assert!(!has_receipts(&cluster, &profiles, "ann").await);
    assert!(!has_receipts(&cluster, &profiles, "logins").await);
    assert!(!has_receipts(&cluster, &clicks, "ann").await);

    // The released Python and JavaScript clients send 32 hexadecimal digits. Any other id is the user's own.
    for (id, gets_receipt) in [("0123456789abcdef0123456789abcdef", false), ("order-17", true)] {
        let path = format!("/buckets/profiles/keys/{id}");
        cluster.http(1).send("PUT", &path, &[("Idempotency-Key", id)], "figs").await.expect(204);
        assert_eq!(has_receipts(&cluster, &profiles, id).await, gets_receipt, "{id}");
    }
}

/// The context of a read carries the key's receipts.
async fn has_receipts(cluster: &Cluster, bucket: &BucketName, key: &str) -> bool {
    let client = cluster.patient_client().await;
    let read = client.bucket_named(bucket.clone()).get(key.to_owned()).r(level("all")).await.unwrap();
    assert!(read.is_found(), "{key}");
    let layout = cluster.view(1).await.unwrap().layout.unwrap();
    let token = Token::of(&ObjectKey::new(bucket.clone(), key.to_owned()).unwrap());
    let context = Context::decode(read.context().unwrap().as_bytes()).unwrap();
    context.seen_of(layout.cluster(), token).unwrap().requests.has_receipts()
}
