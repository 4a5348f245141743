use std::path::PathBuf;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::claims::LEEWAY;
use super::*;
use crate::config::{NameMap, TokenType};

const NOW: WallTime = WallTime(1_000_000);

/// An issuer whose keys are in a file. A key has a number, which is also its id.
struct Issuer(TempDir);

impl Issuer {
    fn with_keys(numbers: &[u8]) -> Issuer {
        let issuer = Issuer(tempfile::tempdir().unwrap());
        issuer.publish(numbers);
        issuer
    }

    fn file(&self) -> PathBuf {
        self.0.path().join("keys.json")
    }

    fn publish(&self, numbers: &[u8]) {
        let jwk = |number: &u8| {
            let x = URL_SAFE_NO_PAD.encode(key(*number).public_key());
            json!({ "kty": "OKP", "crv": "Ed25519", "kid": number.to_string(), "x": x })
        };
        let unusable = [json!({ "kty": "oct", "kid": "1", "k": "c2VjcmV0" }), json!({ "kty": 7 })];
        let keys: Vec<Value> = unusable.into_iter().chain(numbers.iter().map(jwk)).collect();
        std::fs::write(self.file(), json!({ "keys": keys }).to_string()).unwrap();
    }

    fn config(&self) -> Oidc {
        Oidc {
            issuer: "https://id.example".to_owned(),
            audience: "starling".to_owned(),
            keys: self.file().display().to_string(),
            keys_authority: None,
            keys_token: None,
            algorithms: vec!["EdDSA".to_owned()],
            user_claim: "sub".to_owned(),
            roles_claim: None,
            user_map: None,
            role_map: None,
            token_type: TokenType::Access,
        }
    }

    /// Returns after its first fetch.
    async fn running_verifier(&self) -> Arc<Verifier> {
        let verifier = Verifier::new(self.config()).unwrap();
        tokio::spawn(Arc::clone(&verifier).keep_keys_fresh());
        next_fetch(&verifier).await;
        verifier
    }
}

fn key(number: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[number; 32]).unwrap()
}

/// A token for alice that ends 100 s after `NOW`, with these further or other claims.
fn token(number: u8, changes: Value) -> String {
    signed(number, json!({ "alg": "EdDSA", "kid": number.to_string() }), changes)
}

fn signed(number: u8, header: Value, changes: Value) -> String {
    let mut claims = json!({ "iss": "https://id.example", "aud": "starling", "sub": "alice", "exp": 1100 });
    claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    let message = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(key(number).sign(message.as_bytes())))
}

async fn check(verifier: &Verifier, jwt: &str, now: WallTime) -> Result<OidcUser, Rejection> {
    verifier.identify(jwt).await?.user_at(now)
}

async fn next_fetch(verifier: &Verifier) {
    verifier.known.subscribe().changed().await.unwrap();
}

#[tokio::test]
async fn each_wrong_claim_is_refused_for_its_own_reason() {
    let verifier = Verifier::new(Issuer::with_keys(&[1]).config()).unwrap();
    for (changes, expected) in [
        (json!({ "aud": ["other", "starling"], "nbf": 1000.5 }), None),
        (json!({ "iss": "https://id.example/" }), Some(Rejection::Issuer)),
        (json!({ "iss": null }), Some(Rejection::Issuer)),
        (json!({ "aud": [] }), Some(Rejection::Audience)),
        (json!({ "aud": null }), Some(Rejection::Audience)),
        (json!({ "exp": null }), Some(Rejection::Times)),
        (json!({ "nbf": "soon" }), Some(Rejection::Times)),
        (json!({ "exp": -1 }), Some(Rejection::Expired)),
        (json!({ "exp": 1e300, "nbf": 1e300 }), Some(Rejection::Early)),
        (json!({ "sub": "a b" }), Some(Rejection::InvalidName("a b".to_owned()))),
        (json!({ "sub": "a\nb" }), Some(Rejection::User)),
        (json!({ "sub": "" }), Some(Rejection::User)),
        (json!({ "sub": "x".repeat(256) }), Some(Rejection::User)),
        (json!({ "sub": "root" }), Some(Rejection::Root)),
        (json!({ "filler": "x".repeat(MAX_TOKEN_BYTES) }), Some(Rejection::TooLong)),
    ] {
        assert_eq!(check(&verifier, &token(1, changes.clone()), NOW).await.err(), expected, "{changes}");
    }
    let critical = signed(1, json!({ "alg": "EdDSA", "kid": "1", "crit": ["b64"] }), json!({}));
    assert_eq!(check(&verifier, &critical, NOW).await, Err(Rejection::Malformed));
}

#[tokio::test]
async fn a_remembered_token_is_valid_only_between_its_times_and_their_leeway() {
    let verifier = Verifier::new(Issuer::with_keys(&[1]).config()).unwrap();
    let (jwt, first, end) = (token(1, json!({ "nbf": 1000 })), NOW.before(LEEWAY), WallTime(1_100_000).after(LEEWAY));
    assert_eq!(check(&verifier, &jwt, first).await.unwrap().expires, end);
    assert!(verifier.known.borrow().keys.as_ref().unwrap().recall(digest(&SHA256, jwt.as_bytes()).as_ref()).is_some());
    assert_eq!(check(&verifier, &jwt, WallTime(first.0 - 1)).await, Err(Rejection::Early));
    assert_eq!(check(&verifier, &jwt, end).await, Err(Rejection::Expired));
}

#[tokio::test]
async fn roles_come_from_a_claim_or_a_dotted_path_and_each_ignored_one_is_explained() {
    let issuer = Issuer::with_keys(&[1]);
    let claims = json!({
        "realm": { "roles": ["reader", "/not a name", 7] }, "https://shop.example/role": "writer",
        "resource_access": { "db.example": { "roles": ["operator"] } }, "resource_access.db": {},
        "scope": "reader  writer", "group": "shop admin", "many": vec!["/"; 100],
    });
    for (claim, expected, warnings) in [
        ("realm.roles", &["reader"][..], 1),
        ("https://shop.example/role", &["writer"], 0),
        ("resource_access.db.example.roles", &["operator"], 0),
        ("sub.roles", &[], 1),
        ("scope", &["reader", "writer"], 0),
        ("group", &[], 1),
        ("many", &[], 33),
    ] {
        let verifier = Verifier::new(Oidc { roles_claim: Some(claim.to_owned()), ..issuer.config() }).unwrap();
        let credential = check(&verifier, &token(1, claims.clone()), NOW).await.unwrap().credential;
        let roles: Vec<&str> = credential.roles.iter().flatten().map(|role| role.as_str()).collect();
        assert_eq!((&roles[..], credential.warnings.len()), (expected, warnings), "{claim}");
    }
}

#[tokio::test]
async fn no_rule_makes_root_of_a_subject() {
    let issuer = Issuer::with_keys(&[1]);
    let user_map = Some(NameMap::of_users("sa:* -> *").unwrap());
    let verifier = Verifier::new(Oidc { user_map, roles_claim: Some("roles".to_owned()), ..issuer.config() }).unwrap();
    assert_eq!(check(&verifier, &token(1, json!({ "sub": "sa:root" })), NOW).await, Err(Rejection::Root));
}

#[tokio::test]
async fn each_token_type_takes_only_its_tokens() {
    let issuer = Issuer::with_keys(&[1]);
    let verifiers = [TokenType::MarkedAccess, TokenType::Access, TokenType::AccessOrId]
        .map(|token_type| Verifier::new(Oidc { token_type, ..issuer.config() }).unwrap());
    for (media_type, claims, expected) in [
        (Some("application/AT+JWT"), json!({}), [true, true, true]),
        (Some("JWT"), json!({ "typ": "Bearer" }), [false, true, true]),
        (None, json!({ "at_hash": "x", "nonce": "y" }), [false, true, true]),
        (Some("JWT"), json!({ "typ": "ID" }), [false, false, true]),
        (None, json!({ "token_use": "id" }), [false, false, true]),
        (Some("id_token+jwt"), json!({}), [false, false, true]),
        (Some("JWT"), json!({ "typ": "Refresh" }), [false; 3]),
        (Some("JWT"), json!({ "events": { "http://schemas.openid.net/event/backchannel-logout": {} } }), [false; 3]),
        (Some("logout+jwt"), json!({}), [false; 3]),
        (Some("dpop+jwt"), json!({}), [false; 3]),
    ] {
        let jwt = signed(1, json!({ "alg": "EdDSA", "kid": "1", "typ": media_type }), claims.clone());
        for (verifier, is_taken) in verifiers.iter().zip(expected) {
            assert_eq!(check(verifier, &jwt, NOW).await.is_ok(), is_taken, "{media_type:?} {claims}");
        }
    }
}

#[tokio::test]
async fn an_unverified_address_names_no_user() {
    let issuer = Issuer::with_keys(&[1]);
    let verifier = Verifier::new(Oidc { user_claim: "email".to_owned(), ..issuer.config() }).unwrap();
    let jwt = |is_verified: bool| token(1, json!({ "email": "bob@shop.example", "email_verified": is_verified }));
    assert_eq!(check(&verifier, &jwt(true), NOW).await.unwrap().name.as_str(), "bob@shop.example");
    assert_eq!(check(&verifier, &jwt(false), NOW).await, Err(Rejection::UnverifiedEmail));
}

#[test]
fn symmetric_algorithms_and_unusable_files_stop_the_start() {
    let issuer = Issuer::with_keys(&[1]);
    let error = |config| Verifier::new(config).err().unwrap();
    for name in ["HS256", "none"] {
        assert!(error(Oidc { algorithms: vec![name.to_owned()], ..issuer.config() }).contains("oidc_algorithms"));
    }
    assert!(error(Oidc { keys_authority: Some(issuer.file()), ..issuer.config() }).contains("no certificate"));
    let missing = Some(issuer.file().with_extension("token"));
    assert!(error(Oidc { keys_token: missing, ..issuer.config() }).starts_with("oidc_keys_token_file: cannot read"));
    std::fs::write(issuer.file(), "\"a secret\"").unwrap();
    assert!(error(issuer.config()).ends_with(r#"it is not a JWKS: {"keys": [...]}"#));
}

#[tokio::test(start_paused = true)]
async fn a_token_without_a_key_id_needs_an_issuer_with_one_key() {
    let jwt = signed(1, json!({ "alg": "EdDSA" }), json!({}));
    let (one, two) = (Issuer::with_keys(&[1]), Issuer::with_keys(&[1, 2]));
    assert!(check(&*one.running_verifier().await, &jwt, NOW).await.is_ok());
    assert_eq!(check(&*two.running_verifier().await, &jwt, NOW).await, Err(Rejection::UnknownKey));
}

#[tokio::test(start_paused = true)]
async fn an_unknown_key_causes_a_fetch_but_not_within_the_pause() {
    let issuer = Issuer::with_keys(&[1]);
    let verifier = issuer.running_verifier().await;
    sleep(REFRESH_PAUSE * 2).await;
    issuer.publish(&[1, 2]);
    assert!(check(&verifier, &token(2, json!({})), NOW).await.is_ok());
    let fetched = Instant::now();
    issuer.publish(&[1, 2, 3]);
    assert_eq!(check(&verifier, &token(3, json!({})), NOW).await, Err(Rejection::UnknownKey));
    next_fetch(&verifier).await;
    assert!((REFRESH_PAUSE..REFRESH_PAUSE * 2).contains(&fetched.elapsed()));
    assert!(check(&verifier, &token(3, json!({})), NOW).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn keys_outlast_a_failed_fetch_and_a_withdrawn_key_ends_its_remembered_tokens() {
    let issuer = Issuer::with_keys(&[1]);
    let (verifier, jwt) = (issuer.running_verifier().await, token(1, json!({})));
    std::fs::write(issuer.file(), "{").unwrap();
    next_fetch(&verifier).await;
    assert!(check(&verifier, &jwt, NOW).await.is_ok());
    issuer.publish(&[]);
    next_fetch(&verifier).await;
    assert_eq!(check(&verifier, &jwt, NOW).await, Err(Rejection::UnknownKey));
}
