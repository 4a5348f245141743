//! Logins with the tokens of an OpenID issuer.

mod fetching;
mod issuer;
mod mapping;

use std::time::SystemTime;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, EncodingKey};
use serde_json::{Value, json};
use starling_client::{Login, Secret};
use starling_tests::{Cluster, Reply, eventually};

use self::issuer::{Issuer, Key, encoded};
use super::http::{Session, bearer, wait_until_ready};

const ALICE: &str = "/buckets/carts/keys/alice";

async fn cluster_of(issuer: &Issuer, more: &[&str]) -> Cluster {
    let flags = ["--oidc-issuer", &issuer.url, "--oidc-audience", "starling", "--oidc-algorithms", "RS256,ES256"];
    let cluster = Cluster::builder(1).secure().flags(&[&flags[..], more].concat()).start().await;
    wait_until_ready(&cluster).await;
    cluster
}

fn now() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs()
}

/// The claims of a valid token for alice, with these changes applied.
fn claims(issuer: &Issuer, changes: Value) -> Value {
    let mut claims = json!({ "iss": issuer.url, "aud": "starling", "sub": "alice", "exp": now() + 3600 });
    claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    claims
}

async fn whoami(cluster: &Cluster, token: &str) -> Reply {
    Session::anonymous(cluster).await.authorized_by(bearer(token)).get("/v1/whoami").await
}

async fn once_accepted(cluster: &Cluster, token: &str) -> Value {
    eventually("the token is accepted", async || {
        let reply = whoami(cluster, token).await;
        if reply.status == 200 { Ok(reply.json()) } else { Err(reply.text()) }
    })
    .await
}

async fn wait_until_logged(cluster: &Cluster, text: &str) {
    eventually(text, async || cluster.log_of(1).contains(text).then_some(()).ok_or_else(|| cluster.log_of(1))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_good_token_has_the_rights_of_its_user_over_http_and_the_native_protocol() {
    let keys = [Key::rsa("r"), Key::ecdsa("e")];
    let issuer = Issuer::start(&keys.each_ref()).await;
    let cluster = cluster_of(&issuer, &[]).await;
    cluster.add_user("alice", &["read:carts"], None).await;
    Session::of(&cluster, "root").await.put(ALICE, "figs").await.expect(204);
    for key in &keys {
        let token = key.sign(&claims(&issuer, json!({ "roles": ["admin"] })));
        let who = once_accepted(&cluster, &token).await;
        assert_eq!(
            [&who["user"], &who["method"], &who["grants"]],
            [&json!("alice"), &json!("oidc"), &json!(["read:carts"])]
        );
        let mut http = Session::anonymous(&cluster).await.authorized_by(bearer(&token));
        assert_eq!(http.get(ALICE).await.expect(200).text(), "figs");
        http.put(ALICE, "tea").await.expect_saying(403, "alice may not write `carts`");

        let client = cluster.client_with(cluster.tls_with(Login::Token(Secret::new(token)))).await.unwrap();
        let carts = client.bucket("carts").unwrap();
        assert_eq!(starling_tests::texts(&carts.get("alice").await.unwrap()), ["figs"]);
        assert!(carts.put("alice", "tea").await.unwrap_err().is_denied());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_wrong_token_is_refused_over_http_and_the_native_protocol() {
    let key = Key::rsa("k");
    let issuer = Issuer::start(&[&key]).await;
    let cluster = cluster_of(&issuer, &[]).await;
    cluster.add_user("alice", &["read:carts"], None).await;
    cluster.add_user("boss", &["admin"], None).await;
    let with = |changes| key.sign(&claims(&issuer, changes));
    let good = with(json!({}));
    once_accepted(&cluster, &good).await;

    let [header, body, signature] = good.split('.').collect::<Vec<_>>()[..] else { panic!("{good}") };
    let headed = |algorithm: &str| format!("{}.{body}", encoded(&json!({ "alg": algorithm, "kid": "k" })));
    let with_public_key_as_secret = |secret: &[u8]| {
        let (message, secret) = (headed("HS256"), EncodingKey::from_secret(secret).unwrap());
        format!("{message}.{}", jsonwebtoken::crypto::sign(message.as_bytes(), &secret, Algorithm::HS256).unwrap())
    };
    for (token, reason) in [
        (format!("{}.", headed("none")), "algorithm"),
        (format!("{}.{signature}", headed("None")), "algorithm"),
        (format!("{}.{signature}", headed("RS512")), "algorithm"),
        (with_public_key_as_secret(&key.public_bytes()), "algorithm"),
        (with_public_key_as_secret(key.jwk().to_string().as_bytes()), "algorithm"),
        (with(json!({ "aud": "other" })), "audience"),
        (with(json!({ "iss": "https://other.example" })), "another issuer"),
        (with(json!({ "exp": now() - 3600 })), "expired"),
        (with(json!({ "exp": null })), "`exp`"),
        (with(json!({ "nbf": now() + 3000 })), "not valid yet"),
        (key.sign_as("logout+jwt", &claims(&issuer, json!({}))), "another type"),
        (with(json!({ "typ": "ID" })), "an ID token"),
        (with(json!({ "sub": "f:ldap:alice" })), "add a rule"),
        (with(json!({ "sub": "root" })), "root"),
        (with(json!({ "sub": "nobody" })), "no user"),
        (format!("{header}.{}.{signature}", encoded(&claims(&issuer, json!({ "sub": "boss" })))), "signature"),
        (format!("{header}.{body}."), "signature"),
        (Key::rsa("k").sign(&claims(&issuer, json!({}))), "signature"),
        ("not-a-token".to_owned(), "neither"),
    ] {
        whoami(&cluster, &token).await.expect_saying(401, reason);
        let refusal = cluster.client_with(cluster.tls_with(Login::Token(Secret::new(token)))).await.err().unwrap();
        assert!(refusal.is_denied() && refusal.to_string().contains(reason), "{reason}: {refusal}");
    }
    assert!(!cluster.log_of(1).contains(signature) && !format!("{:?}", cluster.audit_lines(1)).contains(signature));
}

#[tokio::test(flavor = "multi_thread")]
async fn roles_come_from_the_token_if_a_claim_is_named() {
    let key = Key::ecdsa("k");
    let issuer = Issuer::start(&[&key]).await;
    let cluster = cluster_of(&issuer, &["--oidc-roles-claim", "realm_access.roles"]).await;
    let roles = json!({ "realm_access": { "roles": ["offline_access", "Not A Name", "reader"] } });
    let who = once_accepted(&cluster, &key.sign(&claims(&issuer, roles))).await;
    assert_eq!(who["grants"], json!(["read:*", "list:*"]));
    assert_eq!(once_accepted(&cluster, &key.sign(&claims(&issuer, json!({})))).await["grants"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_with_a_sign_byte_or_padding_work_and_an_unusable_key_is_logged() {
    let keys = [Key::rsa("r"), Key::ecdsa("e")];
    let mut jwks = keys.each_ref().map(Key::jwk).to_vec();
    for (jwk, parameter) in jwks.iter_mut().zip(["n", "x"]) {
        let strict = URL_SAFE_NO_PAD.decode(jwk[parameter].as_str().unwrap()).unwrap();
        jwk[parameter] = STANDARD.encode([vec![0], strict].concat()).into();
    }
    jwks.push(json!({ "kty": "RSA", "kid": "short", "n": "AQAB", "e": "AQAB" }));
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, json!({ "keys": jwks }).to_string()).unwrap();
    let issuer = Issuer::start(&[]).await;
    let flags = ["--oidc-keys", file.path().to_str().unwrap(), "--oidc-roles-claim", "roles"];
    let cluster = cluster_of(&issuer, &flags).await;
    for key in &keys {
        whoami(&cluster, &key.sign(&claims(&issuer, json!({})))).await.expect(200);
    }
    wait_until_logged(&cluster, "an RSA key needs 2048").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_key_is_fetched_a_withdrawn_one_ends_and_the_last_ones_outlast_the_issuer() {
    let (old, new, unknown) = (Key::ecdsa("old"), Key::ecdsa("new"), Key::ecdsa("unknown"));
    let issuer = Issuer::start(&[&old]).await;
    let cluster = cluster_of(&issuer, &["--oidc-roles-claim", "roles"]).await;
    let token = |key: &Key, user: &str| key.sign(&claims(&issuer, json!({ "sub": user })));
    let of_old = token(&old, "alice");
    once_accepted(&cluster, &of_old).await;

    issuer.publish(&[&new]);
    once_accepted(&cluster, &token(&new, "alice")).await;
    whoami(&cluster, &of_old).await.expect_saying(401, "has not published");

    issuer.fail();
    eventually("the node has found the issuer down", async || {
        assert_ne!(whoami(&cluster, &token(&unknown, "alice")).await.status, 200);
        cluster.log_of(1).contains("cannot read the keys of the OpenID issuer").then_some(()).ok_or_else(String::new)
    })
    .await;
    whoami(&cluster, &token(&new, "bob")).await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_taken_over_https_only_from_an_issuer_of_the_named_authority() {
    let key = Key::ecdsa("k");
    let (issuer, other) = (Issuer::start_with_tls(&[&key]).await, Issuer::start_with_tls(&[]).await);
    let folder = tempfile::tempdir().unwrap();
    let authority = folder.path().join("issuer.crt");
    std::fs::write(&authority, &other.authority).unwrap();
    let (keys, file) = (format!("{}/keys", issuer.url), authority.to_str().unwrap());
    let flags = ["--oidc-keys", &keys, "--oidc-keys-authority-file", file, "--oidc-roles-claim", "roles"];
    let cluster = cluster_of(&issuer, &flags).await;
    let token = key.sign(&claims(&issuer, json!({})));
    whoami(&cluster, &token).await.expect_saying(503, "keys of the OpenID issuer");

    std::fs::write(&authority, &issuer.authority).unwrap();
    assert_eq!(once_accepted(&cluster, &token).await["user"], "alice");
}
