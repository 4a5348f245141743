//! The parts of a JWT (RFC 7515, compact form), before anything in it is trusted.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::Algorithm;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::config::UnmappedSubject;

/// The limit from OpenID Connect Core, section 2.
pub const MAX_SUBJECT_BYTES: usize = 255;
/// A longer token would not fit into a login of the native protocol.
pub const MAX_TOKEN_BYTES: usize = 16_000;

/// Why a token is rejected. Anybody can cause these errors, so they quote none of the node's settings. They quote the
/// subject only after the signature was verified.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error("the token is longer than {MAX_TOKEN_BYTES} bytes: have the issuer put fewer claims into it")]
    TooLong,
    #[error("the token is neither one of Starling nor a signed JWT: check that it was copied whole")]
    Malformed,
    #[error("the token's algorithm is not among the node's oidc_algorithms")]
    Algorithm,
    #[error("this node is still waiting for the keys of the OpenID issuer: try again; its log has the reason")]
    NoKeys,
    #[error("the token is signed with a key that the node's oidc_issuer has not published: get a new token")]
    UnknownKey,
    #[error("the token's signature is wrong: get a new token")]
    Signature,
    #[error("the token is from another issuer than the node's oidc_issuer")]
    Issuer,
    #[error("the token is for another audience than the node's oidc_audience")]
    Audience,
    #[error("the token has no valid `exp`, or an invalid `nbf`: have the issuer set them in seconds")]
    Times,
    #[error("the token has expired: get a new one")]
    Expired,
    #[error("the token is not valid yet: check the clocks of the issuer and of the node")]
    Early,
    #[error("the token is an ID token: send the access token, or set the node's oidc_token_type to `access-or-id`")]
    IdToken,
    #[error("the token is of another type than the node's oidc_token_type: send an access token")]
    Type,
    #[error(
        "the token has no text of 1 to {MAX_SUBJECT_BYTES} bytes without control characters in the node's oidc_user_claim"
    )]
    User,
    #[error("the token's subject `{0}` is not a valid user name: add a rule for it to the node's oidc_user_map")]
    InvalidName(String),
    #[error("the token's subject `{0}` is refused: {1}")]
    Unmapped(String, UnmappedSubject),
    #[error("the issuer has not verified the token's email address")]
    UnverifiedEmail,
    #[error("root logs in only with its certificate")]
    Root,
}

pub struct Token<'a> {
    pub algorithm: Algorithm,
    pub key_id: Option<String>,
    /// The `typ` of the header.
    pub media_type: Option<String>,
    /// The header and the claims, as they were signed.
    pub message: &'a str,
    pub claims: &'a str,
    pub signature: &'a str,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    typ: Option<String>,
    /// Extensions that a verifier has to understand. Starling understands none.
    crit: Option<IgnoredAny>,
}

impl<'a> Token<'a> {
    pub fn parse(jwt: &'a str, pinned: &[Algorithm]) -> Result<Token<'a>, Rejection> {
        let (message, signature) = jwt.rsplit_once('.').ok_or(Rejection::Malformed)?;
        let (header, claims) = message.split_once('.').ok_or(Rejection::Malformed)?;
        let Header { alg, kid, typ, crit: None } = decode(header)? else { return Err(Rejection::Malformed) };
        let algorithm = alg.parse().ok().filter(|algorithm| pinned.contains(algorithm)).ok_or(Rejection::Algorithm)?;
        Ok(Token { algorithm, key_id: kid, media_type: typ, message, claims, signature })
    }
}

/// A part of a token: JSON in base64.
pub fn decode<T: DeserializeOwned>(part: &str) -> Result<T, Rejection> {
    let json = URL_SAFE_NO_PAD.decode(part).map_err(|_| Rejection::Malformed)?;
    serde_json::from_slice(&json).map_err(|_| Rejection::Malformed)
}
