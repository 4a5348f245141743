//! Values with a TTL: every node returns them until they expire, and none afterwards. In the end they are deleted on
//! all nodes, even if nodes crash meanwhile (R12).

use std::collections::BTreeMap;
use std::time::Duration;

use starling_client::ClientError;
use starling_client::core::condition::Condition;
use starling_client::core::ids::RequestId;
use starling_client::core::layout::BucketRules;
use starling_client::core::object::{SiblingMode, Value};
use starling_client::core::wall::WallTime;
use starling_client::proto::data::{GetRequest, PutRequest, RequestError};
use starling_tests::{Cluster, Starling, eventually, level, list, put_request, short_or_soak, texts};

const CARTS: &str = "carts";
/// A bucket with last-write-wins.
const SESSIONS: &str = "sessions";
/// With these flags, expired values are deleted after a few seconds.
const FLAGS: [&str; 6] = ["--expiry-margin", "2s", "--reap-after", "3s", "--anti-entropy-interval", "1s"];
const TTL: Duration = Duration::from_secs(8);

async fn start(nodes: usize) -> Cluster {
    let cluster = Cluster::start_uninitialised_with(nodes, &FLAGS).await;
    let last_wins = BucketRules { mode: SiblingMode::LastWriteWins, ..BucketRules::default() };
    cluster.init(BTreeMap::from([(SESSIONS.parse().unwrap(), last_wins)])).await;
    cluster
}

fn now() -> WallTime {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    WallTime(0).after(since)
}

#[tokio::test(flavor = "multi_thread")]
async fn values_are_readable_until_they_expire_and_then_deleted_everywhere_despite_crashes() {
    let mut cluster = start(4).await;
    // Each attempt of a hedged put would have its own expiry time.
    let client = cluster.patient_client().await;
    let (starling, keys) = (Starling::of(&cluster), short_or_soak(40, 500));
    let mut expiry_times = BTreeMap::new();
    for name in [CARTS, SESSIONS] {
        let bucket = client.bucket(name).unwrap();
        bucket.put("permanent", "for good").w(level("all")).await.unwrap();
        for n in 0..keys {
            let before = now();
            bucket.put(format!("k{n}"), format!("{n}")).ttl(TTL).pw(level("quorum")).await.unwrap();
            let got = bucket.get(format!("k{n}")).r(level("quorum")).await.unwrap();
            let until = got.expires(0).expect("it has an expiry time");
            assert!(until >= before.after(TTL) && until <= now().after(TTL), "{until:?}");
            assert_eq!(texts(&got), [n.to_string()]);
            expiry_times.insert((name, n), until);
        }
    }
    // Wait for handoff before killing a node, because a listing is refused while a node that holds hints is down.
    cluster.wait_hints_drained().await;
    // This value expires before n4, which is down, has received it.
    cluster.kill(4);
    let killed = now();
    let carts = client.bucket(CARTS).unwrap();
    carts.put("short", "gone soon").ttl(Duration::from_millis(300)).await.unwrap();
    eventually("the value expires", || async {
        let got = carts.get("short").await.unwrap();
        if got.is_found() { Err(format!("{:?}", texts(&got))) } else { Ok(()) }
    })
    .await;
    // Gossip can still name n4 as the holder of a delivered hint, until it declares n4 dead.
    let listed =
        eventually("a listing succeeds", || async { carts.keys().await.map_err(|error| error.to_string()) }).await;
    assert!(!listed.keys.contains(&"short".into()), "an expired key is not listed");

    for ((name, n), until) in &expiry_times {
        let bucket = &client.bucket(name).unwrap();
        eventually("each value expires on time", || async move {
            let before = now();
            let got = bucket.get(format!("k{n}")).r(level("quorum")).await.unwrap();
            let after = now();
            match got.is_found() {
                true => {
                    assert!(before < *until, "{name}/k{n} is readable at {before:?}, after it has expired at {until:?}")
                }
                false => assert!(after >= *until, "{name}/k{n} is gone at {after:?}, before it expires at {until:?}"),
            }
            if got.is_found() { Err(format!("{name}/k{n} is still readable")) } else { Ok(()) }
        })
        .await;
    }
    // A round of GC needs every member, so nothing is deleted while one is down.
    eventually("all expired values are due for deletion", || async {
        let tombstones = starling.json(0, &["tombstones"]);
        if tombstones["due"] == tombstones["pending"] { Ok(()) } else { Err(tombstones.to_string()) }
    })
    .await;
    eventually("a round waits for n4", || async {
        let tombstones = starling.json(0, &["tombstones"]);
        let waits = |round: &serde_json::Value| list(&round["waits_for"]).iter().any(|member| member["node"] == "n4");
        if list(&tombstones["rounds"]).iter().any(waits) { Ok(()) } else { Err(tombstones.to_string()) }
    })
    .await;
    // On a slow machine, the first values can expire and be deleted before the last ones are written.
    let late = expiry_times.iter().filter(|(_, until)| **until > killed).map(|((name, n), _)| (*name, format!("k{n}")));
    for (name, key) in late.chain([(CARTS, "short".to_owned())]) {
        let left = client.bucket(name).unwrap().get(key.clone()).r(level("quorum")).await.unwrap();
        assert!(!left.clock().is_empty(), "{name}/{key} was deleted for good without n4");
    }
    cluster.restart(4).await;
    cluster.kill(2);
    cluster.restart(2).await;
    for index in 1..=4 {
        for name in [CARTS, SESSIONS] {
            for n in (0..keys).map(|n| format!("k{n}")).chain(["short".to_owned()]) {
                let (cluster, client) = (&cluster, &client);
                eventually("expired values are deleted on all nodes", || async {
                    let own = cluster.own_copy(client, index, name, &n).await.map_err(|error| error.to_string())?;
                    if own.clock().is_empty() { Ok(()) } else { Err(format!("n{index} holds {name}/{n}")) }
                })
                .await;
            }
        }
    }
    eventually("nothing is pending", || async {
        let tombstones = starling.json(0, &["tombstones"]);
        let is_done = tombstones["pending"] == 0 && list(&tombstones["silent"]).is_empty();
        if is_done { Ok(()) } else { Err(tombstones.to_string()) }
    })
    .await;
    for name in [CARTS, SESSIONS] {
        assert_eq!(texts(&client.bucket(name).unwrap().get("permanent").r(level("all")).await.unwrap()), ["for good"]);
    }
    for index in 1..=4 {
        cluster.verify(index).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_key_can_be_written_again_before_and_after_its_deletion() {
    let cluster = start(3).await;
    let client = cluster.client().await;
    let carts = client.bucket(CARTS).unwrap();
    carts.put("alice", "old").ttl(Duration::from_millis(200)).await.unwrap();
    eventually("the value expires", || async {
        let got = carts.get("alice").await.unwrap();
        if got.is_found() { Err("it is still readable".to_owned()) } else { Ok(()) }
    })
    .await;
    let gone = carts.get("alice").await.unwrap();
    assert!(gone.is_deleted() && gone.context().is_some());
    carts.put("alice", "new").context(gone.context()).await.unwrap();
    assert_eq!(texts(&carts.get("alice").await.unwrap()), ["new"]);

    let bob = carts.put("bob", "old").ttl(Duration::from_millis(200)).await.unwrap();
    assert_eq!(bob.siblings(), 1);
    eventually("the key is deleted for good", || async {
        let got = carts.get("bob").r(level("all")).await.unwrap();
        if got.clock().is_empty() { Ok(()) } else { Err(got.clock().to_string()) }
    })
    .await;
    // A context from before the GC does no harm, although the replicas have forgotten its clock.
    carts.put("bob", "new").context(bob.context()).await.unwrap();
    assert_eq!(texts(&carts.get("bob").r(level("all")).await.unwrap()), ["new"]);
    assert_eq!(
        texts(&carts.get("alice").r(level("all")).await.unwrap()),
        ["new"],
        "the new value has replaced the expired one"
    );
}

/// A client sends only a TTL, because its clock may differ from the nodes' clocks.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_cannot_set_the_expiry_time_itself() {
    let cluster = start(1).await;
    let value = Value::live("v".into()).expiring_at(now().after(TTL));
    let put = PutRequest { value, ..put_request(CARTS, "alice", "v", RequestId(1)) };
    let refused = cluster.direct(1).await.put(put).await.unwrap_err();
    assert!(matches!(refused, RequestError::Invalid(_)), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_clock_is_ahead_hides_no_value_and_lets_no_write_replace_one() {
    const TTL: Duration = Duration::from_secs(60 * 60);
    let cluster = Cluster::start_with_flags(3, &["--chaos"]).await;
    let client = cluster.client().await;
    let carts = client.bucket(CARTS).unwrap();
    let keys: Vec<String> = (10..40).map(|n| format!("k{n}")).collect();
    for key in &keys {
        carts.put(key.clone(), "old").ttl(TTL).w(level("all")).await.unwrap();
    }
    let _wrong = cluster.set_clock_ahead(3, Duration::from_secs(400 * 24 * 60 * 60)).await;
    for index in 1..=3 {
        let node = cluster.direct(index).await;
        assert_eq!(node.keys(CARTS.parse().unwrap()).await.unwrap(), keys, "n{index} lists all keys");
        for (request, key) in (1..).zip(&keys) {
            let put = put_request(CARTS, key, "new", RequestId(request));
            let get = GetRequest { r: level("one"), ..GetRequest::new(put.key.clone()) };
            let read = node.try_get(get).await.unwrap().unwrap();
            assert_eq!(read.siblings.len(), 1, "{key} is visible through n{index}");
            let refused = node.put_if(put, Condition::Absent).await.unwrap_err();
            assert!(matches!(refused, RequestError::ConditionNotMet(_)), "{key} through n{index}: {refused}");
        }
    }
    // The expiry time is right whichever node takes the write.
    for key in &keys {
        let before = now();
        carts.put(key.clone(), "new").context(carts.get(key.clone()).await.unwrap().context()).ttl(TTL).await.unwrap();
        let read = carts.get(key.clone()).await.unwrap();
        assert_eq!(texts(&read), ["new"]);
        let until = read.expires(0).expect("it has an expiry time");
        assert!(until >= before.after(TTL) && until <= now().after(TTL), "{until:?}");
    }
}

/// The key is used like a lock that is acquired again whenever it has expired.
#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_is_taken_again_after_each_expiry_collects_no_siblings() {
    let cluster = Cluster::start_with_flags(3, &["--max-siblings", "3"]).await;
    let client = cluster.client().await;
    let locks = client.bucket("locks").unwrap();
    for owner in 0..8 {
        eventually("the lock is free", || async {
            match locks.put("door", format!("owner {owner}")).ttl(Duration::from_millis(50)).if_absent().await {
                Err(ClientError::ConditionNotMet(_)) => Err("it is taken".to_owned()),
                taken => {
                    taken.unwrap();
                    Ok(())
                }
            }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_answer_to_a_put_says_when_the_value_expires_and_the_next_value_can_keep_that_time() {
    let cluster = start(3).await;
    let starling = Starling::of(&cluster);
    let put = |args: &[&str]| {
        let written = starling.json(0, &[&["put", CARTS, "alice"], args].concat())["expires_at"].clone();
        let read = starling.json(0, &["get", CARTS, "alice"])["siblings"][0]["expires_at"].clone();
        assert_eq!(written, read, "{args:?}");
        written
    };
    let first = put(&["a", "--ttl", "100years"]);
    assert!(first.is_string(), "{first}");
    assert_eq!(put(&["b", "--resolve", "--keep-ttl"]), first);
    assert!(put(&["c", "--resolve"]).is_null(), "a time to live belongs to the value, not to the key");
    assert!(put(&["d", "--resolve", "--keep-ttl"]).is_null());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_expires_between_a_read_and_a_put_that_keeps_its_ttl_does_not_come_back() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client().await;
    let carts = client.bucket(CARTS).unwrap();
    let (stored, read) = eventually("a value is read before it expires", || async {
        let before = carts.get("alice").await.unwrap().context();
        let stored = carts.put("alice", "figs").context(before).ttl(Duration::from_millis(500)).await.unwrap();
        let read = carts.get("alice").await.unwrap();
        if read.is_found() { Ok((stored, read)) } else { Err("it has expired".to_owned()) }
    })
    .await;
    eventually("the value expires", || async {
        if carts.get("alice").await.unwrap().is_found() { Err("it is readable".to_owned()) } else { Ok(()) }
    })
    .await;
    let late = carts.put("alice", "figs, tea").if_unchanged(read.context()).keep_ttl().await.unwrap();
    let later = carts.put("alice", "figs, tea, milk").context(late.context()).keep_ttl().await.unwrap();
    assert_eq!([late.expiry(), later.expiry()], [stored.expiry(); 2]);

    let expired = carts.get("alice").await.unwrap();
    assert!(!expired.is_found());
    carts.put("alice", "rye").context(expired.context()).keep_ttl().await.unwrap();
    assert_eq!(texts(&carts.get("alice").await.unwrap()), ["rye"], "a writer that saw no value starts a new one");
}
