//! Callers learn nothing about data, or about the node, beyond what their permissions cover.

use serde_json::{Value, json};
use starling_client::ClientError;
use starling_core::report::{Outcome, ReplicaReport};
use starling_tests::{Cluster, Reply, Starling, eventually, level};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::{ALICE, Session};

const ABSENT: &str = "/buckets/carts/keys/absent";

/// The whole reply as text, except for its date.
fn content(mut reply: Reply) -> String {
    reply.headers.remove("Date");
    format!("{reply:?}")
}

fn buckets_in(list: &Value) -> Vec<&str> {
    let mut names: Vec<&str> = list.as_array().unwrap().iter().map(|item| item["bucket"].as_str().unwrap()).collect();
    names.sort_unstable();
    names
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_is_the_same_whether_the_key_exists_or_not() {
    let cluster = Cluster::start_secure(1).await;
    let mut root = Session::of(&cluster, "root").await;
    root.put(ALICE, "figs").await.expect(204);
    let stranger = Session::with_grants(&cluster, "bob", &["read:other", "write:other"]).await;
    for (mut caller, status) in [(stranger, 403), (Session::anonymous(&cluster).await, 401)] {
        for method in ["GET", "HEAD", "PUT", "POST", "DELETE"] {
            for headers in [&[][..], &[("If-None-Match", "*")], &[("If-Match", "*")]] {
                let present = caller.send(method, ALICE, headers, "").await.expect(status);
                assert_eq!(content(present), content(caller.send(method, ABSENT, headers, "").await));
            }
        }
    }
    assert_eq!(root.get(ALICE).await.expect(200).text(), "figs");
    root.get(ABSENT).await.expect(404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_who_may_only_write_cannot_read_by_writing() {
    let cluster = Cluster::start_secure(1).await;
    let mut root = Session::of(&cluster, "root").await;
    let context = root.put(&format!("{ALICE}?ttl=1h"), "figs").await.expect(204).header("X-Riak-Vclock").to_owned();
    let mut writer = Session::with_grants(&cluster, "bob", &["write:carts"]).await;
    let conditions = [
        ("If-Match", "*"),
        ("If-None-Match", "*"),
        ("If-None-Match", "tag"),
        ("If-Unmodified-Since", "Sun, 06 Nov 1994 08:49:37 GMT"),
        ("X-Riak-If-Not-Modified", context.as_str()),
    ];
    for method in ["PUT", "DELETE"] {
        for condition in conditions {
            writer.send(method, ALICE, &[condition], "").await.expect_saying(403, "bob may not read `carts`");
        }
    }
    writer.put(&format!("{ALICE}?returnbody=true"), "").await.expect_saying(403, "bob may not read `carts`");
    assert_eq!(root.get(ALICE).await.expect(200).text(), "figs");

    let written = writer.put(&format!("{ALICE}?ttl=keep"), "tea").await.expect(204);
    assert!(["X-Starling-Siblings", "X-Starling-Expires-At"].iter().all(|name| !written.headers.contains_key(*name)));
    assert!(!writer.put("/buckets/carts/keys/new", "tea").await.expect(204).headers.contains_key("X-Riak-Vclock"));
    root.get(ALICE).await.expect(300);
    let bad_context = [("X-Riak-Vclock", "AAAA")];
    let refused = writer.send("DELETE", ALICE, &bad_context, "").await.expect(400);
    assert_eq!(content(refused), content(writer.send("DELETE", ABSENT, &bad_context, "").await));
    let deleted = writer.send("DELETE", ALICE, &[], "").await.expect(204);
    assert_eq!(content(deleted), content(writer.send("DELETE", ABSENT, &[], "").await));
    root.get(ALICE).await.expect(404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_needs_read_for_its_contents_and_three_permissions_for_a_delete() {
    let cluster = Cluster::start_secure(1).await;
    let range = "/v1/range?type=ordered&bucket=carts&group=shop";
    let mut alice = Session::with_grants(&cluster, "alice", &["list:carts", "read:carts", "write:carts"]).await;
    alice.put("/types/ordered/buckets/carts/keys/shop%2F1", "figs").await.expect(204);
    let mut bob = Session::with_grants(&cluster, "bob", &["list:carts"]).await;
    for allowed in ["values=false", "count=true"] {
        let page = bob.get(&format!("{range}&{allowed}")).await.expect(200);
        assert_eq!(page.json()["count"], 1);
        assert!(["figs", "context", "clock"].iter().all(|secret| !page.text().contains(secret)), "{page:?}");
    }
    for refused in ["", "&values=false&contexts=true"] {
        bob.get(&format!("{range}{refused}")).await.expect_saying(403, "bob may not read");
    }
    for (lacking, grants) in [("list", ["read", "write"]), ("read", ["list", "write"]), ("write", ["list", "read"])] {
        let mut user = Session::with_grants(&cluster, &format!("no-{lacking}"), &grants).await;
        user.send("DELETE", range, &[], "").await.expect_saying(403, &format!("may not {lacking}"));
    }
    assert_eq!(alice.send("DELETE", range, &[], "").await.expect(200).json()["deleted"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_riak_query_needs_read_for_terms_and_settings_to_create_its_index() {
    let cluster = Cluster::start_secure(1).await;
    let query = "/buckets/carts/index/item_bin/figs";
    let mut root = Session::of(&cluster, "root").await;
    root.send("PUT", ALICE, &[("X-Riak-Index-Item_bin", "figs")], "").await.expect(204);
    let mut alice = Session::with_grants(&cluster, "alice", &["list:carts", "read:carts"]).await;
    alice.get(query).await.expect_saying(403, "`starling index create carts riak`");
    let first = || async {
        let reply = Session::of(&cluster, "root").await.get(query).await;
        if reply.status == 200 { Ok(()) } else { Err(reply.text()) }
    };
    eventually("the query of root has built the index", first).await;
    assert_eq!(alice.get(query).await.expect(200).json()["keys"][0], "alice");
    let mut bob = Session::with_grants(&cluster, "bob", &["list:carts"]).await;
    for refused in [query, "/v1/query?bucket=carts&index=riak&count=true"] {
        bob.get(refused).await.expect_saying(403, "bob may not read");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bulk_requests_show_only_keys_to_a_user_who_may_not_read() {
    let cluster = Cluster::start_secure(1).await;
    let mut root = Session::of(&cluster, "root").await;
    root.put(&format!("{ALICE}?ttl=1h"), "figs").await.expect(204);
    let partition = root.get(&format!("{ALICE}/preflist")).await.json()["preflist"][0]["partition"].take();
    let mut bob = Session::with_grants(&cluster, "bob", &["write:carts", "list:carts"]).await;
    let page = bob.get(&format!("/v1/scan?bucket=carts&first_partition={partition}")).await.expect(200).text();
    assert!(page.contains("alice") && !page.contains("figs") && !page.contains("context"), "{page}");
    for more in ["values", "clocks", "tombstones"] {
        bob.get(&format!("/v1/scan?bucket=carts&{more}=true")).await.expect_saying(403, "bob may not read `carts`");
    }

    let url = "/v1/put-many?bucket=carts&ttl=keep";
    let conditional = json!({ "writes": [{ "key": "alice", "value": "tea", "condition": "absent" }] });
    bob.send("POST", url, &[], &conditional.to_string()).await.expect_saying(403, "bob may not read `carts`");
    let writes = [("alice", Some("tea")), ("new", Some("tea")), ("absent", None)];
    let body = json!({ "writes": writes.map(|(key, value)| json!({ "key": key, "value": value, "delete": value.is_none() })) });
    let bare = |key| json!({ "key": { "utf8": key }, "context": null, "sibling_count": null, "expires_at": null });
    let answer = bob.send("POST", url, &[], &body.to_string()).await.expect(200).json();
    assert_eq!(answer, json!({ "results": writes.map(|(key, _)| bare(key)) }));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_read_before_a_write_does_not_tell_a_writer_whether_the_key_exists() {
    let mut cluster = Cluster::start_secure(3).await;
    let mut root = Session::of(&cluster, "root").await;
    root.put(&format!("{ALICE}?w=all"), "figs").await.expect(204);
    let mut writer = Session::with_grants(&cluster, "bob", &["write:carts"]).await;
    let native = cluster.client_with(cluster.tls_of("bob")).await.unwrap().bucket("carts").unwrap();
    cluster.kill(3);

    let url = format!("{ALICE}?r=all");
    eventually("a reader learns which replicas have the key", || async {
        let text = Session::of(&cluster, "root").await.send("DELETE", &url, &[], "").await.expect(503).text();
        if text.contains("has the key") { Ok(()) } else { Err(text) }
    })
    .await;
    let over_http = writer.send("DELETE", &url, &[], "").await.expect(503).text();
    assert!(over_http.starts_with("r unsatisfied") && !over_http.contains("the key"), "{over_http}");
    let refused = native.delete("alice").r(level("all")).await.unwrap_err();
    let ClientError::ReadQuorumNotMet { replicas, .. } = refused else { panic!("{refused:?}") };
    let is_silent = |replica: &ReplicaReport| matches!(replica.outcome, Outcome::Pending | Outcome::Failed(_));
    assert!(!replicas.is_empty() && replicas.iter().all(is_silent), "{replicas:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_is_refused_before_its_body_is_sent() {
    let cluster = Cluster::start_secure(1).await;
    cluster.add_user("bob", &["read:carts"], None).await;
    let mut stream = cluster.tls_of("bob").https(&cluster.http(1).0.to_string(), b"http/1.1").await.unwrap();
    let head = format!("PUT {ALICE} HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 1000\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).await.unwrap();
    assert_eq!(String::from_utf8_lossy(&status), "HTTP/1.1 403");
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_of_buckets_show_only_those_of_the_user() {
    let cluster = Cluster::start_secure(1).await;
    let mut root = Session::of(&cluster, "root").await;
    for (bucket, props) in
        [("carts", r#""r":1"#), ("pay", r#""r":1"#), ("hr", r#""allow_mult":false"#), ("shop-1", r#""w":1"#)]
    {
        root.put(&format!("/buckets/{bucket}/props"), &format!(r#"{{"props":{{{props}}}}}"#)).await.expect(204);
        root.put(&format!("/buckets/{bucket}/keys/k"), "v").await.expect(204);
    }
    let mut alice = Session::with_grants(&cluster, "alice", &["read:carts", "list:shop-*"]).await;
    assert_eq!(alice.get("/buckets?buckets=true").await.json(), json!({ "buckets": ["shop-1"] }));
    assert_eq!(alice.get("/buckets?buckets=stream").await.text(), r#"{"buckets":["shop-1"]}{"buckets":[]}"#);
    assert_eq!(buckets_in(&alice.get("/v1/buckets").await.json()["buckets"]), ["carts", "shop-1"]);
    assert_eq!(buckets_in(&root.get("/v1/buckets").await.json()["buckets"]), ["carts", "hr", "pay", "shop-1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn users_who_ask_for_the_busiest_keys_at_once_each_get_their_own() {
    let cluster = Cluster::start_secure(3).await;
    let mut root = Session::of(&cluster, "root").await;
    let mut watcher = Session::with_grants(&cluster, "watcher", &["metrics"]).await;
    let mut alice = Session::with_grants(&cluster, "alice", &["metrics", "list:carts", "read:pay"]).await;
    for _ in 0..5 {
        for key in [ALICE, "/buckets/pay/keys/bob"].repeat(20) {
            root.get(key).await.expect(404);
        }
        let url = "/v1/busiest-keys";
        let (all, none, some) = tokio::join!(root.get(url), watcher.get(url), alice.get(url));
        assert_eq!(all.json()["silent"], json!([]));
        assert_eq!(buckets_in(&all.json()["keys"]), ["carts", "pay"]);
        assert_eq!(buckets_in(&none.json()["keys"]), [""; 0]);
        assert_eq!(buckets_in(&some.json()["keys"]), ["carts"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_names_a_key_only_to_users_who_may_list_its_bucket() {
    let cluster = Cluster::start_secure(1).await;
    let mut root = Session::of(&cluster, "root").await;
    root.put("/buckets/pay/props", r#"{"props":{"max_siblings":1}}"#).await.expect(204);
    root.put("/buckets/pay/keys/salary", "1").await.expect(204);
    assert_ne!(root.put("/buckets/pay/keys/salary", "2").await.status, 204);
    let mut watcher = Session::with_grants(&cluster, "watcher", &["metrics", "list:carts", "read:pay"]).await;
    let mut clerk = Session::with_grants(&cluster, "clerk", &["metrics", "list:pay"]).await;
    let (shown, hidden) = tokio::join!(clerk.get("/v1/doctor"), watcher.get("/v1/doctor"));
    assert!(shown.expect(200).text().contains("salary"));
    let hidden = hidden.expect(200).text();
    assert!(hidden.contains("bucket pay has refused") && !hidden.contains("salary"), "{hidden}");

    let starling = Starling::of(&cluster);
    let [shown, hidden] = ["clerk", "watcher"].map(|user| starling.run(&["doctor", "--user", user]).text());
    assert!(shown.contains("salary"), "{shown}");
    assert!(hidden.contains("bucket pay has refused") && !hidden.contains("salary"), "{hidden}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_probe_tells_its_reasons_only_to_a_user_with_metrics() {
    let cluster = Cluster::builder(1).secure().start_uninitialised().await;
    let root = async || Session::of(&cluster, "root").await.get("/readyz").await.expect(503).text();
    eventually("the store is open", async || {
        Some(root().await).filter(|text| text.contains("[-] member")).ok_or_else(String::new)
    })
    .await;
    let mut anonymous = Session::anonymous(&cluster).await;
    assert_eq!(anonymous.get("/readyz?verbose").await.expect(503).text(), "not ready\n");
    let mut unknown = Session::of(&cluster, "mallory").await;
    assert_eq!(unknown.get("/readyz?verbose").await.expect(503).text(), "not ready\n");
    assert_eq!(anonymous.get("/livez").await.expect(200).text(), "ok\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_shows_nothing_to_a_user_who_may_only_write() {
    let cluster = Cluster::start_secure(1).await;
    let (mut root, path) = (Session::of(&cluster, "root").await, "/types/counters/buckets/views/datatypes/home");
    root.send("POST", &format!("{path}?ttl=1h"), &[], "5").await.expect(204);
    let mut writer = Session::with_grants(&cluster, "bob", &["write:views"]).await;
    let of_new_key = content(writer.send("POST", &format!("{path}2"), &[], "1").await.expect(204));
    for url in [format!("{path}?returnbody=true").as_str(), "/buckets/views/counters/home?returnvalue=true"] {
        assert_eq!(content(writer.send("POST", url, &[], "1").await), of_new_key);
    }
    assert_eq!(root.get(path).await.expect(200).json()["value"], 7);
    let deleted = writer.send("DELETE", path, &[], "").await.expect(204);
    assert_eq!(content(deleted), content(writer.send("DELETE", path, &[], "").await));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_context_of_a_strict_write_needs_the_read_permission() {
    let cluster = Cluster::start_secure(1).await;
    let key = format!("/types/strict{ALICE}");
    let written = Session::of(&cluster, "root").await.put(&key, "figs").await.expect(204);
    let context = written.header("X-Riak-Vclock");
    let mut writer = Session::with_grants(&cluster, "writer", &["write:carts"]).await;
    writer.send("PUT", &key, &[("X-Riak-Vclock", context)], "milk").await.expect(403);
    let writes = json!({ "writes": [{ "key": "alice", "value": "milk", "context": context }] }).to_string();
    writer.send("POST", "/v1/put-many?type=strict&bucket=carts", &[], &writes).await.expect(403);
    assert!(!writer.put(&key, "milk").await.expect(204).headers.contains_key("X-Riak-Vclock"));
    let deleted = content(writer.send("DELETE", &key, &[], "").await.expect(204));
    assert_eq!(content(writer.send("DELETE", &key, &[], "").await), deleted);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delete_that_finds_no_value_can_get_a_receipt_for_a_user_who_may_only_write() {
    let cluster = Cluster::start_secure(1).await;
    let mut root = Session::of(&cluster, "root").await;
    let written = root.put(ALICE, "figs").await.expect(204);
    root.send("DELETE", ALICE, &[], "").await.expect(204);
    let mut writer = Session::with_grants(&cluster, "bob", &["write:carts"]).await;
    let headers = [("Idempotency-Key", "order-17"), ("X-Riak-Vclock", written.header("X-Riak-Vclock"))];
    writer.send("DELETE", ALICE, &headers, "").await.expect(204);
    writer.send("DELETE", &format!("{ALICE}?receipt_only=true"), &headers, "").await.expect(204);
}
