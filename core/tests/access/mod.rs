//! Users, roles and tokens.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

mod changes;
mod conflicts;
mod laws;
mod rights;

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};

use starling_core::access::{Access, AccessChange, ChangeId, InvalidChange, TokenId, TokenRecord};
use starling_core::secret::Secret;
use starling_core::wall::WallTime;

const DAY: u64 = 24 * 60 * 60 * 1000;
const NOW: WallTime = WallTime(1000 * DAY);

fn name<T: FromStr<Err: Debug>>(text: &str) -> T {
    text.parse().unwrap()
}

fn set<T: FromStr<Err: Debug> + Ord>(texts: &[&str]) -> BTreeSet<T> {
    texts.iter().map(|text| name(text)).collect()
}

fn try_at(access: &mut Access, change: AccessChange, now: WallTime) -> Result<(), InvalidChange> {
    static CHANGES: AtomicU64 = AtomicU64::new(0);
    access.apply(change, ChangeId(CHANGES.fetch_add(1, Ordering::Relaxed)), now)
}

/// A copy with further changes.
fn after(access: &Access, changes: impl IntoIterator<Item = AccessChange>) -> Access {
    let mut access = access.clone();
    changes.into_iter().for_each(|change| try_at(&mut access, change, NOW).unwrap());
    access
}

fn merged(one: &Access, other: &Access) -> Access {
    let mut merged = one.clone();
    assert_eq!(merged.merge(other), merged != *one, "it says whether it has changed");
    merged
}

/// Alice has the role `shop`, a password, and token 1.
fn shop() -> Access {
    let changes = [set_role("shop", &["write:shop-*"]), add_user("alice", &["shop"]), set_password("alice", "first")];
    after(&after(&Access::default(), changes), [add_token(1, "alice", NOW)])
}

fn add_user(user: &str, roles: &[&str]) -> AccessChange {
    AccessChange::AddUser { user: name(user), roles: set(roles), password_hash: None }
}

fn set_password(user: &str, hash: &str) -> AccessChange {
    AccessChange::SetPassword { user: name(user), password_hash: Some(Secret::new(hash)) }
}

fn grant(user: &str, roles: &[&str]) -> AccessChange {
    AccessChange::GrantRoles { user: name(user), roles: set(roles) }
}

fn revoke(user: &str, roles: &[&str]) -> AccessChange {
    AccessChange::RevokeRoles { user: name(user), roles: set(roles) }
}

fn set_role(role: &str, grants: &[&str]) -> AccessChange {
    AccessChange::SetRole { role: name(role), grants: set(grants) }
}

fn add_token(id: u64, user: &str, expires: WallTime) -> AccessChange {
    let token = TokenRecord { user: name(user), hash: [171; 32], expires, label: String::new() };
    AccessChange::AddToken { id: TokenId(id), token }
}
