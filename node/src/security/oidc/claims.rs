//! What the claims of a verified token say: for whom it is, when, and who its user is.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use starling_core::name::{RoleName, UserName};
use starling_core::wall::WallTime;

use super::OidcUser;
use super::token::Rejection;
use crate::config::Oidc;

/// The clocks of the issuer and of the node may differ by this much.
pub const LEEWAY: Duration = Duration::from_secs(30);

/// All that does not depend on the present time.
#[derive(Clone)]
pub struct VerifiedClaims {
    user: OidcUser,
    begins: WallTime,
}

impl VerifiedClaims {
    pub fn of(claims: &Value, config: &Oidc) -> Result<VerifiedClaims, Rejection> {
        if claims["iss"].as_str() != Some(&config.issuer) {
            return Err(Rejection::Issuer);
        }
        if !texts(&claims["aud"]).any(|audience| audience == config.audience) {
            return Err(Rejection::Audience);
        }
        let expires = time(&claims["exp"])?.after(LEEWAY);
        let begins = claims.get("nbf").map_or(Ok(WallTime(0)), time)?.before(LEEWAY);
        let roles = config.roles_claim.as_ref().map(|name| roles(claim(claims, name)));
        Ok(VerifiedClaims { user: OidcUser { name: user(claims, &config.user_claim)?, roles, expires }, begins })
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

fn user(claims: &Value, claim_name: &str) -> Result<UserName, Rejection> {
    let name: UserName =
        claim(claims, claim_name).as_str().and_then(|name| name.parse().ok()).ok_or(Rejection::User)?;
    // Some issuers let their users enter any address. Some write the flag as text.
    let is_true = |flag: &Value| flag.as_bool() == Some(true) || flag.as_str() == Some("true");
    if claim_name == "email" && !claims.get("email_verified").is_none_or(is_true) {
        return Err(Rejection::UnverifiedEmail);
    }
    if name.is_root() { Err(Rejection::Root) } else { Ok(name) }
}

/// An issuer also lists the roles of other applications, whose names need not be valid here.
fn roles(claim: &Value) -> BTreeSet<RoleName> {
    texts(claim).filter_map(|name| name.parse().ok()).collect()
}

/// The claim of this name, or else at this dotted path. Null if there is none. Names can be URLs, which have dots too.
fn claim<'a>(claims: &'a Value, name: &str) -> &'a Value {
    claims.get(name).unwrap_or_else(|| name.split('.').fold(claims, |value, part| &value[part]))
}

/// One text, or those of a list.
fn texts(value: &Value) -> impl Iterator<Item = &str> {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter().filter_map(Value::as_str)
}

/// Seconds since 1970, which may have a fraction.
fn time(value: &Value) -> Result<WallTime, Rejection> {
    value.as_f64().map(|seconds| WallTime((seconds * 1000.0) as u64)).ok_or(Rejection::Times)
}
