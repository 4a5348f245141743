//! How a node gets the keys of its issuer.

use std::fs;

use serde_json::json;
use starling_security::write_secret;
use starling_tests::{Cluster, PROXIED_HOST, Starling, WebAuthority, WebServer, eventually, response};

use super::issuer::Key;
use super::{now, once_accepted, whoami};
use crate::security::http::wait_until_ready;

const DISCOVERY: &str = "/.well-known/openid-configuration";

async fn cluster_of(issuer: &str, variables: &[(&str, String)]) -> Cluster {
    let flags = ["--oidc-issuer", issuer, "--oidc-audience", "starling", "--oidc-roles-claim", "roles"];
    let cluster = Cluster::builder(1).secure().flags(&flags).variables(variables).start().await;
    wait_until_ready(&cluster).await;
    cluster
}

fn token(key: &Key, issuer: &str) -> String {
    key.sign(&json!({ "iss": issuer, "aud": "starling", "sub": "alice", "exp": now() + 3600 }))
}

/// As in Kubernetes, the keys are at a different address from the issuer, and both need the token of a service account.
#[tokio::test(flavor = "multi_thread")]
async fn discovery_sends_the_present_token_of_a_file_and_a_refusal_shows_until_it_is_renewed() {
    let (key, authority, folder) = (Key::ecdsa("k"), WebAuthority::generate(), tempfile::tempdir().unwrap());
    let serve = |document: Box<dyn Fn(&str) -> serde_json::Value + Send + Sync>| {
        WebServer::start(Some(authority.acceptor(None)), move |request, _| match request.header("authorization") {
            "Bearer renewed" => response(200, &[], document(request.header("host"))),
            _ => response(401, &[], ""),
        })
    };
    let jwks = json!({ "keys": [key.jwk()] });
    let keys = serve(Box::new(move |_| jwks.clone())).await;
    let jwks_uri = format!("https://{}/openid/v1/jwks", keys.address);
    let discovery =
        serve(Box::new(move |host| json!({ "issuer": format!("https://{host}"), "jwks_uri": jwks_uri }))).await;
    let (issuer, ca, file) =
        (format!("https://{}", discovery.address), folder.path().join("ca.crt"), folder.path().join("token"));
    fs::write(&ca, authority.pem()).unwrap();
    write_secret(&file, b"expired").unwrap();
    let files = [("STARLING_OIDC_KEYS_AUTHORITY_FILE", &ca), ("STARLING_OIDC_KEYS_TOKEN_FILE", &file)];
    let cluster = cluster_of(&issuer, &files.map(|(name, path)| (name, path.display().to_string()))).await;
    whoami(&cluster, &token(&key, &issuer)).await.expect_saying(503, "keys of the OpenID issuer");
    let problem = || cluster.http(1).metric(r#"starling_problem{impact="critical",problem="oidc_keys_unavailable"}"#);
    eventually("the metric shows it", || async { (problem().await == 1.0).then_some(()).ok_or_else(String::new) })
        .await;
    let doctor = Starling::of(&cluster).json(1, &["doctor"]).to_string();
    assert!(doctor.contains("401 Unauthorized: oidc_keys_token_file"), "{doctor}");
    cluster.http(1).get("/readyz").await.expect(200);

    write_secret(&file, b"renewed").unwrap();
    assert_eq!(once_accepted(&cluster, &token(&key, &issuer)).await["user"], "alice");
    assert_eq!(problem().await, 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_fetched_through_a_proxy_and_a_redirect_from_an_issuer_of_the_systems_cas() {
    let (key, authority, folder) = (Key::ecdsa("k"), WebAuthority::generate(), tempfile::tempdir().unwrap());
    let jwks = json!({ "keys": [key.jwk()] });
    let server = WebServer::start(Some(authority.acceptor(None)), move |request, _| {
        let issuer = format!("https://{}", request.header("host"));
        match request.uri.as_str() {
            DISCOVERY => response(200, &[], json!({ "issuer": issuer, "jwks_uri": format!("{issuer}/old") })),
            "/old" => response(301, &[("Location", "/keys")], ""),
            _ => response(200, &[], &jwks),
        }
    })
    .await;
    let (proxy, host) = (WebServer::proxy_to(&server).await, format!("{PROXIED_HOST}:{}", server.address.port()));
    let (issuer, bundle) = (format!("https://{host}"), folder.path().join("ca-certificates.crt"));
    fs::write(&bundle, "").unwrap();
    let system =
        [("SSL_CERT_FILE", bundle.display().to_string()), ("SSL_CERT_DIR", folder.path().display().to_string())];
    let cluster = cluster_of(&issuer, &[&system[..], &proxy.proxy_variables()].concat()).await;
    eventually("the missing CAs are named", || async {
        let log = cluster.log_of(1);
        if log.contains("install ca-certificates") { Ok(()) } else { Err(log) }
    })
    .await;

    fs::write(&bundle, authority.pem()).unwrap();
    once_accepted(&cluster, &token(&key, &issuer)).await;
    assert_eq!(proxy.received()[0].uri, host);
}
