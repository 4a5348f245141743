//! One call makes a bucket last-write-wins, with a TTL.

use std::time::Duration;

use futures::future::join_all;
use starling_client::ErrorKind;
use starling_core::change::Change;
use starling_core::layout::{BucketRules, LayoutVersion};
use starling_core::object::SiblingMode;
use starling_core::quorum::ReplicaCount;
use starling_core::wall::Lifetime;
use starling_proto::control::call;
use starling_tests::{Cluster, level, text, texts};

const WITHIN: Duration = Duration::from_secs(60);
const TTL: Option<Duration> = Some(Duration::from_secs(1800));
const OVERWRITING: BucketRules = BucketRules { replicas: None, mode: SiblingMode::LastWriteWins };

/// The rules and the TTL that a node uses now.
async fn in_effect(cluster: &Cluster, index: usize, bucket: &str) -> (BucketRules, Option<Duration>) {
    let (control, bucket) = (cluster.control(index).await.unwrap(), bucket.parse().unwrap());
    let rules = control.ask(call::layout(), WITHIN).await.unwrap().unwrap().rules(&bucket);
    (rules, control.settings(WITHIN).await.unwrap().of(&bucket).ttl.map(Lifetime::get))
}

#[tokio::test(flavor = "multi_thread")]
async fn racing_callers_change_each_bucket_once_and_find_it_in_effect_on_every_node() {
    let cluster = &Cluster::start(3).await;
    let race = |caller: usize| async move {
        let (control, bucket) = (cluster.control(caller % 3 + 1).await.unwrap(), ["sessions", "cache"][caller % 2]);
        let ensured = control.ask(call::ensure_overwriting(bucket.parse().unwrap(), TTL), WITHIN).await;
        let has_changed = ensured.unwrap().unwrap();
        for index in 1..=3 {
            assert_eq!(in_effect(cluster, index, bucket).await, (OVERWRITING, TTL), "{bucket} on n{index}");
        }
        has_changed
    };
    assert!(join_all((0..12).map(race)).await.contains(&true));

    let client = cluster.patient_client().await;
    assert_eq!(client.layout().version(), LayoutVersion(3));
    let sessions = client.bucket("sessions").unwrap();
    assert!(!sessions.ensure_overwriting(TTL).await.unwrap() && !sessions.ensure_overwriting(None).await.unwrap());
    for value in ["first", "second"] {
        sessions.put("alice", value).pw(level("all")).await.unwrap();
    }
    let read = sessions.get("alice").await.unwrap();
    assert_eq!((texts(&read), read.expires(0).is_some()), (vec!["second".to_owned()], true));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_majority_is_enough_and_the_replica_count_and_staged_changes_stay() {
    let replicas = Some(ReplicaCount::DEFAULT.at_most(2));
    let rules = [("sessions".parse().unwrap(), BucketRules { replicas, ..BucketRules::default() })];
    let mut cluster = Cluster::start_with_buckets(3, rules.into()).await;
    let staged = vec![Change::Weigh { name: Cluster::name(1), weight: 2 }];
    for index in [1, 2] {
        cluster.control(index).await.unwrap().stage(staged.clone(), WITHIN).await.unwrap();
    }
    let sessions = cluster.patient_client().await.bucket("sessions").unwrap();
    cluster.kill(3);

    assert!(sessions.ensure_overwriting(TTL).await.unwrap());
    assert!(!sessions.ensure_overwriting(TTL).await.unwrap());
    for index in [1, 2] {
        assert_eq!(in_effect(&cluster, index, "sessions").await, (BucketRules { replicas, ..OVERWRITING }, TTL));
        assert_eq!(cluster.control(index).await.unwrap().unstage(WITHIN).await.unwrap(), staged);
    }
    cluster.kill(2);
    assert!(!sessions.ensure_overwriting(TTL).await.unwrap(), "an application starts even without a majority");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_what_changes_needs_a_permission_and_is_audited() {
    let mut cluster = Cluster::start_secure(1).await;
    for (user, grant) in
        [("app", "write:sessions"), ("owner", "settings:sessions"), ("ops", "operate"), ("other", "read:x")]
    {
        cluster.add_user(user, &[grant], None).await;
    }
    let no_settings = Err("manage the settings of `sessions`");
    let steps = [
        ("owner", TTL, Err("operate the cluster")),
        ("ops", TTL, no_settings),
        ("ops", None, Ok(true)),
        ("app", TTL, no_settings),
        ("owner", TTL, Ok(true)),
        ("app", TTL.map(|ttl| ttl + Duration::from_micros(1)), Ok(false)),
        ("other", TTL, no_settings),
    ];
    for (user, ttl, expected) in steps {
        let ensured = cluster.client_of(user).await.bucket("sessions").unwrap().ensure_overwriting(ttl).await;
        let expected =
            expected.map_err(|what| (ErrorKind::Denied, format!("permission denied: {user} may not {what}")));
        assert_eq!(ensured.map_err(|error| (error.kind(), error.to_string())), expected);
    }
    cluster.stop(1);
    let lines = cluster.audit_lines(1);
    let acts = lines.iter().filter(|line| line["outcome"] == "ok" && text(&line["action"]).starts_with("change "));
    assert_eq!(
        acts.map(|line| (text(&line["user"]), text(&line["action"]))).collect::<Vec<_>>(),
        [
            ("ops", "change the sibling mode of `sessions` to last-write-wins"),
            ("owner", "change ttl of bucket sessions")
        ]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_typed_bucket_nor_an_invalid_ttl_changes_the_layout() {
    let cluster = Cluster::start(1).await;
    let (client, control) = (cluster.patient_client().await, cluster.control(1).await.unwrap());
    let refused = client.bucket("sessions").unwrap().ensure_overwriting(Some(Duration::ZERO)).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Invalid);

    let views = client.counters("views").unwrap();
    let (bucket, rules) = (views.as_bucket().name().clone(), OVERWRITING);
    let refusals = [
        views.as_bucket().ensure_overwriting(TTL).await.unwrap_err(),
        control.try_ask(call::change_rules(bucket.clone(), rules), WITHIN).await.unwrap_err(),
        control.try_ask(call::stage(vec![Change::Bucket { bucket, rules }]), WITHIN).await.unwrap_err(),
    ];
    for refused in refusals {
        assert!(refused.to_string().starts_with("bucket views (counters) has no sibling mode"), "{refused}");
    }
    assert_eq!(control.transition(WITHIN).await.unwrap().newest, LayoutVersion(1));
}
