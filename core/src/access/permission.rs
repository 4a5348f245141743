//! What a role can grant, and how that is written.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::name::BucketName;

/// One right. It is stored and sent as its text, such as `read:carts`, `write:shop-*` or `metrics`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
#[non_exhaustive]
pub enum Permission {
    Read(BucketPattern),
    /// Puts and deletes. It does not include [`Permission::Read`].
    Write(BucketPattern),
    /// Lists the keys.
    List(BucketPattern),
    /// Changes the settings.
    Settings(BucketPattern),
    /// The state of the cluster, its metrics and its reports.
    Metrics,
    /// Changes of the ring, drains and repairs. It includes [`Permission::Metrics`].
    Operate,
    /// Users, roles, tokens and keys. It includes every other grant.
    Admin,
}

/// The buckets to which a grant applies.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BucketPattern {
    /// Contains no `*`. Empty only as a prefix.
    text: String,
    is_prefix: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` is not a grant: use metrics, operate, admin, or one of read, write, list and settings with a bucket \
     (`read:carts`), the start of a name (`read:shop-*`) or all buckets (`read:*`)"
)]
pub struct InvalidGrant(pub(crate) String);

impl Permission {
    /// Whether this grant allows everything that the other one does.
    pub fn includes(&self, other: &Permission) -> bool {
        match (self, other) {
            (Permission::Admin, _) | (Permission::Operate, Permission::Metrics) => true,
            (Permission::Read(own), Permission::Read(other))
            | (Permission::Write(own), Permission::Write(other))
            | (Permission::List(own), Permission::List(other))
            | (Permission::Settings(own), Permission::Settings(other)) => own.includes(other),
            _ => self == other,
        }
    }
}

/// The grants that allow exactly what both sets allow. Of two grants that overlap, one includes the other.
pub(super) fn intersection(one: &BTreeSet<Permission>, other: &BTreeSet<Permission>) -> BTreeSet<Permission> {
    let is_within =
        |grants: &BTreeSet<Permission>, grant: &Permission| grants.iter().any(|wider| wider.includes(grant));
    one.union(other).filter(|grant| is_within(one, grant) && is_within(other, grant)).cloned().collect()
}

impl BucketPattern {
    /// Every bucket.
    pub const ALL: BucketPattern = BucketPattern { text: String::new(), is_prefix: true };

    pub fn matches(&self, bucket: &BucketName) -> bool {
        if self.is_prefix { bucket.as_str().starts_with(&self.text) } else { bucket.as_str() == self.text }
    }

    fn includes(&self, other: &BucketPattern) -> bool {
        if self.is_prefix { other.text.starts_with(&self.text) } else { self == other }
    }

    /// A `*` before the end is rejected: it would look like a wildcard, and match only itself.
    fn parse(pattern: &str) -> Option<BucketPattern> {
        let (text, is_prefix) = pattern.strip_suffix('*').map_or((pattern, false), |prefix| (prefix, true));
        let is_valid = pattern == "*" || (!text.contains('*') && text.parse::<BucketName>().is_ok());
        is_valid.then(|| BucketPattern { text: text.to_owned(), is_prefix })
    }
}

impl FromStr for Permission {
    type Err = InvalidGrant;

    fn from_str(text: &str) -> Result<Permission, InvalidGrant> {
        let (verb, pattern) = text.split_once(':').map_or((text, None), |(verb, pattern)| (verb, Some(pattern)));
        let buckets = BucketPattern::parse(pattern.unwrap_or("*"));
        let grant = match (verb, pattern) {
            ("read", _) => buckets.map(Permission::Read),
            ("write", _) => buckets.map(Permission::Write),
            ("list", _) => buckets.map(Permission::List),
            ("settings", _) => buckets.map(Permission::Settings),
            ("metrics", None) => Some(Permission::Metrics),
            ("operate", None) => Some(Permission::Operate),
            ("admin", None) => Some(Permission::Admin),
            _ => None,
        };
        grant.ok_or_else(|| InvalidGrant(text.to_owned()))
    }
}

impl TryFrom<String> for Permission {
    type Error = InvalidGrant;

    fn try_from(text: String) -> Result<Permission, InvalidGrant> {
        text.parse()
    }
}

impl From<Permission> for String {
    fn from(grant: Permission) -> String {
        grant.to_string()
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Permission::Read(buckets) => write!(f, "read:{buckets}"),
            Permission::Write(buckets) => write!(f, "write:{buckets}"),
            Permission::List(buckets) => write!(f, "list:{buckets}"),
            Permission::Settings(buckets) => write!(f, "settings:{buckets}"),
            Permission::Metrics => f.write_str("metrics"),
            Permission::Operate => f.write_str("operate"),
            Permission::Admin => f.write_str("admin"),
        }
    }
}

impl fmt::Display for BucketPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.text, if self.is_prefix { "*" } else { "" })
    }
}
