//! The acceptor: its promises, and what it tells a proposer. [`crate::replica::Replica::accept`] stores a proposal.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Ballot;
use super::proposer::majority_of;
use crate::fault::{self, Fault};
use crate::object::Object;
use crate::preference::Primaries;
use crate::replica::Record;
use crate::report::Failure;
use crate::token::Token;
use crate::tombstone_gc::GcFence;

/// Keys share this many slots. A promise for another key can only refuse a ballot needlessly, which is safe.
const SLOTS: u64 = 1 << 15;

/// The promises of an acceptor. They are only in memory, so a prepare needs no sync, and leaves no record behind.
///
/// The caller keeps a durable *ceiling* at or above all these ballots. After a restart, the ceiling counts as promised for
/// every key (R24).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Promises {
    floor: Ballot,
    slots: BTreeMap<u64, Slot>,
}

/// The last promise binds only its own key. So a round loses its promise only if two other keys use the slot before the
/// round ends. Across regions, one other key often uses the slot during a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Slot {
    last: Option<(Token, Ballot)>,
    /// At least as high as every promise for the slot's other keys.
    others: Ballot,
}

/// The first message of a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Prepare {
    pub ballot: Ballot,
    /// The GC fence that the proposer knew before the round began.
    pub gc_fence: GcFence,
}

/// A record's note that this node has accepted a ballot. A copy from anti-entropy or a transfer is not a vote (R25).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Vote {
    pub ballot: Ballot,
    /// Any this many votes prove that the ballot is chosen, even after its layouts are gone.
    pub needed: usize,
}

/// What an acceptor holds for a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    pub ballot: Ballot,
    /// None if the proposer already has the object with this ballot.
    pub object: Option<Object>,
    pub vote: Option<Vote>,
    /// See [`Promises::last_prepared`].
    pub prepared: Ballot,
}

/// Why an acceptor has not done what a proposer asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Declined {
    /// The acceptor has promised or holds this ballot.
    Overtaken(Ballot),
    /// The acceptor has no record, and knows this later GC fence.
    Collected(GcFence),
    /// The partition is closed on the acceptor ([`super::Losses`]).
    Closed,
    Failed(Failure),
}

impl Promises {
    /// The promises after a start with this durable ceiling.
    pub fn after_start(ceiling: Ballot) -> Promises {
        let floor = if fault::is_on(Fault::ForgetPromisesAtRestart) { Ballot::default() } else { ceiling };
        Promises { floor, slots: BTreeMap::new() }
    }

    /// No lower ballot may be accepted for this key.
    pub fn promised(&self, key: Token) -> Ballot {
        self.slots.get(&(key.0 % SLOTS)).map_or(self.floor, |slot| slot.promised(key))
    }

    /// The last ballot that was prepared for this very key. It is forgotten at a restart, and when another key takes the slot.
    pub fn last_prepared(&self, key: Token) -> Ballot {
        self.slots.get(&(key.0 % SLOTS)).and_then(|slot| slot.last_of(key)).unwrap_or_default()
    }

    /// Promises a ballot. Read the key's record afterwards, and pass it to [`Prepare::check`].
    ///
    /// # Errors
    /// [`Declined::Overtaken`], with nothing changed.
    pub fn promise(&mut self, key: Token, ballot: Ballot) -> Result<(), Declined> {
        let promised = self.promised(key);
        if ballot <= promised {
            return Err(Declined::Overtaken(promised));
        }
        let slot = self.slot_of(key);
        if slot.last_of(key).is_none() {
            slot.others = slot.highest();
        }
        slot.last = Some((key, ballot));
        Ok(())
    }

    /// Refuses all ballots up to that of a tombstone, even after tombstone GC has removed the record (R27). Returns the
    /// promise, which the ceiling has to cover.
    pub fn retire(&mut self, key: Token, tombstone: &Object) -> Ballot {
        let above = Ballot::of(tombstone).plus(1);
        if above > self.promised(key) && !fault::is_on(Fault::ForgetCollectedBallot) {
            let slot = self.slot_of(key);
            *slot = Slot { last: None, others: slot.highest().max(above) };
        }
        above
    }

    fn slot_of(&mut self, key: Token) -> &mut Slot {
        self.slots.entry(key.0 % SLOTS).or_insert(Slot { last: None, others: self.floor })
    }
}

impl Slot {
    fn promised(self, key: Token) -> Ballot {
        self.last_of(key).unwrap_or(self.others)
    }

    fn last_of(self, key: Token) -> Option<Ballot> {
        self.last.filter(|(owner, _)| *owner == key).map(|(_, ballot)| ballot)
    }

    fn highest(self) -> Ballot {
        self.last.map_or(self.others, |(_, ballot)| ballot.max(self.others))
    }
}

impl Prepare {
    /// Asks for no promise. An acceptor without a record only confirms that it knows no later GC fence (R49).
    pub fn without_promise(gc_fence: GcFence) -> Prepare {
        Prepare { ballot: Ballot::default(), gc_fence }
    }

    /// The ballot to promise.
    pub fn promise(self) -> Option<Ballot> {
        Some(self.ballot).filter(|ballot| *ballot != Ballot::default())
    }

    /// Whether the promise counts. `gc_fence` is the acceptor's fence after it has read its record.
    ///
    /// If GC has removed a tombstone during the round, another acceptor may already have replied with the deleted value. That
    /// value would outrank this acceptor's empty reply, so the proposer has to start again (R27).
    ///
    /// # Errors
    /// [`Declined`].
    pub fn check(self, held: &Held, gc_fence: GcFence) -> Result<(), Declined> {
        if self.promise().is_some_and(|ballot| held.ballot >= ballot) {
            return Err(Declined::Overtaken(held.ballot));
        }
        if held.ballot == Ballot::default() && gc_fence > self.gc_fence && !fault::is_on(Fault::PrepareAcrossGc) {
            return Err(Declined::Collected(gc_fence));
        }
        Ok(())
    }
}

impl Vote {
    /// While the ring changes, the votes must include a majority of each layout, whichever primaries they come from.
    pub fn new(proposal: &Object, primaries: &Primaries) -> Vote {
        let may_be_missing = primaries.written().iter().map(|layout| layout.len() - majority_of(layout)).min();
        Vote { ballot: Ballot::of(proposal), needed: primaries.all().len() - may_be_missing.unwrap_or(0) }
    }
}

impl Held {
    /// `known` is the ballot of the object that the proposer has.
    pub fn of(record: Record, prepared: Ballot, known: Ballot) -> Held {
        let ballot = Ballot::of(&record.object);
        Held { ballot, object: (ballot != known).then_some(record.object), vote: record.options.vote, prepared }
    }
}

impl From<Failure> for Declined {
    fn from(failure: Failure) -> Declined {
        Declined::Failed(failure)
    }
}
