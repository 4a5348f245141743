//! The claims of a verified token: its audience, its period of validity, and its user.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use starling_core::wall::WallTime;

use super::token::{MAX_SUBJECT_BYTES, Rejection};
use super::{OidcUser, names};
use crate::config::{Oidc, TokenType};
use crate::support::security::caller::OidcCredential;

/// The clocks of the issuer and of the node may differ by this much.
pub const LEEWAY: Duration = Duration::from_secs(30);

/// The result of all checks that do not depend on the current time.
#[derive(Clone)]
pub struct VerifiedClaims {
    pub user: OidcUser,
    begins: WallTime,
}

impl VerifiedClaims {
    /// `media_type` is the `typ` of the token's header.
    pub fn of(media_type: Option<&str>, claims: &Value, config: &Oidc) -> Result<VerifiedClaims, Rejection> {
        if claims["iss"].as_str() != Some(&config.issuer) {
            return Err(Rejection::Issuer);
        }
        if !texts(&claims["aud"]).any(|audience| audience == config.audience) {
            return Err(Rejection::Audience);
        }
        check_type(media_type, claims, config.token_type)?;
        let expires = time(&claims["exp"])?.after(LEEWAY);
        let begins = claims.get("nbf").map_or(Ok(WallTime(0)), time)?.before(LEEWAY);
        let subject = subject(claims, &config.user_claim)?;
        let name = names::user(subject, config)?;
        let (roles, warnings) = match config.roles_claim.as_ref().map(|claim_name| roles(claims, claim_name)) {
            None => (None, Vec::new()),
            Some(None) => (Some([].into()), vec!["the token lacks the node's oidc_roles_claim".to_owned()]),
            Some(Some(listed)) => {
                let (roles, warnings) = names::roles(&listed, config.role_map.as_ref());
                (Some(roles), warnings)
            }
        };
        let credential = Arc::new(OidcCredential { subject: subject.to_owned(), roles, warnings });
        Ok(VerifiedClaims { user: OidcUser { name, credential, expires }, begins })
    }

    pub fn user_at(self, now: WallTime) -> Result<OidcUser, Rejection> {
        if now >= self.user.expires {
            Err(Rejection::Expired)
        } else if now < self.begins {
            Err(Rejection::Early)
        } else {
            Ok(self.user)
        }
    }
}

/// An issuer signs several types of tokens with one key (RFC 8725, 3.11). Most access tokens carry no mark of their
/// type, so this function looks for the marks of the other types. `nonce` and `at_hash` do not count as marks, because
/// the access tokens of Dex have them.
fn check_type(media_type: Option<&str>, claims: &Value, accepted: TokenType) -> Result<(), Rejection> {
    let media_type = media_type.unwrap_or("jwt").to_ascii_lowercase();
    let media_type = media_type.strip_prefix("application/").unwrap_or(&media_type);
    // Keycloak has the claim `typ`, and Cognito `token_use`.
    let marks = ["typ", "token_use"].map(|name| claims[name].as_str().unwrap_or_default().to_ascii_lowercase());
    let is_marked = |types: &[&str]| marks.iter().any(|mark| types.contains(&mark.as_str()));
    // Logout tokens and other security events have `events`, also where their header says only `JWT`.
    if claims["events"].is_object() || is_marked(&["logout", "refresh", "offline"]) {
        return Err(Rejection::Type);
    }
    let is_id_token = is_marked(&["id"]) || media_type == "id_token+jwt";
    match (accepted, media_type) {
        (TokenType::Access, _) if is_id_token => Err(Rejection::IdToken),
        (TokenType::Access | TokenType::AccessOrId, "jwt" | "jose" | "at+jwt")
        | (TokenType::AccessOrId, "id_token+jwt") => Ok(()),
        (TokenType::MarkedAccess, "at+jwt") if !is_id_token => Ok(()),
        _ => Err(Rejection::Type),
    }
}

fn subject<'a>(claims: &'a Value, claim_name: &str) -> Result<&'a str, Rejection> {
    let is_valid = |text: &&str| (1..=MAX_SUBJECT_BYTES).contains(&text.len()) && !text.contains(char::is_control);
    let subject = claim(claims, claim_name).and_then(Value::as_str).filter(is_valid).ok_or(Rejection::User)?;
    // Some issuers let their users enter any email address. Some issuers write the flag as a string.
    let is_true = |flag: &Value| flag.as_bool() == Some(true) || flag.as_str() == Some("true");
    if claim_name == "email" && !claims.get("email_verified").is_none_or(is_true) {
        return Err(Rejection::UnverifiedEmail);
    }
    Ok(subject)
}

/// Only scopes are separated by spaces (RFC 6749, 3.3). Elsewhere, `shop admin` is one role, and must not give `admin`.
fn roles<'a>(claims: &'a Value, claim_name: &str) -> Option<Vec<&'a str>> {
    Some(match claim(claims, claim_name)? {
        Value::String(scopes) if matches!(claim_name, "scope" | "scp") => scopes.split_ascii_whitespace().collect(),
        roles => texts(roles).collect(),
    })
}

/// The claim at a dotted path. The names on the path can contain dots too, as `kubernetes.io` and URLs do. The longest
/// name that leads to a claim wins.
fn claim<'a>(claims: &'a Value, path: &str) -> Option<&'a Value> {
    let nested = |(dot, _): (usize, &str)| claim(claims.get(&path[..dot])?, &path[dot + 1..]);
    claims.get(path).or_else(|| path.rmatch_indices('.').find_map(nested))
}

/// The value if it is a string, or else the strings of a list.
fn texts(value: &Value) -> impl Iterator<Item = &str> {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter().filter_map(Value::as_str)
}

/// Seconds since 1970, which may have a fraction.
fn time(value: &Value) -> Result<WallTime, Rejection> {
    value.as_f64().map(|seconds| WallTime((seconds * 1000.0) as u64)).ok_or(Rejection::Times)
}
