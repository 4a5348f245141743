//! TLS and plain text on the HTTP port, long-lived connections, and browsers.

use std::time::Duration;

use serde_json::json;
use starling_client::Login;
use starling_tests::{Cluster, eventually};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Mutex;

use super::{ALICE, PASSWORD, Session, basic, bearer};

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_user_loses_its_standing_connections_on_another_node() {
    let cluster = Cluster::start_secure(3).await;
    cluster.add_user("alice", &["read:carts"], Some(PASSWORD)).await;
    let token = cluster.create_token("alice", Duration::from_secs(3600)).await.token;
    let (certified, uncertified) = (cluster.tls_of("alice"), cluster.tls_with(Login::Certificate));
    let mut sessions = Vec::new();
    for protocol in ["http/1.1", "h2"] {
        sessions.push(Session::open(&cluster, 2, &certified, protocol).await);
        for header in [basic("alice", PASSWORD), bearer(token.expose())] {
            sessions.push(Session::open(&cluster, 2, &uncertified, protocol).await.authorized_by(header));
        }
    }
    let sessions: Vec<Mutex<Session>> = sessions.into_iter().map(Mutex::new).collect();
    let all_get = async |status: u16| {
        for session in &sessions {
            eventually(&format!("the answer is {status}"), async || {
                let reply = session.lock().await.get(ALICE).await;
                if reply.status == status { Ok(()) } else { Err(format!("{reply:?}")) }
            })
            .await;
        }
    };
    all_get(404).await;
    Session::of(&cluster, "root").await.send("DELETE", "/v1/users/alice", &[], "").await.expect(200);
    all_get(401).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_values_and_lists_pass_over_tls_in_both_versions() {
    let cluster = Cluster::start_secure(1).await;
    let value = "0123456789".repeat(100_000);
    for (protocol, key) in [("http/1.1", "a"), ("h2", "b")] {
        let mut root = Session::open(&cluster, 1, &cluster.tls_of("root"), protocol).await;
        let url = format!("/buckets/{key}/keys/{key}");
        let context = root.put(&url, "first").await.expect(204).header("X-Riak-Vclock").to_owned();
        root.send("PUT", &url, &[("X-Riak-Vclock", &context)], &value).await.expect(204);
        assert!(root.get(&url).await.text() == value);
        assert_eq!(root.get(&format!("/buckets/{key}/keys?keys=true")).await.json(), json!({ "keys": [key] }));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_text_to_a_tls_port_is_told_to_use_https_and_nothing_else() {
    let cluster = Cluster::start_secure(1).await;
    cluster.add_user("alice", &["admin"], Some(PASSWORD)).await;
    let login = basic("alice", PASSWORD);
    for (method, path) in [("GET", "/ping"), ("GET", "/readyz"), ("GET", "/"), ("PUT", ALICE), ("GET", "/v1/users")] {
        let reply = cluster.http(1).plain().send(method, path, &[("Authorization", &login)], "").await.expect(400);
        assert_eq!(reply.text(), "this port takes only TLS: use https:// in the URL\n");
        assert!(!reply.headers.contains_key("WWW-Authenticate"));
    }
    Session::of(&cluster, "root").await.get(ALICE).await.expect(404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_prefers_tls_ignores_credentials_in_plain_text_and_checks_those_over_tls() {
    let cluster = Cluster::builder(1).secure().flags(&["--tls", "prefer"]).start().await;
    cluster.add_user("alice", &["admin"], Some(PASSWORD)).await;
    for login in [basic("alice", PASSWORD), basic("alice", "wrong")] {
        let headers = [("Authorization", login.as_str())];
        assert_eq!(cluster.http(1).plain().send("GET", "/v1/whoami", &headers, "").await.json()["user"], json!(null));
        let refusal = cluster.http(1).plain().send("GET", "/v1/users", &headers, "").await.expect(403);
        assert!(!refusal.headers.contains_key("WWW-Authenticate"));
    }
    cluster.http(1).plain().put(ALICE, "figs").await.expect(204);
    Session::anonymous(&cluster).await.get(ALICE).await.expect(401);
    Session::of(&cluster, "alice").await.get(ALICE).await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_node_closes_tls_and_has_no_users() {
    let cluster = Cluster::start(1).await;
    assert!(cluster.tls_of("root").https(&cluster.http(1).0.to_string(), b"h2").await.is_err());
    assert_eq!(cluster.http(1).plain().get("/v1/whoami").await.json()["method"], "none");
    cluster.http(1).plain().send("POST", "/v1/users", &[], r#"{"name":"eve"}"#).await.expect_saying(403, "without TLS");
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_handshakes_keep_no_client_out_and_are_closed() {
    let cluster = Cluster::start_secure(1).await;
    let mut stalled = Vec::new();
    // Stall more handshakes than the node runs at once.
    for _ in 0..300 {
        let mut stream = TcpStream::connect(cluster.http(1).0).await.unwrap();
        stream.write_all(&[0x16, 0x03, 0x01]).await.unwrap();
        stalled.push(stream);
    }
    Session::of(&cluster, "root").await.get(ALICE).await.expect(404);
    for mut stream in stalled {
        assert!(matches!(stream.read(&mut [0]).await, Ok(0) | Err(_)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_may_have_missed_a_change_is_503_for_users_and_not_ready() {
    let mut cluster = Cluster::start_secure(3).await;
    cluster.add_user("alice", &["read:carts"], None).await;
    cluster.kill_all();
    cluster.launch(1);
    eventually("n1 runs", async || cluster.status(1).await).await;
    let reply = Session::of(&cluster, "alice").await.get("/v1/whoami").await.expect(503);
    assert_eq!((reply.header("X-Starling-Error"), reply.header("Retry-After")), ("unavailable", "1"));
    Session::of(&cluster, "root").await.get("/readyz").await.expect(503);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_foreign_page_cannot_use_the_login_of_a_browser() {
    let cluster = Cluster::start_secure(1).await;
    let (mut root, address) = (Session::of(&cluster, "root").await, cluster.http(1).0);
    let (own, unencrypted) = (format!("https://{address}"), format!("http://{address}"));
    let eve = r#"{"name":"eve","roles":["admin"]}"#;
    for headers in [
        &[("Origin", "https://other.example")][..],
        &[("Origin", &unencrypted)],
        &[("Sec-Fetch-Site", "same-site")],
        &[("Sec-Fetch-Site", "cross-site"), ("Sec-Fetch-Dest", "document")],
    ] {
        assert_eq!(root.send("POST", "/v1/users", headers, eve).await.expect(403).header("X-Starling-Error"), "denied");
    }
    root.send("POST", "/v1/users", &[("Origin", &own)], eve).await.expect(201);

    let from = |site, destination| [("Sec-Fetch-Site", site), ("Sec-Fetch-Dest", destination)];
    for destination in ["empty", "image", "script", "iframe"] {
        root.send("GET", ALICE, &from("cross-site", destination), "").await.expect_saying(403, "your login");
    }
    root.send("GET", "/", &from("cross-site", "document"), "").await.expect(200);
    root.send("GET", ALICE, &from("same-origin", "empty"), "").await.expect(404);
}
