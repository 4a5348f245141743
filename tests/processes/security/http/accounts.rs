//! Users, roles and tokens over HTTP, and what the audit log and the metrics say.

use serde_json::{Value, json};
use starling_tests::{Cluster, eventually};

use super::{ALICE, PASSWORD, Session, basic, bearer};

/// Sends a request, checks its status and that caches may not store the answer, and returns the answer.
async fn ask(session: &mut Session, request: &str, body: Value, status: u16) -> Value {
    let (method, path) = request.split_once(' ').unwrap();
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let reply = session.send(method, path, &[], &body).await.expect(status);
    assert_eq!(reply.header("Cache-Control"), "no-store");
    reply.json()
}

async fn done(session: &mut Session, request: &str) -> Value {
    ask(session, request, Value::Null, 200).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_admin_manages_a_user_from_its_role_to_its_removal() {
    let cluster = Cluster::start_secure(1).await;
    let (mut root, name) = (Session::of(&cluster, "root").await, "a+b@shop.example");
    let user = "/v1/users/a+b%40shop.example";
    ask(&mut root, "PUT /v1/roles/shop", json!({ "grants": ["read:carts"] }), 200).await;
    let added =
        ask(&mut root, "POST /v1/users", json!({ "name": name, "roles": ["shop"], "password": PASSWORD }), 201).await;
    assert_eq!(added, json!({ "token": null, "missing": [] }));
    let listed = json!({ "name": name, "roles": ["shop"], "has_password": true });
    assert!(done(&mut root, "GET /v1/users").await["users"].as_array().unwrap().contains(&listed));
    let listed = json!({ "name": "shop", "grants": ["read:carts"], "built_in": false });
    assert!(done(&mut root, "GET /v1/roles").await["roles"].as_array().unwrap().contains(&listed));

    let mut session = Session::anonymous(&cluster).await.authorized_by(basic(name, PASSWORD));
    let whoami = json!({ "user": name, "method": "password", "roles": ["shop"], "grants": ["read:carts"] });
    assert_eq!(done(&mut session, "GET /v1/whoami").await, whoami);
    session.put(ALICE, "figs").await.expect(403);
    done(&mut root, &format!("PUT {user}/roles/writer")).await;
    session.put(ALICE, "figs").await.expect(204);
    done(&mut root, &format!("DELETE {user}/roles/writer")).await;
    session.put(ALICE, "figs").await.expect(403);
    session.get(ALICE).await.expect(200);
    done(&mut root, "DELETE /v1/roles/shop").await;
    session.get(ALICE).await.expect(403);

    ask(&mut root, &format!("PUT {user}/password"), json!({ "password": "battery staple" }), 200).await;
    session.get("/v1/whoami").await.expect(401);
    let mut session = session.authorized_by(basic(name, "battery staple"));
    done(&mut session, "GET /v1/whoami").await;
    done(&mut root, &format!("DELETE {user}/password")).await;
    session.get("/v1/whoami").await.expect(401);
    done(&mut root, &format!("DELETE {user}")).await;
    assert_eq!(root.send("DELETE", user, &[], "").await.expect(404).header("X-Starling-Error"), "not_found");
    root.send("POST", "/v1/users", &[], &json!({ "name": name }).to_string()).await.expect_saying(400, "reuse_name");
    ask(&mut root, "POST /v1/users", json!({ "name": name, "reuse_name": true }), 201).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_is_shown_once_and_works_until_it_is_revoked() {
    let cluster = Cluster::start_secure(1).await;
    cluster.add_user("alice", &["read:carts"], None).await;
    let mut root = Session::of(&cluster, "root").await;
    let request = json!({ "user": "alice", "lifetime": "30d", "label": "laptop" });
    let Value::Object(new) = ask(&mut root, "POST /v1/tokens", request, 201).await["token"].take() else { panic!() };
    let listed = json!({ "id": new["id"], "user": "alice", "expires": new["expires"], "label": "laptop" });
    assert_eq!(done(&mut root, "GET /v1/tokens").await, json!({ "tokens": [listed] }));

    // The `Authorization` header takes precedence, even over the certificate of root.
    let token = new["token"].as_str().unwrap();
    let mut alice = Session::of(&cluster, "root").await.authorized_by(bearer(token));
    let whoami = done(&mut alice, "GET /v1/whoami").await;
    assert_eq!((&whoami["user"], &whoami["method"]), (&json!("alice"), &json!("token")));
    done(&mut root, &format!("DELETE /v1/tokens/{}", new["id"].as_str().unwrap())).await;
    assert!(!alice.get("/v1/whoami").await.expect(401).text().contains(token));
    alice.authorized_by("Digest abc".to_owned()).get("/v1/whoami").await.expect_saying(401, "Basic or as Bearer");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_change_is_400_and_its_answer_quotes_no_password() {
    let cluster = Cluster::start_secure(1).await;
    let mut root = Session::of(&cluster, "root").await;
    for (method, path, body, advice) in [
        ("POST", "/v1/users", r#"{"name":"bob","password":987654321}"#, "send JSON such as"),
        ("POST", "/v1/users", r#"{"name":"bob","987654321":""}"#, "send JSON such as"),
        ("POST", "/v1/users", r#"{"name":"b b","password":"987654321"}"#, "a user's name"),
        ("PUT", "/v1/users/root/password", r#"{"password":"987654321"}"#, "root"),
        ("PUT", "/v1/roles/shop", r#"{"grants":["fly"]}"#, "fly"),
        ("PUT", "/v1/roles/reader", r#"{"grants":["admin"]}"#, "reader"),
        ("POST", "/v1/tokens", r#"{"user":"root","lifetime":"1d"}"#, "root"),
        ("POST", "/v1/tokens", r#"{"user":"bob","lifetime":"long"}"#, "such as 30d"),
    ] {
        assert!(!root.send(method, path, &[], body).await.expect_saying(400, advice).text().contains("987654321"));
    }
    assert_eq!(done(&mut root, "GET /v1/users").await["users"].as_array().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_and_refusals_are_audited_without_keys_and_are_counted() {
    let cluster = Cluster::start_secure(1).await;
    let change = r#"{"props":{"r":"one","allow_mult":false}}"#;
    let mut bob = Session::with_grants(&cluster, "bob", &["settings:carts"]).await;
    bob.put("/buckets/carts/props", change).await.expect(403);
    assert_eq!(bob.get("/buckets/carts/props").await.json()["props"]["r"], "quorum", "no part of it is applied");
    let mut alice = Session::with_grants(&cluster, "alice", &["settings:carts", "operate"]).await;
    alice.put("/buckets/carts/props", change).await.expect(204);
    alice.get("/buckets/carts/keys/private-key-name").await.expect(403);
    let lines = eventually("the refusal is audited", async || {
        let lines: Vec<Value> = cluster.audit_lines(1).into_iter().filter(|line| line["user"] == "alice").collect();
        if lines.iter().any(|line| line["action"] == "HTTP GET") { Ok(lines) } else { Err(format!("{lines:?}")) }
    })
    .await;
    let acts: Vec<String> = lines.iter().map(|line| format!("{} {}", line["action"], line["outcome"])).collect();
    let expected = [
        r#""change the replicas or the sibling mode of `carts`" "ok""#,
        r#""change the settings of `carts`: r" "ok""#,
        r#""HTTP GET" "refused""#,
    ];
    assert_eq!(acts[acts.len() - 3..], expected);
    assert!(lines.iter().all(|line| line["from"].is_string() && !line.to_string().contains("private-key-name")));

    let http = cluster.http(1);
    assert!(http.metric(r#"starling_access_refusals_total{reason="forbidden"}"#).await >= 1.0);
    assert_eq!(http.metric(r#"starling_protection{mode="require"}"#).await, 1.0);
    assert_eq!(http.metric(r#"starling_key_generation{purpose="gossip"}"#).await, 1.0);
    let first_end =
        cluster.certs().list().unwrap().iter().filter(|one| one.name == "n1").map(|one| one.expires.0).min();
    assert_eq!(http.metric("starling_certificate_expiry_timestamp_seconds").await, (first_end.unwrap() / 1000) as f64);
}
