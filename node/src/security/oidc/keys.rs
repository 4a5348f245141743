//! The public keys of the issuer (a JWKS, RFC 7517), and the tokens that they have verified.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::Context as _;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey};
use serde::Deserialize;
use serde_json::Value;

use super::claims::VerifiedClaims;
use super::token::{Rejection, Token, decode};

/// Further keys of a set are ignored.
const MAX_KEYS: usize = 64;
/// Verified tokens. At the limit, a new one replaces any other.
const MAX_REMEMBERED: usize = 4096;

/// A new set remembers no token, so withdrawing a key ends its tokens.
pub struct KeySet {
    keys: Vec<(Jwk, DecodingKey)>,
    /// By the hash of the token.
    verified: Mutex<HashMap<Box<[u8]>, VerifiedClaims>>,
}

#[derive(Deserialize)]
struct Document {
    keys: Vec<Value>,
}

#[derive(Deserialize, PartialEq, Eq)]
struct Jwk {
    kty: String,
    kid: Option<String>,
    alg: Option<String>,
    #[serde(rename = "use")]
    purpose: Option<String>,
    key_ops: Option<Vec<String>>,
    crv: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
}

impl KeySet {
    /// Skips keys that are symmetric, for encryption, or of an unknown kind. An empty set is valid: the issuer has withdrawn
    /// all keys.
    pub fn parse(json: &[u8]) -> anyhow::Result<KeySet> {
        // The parser's message could quote a file that was named by mistake.
        let document = serde_json::from_slice::<Document>(json).ok().context(r#"it is not a JWKS: {"keys": [...]}"#)?;
        let usable = |value| {
            let jwk: Jwk = serde_json::from_value(value).ok()?;
            jwk.public_key().map(|key| (jwk, key))
        };
        let keys = document.keys.into_iter().filter_map(usable).take(MAX_KEYS).collect();
        Ok(KeySet { keys, verified: Mutex::default() })
    }

    pub fn has_same_keys(&self, other: &KeySet) -> bool {
        self.keys.iter().map(|(jwk, _)| jwk).eq(other.keys.iter().map(|(jwk, _)| jwk))
    }

    pub fn has_key_of(&self, token: &Token<'_>) -> bool {
        self.key_of(token).is_some()
    }

    /// The claims of a token that one of the keys has signed.
    pub fn verify(&self, token: &Token<'_>) -> Result<Value, Rejection> {
        let key = self.key_of(token).ok_or(Rejection::UnknownKey)?;
        match jsonwebtoken::crypto::verify(token.signature, token.message.as_bytes(), key, token.algorithm) {
            Ok(true) => decode(token.claims),
            Ok(false) | Err(_) => Err(Rejection::Signature),
        }
    }

    pub fn recall(&self, hash: &[u8]) -> Option<VerifiedClaims> {
        self.verified().get(hash).cloned()
    }

    pub fn remember(&self, hash: &[u8], identity: VerifiedClaims) {
        let mut verified = self.verified();
        if verified.len() >= MAX_REMEMBERED
            && let Some(any) = verified.keys().nth(rand::random_range(0..MAX_REMEMBERED)).cloned()
        {
            verified.remove(&any);
        }
        verified.insert(hash.into(), identity);
    }

    /// A token has to name its key unless only one fits. So it costs at most one verification.
    fn key_of(&self, token: &Token<'_>) -> Option<&DecodingKey> {
        let mut fitting = self.keys.iter().filter(|(jwk, _)| jwk.fits(token.algorithm));
        let found = match &token.key_id {
            Some(id) => fitting.find(|(jwk, _)| jwk.kid.as_ref() == Some(id)),
            None => fitting.next().filter(|_| fitting.next().is_none()),
        };
        found.map(|(_, key)| key)
    }

    fn verified(&self) -> MutexGuard<'_, HashMap<Box<[u8]>, VerifiedClaims>> {
        self.verified.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Jwk {
    fn public_key(&self) -> Option<DecodingKey> {
        let verifies = self.purpose.as_ref().is_none_or(|purpose| purpose == "sig")
            && self.key_ops.as_ref().is_none_or(|operations| operations.iter().any(|name| name == "verify"));
        let key = match self.kty.as_str() {
            "RSA" => DecodingKey::from_rsa_components(self.n.as_ref()?, self.e.as_ref()?),
            "EC" => DecodingKey::from_ec_components(self.x.as_ref()?, self.y.as_ref()?),
            "OKP" => DecodingKey::from_ed_components(self.x.as_ref()?),
            _ => return None,
        };
        key.ok().filter(|_| verifies)
    }

    fn fits(&self, algorithm: Algorithm) -> bool {
        let is_of_its_kind = match (self.kty.as_str(), self.crv.as_deref()) {
            ("RSA", _) => algorithm.family() == AlgorithmFamily::Rsa,
            ("EC", Some("P-256")) => algorithm == Algorithm::ES256,
            ("EC", Some("P-384")) => algorithm == Algorithm::ES384,
            ("OKP", Some("Ed25519")) => algorithm == Algorithm::EdDSA,
            _ => false,
        };
        is_of_its_kind && self.alg.as_ref().is_none_or(|name| name.parse().ok() == Some(algorithm))
    }
}
