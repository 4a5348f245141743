//! What a user may do and see over the native protocol.

mod every_method;
mod indexes;
mod transactions;

use std::collections::BTreeMap;

use starling_client::{BucketType, Client, ClientError, ControlClient, ErrorKind};
use starling_core::layout::BucketRules;
use starling_core::name::BucketName;
use starling_core::object::SiblingMode;
use starling_proto::control::SettingsChange;
use starling_proto::data::Expiry;
use starling_tests::{Cluster, eventually, texts};

use crate::security::WITHIN;

const BUCKETS: [&str; 2] = ["carts", "salaries"];

#[track_caller]
fn denial<T>(result: Result<T, ClientError>) -> String {
    let error = result.err().expect("it is denied");
    assert!(error.is_denied(), "{error}");
    error.to_string()
}

fn names<'a>(buckets: impl IntoIterator<Item = &'a BucketName>) -> Vec<&'a str> {
    buckets.into_iter().map(BucketName::as_str).collect()
}

async fn client_of(cluster: &Cluster, user: &str) -> Client {
    cluster.client_of(user).await.with_timeout(WITHIN)
}

async fn control_of(cluster: &Cluster, user: &str) -> ControlClient {
    ControlClient::connect_over(&cluster.tls_of(user), cluster.address(1)).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_who_may_only_read_one_bucket_reads_it_through_a_failure_and_cannot_write() {
    let mut cluster = Cluster::start_secure(3).await;
    cluster.add_user("alice", &["read:carts"], None).await;
    let root = cluster.patient_client().await;
    root.bucket("carts").unwrap().put("k", "figs").w(starling_tests::level("all")).await.unwrap();
    let carts = client_of(&cluster, "alice").await.bucket("carts").unwrap();
    assert_eq!(texts(&carts.get("k").await.unwrap()), ["figs"]);

    assert_eq!(denial(carts.put("k", "beans").await), "permission denied: alice may not write `carts`");
    assert_eq!(denial(carts.delete("k").await), "permission denied: alice may not write `carts`");
    assert_eq!(denial(carts.keys().await), "permission denied: alice may not list `carts`");

    cluster.kill(cluster.primaries(&root, "carts", "k")[0]);
    assert_eq!(texts(&carts.get("k").await.unwrap()), ["figs"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_is_the_same_whether_the_key_exists_or_not() {
    let cluster = Cluster::start_secure(1).await;
    cluster.add_user("alice", &["write:carts"], None).await;
    let alice = client_of(&cluster, "alice").await;
    let refusals = async |bucket: &str| {
        let opened = alice.bucket(bucket).unwrap();
        [
            denial(opened.get("k").await),
            denial(opened.put("k", "v").if_absent().await),
            denial(opened.put("k", "v").if_unchanged(None).await),
            denial(alice.locate(bucket, "k").await),
            denial(alice.get_replica("n1", bucket, "k").await),
            denial(opened.keys().prefix("k").await),
        ]
    };
    for bucket in BUCKETS {
        let without_the_key = refusals(bucket).await;
        cluster.patient_client().await.bucket(bucket).unwrap().put("k", "v").await.unwrap();
        assert_eq!(refusals(bucket).await, without_the_key);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_grants_the_buckets_that_begin_with_it_and_a_name_only_itself() {
    let cluster = Cluster::start_secure(1).await;
    cluster.add_user("alice", &["write:shop-*", "write:carts"], None).await;
    let alice = client_of(&cluster, "alice").await;
    for bucket in ["shop-carts", "shop-stock", "carts"] {
        alice.bucket(bucket).unwrap().put("k", "v").await.unwrap();
    }
    let beyond_limits = alice.bucket("carts").unwrap().put("k", "v").exceed_limits().await;
    assert_eq!(denial(beyond_limits), "permission denied: alice may not manage the settings of `carts`");
    for bucket in ["shop", "shopping", "my-shop-carts", "carts-old", "cart"] {
        let refusal = denial(alice.bucket(bucket).unwrap().put("k", "v").await);
        assert_eq!(refusal, format!("permission denied: alice may not write `{bucket}`"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_sees_only_the_sizes_of_buckets_that_the_user_may_list() {
    let cluster = Cluster::start_secure(2).await;
    cluster.add_user("alice", &["list:carts", "read:salaries"], None).await;
    let root = cluster.patient_client().await;
    for bucket in BUCKETS {
        root.bucket(bucket).unwrap().put("k", "v").await.unwrap();
    }
    let control = control_of(&cluster, "alice").await;
    let sizes = starling_tests::eventually("both nodes have sampled their partitions", || async {
        let sizes = control.try_ask(starling_proto::control::call::bucket_overview(), WITHIN).await.unwrap();
        if sizes.missing_partitions == 0 { Ok(sizes) } else { Err(format!("{sizes:?}")) }
    })
    .await;
    assert_eq!(names(sizes.buckets.keys()), ["carts"]);
    let served = cluster.http(1).over(cluster.tls_of("alice")).get("/v1/buckets?overview=true").await.json();
    let served = starling_tests::list(&served["overview"]["buckets"]);
    assert_eq!(Vec::from_iter(served.iter().map(|size| &size["bucket"])), ["carts"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn listings_the_layout_and_settings_show_only_the_buckets_of_the_user() {
    let rules = BucketRules { replicas: None, mode: SiblingMode::LastWriteWins };
    let rules = BUCKETS.into_iter().map(|bucket| (bucket.parse().unwrap(), rules)).collect();
    let cluster = Cluster::builder(1).secure().buckets(rules).start().await;
    cluster.add_user("alice", &["list:carts"], None).await;
    cluster.add_user("bob", &["read:salaries"], None).await;
    cluster.add_user("carol", &[], None).await;
    let (root, control) = (cluster.patient_client().await, cluster.control(1).await.unwrap());
    for bucket in BUCKETS {
        root.bucket(bucket).unwrap().put("k", "v").await.unwrap();
        let changes = BTreeMap::from([("r".to_owned(), Some("one".to_owned()))]);
        control.change_settings(SettingsChange { bucket: bucket.parse().unwrap(), changes }, WITHIN).await.unwrap();
    }

    let users: [(&str, &[&str], &[&str]); 4] = [
        ("root", &BUCKETS, &BUCKETS),
        ("alice", &["carts"], &["carts"]),
        ("bob", &[], &["salaries"]),
        ("carol", &[], &[]),
    ];
    for (user, listed, seen) in users {
        let client = client_of(&cluster, user).await;
        assert_eq!(names(&client.buckets().await.unwrap()), listed, "listed for {user}");
        assert_eq!(names(client.layout().buckets().keys()), seen, "in the layout of {user}");
        let settings = control_of(&cluster, user).await.settings(WITHIN).await.unwrap();
        assert_eq!(names(settings.buckets().map(|(bucket, _)| bucket)), seen, "in the settings of {user}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_busiest_keys_are_those_of_buckets_that_the_user_may_list() {
    let cluster = Cluster::start_secure(1).await;
    cluster.add_user("alice", &["metrics", "list:carts", "read:salaries"], None).await;
    let (client, root) = (cluster.patient_client().await, cluster.control(1).await.unwrap());
    let alice = control_of(&cluster, "alice").await;
    let busiest = async |control: &ControlClient| {
        let keys = control.busiest_keys(WITHIN).await.unwrap().keys;
        let mut buckets: Vec<String> = keys.iter().map(|busy| busy.key.bucket().to_string()).collect();
        buckets.sort();
        buckets
    };
    let shown = eventually("both keys are among the busiest", || async {
        for bucket in BUCKETS.repeat(20) {
            client.bucket(bucket).unwrap().get("k").await.unwrap();
        }
        let (before, shown, after) = (busiest(&root).await, busiest(&alice).await, busiest(&root).await);
        if before == BUCKETS && after == BUCKETS { Ok(shown) } else { Err(format!("{before:?}, {after:?}")) }
    });
    assert_eq!(shown.await, ["carts"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_permission_covers_all_types_of_a_name_and_a_user_who_may_only_write_sees_no_value() {
    let cluster = Cluster::start_secure(1).await;
    cluster.add_user("alice", &["write:carts"], None).await;
    cluster.add_user("bob", &["read:carts", "list:carts"], None).await;
    let root = cluster.patient_client().await;
    for bucket in BUCKETS {
        root.maps(bucket).unwrap().update("k").add("figs", 2).add("milk", 1).ttl(WITHIN * 100).await.unwrap();
    }
    let (alice, bob) = (client_of(&cluster, "alice").await, client_of(&cluster, "bob").await);
    let (written, read) = (alice.maps("carts").unwrap(), bob.maps("carts").unwrap());

    let updated = written.update("k").add("figs", 1).remove("milk").await.unwrap();
    assert_eq!((updated.value, updated.stored.context(), updated.stored.expiry()), (None, None, Expiry::Unknown));
    assert_eq!(read.get("k").await.unwrap().value.counters, BTreeMap::from([("figs".to_owned(), 3)]));
    let refusals = [
        written.get("k").await.unwrap_err(),
        read.update("k").add("figs", 1).await.unwrap_err(),
        alice.counters("salaries").unwrap().add("k", 1).await.unwrap_err(),
        bob.sets("salaries").unwrap().get("k").await.unwrap_err(),
    ];
    assert_eq!(refusals.map(|refused| refused.kind()), [ErrorKind::Denied; 4]);
    assert_eq!(names(&bob.buckets_of(BucketType::Maps).await.unwrap()), ["carts"]);
    assert!(alice.buckets_of(BucketType::Maps).await.unwrap().is_empty());
}
