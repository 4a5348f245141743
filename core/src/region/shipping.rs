//! What a node sends over a link, and when an object has arrived.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Holding;
use crate::clock::Clock;
use crate::fault::{self, Fault};
use crate::get::ReplicaState;
use crate::ids::{DirectoryId, NodeId};
use crate::object::{GcReason, Object};
use crate::preference::Primaries;
use crate::report::{Failure, Refusal};
use crate::ring::{Epoch, Ring};
use crate::token::Partition;
use crate::tombstone_gc::GcFence;
use crate::wall::WallTime;

/// The epoch and the GC fences of the receiving region. A sender takes the ticket before it reads an object. The receiving
/// primaries then refuse an outdated object by the same check as within their own region (R31).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    pub epoch: Epoch,
    pub fences: BTreeMap<Partition, GcFence>,
}

/// What a node does with a change in its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Duty {
    /// This node has coordinated the write, and sends the object at once.
    Send,
    /// Another node should have sent the object. This node asks a little later whether the object has arrived.
    Offer,
}

/// Why an object is not durable in the other region.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Undelivered {
    #[error("a primary in the other region {0}")]
    Receiver(Failure),
    #[error("a primary in this region {0}")]
    Source(Failure),
    /// Tombstone GC has removed the version, or only other fallbacks have it.
    #[error("no primary in this region has the write")]
    NotHeld,
    #[error(
        "the other region does not link the bucket, gives it another sibling mode, or may have imported or restored this counter"
    )]
    Mismatch,
    #[error("the object is too large for a link")]
    TooLarge,
    #[error("the write has not reached a complete primary in this region yet")]
    NotHandedOff,
}

impl Ticket {
    pub fn fence(&self, partition: Partition) -> GcFence {
        self.fences.get(&partition).copied().unwrap_or_default()
    }

    /// The fence with which a receiver that knows the fence `known` stores an object. Replicas learn fences from the
    /// objects that they get, so another region must not be able to raise a fence.
    pub fn capped_fence(shipped: GcFence, known: GcFence) -> GcFence {
        if fault::is_on(Fault::IgnoreTicket) { known } else { shipped.min(known) }
    }
}

impl Duty {
    /// None if the change has come from the other region, whose directories are `theirs`.
    pub fn of(author: Option<DirectoryId>, own: DirectoryId, theirs: &BTreeSet<DirectoryId>) -> Option<Duty> {
        match author {
            Some(author) if author == own => Some(Duty::Send),
            Some(author) if theirs.contains(&author) => None,
            Some(_) | None => Some(Duty::Offer),
        }
    }
}

impl Undelivered {
    /// Whether an attempt with a new ticket will probably succeed.
    pub fn is_momentary(self) -> bool {
        self.refusal().is_some_and(|it| matches!(it, Refusal::Reaped | Refusal::OtherLayout | Refusal::Overloaded))
    }

    /// Whether the object stays undelivered until somebody rewrites or repairs it.
    pub fn is_permanent(self) -> bool {
        self == Undelivered::TooLarge || matches!(self.refusal(), Some(Refusal::TooLarge | Refusal::Damaged))
    }

    fn refusal(self) -> Option<Refusal> {
        let (Undelivered::Receiver(failure) | Undelivered::Source(failure)) = self else { return None };
        if let Failure::Refused(refusal) = failure { Some(refusal) } else { None }
    }
}

/// Whether an offer may be the only one that brings a version to the other region.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OfferKind {
    /// From the change log, or from a comparison that stands in for that log.
    First,
    /// From a periodic comparison, which repeats earlier offers.
    Later,
}

impl OfferKind {
    /// What the sender takes the other region to hold, after this answer. An older value may be on its way to a region that
    /// holds nothing. A drain would wait for that value, so it has to wait for the delete too (R33).
    pub fn assumes(self, answer: Holding) -> Holding {
        let must_arrive = self == OfferKind::First && !fault::is_on(Fault::WithholdDueTombstone);
        if must_arrive && answer == Holding::Nothing { Holding::Other } else { answer }
    }
}

/// The directory that has coordinated a change: `own` if it has made any of the new dots, or else the directory that
/// has made all new dots. None if there is no such directory.
pub fn author_of(before: &Clock, after: &Clock, own: DirectoryId) -> Option<DirectoryId> {
    let authors = || after.entries().filter(|(of, counter)| *counter > before.counter(of)).map(|(of, _)| of.directory);
    let only = || authors().next().filter(|first| authors().all(|author| author == *first));
    authors().find(|author| *author == own).or_else(only)
}

/// Whether a node's copy may cross a link. A fallback or a rebuilding primary can hold an old version although all
/// complete primaries have the tombstone (R30).
pub fn may_ship(is_primary: bool, copy: ReplicaState) -> bool {
    (is_primary && copy == ReplicaState::Complete) || fault::is_on(Fault::ShipAnyCopy)
}

/// Whether a node may use a new ticket, after the members in `confirming` have said that they have neither adopted
/// nor voted for a later ring. A node that was removed while it was cut off still believes that it is a primary,
/// and no survey asks that node (R30).
pub fn is_current(ring: &Ring, confirming: &BTreeSet<NodeId>) -> bool {
    let others = &ring.acceptors() - confirming;
    !ring.has_majority_in(&others) || fault::is_on(Fault::ShipAfterRemoval)
}

/// Whether an offered object is sent. Regions that copied due tombstones back to each other would never get rid of
/// these tombstones (R33).
pub fn is_wanted(theirs: Holding, is_due: bool) -> bool {
    match theirs {
        Holding::Covers => false,
        Holding::Nothing => !is_due || fault::is_on(Fault::CopyDueTombstone),
        Holding::Other => true,
    }
}

/// Whether tombstone GC may already be removing the object. A tombstone from the future has no known age.
pub fn is_due(object: &Object, now: WallTime, reap_after: Duration) -> bool {
    object.gc_reason().is_some_and(|reason| match reason {
        GcReason::Deleted { since } => since.wall().until(now).max(now.until(since.wall())) >= reap_after,
        GcReason::Expires { at } => at.after(reap_after) <= now,
    })
}

/// Whether a majority of the primaries in each layout has stored an object. None while that depends on a missing answer.
pub fn delivery(primaries: &Primaries, answers: &[(NodeId, Result<(), Failure>)]) -> Option<Result<(), Undelivered>> {
    let stored = |node: &&NodeId| answers.contains(&(**node, Ok(())));
    if primaries.written().iter().all(|nodes| nodes.iter().filter(stored).count() > nodes.len() / 2) {
        return Some(Ok(()));
    }
    let failures = answers.iter().filter_map(|(_, answer)| answer.err()).map(Undelivered::Receiver);
    let most_hopeful = failures.max_by_key(|failure| (failure.is_momentary(), !failure.is_permanent()));
    most_hopeful.filter(|_| answers.len() == primaries.all().len()).map(Err)
}
