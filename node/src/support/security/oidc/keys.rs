//! The public keys of the issuer (a JWKS, RFC 7517), and the tokens that they have verified.

use std::collections::HashMap;
use std::sync::Mutex;

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey};
use serde::Deserialize;
use serde_json::Value;

use super::claims::VerifiedClaims;
use super::token::{Rejection, Token, decode};
use crate::runtime::lock;

/// The most keys of a set. Further keys are ignored.
const MAX_KEYS: usize = 64;
/// The length of the modulus of an RSA key with 2,048 to 8,192 bits. aws-lc-rs supports no other sizes.
const MODULUS_BYTES: std::ops::RangeInclusive<usize> = 256..=1024;
/// The most verified tokens that are cached. At the limit, a new token replaces an arbitrary one.
const MAX_REMEMBERED: usize = 4096;

/// A new set starts with an empty cache, so withdrawing a key invalidates the tokens that it has signed.
pub struct KeySet {
    keys: Vec<(Jwk, DecodingKey)>,
    /// For the log: the id of each key that is skipped, and why.
    unusable: Vec<String>,
    /// The cache of verified tokens, by the hash of the token.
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
    /// Skips the keys that cannot verify a signature. An empty set is valid: the issuer has withdrawn all keys.
    pub fn parse(json: &[u8]) -> anyhow::Result<KeySet> {
        // Discard the parser's message, because it could quote a file that was named by mistake.
        let document = serde_json::from_slice::<Document>(json).ok().context(r#"it is not a JWKS: {"keys": [...]}"#)?;
        let (mut keys, mut unusable) = (Vec::new(), Vec::new());
        for value in &document.keys {
            let key = match Jwk::deserialize(value) {
                Ok(jwk) if !jwk.is_for_signatures() => continue,
                Ok(jwk) if keys.len() < MAX_KEYS => jwk.public_key().map(|key| (jwk, key)),
                Ok(_) => Err("the set has too many keys"),
                Err(_) => Err("it is not a JWK"),
            };
            match key {
                Ok(key) => keys.push(key),
                Err(reason) if unusable.len() < MAX_KEYS => {
                    unusable.push(format!("kid {:.100}: {reason}", value["kid"].to_string()));
                }
                Err(_) => {}
            }
        }
        Ok(KeySet { keys, unusable, verified: Mutex::default() })
    }

    pub fn log_unusable(&self) {
        for key in &self.unusable {
            tracing::warn!(key, "a key of the OpenID issuer cannot be used, so its tokens are refused");
        }
    }

    pub fn has_same_keys(&self, other: &KeySet) -> bool {
        self.unusable == other.unusable
            && self.keys.iter().map(|(jwk, _)| jwk).eq(other.keys.iter().map(|(jwk, _)| jwk))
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
        lock(&self.verified).get(hash).cloned()
    }

    pub fn remember(&self, hash: &[u8], identity: VerifiedClaims) {
        let mut verified = lock(&self.verified);
        if verified.len() >= MAX_REMEMBERED
            && let Some(any) = verified.keys().nth(rand::random_range(0..MAX_REMEMBERED)).cloned()
        {
            verified.remove(&any);
        }
        verified.insert(hash.into(), identity);
    }

    /// A token has to name its key unless only one key fits. A token therefore costs at most one verification.
    fn key_of(&self, token: &Token<'_>) -> Option<&DecodingKey> {
        let mut fitting = self.keys.iter().filter(|(jwk, _)| jwk.fits(token.algorithm));
        let found = match &token.key_id {
            Some(id) => fitting.find(|(jwk, _)| jwk.kid.as_ref() == Some(id)),
            None => fitting.next().filter(|_| fitting.next().is_none()),
        };
        found.map(|(_, key)| key)
    }
}

impl Jwk {
    fn is_for_signatures(&self) -> bool {
        self.purpose.as_ref().is_none_or(|purpose| purpose == "sig")
            && self.key_ops.as_ref().is_none_or(|operations| operations.iter().any(|name| name == "verify"))
    }

    fn public_key(&self) -> Result<DecodingKey, &'static str> {
        let (x, y) = (self.x.as_deref(), self.y.as_deref());
        let key = match (self.kty.as_str(), self.crv.as_deref()) {
            ("RSA", _) => {
                let (modulus, exponent) = (integer(self.n.as_deref())?, integer(self.e.as_deref())?);
                if !MODULUS_BYTES.contains(&modulus.len()) {
                    return Err("an RSA key needs 2048 to 8192 bits");
                }
                Ok(DecodingKey::from_rsa_raw_components(&modulus, &exponent))
            }
            ("EC", Some("P-256")) => DecodingKey::from_ec_components(&coordinate(x, 32)?, &coordinate(y, 32)?),
            ("EC", Some("P-384")) => DecodingKey::from_ec_components(&coordinate(x, 48)?, &coordinate(y, 48)?),
            ("OKP", Some("Ed25519")) => DecodingKey::from_ed_components(&URL_SAFE_NO_PAD.encode(bytes(x)?)),
            _ => return Err("it is none of RSA, P-256, P-384 and Ed25519"),
        };
        key.map_err(|_| "its parameters are invalid")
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

/// A coordinate in the strict form: base64url of exactly `length` bytes.
fn coordinate(text: Option<&str>, length: usize) -> Result<String, &'static str> {
    let integer = integer(text)?;
    let zeros = length.checked_sub(integer.len()).ok_or("a coordinate is too long for its curve")?;
    Ok(URL_SAFE_NO_PAD.encode([vec![0; zeros], integer].concat()))
}

/// Big-endian, without the leading zero that some libraries add as a sign (RFC 7518, 6.3.1.1).
fn integer(text: Option<&str>) -> Result<Vec<u8>, &'static str> {
    Ok(bytes(text)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

/// Decodes base64url. Also accepts padding and the standard alphabet, which some libraries write instead.
fn bytes(text: Option<&str>) -> Result<Vec<u8>, &'static str> {
    let text = text.ok_or("a parameter is missing")?.trim_end_matches('=').replace('+', "-").replace('/', "_");
    URL_SAFE_NO_PAD.decode(text).map_err(|_| "a parameter is not base64")
}
