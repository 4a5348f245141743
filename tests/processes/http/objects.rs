//! Reads, writes and deletes of single values.

use std::collections::BTreeMap;

use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use starling_client::{Context, Metadata};
use starling_core::layout::BucketRules;
use starling_core::object::SiblingMode;
use starling_tests::{Cluster, PATIENT_NODES, Starling, eventually, level, texts};

use super::{ALICE, VCLOCK};

const DESCRIBED: [(&str, &str); 7] = [
    ("Content-Type", "text/plain; charset=iso-8859-1"),
    ("Content-Encoding", "gzip"),
    ("X-Riak-Meta-Owner", "Zoë"),
    ("X-Riak-Index-City_bin", "Bern, Chur"),
    ("X-Riak-Index-Age_int", "-7, 41"),
    ("Link", r#"</buckets/people/keys/bob>; riaktag="friend""#),
    ("X-Riak-ClientId", "ignored"),
];

#[tokio::test(flavor = "multi_thread")]
async fn a_value_comes_back_from_every_node_with_its_metadata_also_after_a_crash() {
    let mut cluster = Cluster::start_with_flags(4, &PATIENT_NODES).await;
    let client = cluster.client().await;
    let fallback = cluster.http(cluster.fallbacks(&client, "carts", "alice")[0]);
    fallback.send("PUT", &format!("{ALICE}?w=all"), &DESCRIBED, "figs").await.expect(204);
    cluster.kill_all();
    cluster.restart_all().await;
    for index in 1..=4 {
        let read = cluster.http(index).get(ALICE).await.expect(200);
        assert_eq!(read.text(), "figs");
        DESCRIBED[..5].iter().for_each(|(name, value)| assert_eq!(read.header(name), *value));
        assert_eq!(read.header("Link"), format!(r#"</buckets/carts>; rel="up", {}"#, DESCRIBED[5].1));
        assert!(read.header("ETag").starts_with('"') && read.header("ETag").ends_with('"'));
        assert!(read.header("Last-Modified").ends_with(" GMT") && !read.header(VCLOCK).is_empty());
        assert!(!read.headers.contains_key("X-Riak-ClientId"));
    }
    let (http, read) = (cluster.http(1), cluster.http(1).get(ALICE).await);
    let head = http.send("HEAD", ALICE, &[], "").await.expect(200);
    assert_eq!(
        (head.header("Content-Length"), head.header("ETag"), head.text()),
        ("4", read.header("ETag"), String::new())
    );

    let echoed = [(VCLOCK, read.header(VCLOCK)), ("Link", read.header("Link"))];
    let again = http.send("POST", &format!("{ALICE}?pw=all&returnbody=true"), &echoed, "milk").await.expect(200);
    assert_eq!((again.text(), again.header("Link")), ("milk".to_owned(), read.header("Link")));
    assert!(!again.headers.contains_key("X-Riak-Meta-Owner"), "a write replaces the metadata too");
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_reaches_a_replica_by_handoff_and_by_anti_entropy() {
    let mut cluster = Cluster::start_with_flags(4, &["--anti-entropy-interval", "200ms"]).await;
    let client = cluster.client().await;
    let [late, wiped, third] = cluster.primaries(&client, "carts", "alice")[..] else { panic!("three primaries") };
    cluster.kill(late);
    cluster.http(third).send("PUT", &format!("{ALICE}?w=all&sloppy=true&ttl=1h"), &DESCRIBED, "figs").await.expect(204);
    cluster.restart(late).await;
    cluster.wait_hints_drained().await;
    cluster.kill(wiped);
    cluster.wipe(wiped);
    cluster.launch(wiped);
    cluster.wait_rebuilt(wiped).await;
    for alone in [late, wiped] {
        cluster.kill_all();
        cluster.launch(alone);
        cluster.wait_serving(alone).await;
        let read = eventually("the node serves", || async {
            let read = cluster.http(alone).get(&format!("{ALICE}?r=1")).await;
            if read.status == 200 { Ok(read) } else { Err(read.text()) }
        });
        assert_eq!(read.await.header("X-Riak-Meta-Owner"), "Zoë");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn http_and_the_native_protocol_share_values_metadata_and_contexts() {
    let cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let (http, carts) = (cluster.http(1), cluster.patient_client().await.bucket("carts").unwrap());
    let context: Context = carts.put("alice", "figs").w(level("all")).await.unwrap().context().unwrap();
    assert_eq!(http.get(ALICE).await.expect(200).header("Content-Type"), "application/octet-stream");
    let form = ("Content-Type", "application/x-www-form-urlencoded");
    http.send("PUT", &format!("/types/default{ALICE}"), &[(VCLOCK, &context.to_string()), form], "milk")
        .await
        .expect(204);
    let read = carts.get("alice").await.unwrap();
    assert_eq!((texts(&read), read.metadata(0).content_type()), (vec!["milk".to_owned()], form.1));

    let metadata = Metadata::new([("meta-a", "b"), ("set-cookie", "c"), ("content-length", "1")]).unwrap();
    carts.put("alice", "nuts").metadata(metadata.clone()).context(read.context()).await.unwrap();
    let read = http.get(ALICE).await.expect(200);
    assert_eq!((read.text(), read.header("X-Riak-Meta-A")), ("nuts".to_owned(), "b"));
    assert!(!read.headers.contains_key("Set-Cookie"), "only known names become headers");
    let names = [VCLOCK, "X-Riak-Meta-A", "X-Starling-Field-Set-Cookie", "X-Starling-Field-Content-Length"];
    http.send("PUT", ALICE, &names.map(|name| (name, read.header(name))), "oats").await.expect(204);
    let read = carts.get("alice").await.unwrap();
    assert_eq!((texts(&read), read.metadata(0)), (vec!["oats".to_owned()], metadata));
    http.send("PUT", ALICE, &[("X-Starling-Field-Meta-A", "b")], "rye").await.expect_saying(400, "as x-riak-meta-a");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_keeps_metadata() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let (http, starling) = (cluster.http(1), Starling::of(&cluster));
    http.send("PUT", ALICE, &DESCRIBED, "figs").await.expect(204);
    starling.json(0, &["put", "carts", "bob", "{}", "--content-type", "application/json"]);
    assert_eq!(starling.json(0, &["get", "carts", "alice"])["siblings"][0]["metadata"]["meta-owner"], "Zoë");
    let file = starling.home().join("carts.jsonl").to_str().unwrap().to_owned();
    starling.json(0, &["export", "carts", &file]);
    starling.json(0, &["import", "copies", &file]);
    assert_eq!(starling.json(0, &["import", "copies", &file, "--verify"])["matching"], 2);
    let copy = http.get("/buckets/copies/keys/alice").await.expect(200);
    DESCRIBED[..5].iter().for_each(|(name, value)| assert_eq!(copy.header(name), *value));
    assert_eq!(http.get("/buckets/copies/keys/bob").await.header("Content-Type"), "application/json");
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_decoded_exactly_once() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let (http, bucket) = (cluster.http(1), cluster.patient_client().await.bucket("a/b ü").unwrap());
    let longest: Vec<u8> = (0..=255).cycle().take(2048).collect();
    let encoded = percent_encode(&longest, NON_ALPHANUMERIC).to_string();
    let keys: [(&str, &[u8]); 10] = [
        ("%2541", b"%41"),
        ("%41", b"A"),
        ("a%2Fb", b"a/b"),
        ("a+b", b"a+b"),
        ("a%20b", b"a b"),
        (".", b"."),
        ("..", b".."),
        ("preflist", b"preflist"),
        ("%00", b"\0"),
        (&encoded, &longest),
    ];
    let path = |segment| format!("/buckets/a%2Fb%20%C3%BC/keys/{segment}");
    for (segment, key) in keys {
        http.put(&path(segment), key.to_vec()).await.expect(204);
    }
    for (segment, key) in keys {
        let read = http.get(&path(segment)).await.expect(200);
        assert_eq!((&read.body[..], read.header("Link")), (key, r#"</buckets/a%2Fb%20%C3%BC>; rel="up""#));
        assert_eq!(bucket.get(key.to_vec()).await.unwrap().siblings()[0].value, key);
        let in_query = format!("/v1/object?bucket=a%2Fb+%C3%BC&key={}", percent_encode(key, NON_ALPHANUMERIC));
        assert_eq!(http.get(&in_query).await.expect(200).body, key);
    }
    assert_eq!(http.get(&path("%2E%2E")).await.text(), "..");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_key_is_not_found_and_has_a_context() {
    let cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let http = cluster.http(1);
    let never = http.get(ALICE).await.expect(404);
    assert_eq!(never.text(), "not found\n");
    assert!(!never.headers.contains_key(VCLOCK) && !never.headers.contains_key("X-Riak-Deleted"));
    http.delete(ALICE).await.expect(404);

    let first = http.put(ALICE, "figs").await.expect(204);
    http.put(ALICE, "milk").await.expect(204);
    http.send("DELETE", &format!("{ALICE}?rw=all&pr=1&pw=1&dw=1&timeout=60000"), &[(VCLOCK, first.header(VCLOCK))], "")
        .await
        .expect(204);
    assert_eq!(http.get(ALICE).await.expect(200).text(), "milk", "a delete removes only what its context covers");
    http.delete(&format!("{ALICE}?vtag=any")).await.expect_saying(400, "cannot choose a sibling");
    http.delete(&format!("{ALICE}?r=all&w=all")).await.expect(204);
    let deleted = http.get(ALICE).await.expect(404);
    assert_eq!((deleted.text(), deleted.header("X-Riak-Deleted")), ("not found\n".to_owned(), "true"));
    http.delete(ALICE).await.expect(404);
    let again = http.send("PUT", ALICE, &[(VCLOCK, deleted.header(VCLOCK))], "nuts").await.expect(204);
    assert!(again.headers.contains_key(VCLOCK), "the write has replaced the tombstone, and stands alone");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_node_picks_a_key_for_a_post_without_one() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let http = cluster.http(1);
    let first = http.send("POST", "/buckets/orders/keys", &[], "figs").await.expect(201);
    let second = http.send("POST", "/types/default/buckets/orders/keys?returnbody=true", &[], "milk").await.expect(201);
    assert!(
        first.header("Location").starts_with("/buckets/orders/keys/")
            && second.header("Location").starts_with("/types/")
    );
    assert_eq!(http.get(first.header("Location")).await.text(), "figs");
    assert_eq!(
        (second.text(), http.get(second.header("Location")).await.text()),
        ("milk".to_owned(), "milk".to_owned())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_with_an_idempotency_key_happens_once() {
    let cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let (once, path) = ([("Idempotency-Key", "order 17")], format!("{ALICE}?w=all"));
    let mut locations = Vec::new();
    for index in 1..=3 {
        cluster.http(index).send("PUT", &path, &once, "figs").await.expect(204);
        let created = cluster.http(index).send("POST", "/buckets/orders/keys?w=all", &once, "figs").await.expect(201);
        locations.push(created.header("Location").to_owned());
    }
    let http = cluster.http(1);
    assert_eq!(http.get(ALICE).await.expect(200).text(), "figs");
    assert!(locations.iter().all(|location| *location == locations[0]), "{locations:?}");
    http.send("PUT", &path, &once, "milk").await.expect_saying(400, "for a different value");

    let delete = [("Idempotency-Key", "\"delete 1\"")];
    http.send("DELETE", &path, &delete, "").await.expect(204);
    http.send("DELETE", &path, &delete, "").await.expect(204);
    http.put(&path, "nuts").await.expect(204);
    http.send("DELETE", &path, &delete, "").await.expect(204);
    assert_eq!(http.get(ALICE).await.expect(200).text(), "nuts", "a repeated delete does not remove a later value");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_expires_after_its_ttl() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let (http, typed) = (cluster.http(1), ("Content-Type", "text/plain"));
    let written = http.send("PUT", &format!("{ALICE}?ttl=30m"), &[typed], "figs").await.expect(204);
    let kept = http
        .send("PUT", &format!("{ALICE}?ttl=keep"), &[typed, (VCLOCK, written.header(VCLOCK))], "milk")
        .await
        .expect(204);
    assert_eq!(http.get(ALICE).await.header("X-Starling-Expires-At"), written.header("X-Starling-Expires-At"));
    let last = http.send("PUT", &format!("{ALICE}?ttl=0.05"), &[typed, (VCLOCK, kept.header(VCLOCK))], "nuts").await;
    eventually("it has expired", || async {
        (http.get(ALICE).await.status == 404).then_some(()).ok_or("found".to_owned())
    })
    .await;
    let unchanged = [("X-Riak-If-Not-Modified", last.header(VCLOCK)), ("If-Match", "*")];
    http.send("PUT", &format!("{ALICE}?ttl=keep"), &unchanged, "nuts").await.expect_saying(412, "has no value");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_last_write_wins_bucket_needs_no_header() {
    let rules = BucketRules { replicas: None, mode: SiblingMode::LastWriteWins };
    let cluster = Cluster::start_with_buckets(3, BTreeMap::from([("carts".parse().unwrap(), rules)])).await;
    for (index, value) in [(1, "figs"), (2, "milk"), (3, "nuts")] {
        cluster.http(index).put(&format!("{ALICE}?w=all&asis=false"), value).await.expect(204);
        assert_eq!(cluster.http(1).get(ALICE).await.expect(200).text(), value);
    }
}
