//! Identifiers: random numbers, generated outside of this crate and shown as 16 or 32 hexadecimal digits.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::fault::{self, Fault};
use crate::wall::WallTime;

/// Text that is not the hexadecimal form of an identifier.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not an identifier: expected hexadecimal digits")]
pub struct InvalidId(String);

macro_rules! hex_id {
    ($(#[$doc:meta])* $name:ident, $int:ty, $width:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(pub $int);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!("{:0", $width, "x}"), self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), self)
            }
        }

        impl FromStr for $name {
            type Err = InvalidId;

            fn from_str(text: &str) -> Result<Self, InvalidId> {
                <$int>::from_str_radix(text, 16).map($name).map_err(|_| InvalidId(text.to_owned()))
            }
        }
    };
}

hex_id! {
    /// Identifies a member of a cluster. It stays the same across restarts.
    NodeId, u64, "16"
}
hex_id! {
    /// Identifies a data directory for as long as it has lost no data. A wiped or repaired directory gets a new id.
    DirectoryId, u64, "16"
}
hex_id! {
    /// Identifies a cluster. `cluster init` generates it. Nodes of different clusters never exchange data.
    ClusterId, u64, "16"
}
hex_id! {
    /// Tells apart the histories that one directory has coordinated for one key. A replica that has lost its record of
    /// the key generates a new random birth, so it never mints a dot twice.
    Birth, u64, "16"
}
hex_id! {
    /// Identifies a write. The client generates it, and retries carry the same id.
    RequestId, u128, "32"
}

impl RequestId {
    /// The first 32 bits of a dated id. The date and the random part follow, with 48 bits each.
    const DATED: u128 = 0x57a1_d0c5;
    const PART: u64 = (1 << 48) - 1;

    /// An id that says when its request was made. A key can then tell a new request from one that it has forgotten.
    pub fn dated(now: WallTime, random: u64) -> RequestId {
        RequestId(Self::DATED << 96 | u128::from(now.0 & Self::PART) << 48 | u128::from(random & Self::PART))
    }

    /// An id from a hash, which never looks dated.
    #[doc(hidden)]
    pub fn undated(hash: u128) -> RequestId {
        RequestId(hash | 1 << 127)
    }

    /// The id under which keys remember this undated id of a user. Other users may choose the same id.
    #[doc(hidden)]
    #[must_use]
    pub fn of_user(self, user: &str) -> RequestId {
        RequestId::undated(xxh3_128(&[&self.0.to_le_bytes()[..], user.as_bytes()].concat()))
    }

    /// None if the id is not [dated](RequestId::dated).
    pub fn date(self) -> Option<WallTime> {
        (self.0 >> 96 == Self::DATED).then_some(WallTime((self.0 >> 48) as u64 & Self::PART))
    }
}
hex_id! {
    /// Identifies an access token. The id is not secret: listings show it, and a revocation names it.
    TokenId, u64, "16"
}
hex_id! {
    /// Identifies a change of users or roles. The node that makes the change generates it.
    ChangeId, u64, "16"
}

/// One start of a node on a data directory. Peers remember the latest run of each directory, so they can detect a node
/// that starts on an old copy of the directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Run {
    pub directory: DirectoryId,
    /// The number of this start, from 1.
    pub counter: u64,
    /// Tells apart two starts with the same counter, which exist only if the directory was copied. The upper half is a
    /// hash of the previous start's nonce and the lower half is random, so a peer that knows one start can check the
    /// next.
    pub nonce: u64,
}

/// How a node's run compares with the run that a peer remembers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunVerdict {
    /// The run is later than the remembered run, or the peer remembers none. The peer records it.
    Newer,
    /// The remembered run itself: the node has reconnected.
    Known,
    /// The directory is an old copy. Either the run is not later than the remembered run, or it has the next number but
    /// the wrong nonce.
    OldCopy,
}

impl Run {
    /// The nonce of the start that follows the one with nonce `before`. `drawn` is random.
    pub fn nonce_after(before: Option<u64>, drawn: u32) -> u64 {
        u64::from(before.map_or(0, hash)) << 32 | u64::from(drawn)
    }

    /// Compares this run with the run that a peer remembers of the same directory.
    pub fn judge(&self, remembered: Option<&Run>) -> RunVerdict {
        match remembered {
            None => RunVerdict::Newer,
            Some(known) if known == self => RunVerdict::Known,
            Some(known) if known.counter < self.counter && !self.has_forked_from(known) => RunVerdict::Newer,
            Some(_) if fault::is_on(Fault::MintAfterRestore) => RunVerdict::Known,
            Some(_) => RunVerdict::OldCopy,
        }
    }

    /// Whether the directory was copied and both copies have been started, so that neither run can follow from the
    /// other. A later run may belong to either copy, so no later run is trusted. A run with a lower counter proves
    /// nothing, because its hello may have been delayed.
    pub fn has_forked_from(&self, known: &Run) -> bool {
        let is_same_start = self.counter == known.counter && self.nonce != known.nonce;
        let is_next = self.counter == known.counter + 1;
        is_same_start || (is_next && self.nonce >> 32 != u64::from(hash(known.nonce)))
    }
}

fn hash(nonce: u64) -> u32 {
    (xxh3_64(&nonce.to_le_bytes()) >> 32) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifiers_read_back_what_they_print() {
        let id = NodeId(0x00ff_1234);
        assert_eq!(id.to_string(), "0000000000ff1234");
        assert_eq!(id.to_string().parse::<NodeId>(), Ok(id));
        assert!("n1".parse::<NodeId>().is_err());
    }

    /// Keys remember this id. If this test fails, fix the code and not the test.
    #[test]
    fn the_id_of_a_user_is_frozen() {
        assert_eq!(RequestId(1).of_user("north").to_string(), "e4b35f5b81d14725ed1619e4bd193b79");
    }

    fn run(counter: u64, nonce: u64) -> Run {
        Run { directory: DirectoryId(1), counter, nonce }
    }

    fn next(before: Run, drawn: u32) -> Run {
        run(before.counter + 1, Run::nonce_after(Some(before.nonce), drawn))
    }

    #[test]
    fn a_run_at_or_below_the_remembered_one_is_an_old_copy() {
        assert_eq!(run(3, 7).judge(None), RunVerdict::Newer);
        assert_eq!(run(5, 7).judge(Some(&run(3, 1))), RunVerdict::Newer, "the peer missed a start in between");
        assert_eq!(run(3, 7).judge(Some(&run(3, 7))), RunVerdict::Known);
        assert_eq!(run(3, 7).judge(Some(&run(3, 8))), RunVerdict::OldCopy);
        assert_eq!(run(3, 7).judge(Some(&run(4, 7))), RunVerdict::OldCopy);
    }

    /// Nodes of different builds check each other's runs. If the nonce changed, every restart would look like an old
    /// copy.
    #[test]
    fn the_nonce_of_the_next_start_is_frozen() {
        assert_eq!(Run::nonce_after(None, 7), 7);
        assert_eq!(format!("{:016x}", Run::nonce_after(Some(7), 0x0102_0304)), "81671e5801020304");
    }

    #[test]
    fn two_copies_of_a_directory_are_told_apart_by_their_nonces() {
        let (first, drawn) = (run(1, Run::nonce_after(None, 7)), [11, 12]);
        let [second, copy_second] = drawn.map(|drawn| next(first, drawn));
        assert_eq!(second.judge(Some(&first)), RunVerdict::Newer);
        assert_eq!(copy_second.judge(Some(&first)), RunVerdict::Newer, "the first start of either copy is accepted");
        assert_eq!(next(copy_second, 13).judge(Some(&second)), RunVerdict::OldCopy);
        assert!(copy_second.has_forked_from(&second) && next(copy_second, 13).has_forked_from(&second));
        assert!(!next(second, 14).has_forked_from(&second) && !first.has_forked_from(&second));
        assert!(
            !next(next(copy_second, 13), 15).has_forked_from(&second),
            "after two starts the nonces no longer tell"
        );
    }
}
