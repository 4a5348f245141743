//! The keys of a cluster for one purpose. Nodes accept several keys and use one, so a key can be replaced while the
//! cluster runs:
//!
//! 1. [`Keyring::add`] makes the next generation. Nodes accept it, but do not use it yet.
//! 2. Once every node has the new key, [`Keyring::switch_to`] puts it in use.
//! 3. Once every node uses it, [`Keyring::retire_older`] drops the earlier generations.
//!
//! Any node can take these steps on its own, and [`Keyring::merge`] spreads them. The generation in use and the oldest
//! accepted generation only grow, so merging an old copy undoes no step. If two keys have the same generation, the
//! older key wins. So a joining node replaces its own key with the cluster's key.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::wall::WallTime;

/// The maximum number of keys that are accepted at once. Adding another key retires the oldest.
pub const MAX_KEYS: usize = 8;

/// 256 random bits. `Debug` leaves them out.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SecretKey(pub [u8; 32]);

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretKey(..)")
    }
}

/// The number of a key, from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Generation(pub u32);

impl Generation {
    pub const FIRST: Generation = Generation(1);
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum KeyPurpose {
    /// Seals the datagrams of gossip.
    Gossip,
    /// Signs the contexts that clients get.
    Contexts,
}

impl fmt::Display for KeyPurpose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            KeyPurpose::Gossip => "gossip key",
            KeyPurpose::Contexts => "context key",
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("there is no key of generation {0}: it was retired, or has not reached this node; start the rotation again")]
pub struct UnknownGeneration(pub Generation);

/// A keyring without its secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyringSummary {
    pub in_use: Generation,
    /// The accepted keys, and when each was made.
    pub keys: BTreeMap<Generation, WallTime>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "UncheckedKeyring")]
pub struct Keyring {
    in_use: Generation,
    /// The accepted keys. Their generations are consecutive and include the generation in use.
    keys: BTreeMap<Generation, DatedKey>,
}

/// A key and its creation time. If two keys have the same generation, the smaller `DatedKey` wins the merge.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct DatedKey {
    made: WallTime,
    key: SecretKey,
}

#[derive(Deserialize)]
struct UncheckedKeyring {
    in_use: Generation,
    keys: BTreeMap<Generation, DatedKey>,
}

impl TryFrom<UncheckedKeyring> for Keyring {
    type Error = &'static str;

    fn try_from(UncheckedKeyring { in_use, keys }: UncheckedKeyring) -> Result<Keyring, &'static str> {
        if !keys.contains_key(&in_use) {
            return Err("the keyring lacks the key in use");
        }
        let are_consecutive = keys.keys().zip(keys.keys().skip(1)).all(|(one, next)| next.0 - one.0 == 1);
        if !are_consecutive || keys.len() > MAX_KEYS || keys.range(in_use..).count() > 2 {
            return Err("the keyring has invalid generations");
        }
        Ok(Keyring { in_use, keys })
    }
}

impl Keyring {
    pub fn new(key: SecretKey, made: WallTime) -> Keyring {
        Keyring { in_use: Generation::FIRST, keys: BTreeMap::from([(Generation::FIRST, DatedKey { made, key })]) }
    }

    pub fn in_use(&self) -> (Generation, &SecretKey) {
        (self.in_use, self.key(self.in_use).expect("the key in use is never retired"))
    }

    pub fn key(&self, generation: Generation) -> Option<&SecretKey> {
        self.keys.get(&generation).map(|dated| &dated.key)
    }

    /// The accepted keys, oldest first.
    pub fn keys(&self) -> impl Iterator<Item = (Generation, &SecretKey)> {
        self.keys.iter().map(|(generation, dated)| (*generation, &dated.key))
    }

    /// Commutative, associative and idempotent. Returns whether this keyring has changed.
    pub fn merge(&mut self, other: &Keyring) -> bool {
        let before = self.clone();
        for (generation, theirs) in &other.keys {
            if self.keys.get(generation).is_none_or(|own| theirs < own) {
                self.keys.insert(*generation, theirs.clone());
            }
        }
        self.in_use = self.in_use.max(other.in_use);
        self.retire_before(before.oldest().max(other.oldest()));
        *self != before
    }

    /// Adds the generation after the one in use, and returns it. If that generation already exists, its key is kept, so
    /// that an interrupted rotation can be repeated.
    pub fn add(&mut self, key: SecretKey, made: WallTime) -> Generation {
        let next = Generation(self.in_use.0.saturating_add(1));
        self.keys.entry(next).or_insert(DatedKey { made, key });
        if self.keys.len() > MAX_KEYS {
            self.keys.pop_first();
        }
        next
    }

    /// Puts a key in use, unless a later one is in use already.
    ///
    /// # Errors
    /// [`UnknownGeneration`] if this keyring does not have the key.
    pub fn switch_to(&mut self, generation: Generation) -> Result<(), UnknownGeneration> {
        self.key(generation).ok_or(UnknownGeneration(generation))?;
        self.in_use = self.in_use.max(generation);
        Ok(())
    }

    /// Drops the keys before the one in use.
    pub fn retire_older(&mut self) {
        self.retire_before(self.in_use);
    }

    pub fn summary(&self) -> KeyringSummary {
        let keys = self.keys.iter().map(|(generation, dated)| (*generation, dated.made)).collect();
        KeyringSummary { in_use: self.in_use, keys }
    }

    fn oldest(&self) -> Generation {
        self.keys.keys().next().copied().unwrap_or(self.in_use)
    }

    fn retire_before(&mut self, oldest: Generation) {
        self.keys.retain(|generation, _| *generation >= oldest);
    }
}
