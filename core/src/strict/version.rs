//! Versions of strict values, and the conditions on them.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::ballot::VALUE;
use crate::clock::{Clock, Dot};
use crate::object::{CausalContext, Sibling};

/// The most versions that a client may name in a [`Precondition`].
pub const MAX_VERSIONS: usize = 64;

/// Identifies the write that has set a key's value. The ballot cannot do that: a write-back changes the ballot, and many
/// writes share one ballot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version(pub u64);

impl Version {
    /// The version of every key without a value. So removing a tombstone changes no version.
    pub const ABSENT: Version = Version(0);

    pub fn of(sibling: &Sibling) -> Version {
        if sibling.is_tombstone() {
            return Version::ABSENT;
        }
        Version(xxh3_64_with_seed(&sibling.request.0.to_le_bytes(), sibling.value_hash.0).max(1))
    }

    /// The version that a reader with this context has seen.
    pub fn seen_in(context: &CausalContext) -> Version {
        Version(context.clock.counter(&VALUE))
    }

    pub fn context(self) -> CausalContext {
        Clock::from_iter([(VALUE, self.0)]).into()
    }

    /// The dot that clients see.
    pub(crate) fn dot(self) -> Dot {
        Dot { history: VALUE, counter: self.0 }
    }
}

/// The versions that a key may have for a write to happen. The default allows all versions.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Precondition {
    pub one_of: Option<Vec<Version>>,
    pub none_of: Vec<Version>,
}

impl Precondition {
    pub fn allows(&self, version: Version) -> bool {
        self.one_of.as_ref().is_none_or(|allowed| allowed.contains(&version)) && !self.none_of.contains(&version)
    }

    /// Forbids all other versions.
    pub fn require(&mut self, version: Version) {
        self.one_of.get_or_insert_with(|| vec![version]).retain(|allowed| *allowed == version);
    }

    /// The number of versions that are named.
    pub fn versions(&self) -> usize {
        self.one_of.as_ref().map_or(0, Vec::len) + self.none_of.len()
    }
}
