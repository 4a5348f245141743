//! What a request needs, and whether a caller's permissions allow it.

use std::collections::BTreeSet;
use std::fmt;

use super::permission::{BucketPattern, Permission};
use crate::name::{BucketName, RoleName};
use crate::region::Patterns;

/// The permission that a request needs. It is displayed as the end of the sentence "alice may not …".
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Need {
    /// Any authenticated user is allowed, even a user without roles.
    Login,
    Read(BucketName),
    Write(BucketName),
    List(BucketName),
    Settings(BucketName),
    Metrics,
    Operate,
    Admin,
}

impl fmt::Display for Need {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Need::Login => f.write_str("log in"),
            Need::Read(bucket) => write!(f, "read `{bucket}`"),
            Need::Write(bucket) => write!(f, "write `{bucket}`"),
            Need::List(bucket) => write!(f, "list `{bucket}`"),
            Need::Settings(bucket) => write!(f, "manage the settings of `{bucket}`"),
            Need::Metrics => f.write_str("see the cluster's status and metrics"),
            Need::Operate => f.write_str("operate the cluster"),
            Need::Admin => f.write_str("manage users, roles and keys"),
        }
    }
}

/// Everything that a caller may do. The default value is for a caller who is not a user, and does not even allow
/// [`Need::Login`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Rights {
    is_user: bool,
    grants: BTreeSet<Permission>,
}

impl Rights {
    pub fn all() -> Rights {
        Rights::of_user([Permission::Admin])
    }

    /// The rights of a user with these permissions.
    pub fn of_user(grants: impl IntoIterator<Item = Permission>) -> Rights {
        Rights { is_user: true, grants: grants.into_iter().collect() }
    }

    pub fn allows(&self, need: &Need) -> bool {
        self.is_user && (*need == Need::Login || self.grants.iter().any(|grant| meets(grant, need)))
    }

    /// Whether the caller may replicate all these buckets. Without any pattern, the caller must be allowed to replicate
    /// some bucket.
    pub fn may_replicate(&self, buckets: &Patterns) -> bool {
        let is_granted = |needed: Permission| self.grants.iter().any(|grant| grant.includes(&needed));
        self.grants.iter().any(|grant| matches!(grant, Permission::Replicate(_) | Permission::Admin))
            && buckets.0.iter().cloned().map(Permission::Replicate).all(is_granted)
    }

    /// Whether the caller may see that the bucket exists, and may see its settings. A caller who can read metrics sees
    /// all buckets, because metrics contain their names.
    pub fn sees(&self, bucket: &BucketName) -> bool {
        self.grants.iter().any(|grant| match grant {
            Permission::Read(buckets)
            | Permission::Write(buckets)
            | Permission::List(buckets)
            | Permission::Settings(buckets) => buckets.matches(bucket),
            Permission::Metrics | Permission::Operate | Permission::Admin => true,
            Permission::Replicate(_) | Permission::Unknown(_) => false,
        })
    }

    pub fn permissions(&self) -> Vec<Permission> {
        self.grants.iter().cloned().collect()
    }
}

fn meets(grant: &Permission, need: &Need) -> bool {
    match (grant, need) {
        (Permission::Admin, _)
        | (Permission::Operate, Need::Operate | Need::Metrics)
        | (Permission::Metrics, Need::Metrics) => true,
        (Permission::Read(buckets), Need::Read(bucket))
        | (Permission::Write(buckets), Need::Write(bucket))
        | (Permission::List(buckets), Need::List(bucket))
        | (Permission::Settings(buckets), Need::Settings(bucket)) => buckets.matches(bucket),
        _ => false,
    }
}

const ADMIN: &str = "admin";
const ALL: BucketPattern = BucketPattern::ALL;

/// The roles that every cluster has. They cannot be changed.
static BUILT_IN: [(&str, &[Permission]); 4] = [
    (ADMIN, &[Permission::Admin]),
    ("operator", &[Permission::Settings(ALL), Permission::Operate]),
    ("reader", &[Permission::Read(ALL), Permission::List(ALL)]),
    ("writer", &[Permission::Read(ALL), Permission::Write(ALL), Permission::List(ALL)]),
];

pub(super) fn built_in_grants(role: &RoleName) -> Option<&'static [Permission]> {
    BUILT_IN.iter().find(|(name, _)| *name == role.as_str()).map(|(_, grants)| *grants)
}

pub(super) fn built_in_roles() -> impl Iterator<Item = RoleName> {
    BUILT_IN.iter().map(|(name, _)| role_named(name))
}

pub(super) fn admin_role() -> RoleName {
    role_named(ADMIN)
}

fn role_named(name: &str) -> RoleName {
    name.parse().expect("built-in roles have valid names")
}
