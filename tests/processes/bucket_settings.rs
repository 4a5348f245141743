//! Settings of buckets can be changed through any node that reaches a majority, and gossip spreads them to all others.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use starling_client::ClientError;
use starling_tests::{Cluster, Http, Starling, eventually, level, list, text, texts};
use tokio::task::JoinSet;

use crate::network_partition::wait_seen;

/// The settings of a bucket, as one node sees them.
fn settings_on(starling: &Starling, cluster: &Cluster, index: usize, bucket: &str) -> Value {
    let shown = starling.json(0, &["bucket", "show", bucket, "--allow-minority", "--node", cluster.address(index)]);
    let settings = list(&shown["settings"]).iter();
    settings.map(|setting| (text(&setting["setting"]).to_owned(), setting["value"].clone())).collect()
}

async fn wait_for_settings(starling: &Starling, cluster: &Cluster, nodes: &[usize], expected: &Value) {
    for index in nodes {
        eventually("the node has the new settings", || async {
            let settings = settings_on(starling, cluster, *index, "carts");
            if settings == *expected { Ok(()) } else { Err(format!("n{index}: {settings}")) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_on_one_node_reaches_all_others_even_if_that_node_is_killed() {
    let mut cluster = Cluster::start(3).await;
    let (starling, client) = (Starling::of(&cluster), cluster.client().await);
    let carts = client.bucket("carts").unwrap();
    cluster.kill(3);
    let set = ["bucket", "set", "carts", "--r", "one", "--w", "one", "--ttl", "1s", "--max-siblings", "2"];
    let answer = starling.json(0, &[&set[..], &["--node", cluster.address(1)]].concat());
    assert!(list(&answer["settings"]).iter().all(|setting| setting["set_on"] == "n1"), "{answer}");
    let expected = json!({"r": "one", "w": "one", "ttl": "1000", "max_siblings": "2"});
    wait_for_settings(&starling, &cluster, &[1, 2], &expected).await;
    // n3 was down during the change, and n1 is now killed, so n3 has to learn the change from another node.
    cluster.kill(1);
    cluster.restart(3).await;
    wait_for_settings(&starling, &cluster, &[3], &expected).await;

    let put = |key: &'static str| carts.put(key, "apples");
    assert_eq!(put("alice").await.unwrap().quorum().replicas(), 1);
    assert_eq!(carts.get("alice").await.unwrap().quorum().map(|quorum| quorum.replicas()), Some(1));
    for _ in 0..2 {
        assert_eq!(
            put("siblings").for_good().w(level("2")).await.unwrap().quorum().replicas(),
            2,
            "the request overrides the setting"
        );
    }
    match put("siblings").await {
        Err(ClientError::Invalid(reason)) => assert!(reason.contains("over the limit of 2"), "{reason}"),
        other => panic!("{other:?}"),
    }
    put("never expires").for_good().await.unwrap();
    assert_eq!(carts.get("never expires").r(level("quorum")).await.unwrap().expires(0), None);
    put("expires later").ttl(Duration::from_secs(600)).await.unwrap();
    eventually("the default time to live applies", || async {
        let got = carts.get("alice").r(level("quorum")).await.unwrap();
        if got.is_found() { Err(format!("{:?}", texts(&got))) } else { Ok(()) }
    })
    .await;
    let quorum = || level("quorum");
    assert_eq!(texts(&carts.get("never expires").r(quorum()).await.unwrap()), ["apples"]);
    assert!(carts.get("expires later").r(quorum()).await.unwrap().expires(0).is_some());

    starling.json(0, &["bucket", "set", "carts", "--ttl", "never", "--r", "default", "--node", cluster.address(3)]);
    cluster.restart(1).await;
    let expected = json!({"r": null, "w": "one", "ttl": null, "max_siblings": "2"});
    wait_for_settings(&starling, &cluster, &[1, 2, 3], &expected).await;
    assert_eq!(carts.get("never expires").await.unwrap().quorum().map(|quorum| quorum.replicas()), Some(2));
    put("bob").w(level("quorum")).await.unwrap();
    let bob = carts.get("bob").await.unwrap();
    assert_eq!((texts(&bob), bob.expires(0)), (vec!["apples".to_owned()], None));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_cut_off_changes_no_setting_unless_the_request_allows_a_minority() {
    let cluster = Cluster::start_with_relay(3).await;
    let starling = Starling::of_node(&cluster, 3);
    let http = cluster.http(3);
    starling.json(0, &["bucket", "overwrite", "carts"]);
    cluster.cut(&[3]);
    wait_seen(&cluster, &[3], &[1, 2], false).await;

    let refused = starling.error(1, &["bucket", "set", "carts", "--ttl", "1h"]);
    let message = text(&refused["message"]);
    assert!(message.contains("n1, n2 did not answer") && message.contains("--allow-minority"), "{refused}");
    let props = r#"{"props":{"r":"one"}}"#;
    http.put("/buckets/carts/props", props).await.expect_saying(503, "allow_minority=true");
    http.delete("/buckets/carts/props").await.expect_saying(503, "allow_minority=true");
    http.put("/v1/buckets/carts/overwriting", r#"{"ttl":"1h"}"#).await.expect_saying(503, "--allow-minority");
    assert_eq!(settings_on(&starling, &cluster, 3, "carts"), json!({}));

    starling.json(0, &["bucket", "set", "carts", "--w", "one", "--allow-minority"]);
    http.put("/buckets/carts/props?allow_minority=true", props).await.expect(204);
    http.put("/buckets/carts/keys/alice", "figs").await.expect(204);
    Starling::of_node(&cluster, 1).json(0, &["bucket", "set", "carts", "--max-siblings", "2"]);
    cluster.heal();
    wait_for_settings(&starling, &cluster, &[1, 2, 3], &json!({"r": "one", "w": "one", "max_siblings": "2"})).await;
}

fn set_ttl(cluster: &Cluster, ttl: &str) {
    Starling::of_node(cluster, 1).json(0, &["bucket", "set", "carts", "--ttl", ttl]);
}

/// Puts new keys without a pause, and returns the first key that is acknowledged.
async fn first_acknowledged(http: Http) -> String {
    let attempts = async {
        let mut attempt = 0;
        loop {
            attempt += 1;
            if http.put(&format!("/buckets/carts/keys/k{attempt}"), "figs").await.status == 204 {
                return format!("k{attempt}");
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(90), attempts).await.expect("no put was acknowledged")
}

async fn assert_never_expires(cluster: &Cluster, key: String) {
    let carts = cluster.patient_client().await.bucket("carts").unwrap();
    let found =
        eventually("the key is read", || async { carts.get(key.clone()).await.map_err(|it| it.to_string()) }).await;
    assert_eq!((texts(&found), found.expires(0)), (vec!["figs".to_owned()], None));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_restarts_alone_learns_a_missed_ttl_before_it_acknowledges_a_write() {
    let mut cluster = Cluster::start(3).await;
    set_ttl(&cluster, "1h");
    cluster.kill(3);
    set_ttl(&cluster, "never");
    cluster.kill_all();
    cluster.restart(3).await;
    let put = tokio::spawn(first_acknowledged(cluster.http(3)));
    cluster.restart(2).await;
    assert_never_expires(&cluster, put.await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_frozen_learns_a_missed_ttl_before_it_acknowledges_a_write() {
    let mut cluster = Cluster::start(3).await;
    set_ttl(&cluster, "1h");
    cluster.pause(3);
    wait_seen(&cluster, &[1, 2], &[3], false).await;
    let put = tokio::spawn(first_acknowledged(cluster.http(3)));
    set_ttl(&cluster, "never");
    cluster.resume(3);
    assert_never_expires(&cluster, put.await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_cut_off_learns_a_missed_ttl_before_it_acknowledges_a_write() {
    let cluster = Cluster::start_with_relay(3).await;
    set_ttl(&cluster, "1h");
    cluster.cut(&[3]);
    wait_seen(&cluster, &[1, 2], &[3], false).await;
    wait_seen(&cluster, &[3], &[1, 2], false).await;
    set_ttl(&cluster, "never");
    let put = tokio::spawn(first_acknowledged(cluster.http(3)));
    cluster.heal();
    assert_never_expires(&cluster, put.await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_majority_shows_its_settings_only_if_the_request_allows_a_minority() {
    let mut cluster = Cluster::start(3).await;
    set_ttl(&cluster, "1h");
    cluster.kill_all();
    cluster.restart(3).await;
    let starling = Starling::of_node(&cluster, 3);
    let http = cluster.http(3);
    for command in [&["bucket", "show", "carts"][..], &["bucket", "list"]] {
        assert!(text(&starling.error(1, command)["message"]).contains("--allow-minority"));
        assert!(starling.json(0, &[command, &["--allow-minority"]].concat()).to_string().contains("3600000"));
    }
    for path in ["/v1/buckets", "/v1/buckets/carts", "/buckets/carts/props"] {
        http.get(path).await.expect_saying(503, "allow_minority=true");
        http.get(&format!("{path}?allow_minority=true")).await.expect_saying(200, "3600");
    }
    cluster.restart(2).await;
    starling.json(0, &["bucket", "show", "carts"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cli_and_http_store_the_same_settings_and_wait_until_all_members_have_them() {
    let cluster = Cluster::start(3).await;
    let starling = Starling::of(&cluster);
    let check = async |bucket: &str| {
        for index in 1..=3 {
            let shown = cluster.http(index).get(&format!("/v1/buckets/{bucket}?type=strict")).await.expect(200).json();
            assert_eq!(shown["settings"][0]["value"], "one", "n{index}: {shown}");
            assert_eq!(shown["settings"][0]["ignored_because"], "keys of this type always need a majority");
        }
    };
    starling.json(0, &["bucket", "set", "a", "--type", "strict", "--r", "one"]);
    check("a").await;
    let props = json!({"props": {"r": "one"}}).to_string();
    cluster.http(1).send("PUT", "/types/strict/buckets/b/props", &[], props).await.expect(204);
    check("b").await;
}

/// Requests use r=3 and w=3 by default, although the bucket has fewer replicas for a while.
#[tokio::test(flavor = "multi_thread")]
async fn default_quorums_stay_possible_while_the_number_of_replicas_changes() {
    let cluster = Cluster::start(4).await;
    let (starling, client) = (Starling::of(&cluster), cluster.client().await);
    starling.json(0, &["bucket", "set", "carts", "--r", "3", "--w", "3"]);
    for index in 1..=4 {
        wait_for_settings(&starling, &cluster, &[index], &json!({"r": "3", "w": "3"})).await;
    }
    let is_done = Arc::new(AtomicBool::new(false));
    let mut clients = JoinSet::new();
    for client_number in 0..6 {
        let (carts, is_done) = (client.bucket("carts").unwrap(), Arc::clone(&is_done));
        clients.spawn(async move {
            let mut count = 0;
            while !is_done.load(Ordering::Relaxed) {
                let key = format!("k{client_number}/{}", count % 50);
                let read = carts.get(key.clone()).await.unwrap();
                carts.put(key, format!("{count}")).context(read.context()).await.unwrap();
                count += 1;
            }
            count
        });
    }
    for replicas in ["2", "cluster", "1", "cluster"] {
        starling.json(0, &["bucket", "set", "carts", "--replicas", replicas]);
        starling.json(0, &["cluster", "commit", "--wait"]);
    }
    is_done.store(true, Ordering::Relaxed);
    assert!(clients.join_all().await.into_iter().all(|count| count > 0));
    let carts = client.bucket("carts").unwrap();
    assert_eq!(carts.put("alice", "apples").await.unwrap().quorum().replicas(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_concurrent_changes_the_same_one_wins_on_every_node() {
    let cluster = Cluster::start(3).await;
    let starling = Starling::of(&cluster);
    let on = |index: usize, r: &'static str| ["bucket", "set", "carts", "--r", r, "--node", cluster.address(index)];
    let (first, second) = (on(1, "one"), on(2, "all"));
    let (first, second) = std::thread::scope(|scope| {
        let first = scope.spawn(|| starling.json(0, &first));
        let second = scope.spawn(|| starling.json(0, &second));
        (first.join().unwrap(), second.join().unwrap())
    });
    let version = |answer: &Value| text(&answer["settings"][0]["set_at"]).to_owned();
    assert_ne!(version(&first), "");
    let shown = |index: usize| starling.json(0, &["bucket", "show", "carts", "--node", cluster.address(index)]);
    eventually("all nodes agree", || async {
        let all = [shown(1), shown(2), shown(3)];
        if list(&all[0]["settings"]).len() == 1 && all.iter().all(|one| *one == all[0]) {
            return Ok(());
        }
        Err(format!("{all:?}"))
    })
    .await;
    let winner = shown(3)["settings"][0].clone();
    let later = if version(&first) > version(&second) { &first } else { &second };
    if version(&first) != version(&second) {
        assert_eq!(winner, later["settings"][0], "the later change wins");
    }
    starling.json(0, &on(3, "2"));
    eventually("a change made after both replaces them", || async {
        let all = [shown(1), shown(2)].map(|shown| shown["settings"][0]["value"].clone());
        if all == ["2", "2"] { Ok(()) } else { Err(format!("{all:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_setting_is_refused_with_the_valid_range() {
    let cluster = Cluster::start(3).await;
    let starling = Starling::of(&cluster);
    let refused = |code, args: &[&str]| {
        let error = starling.error(code, &[&["bucket", "set", "carts"][..], args].concat());
        text(&error["message"]).to_owned()
    };
    assert_eq!(refused(2, &["--r", "9"]), "r=9 cannot be met: keys of this bucket have 3 replicas");
    assert!(refused(1, &["--max-siblings", "0"]).contains("use 1 to 10000"));
    assert!(refused(1, &["--max-object-size", "1GiB"]).contains("use 1 to 67108864"));
    assert_eq!(settings_on(&starling, &cluster, 1, "carts"), json!({}));
}
