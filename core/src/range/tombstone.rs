//! Recognises an encoded object that has no value, without decoding it.

use crate::clock::{Dot, History};
use crate::ids::{Birth, DirectoryId};
use crate::object::Value;
use crate::request::{RequestRing, ValueHash};
use crate::skim::Skimmer;
use crate::strict::{Ballot, Involvement};

/// The tags of two encodings of a [`Value`].
const TOMBSTONE: u64 = 1;
const EXPIRING: u64 = 2;

/// What decides whether a replica may leave a deleted key out of its reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Tombstone {
    /// Zero for a plain key.
    pub ballot: Ballot,
    pub has_intent: bool,
}

impl Tombstone {
    /// Reads past an [`Object`](crate::object::Object). None if any sibling is a value, even an expired one.
    /// Siblings that are never live count as tombstones.
    pub fn skim(object: &mut Skimmer<'_>) -> Option<Tombstone> {
        let mut tombstone = Tombstone::default();
        let clock_entries = object.number()?;
        for _ in 0..clock_entries {
            tombstone.ballot = Ballot::in_dot(dot(object)?).unwrap_or(tombstone.ballot);
        }
        let siblings = object.number()?;
        for _ in 0..siblings {
            let dot = dot(object)?;
            // The stamp and the request id.
            object.skip(2)?;
            tombstone.has_intent |= Involvement::in_sibling(dot, ValueHash(object.number()?)) == Involvement::Intent;
            match object.number()? {
                TOMBSTONE => {}
                // The bookkeeping of a strict key.
                EXPIRING if object.slice().and_then(|_| object.number()) == Some(Value::NEVER_LIVE.0) => {}
                _ => return None,
            }
        }
        RequestRing::skip(object).map(|()| tombstone)
    }
}

#[inline]
fn dot(encoded: &mut Skimmer<'_>) -> Option<Dot> {
    let history = History { directory: DirectoryId(encoded.number()?), birth: Birth(encoded.number()?) };
    Some(Dot { history, counter: encoded.number()? })
}
