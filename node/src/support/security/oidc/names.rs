//! Maps the issuer's subjects and roles to Starling's users and roles.

use std::collections::BTreeSet;

use starling_core::name::{RoleName, UserName};

use super::token::Rejection;
use crate::config::{NameMap, Oidc};
use crate::support::security::caller::Principal;

/// Maximum number of warnings about ignored roles for one token. Further ignored roles are only counted.
const MAX_WARNINGS: usize = 32;

pub fn user(subject: &str, config: &Oidc) -> Result<Principal, Rejection> {
    let name = match &config.user_map {
        Some(map) => map.user_of(subject).map_err(|reason| Rejection::Unmapped(subject.to_owned(), reason))?,
        None => subject.to_owned(),
    };
    match name.parse::<UserName>() {
        Ok(user) if user.is_root() => Err(Rejection::Root),
        Ok(user) => Ok(Principal::User(user)),
        // The token carries the roles, so the subject need not be a valid Starling user name.
        Err(_) if config.roles_claim.is_some() => Ok(Principal::Subject(name)),
        Err(_) => Err(Rejection::InvalidName(subject.to_owned())),
    }
}

/// The listed roles that Starling knows, and a warning for each ignored role. An issuer also lists the roles of other
/// applications.
pub fn roles(listed: &[&str], map: Option<&NameMap>) -> (BTreeSet<RoleName>, Vec<String>) {
    let (mut roles, mut warnings) = (BTreeSet::new(), Vec::new());
    for role in listed {
        let mapped = match map {
            Some(map) => map.roles_of(role),
            None => role.parse().map(|role| vec![role]).map_err(|_| "it is no valid name, so it needs oidc_role_map"),
        };
        match mapped {
            Ok(mapped) => roles.extend(mapped),
            Err(reason) => warnings.push(format!("the role {role:?} is ignored: {reason}")),
        }
    }
    if warnings.len() > MAX_WARNINGS {
        let further = warnings.drain(MAX_WARNINGS..).count();
        warnings.push(format!("further roles that are ignored: {further}"));
    }
    (roles, warnings)
}

pub fn warn_of_shared_users(config: &Oidc) {
    if config.user_claim.starts_with("kubernetes.io.") && config.user_claim.ends_with(".name") {
        tracing::warn!(
            "oidc_user_claim leaves out the namespace, so equal names in all namespaces are one user: use `sub` with oidc_user_map"
        );
    }
}
