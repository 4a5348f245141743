//! Causality: concurrent writes create siblings, sequential writes do not.

use starling_checker::Assertion::{
    AcknowledgedWriteLost, FailedWriteVisible, NotSuperseded, ReplicasDiffer, Resurrected,
};
use starling_core::ids::RequestId;
use starling_proto::data::PutRequest;
use starling_tests::{Cluster, Recorder, level, put_request, short_or_soak, texts};

#[tokio::test(flavor = "multi_thread")]
async fn two_concurrent_writes_create_two_siblings_and_a_merge_leaves_one() {
    let mut cluster = Cluster::start(5).await;
    let client = cluster.client().await;
    let recorder = Recorder::default();
    let session = recorder.session(&client);
    let bucket = session.bucket("carts");
    bucket.put("alice", "apples").w(level("all")).await.unwrap();
    let seen = bucket.get("alice").await.unwrap().context();

    // Write concurrently, through two primaries of the key.
    let primaries = cluster.primaries(&client, "carts", "alice");
    let other_session = recorder.session(&client);
    let write = |value: &str, request: u128| PutRequest {
        context: seen.clone().map(|context| context.as_bytes().clone()),
        w: level("all"),
        ..put_request("carts", "alice", value, RequestId(request))
    };
    let (pears, plums) = tokio::join!(
        session.put_at(cluster.address(primaries[0]), write("apples, pears", 1)),
        other_session.put_at(cluster.address(primaries[1]), write("apples, plums", 2))
    );
    assert!(pears.is_ok() && plums.is_ok(), "{pears:?}, {plums:?}");
    // The two writes are concurrent, so both stay. Both supersede the apples.
    let about = [AcknowledgedWriteLost, NotSuperseded, Resurrected, ReplicasDiffer];
    recorder.judge_without_read_repair(&mut cluster, &about).await;

    let both = bucket.get("alice").await.unwrap();
    assert_eq!(texts(&both), ["apples, pears", "apples, plums"]);
    bucket.put("alice", "apples, pears, plums").context(both.context()).w(level("all")).await.unwrap();
    recorder.judge_without_read_repair(&mut cluster, &about).await;
    assert_eq!(texts(&bucket.get("alice").await.unwrap()), ["apples, pears, plums"]);
}

/// A clock may have one entry for each primary.
const MAX_CLOCK_ENTRIES: usize = 3;

/// A clock has one entry for each history, not for each write or client. While all nodes stay up, each of the three primaries
/// starts at most one history for the key.
#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_sequential_rewrites_leave_one_sibling_and_a_short_clock() {
    let rewrites = short_or_soak(1_000, 20_000);
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let recorder = Recorder::default();
    let bucket = recorder.session(&client).bucket("counters");
    let mut expected = Vec::new();
    for number in 1..=rewrites {
        let before = bucket.get("visits").await.unwrap();
        assert_eq!(texts(&before), expected, "each read returns exactly the last write");
        let value = number.to_string();
        bucket.put("visits", value.clone()).context(before.context()).await.unwrap();
        expected = vec![value];
    }
    // The last write reaches its third replica without a read.
    recorder.judge_without_read_repair(&mut cluster, &[AcknowledgedWriteLost, Resurrected, ReplicasDiffer]).await;
    let own = cluster.own_copy(&client, 1, "counters", "visits").await.unwrap();
    assert_eq!(texts(&own), expected);
    assert!(own.clock().len() <= MAX_CLOCK_ENTRIES, "{:?}", own.clock());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_context_of_another_key_is_refused() {
    let mut cluster = Cluster::start(3).await;
    let recorder = Recorder::default();
    let bucket = recorder.session(&cluster.client().await).bucket("carts");
    bucket.put("alice", "apples").await.unwrap();
    bucket.put("bob", "beans").await.unwrap();
    let of_alice = bucket.get("alice").await.unwrap().context();
    let refused = bucket.put("bob", "nothing").context(of_alice).await.unwrap_err();
    assert!(matches!(refused, starling_client::ClientError::Invalid(_)), "{refused}");
    recorder.judge(&mut cluster, &[AcknowledgedWriteLost, FailedWriteVisible]).await;
}
