//! What a client asks for, and its limits.

use std::str::FromStr as _;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::bucket_type::Values;
use crate::codec;
use crate::name::{BucketName, BucketType, ObjectKey};
use crate::request::ValueHash;
use crate::settings::Settings;
use crate::strict::{Change, InvalidOperation, MAX_VERSIONS, Precondition};
use crate::wall::WallTime;

pub const MAX_KEYS: usize = 100;
/// Maximum total size of a transaction's keys and values.
pub const MAX_BYTES: usize = 4 << 20;
pub const MAX_NAME_BYTES: usize = 256;

/// The bucket with the homes of named transactions.
pub const NAMES_BUCKET: &str = "$transactions";

/// What a transaction does with one key. The default only keeps the key unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Action {
    pub precondition: Precondition,
    /// None for a check.
    pub change: Option<Change>,
}

/// Actions on distinct strict keys, within all limits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    /// Sorted by key, and never empty.
    pub(super) parts: Vec<Part>,
    pub(super) name: Option<Name>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Part {
    /// The position in the client's list, from 0.
    pub position: usize,
    pub key: ObjectKey,
    pub action: Action,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Name {
    pub home: ObjectKey,
    /// Where another member may have decided this name.
    pub other_home: Option<ObjectKey>,
    pub holds_for: Duration,
    /// Whether a failure uses up the name. If false, a failure is final only for its own request id.
    pub binds_failures: bool,
}

/// Where the members decide the names of users. In release 5, all users share one home for each name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameHomes {
    /// A member may run release 5. But other members may already know that it was upgraded.
    Shared,
    /// Each user has separate homes, but the shared homes may still have verdicts.
    Moving,
    PerUser,
}

/// The fields count actions from 0, and the messages count them from 1.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTransaction {
    #[error("a transaction or a snapshot needs 1 to {MAX_KEYS} keys, but this one has {0}")]
    KeyCount(usize),
    #[error("the keys and values of the transaction have {0} bytes, over the limit of {MAX_BYTES}")]
    TooLarge(usize),
    #[error("actions {} and {} have the same key: combine them into one action", .first + 1, .second + 1)]
    RepeatedKey { first: usize, second: usize },
    #[error("action {} needs a bucket of the type `strict` or `ordered-strict`", .action + 1)]
    NotStrict { action: usize },
    #[error("action {} names a bucket that only nodes write to", .action + 1)]
    InternalBucket { action: usize },
    #[error("the condition of action {} names more than {MAX_VERSIONS} versions", .action + 1)]
    TooManyVersions { action: usize },
    #[error("action {} is invalid: {reason}", .action + 1)]
    Operation { action: usize, reason: InvalidOperation },
    #[error("the name of a transaction needs 1 to {MAX_NAME_BYTES} bytes")]
    Name,
}

impl InvalidTransaction {
    /// The message for a snapshot, which has keys and no actions.
    pub fn for_snapshot(&self) -> String {
        match self {
            Self::RepeatedKey { first, second } => format!("keys {} and {} are the same key", first + 1, second + 1),
            Self::NotStrict { action } => {
                format!("key {} needs a bucket of the type `strict` or `ordered-strict`", action + 1)
            }
            Self::InternalBucket { action } => format!("key {} is in a bucket that only nodes write to", action + 1),
            Self::KeyCount(_)
            | Self::TooLarge(_)
            | Self::TooManyVersions { .. }
            | Self::Operation { .. }
            | Self::Name => self.to_string(),
        }
    }
}

impl Transaction {
    /// # Errors
    /// [`InvalidTransaction`].
    pub fn new(actions: Vec<(ObjectKey, Action)>) -> Result<Transaction, InvalidTransaction> {
        if !(1..=MAX_KEYS).contains(&actions.len()) {
            return Err(InvalidTransaction::KeyCount(actions.len()));
        }
        let mut parts: Vec<Part> =
            actions.into_iter().enumerate().map(|(position, (key, action))| Part { position, key, action }).collect();
        parts.iter().try_for_each(Part::check)?;
        // Tables have the same limit, but they count the size of items in their own way.
        let bytes = parts.iter().filter(|part| !part.key.bucket().properties().holds_items()).map(Part::size).sum();
        if bytes > MAX_BYTES {
            return Err(InvalidTransaction::TooLarge(bytes));
        }
        parts.sort_by(|one, other| one.order().cmp(&other.order()));
        match parts.windows(2).find(|pair| pair[0].key == pair[1].key) {
            Some(pair) => Err(InvalidTransaction::RepeatedKey { first: pair[0].position, second: pair[1].position }),
            None => Ok(Transaction { parts, name: None }),
        }
    }

    /// A transaction that only keeps these keys unchanged.
    ///
    /// # Errors
    /// [`InvalidTransaction`].
    pub fn of_reads(keys: impl IntoIterator<Item = ObjectKey>) -> Result<Transaction, InvalidTransaction> {
        Transaction::new(keys.into_iter().map(|key| (key, Action::default())).collect())
    }

    /// All requests with this name share one verdict, which lasts for at least `holds_for`.
    ///
    /// # Errors
    /// [`InvalidTransaction::Name`].
    pub fn named(self, name: &str, holds_for: Duration) -> Result<Transaction, InvalidTransaction> {
        if !(1..=MAX_NAME_BYTES).contains(&name.len()) {
            return Err(InvalidTransaction::Name);
        }
        let bucket = Transaction::names_bucket();
        // Without the hash, names such as `order/19` would all be in one group.
        let home = ObjectKey::new(bucket, format!("{:032x}", xxh3_128(name.as_bytes()))).expect("the key is short");
        Ok(Transaction { name: Some(Name { home, other_home: None, holds_for, binds_failures: true }), ..self })
    }

    /// Keeps the [name](Transaction::named) apart from the names of other users.
    pub fn of_user(mut self, user: &str, homes: NameHomes) -> Transaction {
        if let Some(name) = &mut self.name {
            let shared = name.home.clone();
            let suffix = format!("/{:032x}", xxh3_128(user.as_bytes()));
            let key = [&shared.key()[..], suffix.as_bytes()].concat();
            let own = ObjectKey::new(shared.bucket().clone(), key).expect("the key is short");
            (name.home, name.other_home) = match homes {
                NameHomes::Shared => (shared, Some(own)),
                NameHomes::Moving => (own, Some(shared)),
                NameHomes::PerUser => (own, None),
            };
        }
        self
    }

    /// After a failure, a request with another id may use the name again.
    pub fn with_reusable_name(self) -> Transaction {
        Transaction { name: self.name.map(|name| Name { binds_failures: false, ..name }), ..self }
    }

    pub fn is_named(&self) -> bool {
        self.name.is_some()
    }

    /// The bucket with the homes of named transactions.
    pub fn names_bucket() -> BucketName {
        BucketName::from_str(NAMES_BUCKET).expect("the name is valid").with_type(BucketType::OrderedStrict)
    }

    /// Whether this is the bucket with the homes of named transactions.
    pub fn names_are_stored_in(bucket: &BucketName) -> bool {
        bucket.bucket_type() == BucketType::OrderedStrict && bucket.as_str() == NAMES_BUCKET
    }

    /// The bytes of all keys and values.
    pub fn size(&self) -> usize {
        self.parts.iter().map(Part::size).sum()
    }

    /// The key that stores the decision.
    pub fn home(&self) -> &ObjectKey {
        self.name.as_ref().map_or(&self.parts[self.parts.len() - 1].key, |name| &name.home)
    }

    /// The key in which another member may have stored the verdict, during an upgrade.
    pub fn other_home(&self) -> Option<&ObjectKey> {
        self.name.as_ref()?.other_home.as_ref()
    }

    /// The time of the last restore into a bucket that this transaction writes.
    pub fn last_restore(&self, settings: &Settings) -> Option<WallTime> {
        let written = self.parts.iter().filter(|part| part.action.change.is_some());
        written.filter_map(|part| settings.restored_at(part.key.bucket())).max()
    }

    /// The action on the home itself.
    pub(super) fn home_part(&self) -> Option<&Part> {
        self.parts.last().filter(|_| self.name.is_none())
    }

    /// The actions that need an intent.
    pub(super) fn other_parts(&self) -> &[Part] {
        &self.parts[..self.parts.len() - usize::from(self.name.is_none())]
    }

    pub(super) fn adds_values(&self) -> bool {
        self.parts.iter().any(|part| part.action.adds_value())
    }

    /// Distinguishes a retry from another transaction with the same request id or name. Metadata is left out, because
    /// clients differ in their default content types.
    pub fn digest(&self) -> u64 {
        let digest = |change: &Change| match change {
            Change::Set(value) | Change::SetKeepingExpiry(value) => {
                value.bytes().map(|bytes| ValueHash::of_live(bytes).0)
            }
            Change::Apply { .. } | Change::Run(_) => Some(change.digest()),
        };
        let parts = self.parts.iter().map(|Part { position, key, action }| {
            (position, key, &action.precondition, action.change.as_ref().map(digest))
        });
        xxh3_64(&codec::encode(&parts.collect::<Vec<_>>()))
    }
}

impl Action {
    pub(super) fn adds_value(&self) -> bool {
        self.change.as_ref().is_some_and(Change::adds_value)
    }

    pub(super) fn size(&self) -> usize {
        self.change.as_ref().map_or(0, Change::size)
    }
}

impl Part {
    fn check(&self) -> Result<(), InvalidTransaction> {
        let (action, bucket_type) = (self.position, self.key.bucket().bucket_type());
        if !matches!(bucket_type.properties().values, Values::Register | Values::Item) {
            return Err(InvalidTransaction::NotStrict { action });
        }
        if self.key.bucket().is_internal() {
            return Err(InvalidTransaction::InternalBucket { action });
        }
        if self.action.precondition.versions() > MAX_VERSIONS {
            return Err(InvalidTransaction::TooManyVersions { action });
        }
        let checked = self.action.change.as_ref().map_or(Ok(()), |change| change.check(bucket_type));
        checked.map_err(|reason| InvalidTransaction::Operation { action, reason })
    }

    fn size(&self) -> usize {
        self.key.key().len() + self.action.size()
    }

    /// This order must never change, because a retry has to find the same home through a node of any release.
    fn order(&self) -> (&str, &[u8], &str) {
        (self.key.bucket().as_str(), self.key.key(), self.key.bucket().properties().name)
    }
}
