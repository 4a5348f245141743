//! The permissions that a role can grant, and their text form.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, de};

use crate::name::BucketName;

/// One permission. It is stored and sent as text, such as `read:carts`, `write:shop-*` or `metrics`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(into = "String")]
#[non_exhaustive]
pub enum Permission {
    Read(BucketPattern),
    /// Allows puts and deletes. Does not include [`Permission::Read`].
    Write(BucketPattern),
    /// Allows listing the keys.
    List(BucketPattern),
    /// Allows changing the settings.
    Settings(BucketPattern),
    /// Allows reading the state of the cluster, its metrics and its reports.
    Metrics,
    /// Allows ring changes, drains and repairs. Includes [`Permission::Metrics`].
    Operate,
    /// Allows managing users, roles, tokens and keys. Includes every other permission.
    Admin,
    /// Allows another region to replicate these buckets over a link. Allows no request of a client.
    Replicate(BucketPattern),
    /// The text of a permission that only a later build has. It allows nothing. A client can get it in a node's answer, but
    /// parsing never returns it, and a node keeps it out of its roles.
    Unknown(String),
}

/// The buckets to which a permission applies.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct BucketPattern {
    /// Never contains `*`. It is empty only in the pattern that matches all buckets.
    text: String,
    is_prefix: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` is not a grant: use metrics, operate, admin, or one of read, write, list, settings and replicate with a \
     bucket (`read:carts`), the start of a name (`read:shop-*`) or all buckets (`read:*`)"
)]
pub struct InvalidGrant(pub(crate) String);

impl Permission {
    /// Fails for [`Permission::Unknown`].
    pub(super) fn check_known(&self) -> Result<(), InvalidGrant> {
        if let Permission::Unknown(text) = self { Err(InvalidGrant(text.clone())) } else { Ok(()) }
    }

    /// Whether this permission allows everything that `other` allows.
    pub fn includes(&self, other: &Permission) -> bool {
        match (self, other) {
            (Permission::Admin, _) | (Permission::Operate, Permission::Metrics) => true,
            (Permission::Read(own), Permission::Read(other))
            | (Permission::Write(own), Permission::Write(other))
            | (Permission::List(own), Permission::List(other))
            | (Permission::Replicate(own), Permission::Replicate(other))
            | (Permission::Settings(own), Permission::Settings(other)) => own.includes(other),
            _ => self == other,
        }
    }
}

/// The permissions that allow exactly what both sets allow. This relies on the fact that whenever two permissions
/// overlap, one includes the other.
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

    /// A `*` anywhere but at the end is rejected, because it would look like a wildcard and not act as one.
    fn parse(pattern: &str) -> Option<BucketPattern> {
        let (text, is_prefix) = pattern.strip_suffix('*').map_or((pattern, false), |prefix| (prefix, true));
        let is_valid = pattern == "*" || (!text.contains('*') && text.parse::<BucketName>().is_ok());
        is_valid.then(|| BucketPattern { text: text.to_owned(), is_prefix })
    }
}

/// Text that is not a [`BucketPattern`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("use the name of a bucket (`carts`), the start of a name (`shop-*`), or `*` for all buckets")]
pub struct InvalidPattern;

impl FromStr for BucketPattern {
    type Err = InvalidPattern;

    fn from_str(text: &str) -> Result<BucketPattern, InvalidPattern> {
        BucketPattern::parse(text).ok_or(InvalidPattern)
    }
}

impl TryFrom<String> for BucketPattern {
    type Error = InvalidPattern;

    fn try_from(text: String) -> Result<BucketPattern, InvalidPattern> {
        text.parse()
    }
}

impl From<BucketPattern> for String {
    fn from(pattern: BucketPattern) -> String {
        pattern.to_string()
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
            ("replicate", _) => buckets.map(Permission::Replicate),
            ("metrics", None) => Some(Permission::Metrics),
            ("operate", None) => Some(Permission::Operate),
            ("admin", None) => Some(Permission::Admin),
            _ => None,
        };
        grant.ok_or_else(|| InvalidGrant(text.to_owned()))
    }
}

impl<'de> Deserialize<'de> for Permission {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Permission, D::Error> {
        let text = String::deserialize(deserializer)?;
        // An unknown permission reaches terminals and the audit log.
        if text.chars().any(char::is_control) {
            return Err(de::Error::custom("a permission contains a control character"));
        }
        Ok(text.parse().unwrap_or(Permission::Unknown(text)))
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
            Permission::Replicate(buckets) => write!(f, "replicate:{buckets}"),
            Permission::Unknown(text) => f.write_str(text),
        }
    }
}

impl fmt::Display for BucketPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.text, if self.is_prefix { "*" } else { "" })
    }
}
