//! Primaries leave tombstones out of their replies, so that a range costs little behind many deleted keys.
//!
//! A plain key that is dead on all answering primaries is dead. If one of them shows a value, the replies differ, and the key
//! is read by itself. An expired value is sent, because only the coordinator decides what has expired (R12).
//!
//! A strict tombstone may not be chosen, and may hide a chosen value on another primary (R25). So a primary leaves out only
//! the tombstones that it has voted for, and sends a hash of each [`Stretch`] of them. Equal hashes prove that all answering
//! primaries have voted for the same tombstones (R57). If the hashes differ, the rest of the page is read in full.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{ReplicaPage, Tombstone};
use crate::strict::{Ballot, Vote};
use crate::token::Token;

/// One tombstone in this many is sent anyway. All replicas choose the same ones, so their stretches are short and equal, and a
/// page without live keys has a place to end.
const SENT_ONE_IN: u64 = 64;

/// Which records a replica may leave out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Omit {
    #[default]
    Nothing,
    Tombstones,
    /// The strict tombstones that are chosen if this many primaries have voted for them.
    ChosenTombstones {
        voters: usize,
    },
}

/// Consecutive tombstones that a reply leaves out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stretch {
    /// How many records of the reply come before these tombstones.
    pub position: usize,
    pub count: u64,
    /// The sum of the hashes of their keys and ballots. It is 0 unless the tombstones have to be chosen.
    pub hash: u64,
}

/// The records that a replica sends, and the tombstones that it has left out between them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SparsePage {
    pub sent: ReplicaPage,
    pub omitted: VecDeque<Stretch>,
}

impl Omit {
    /// The token of the key if its tombstone may be left out. For a chosen tombstone, the caller must also check that it
    /// has promised no higher ballot.
    pub fn check(self, tombstone: Tombstone, vote: Option<Vote>, token: impl FnOnce() -> Token) -> Option<Token> {
        let is_proven = match self {
            Omit::Nothing => false,
            Omit::Tombstones => true,
            Omit::ChosenTombstones { voters } => {
                vote.is_some_and(|vote| vote.ballot == tombstone.ballot && vote.needed <= voters)
                    && !tombstone.has_intent
            }
        };
        is_proven.then(token).filter(|token| !token.0.is_multiple_of(SENT_ONE_IN))
    }
}

impl SparsePage {
    /// Notes a tombstone after the records so far. `chosen` is its ballot, if it has to be chosen.
    pub fn omit(&mut self, key: Token, chosen: Option<Ballot>) {
        let position = self.sent.records.len();
        let hash = chosen.map_or(0, |ballot| xxh3_64_with_seed(&key.0.to_le_bytes(), ballot.0));
        match self.omitted.back_mut().filter(|last| last.position == position) {
            Some(last) => *last = Stretch { position, count: last.count + 1, hash: last.hash.wrapping_add(hash) },
            None => self.omitted.push_back(Stretch { position, count: 1, hash }),
        }
    }
}
