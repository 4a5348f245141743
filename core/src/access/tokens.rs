//! Access tokens. A token never changes; it is only revoked, and forgotten some time after it has expired.
//!
//! If a node just deleted an expired token, the next merge would bring it back. So the deletion is replicated too, as a
//! *sweep*: a sequence number and a cutoff time. A sweep removes only the tokens that were created before the sweep and
//! that expire by the cutoff. Even a node whose clock is far ahead therefore cannot remove tokens that are created
//! later.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::roster::Incarnation;
use crate::ids::TokenId;
use crate::name::UserName;
use crate::wall::WallTime;

/// An expired token is kept for this long, so that its owner gets the error "expired". After that, the next change
/// removes the token.
pub const KEEP_EXPIRED: Duration = Duration::from_secs(24 * 60 * 60);

/// What the nodes know of a token. `Debug` leaves the hash out.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TokenRecord {
    pub user: UserName,
    /// The hash of the token's secret. For an access key, the seed from which its secret is derived.
    pub hash: [u8; 32],
    pub expires: WallTime,
    /// A free-form description of the token.
    pub label: String,
}

impl fmt::Debug for TokenRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TokenRecord { user, hash: _, expires, label } = self;
        let mut record = f.debug_struct("TokenRecord");
        record.field("user", user).field("expires", expires).field("label", label).finish_non_exhaustive()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Tokens {
    issued: BTreeMap<TokenId, Issued>,
    /// The cutoff time of each sweep, by sequence number. A sweep is dropped when a later sweep covers it, so the map
    /// has only one entry unless a clock was ahead.
    sweeps: BTreeMap<u64, WallTime>,
}

/// In a merge the greater of two copies wins. `is_revoked` is the first field, so a revocation always wins.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Issued {
    is_revoked: bool,
    /// The incarnation of the token's user.
    incarnation: Incarnation,
    /// The number of the last sweep before the token was created.
    after_sweep: u64,
    record: TokenRecord,
}

impl Tokens {
    /// None if the token is unknown or revoked.
    pub(super) fn get(&self, id: TokenId) -> Option<&TokenRecord> {
        self.issued.get(&id).filter(|token| !token.is_revoked).map(|token| &token.record)
    }

    /// The ids of all tokens, including revoked tokens.
    pub(super) fn ids(&self) -> impl Iterator<Item = TokenId> {
        self.issued.keys().copied()
    }

    /// The number of tokens that would remain after a sweep at this time.
    pub(super) fn kept_at(&self, now: WallTime) -> usize {
        self.issued.values().filter(|token| !token.is_stale(now)).count()
    }

    pub(super) fn add(&mut self, id: TokenId, record: TokenRecord, incarnation: Incarnation) {
        self.issued.insert(id, Issued { is_revoked: false, incarnation, after_sweep: self.last_sweep(), record });
    }

    /// Returns whether the token is known.
    pub(super) fn revoke(&mut self, id: TokenId) -> bool {
        self.issued.get_mut(&id).map(|token| token.is_revoked = true).is_some()
    }

    /// Drops the tokens whose user was removed.
    pub(super) fn drop_orphans(&mut self, incarnation_of: impl Fn(&UserName) -> Option<Incarnation>) {
        self.issued.retain(|_, token| incarnation_of(&token.record.user) == Some(token.incarnation));
    }

    pub(super) fn sweep(&mut self, now: WallTime) {
        let stale = self.issued.values().filter(|token| token.is_stale(now));
        if let Some(until) = stale.map(|token| token.record.expires).max() {
            self.sweeps.insert(self.last_sweep().saturating_add(1), until);
            self.apply_sweeps();
        }
    }

    pub(super) fn merge(&mut self, other: &Tokens) {
        keep_greater(&mut self.issued, &other.issued);
        keep_greater(&mut self.sweeps, &other.sweeps);
        self.apply_sweeps();
    }

    fn last_sweep(&self) -> u64 {
        self.sweeps.keys().next_back().copied().unwrap_or(0)
    }

    fn apply_sweeps(&mut self) {
        let sweeps = self.sweeps.clone();
        let is_swept = |after: u64, time| sweeps.iter().any(|(sweep, until)| *sweep > after && *until >= time);
        self.issued.retain(|_, token| !is_swept(token.after_sweep, token.record.expires));
        self.sweeps.retain(|sweep, until| !is_swept(*sweep, *until));
    }
}

impl Issued {
    fn is_stale(&self, now: WallTime) -> bool {
        self.record.expires.after(KEEP_EXPIRED) < now
    }
}

fn keep_greater<K: Ord + Copy, V: Ord + Clone>(own: &mut BTreeMap<K, V>, other: &BTreeMap<K, V>) {
    for (key, theirs) in other {
        if own.get(key).is_none_or(|own| own < theirs) {
            own.insert(*key, theirs.clone());
        }
    }
}
