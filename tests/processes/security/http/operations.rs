//! Tests each operation of `openapi.json` against each permission. A unit test in `node` checks that the document lists
//! all routes.

use serde_json::Value;
use starling_tests::Cluster;

use super::{Session, wait_until_ready};

const DOCUMENT: &str = include_str!("../../../../docs/reference/openapi.json");

const PUBLIC: [&str; 4] = ["GET /", "GET /livez", "GET /ping", "GET /readyz"];
/// Operations that any user may call. They show nothing, or only what the user's permissions cover.
const FOR_ANY_USER: [&str; 8] = [
    "GET /buckets",
    "GET /types/{type}/buckets",
    "GET /types/{type}/props",
    "GET /v1/buckets",
    "GET /v1/openapi.json",
    "GET /v1/whoami",
    // The body names the buckets. `transactions.rs` tests their permissions.
    "POST /v1/snapshot",
    "POST /v1/transact",
];

/// Test users: the grants of each, and the permissions that these give on the bucket `carts`.
const USERS: [(&[&str], &[&str]); 9] = [
    (&[], &[]),
    (&["read:cart", "write:carts2", "list:other*", "settings:Carts"], &[]),
    (&["read:carts"], &["read", "see"]),
    (&["write:cart*"], &["write", "see"]),
    (&["list:carts"], &["list", "see"]),
    (&["settings:carts"], &["settings", "see"]),
    (&["metrics"], &["metrics", "see"]),
    (&["operate"], &["operate", "metrics", "see"]),
    (&["admin"], &["read", "write", "list", "settings", "see", "metrics", "operate", "admin"]),
];

struct Operation {
    /// For example `GET /buckets/{bucket}/props`.
    name: String,
    method: String,
    url: String,
    right: String,
}

fn operations() -> Vec<Operation> {
    let document: Value = serde_json::from_str(DOCUMENT).unwrap();
    let mut all = Vec::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        let item = item["$ref"].as_str().map_or(item, |target| document.pointer(&target[1..]).unwrap());
        for (method, operation) in item.as_object().unwrap().iter().filter(|(_, part)| part["responses"].is_object()) {
            let (method, right) = (method.to_uppercase(), operation["x-right"].as_str().unwrap().to_owned());
            all.push(Operation { name: format!("{method} {path}"), method, url: url_of(path), right });
        }
    }
    all.sort_by(|one, other| one.name.cmp(&other.name));
    assert!(all.len() > 60, "only {} operations were found", all.len());
    all
}

fn url_of(path: &str) -> String {
    let names = [
        ("{type}", "sets"),
        ("{bucket}", "carts"),
        ("{key}", "k"),
        ("{field}", "$key"),
        ("{value}", "a"),
        ("{end}", "z"),
        ("{user}", "nobody"),
        ("{role}", "none"),
        ("{id}", "0000000000000001"),
    ];
    let query = match path {
        "/v1/object" | "/v1/locate" => "?bucket=carts&key=k",
        _ if is_strict_operation(path) => "?bucket=carts&key=k",
        "/v1/range" => "?type=ordered&bucket=carts&group=g",
        "/v1/indexes" => "?bucket=carts",
        "/v1/query" => "?bucket=carts&index=none",
        "/v1/datatype" => "?type=sets&bucket=carts&key=k",
        // A valid request would change the bucket, and so need more than the permission of the route.
        "/v1/buckets/{bucket}/overwriting" => "?timeout=0",
        "/v1/keys" | "/v1/scan" | "/v1/feed" | "/v1/get-many" | "/v1/put-many" => "?bucket=carts",
        _ => "",
    };
    names.iter().fold(path.to_owned(), |path, (name, value)| path.replace(name, value)) + query
}

fn is_strict_operation(url: &str) -> bool {
    url.starts_with("/v1/add") || url.starts_with("/v1/lock/")
}

#[test]
fn only_the_named_operations_take_no_right() {
    let with = |right| operations().into_iter().filter(move |one| one.right == right).map(|one| one.name);
    assert_eq!(with("public").collect::<Vec<_>>(), PUBLIC);
    assert_eq!(with("login").collect::<Vec<_>>(), FOR_ANY_USER);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_login_each_operation_but_the_public_ones_is_401() {
    let cluster = Cluster::start_secure(1).await;
    wait_until_ready(&cluster).await;
    let mut anonymous = Session::anonymous(&cluster).await;
    for Operation { name, method, url, .. } in operations() {
        let reply = anonymous.send(&method, &url, &[], "").await;
        if PUBLIC.contains(&name.as_str()) {
            assert_eq!(reply.status, 200, "{name}");
            continue;
        }
        assert_eq!((reply.status, reply.header("X-Starling-Error")), (401, "denied"), "{name}");
        let schemes = reply.headers.get_all("WWW-Authenticate").iter().map(|value| &value.as_bytes()[..6]);
        assert_eq!(schemes.collect::<Vec<_>>(), [b"Basic ", b"Bearer"], "{name}");
    }
    for (method, url) in [("GET", "/no/such/path"), ("PATCH", "/v1/users"), ("HEAD", "/metrics"), ("GET", "/v1/keys")] {
        assert_eq!(anonymous.send(method, url, &[], "").await.status, 401, "{method} {url}");
    }
    anonymous.get("/page/main.js").await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_operation_is_403_for_exactly_the_users_without_its_right() {
    let cluster = Cluster::start_secure(1).await;
    for (number, (grants, rights)) in USERS.into_iter().enumerate() {
        let name = format!("user{number}");
        let mut user = Session::with_grants(&cluster, &name, grants).await;
        for Operation { name: operation, method, url, right } in operations() {
            let reply = user.send(&method, &url, &[], "").await;
            let context = format!("{operation} with {grants:?}: {reply:?}");
            let reads = matches!(operation.as_str(), "GET /v1/feed" | "GET /v1/query")
                || url.starts_with("/v1/range")
                || is_strict_operation(&url);
            let lacks_read = reads && !rights.contains(&"read");
            if ["public", "login"].iter().chain(rights).any(|held| *held == right) && !lacks_read {
                assert!(![401, 403].contains(&reply.status) && reply.status < 500, "{context}");
            } else {
                assert_eq!((reply.status, reply.header("X-Starling-Error")), (403, "denied"), "{context}");
                let says_why = reply.text().starts_with(&format!("permission denied: {name} may not "));
                assert!(says_why || method == "HEAD", "{context}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_right_is_checked_for_the_bucket_that_is_used() {
    let cluster = Cluster::start_secure(1).await;
    Session::of(&cluster, "root").await.put("/buckets/pay/keys/k", "secret").await.expect(204);
    let mut alice = Session::with_grants(&cluster, "alice", &["read:carts", "list:carts"]).await;
    for (url, status) in [
        ("/buckets/p%61y/keys/k?bucket=carts", 403),
        ("/v1/buckets/pay?bucket=carts", 403),
        ("/buckets/carts%2F..%2Fpay/keys/k", 403),
        ("/buckets/carts/../pay/keys/k", 404),
        ("/v1/object?bucket=carts&bucket=pay&key=k", 400),
        ("/v1/object?bucket=carts&b%75cket=pay&key=k", 400),
        ("/v1/keys?bucket=pay&bucket=carts", 400),
        ("/v1/datatype?type=sets&bucket=pay&key=k", 403),
        ("/buckets/pay/counters/k", 403),
        ("/buckets/pay/index/$bucket/carts", 403),
        ("/types/carts/buckets/pay/keys/k", 404),
    ] {
        assert_eq!(alice.get(url).await.status, status, "{url}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overwriting_bucket_needs_further_permissions_only_for_a_change() {
    let cluster = Cluster::start_secure(1).await;
    let (path, ttl) = ("/v1/buckets/carts/overwriting", r#"{"ttl":"30m"}"#);
    let mut alice = Session::with_grants(&cluster, "alice", &["write:carts"]).await;
    alice.put(path, ttl).await.expect(403);
    Session::of(&cluster, "root").await.put(path, ttl).await.expect(204);
    alice.put(path, ttl).await.expect(204);
    alice.put(path, r#"{"ttl":"1h"}"#).await.expect(403);
}
