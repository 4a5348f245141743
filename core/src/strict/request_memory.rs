//! The acceptors remember the requests whose receipts a busy item has dropped (R61).
//!
//! An item keeps only its newest [receipts](super::receipts), so it cannot tell whether a retry without a date is new.
//!
//! 1. An acceptor that accepts a state with at least [`BUSY_RECEIPTS`] receipts remembers their hashes for the retry window.
//! 2. A round drops a receipt for lack of room only if it builds on a chosen state that has the receipt. So a majority has
//!    the hash of each dropped receipt.
//! 3. If the receipts cannot judge a retry, the proposer asks the acceptors, after its prepare. The retry is new if a
//!    majority has [never seen](Recollection::NeverSeen) it.
//!
//! The hashes are in memory, and only a clean stop saves them. An acceptor [cannot tell](Recollection::CannotTell) until a
//! whole window has passed since it crashed, evicted the item, or saw the item's primaries change.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::register::decode_bookkeeping;
use super::{MAX_RECEIPTS, Poll};
use crate::fault::{self, Fault};
use crate::ids::{DirectoryId, NodeId};
use crate::layout::Layout;
use crate::name::ObjectKey;
use crate::object::Object;
use crate::preference::Primaries;
use crate::ring::{Epoch, Ring};
use crate::token::Token;

/// A state with at least this many receipts is *busy*. A round adds fewer receipts than this, so a round that has to
/// drop receipts always builds on a busy state.
const BUSY_RECEIPTS: usize = MAX_RECEIPTS / 2;
/// No encoded receipt is shorter. Smaller states are not decoded, so quiet items cost nothing.
const MIN_RECEIPT_BYTES: usize = 12;
/// The dropped hashes of an item expire in chunks of this size.
const CHUNK: usize = 1024;
/// Eviction times are kept in this many slots. An eviction counts for all items that share its slot.
const EVICTION_SLOTS: u64 = 1024;

/// What an acceptor knows of a request, or what all acceptors together know.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Recollection {
    Seen,
    NeverSeen,
    CannotTell,
}

/// The hashes that one acceptor remembers. Times come from a monotonic clock that stands still while the node is stopped.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct RequestMemory {
    /// Hashes from before this time may be missing. None if this node has been an acceptor since the cluster was
    /// created.
    complete_since: Option<Duration>,
    evicted: BTreeMap<u64, Duration>,
    items: BTreeMap<u64, Item>,
    hashes: usize,
    /// The layouts of the last retry window, each with the time at which it was replaced.
    #[serde(skip)]
    layouts: Vec<(Arc<Layout>, Option<Duration>)>,
}

/// The hashes of a busy state's receipts, ascending.
pub struct BusyState(Vec<u64>);

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Item {
    /// The hashes of the last accepted state, ascending.
    latest: Vec<u64>,
    accepted: Duration,
    /// The hashes of earlier states, with the time of each chunk's last addition. Each chunk is ascending.
    dropped: VecDeque<(Duration, Vec<u64>)>,
}

impl Recollection {
    /// Combines the answers of a key's acceptors. One acceptor may have seen a request in a state that was never chosen, so
    /// a majority that has never seen the request overrules that acceptor.
    pub fn of_all(primaries: &Primaries, answers: impl Iterator<Item = (NodeId, Recollection)>) -> Recollection {
        let mut never_seen = Poll::of_round(primaries);
        let mut otherwise = Recollection::CannotTell;
        for (acceptor, answer) in answers {
            match answer {
                Recollection::NeverSeen => never_seen.note(acceptor, Ok(())),
                Recollection::Seen => otherwise = Recollection::Seen,
                Recollection::CannotTell => {}
            }
        }
        if never_seen.is_won() { Recollection::NeverSeen } else { otherwise }
    }
}

impl BusyState {
    /// None unless the proposal is a busy state of an item.
    pub fn of(key: &ObjectKey, proposal: &Object) -> Option<BusyState> {
        let bookkeeping = proposal.siblings().get(1).filter(|_| key.bucket().properties().holds_items())?;
        if bookkeeping.value.size() < BUSY_RECEIPTS * MIN_RECEIPT_BYTES {
            return None;
        }
        let receipts = decode_bookkeeping(bookkeeping).ok()?.receipts;
        if receipts.len() < BUSY_RECEIPTS {
            return None;
        }
        let mut hashes: Vec<u64> = receipts.droppable_hashes().collect();
        hashes.sort_unstable();
        Some(BusyState(hashes))
    }
}

impl RequestMemory {
    /// The memory of a member that has started without saved hashes.
    pub fn after_crash() -> RequestMemory {
        let complete_since = (!fault::is_on(Fault::VouchAfterCrash)).then_some(Duration::ZERO);
        RequestMemory { complete_since, ..RequestMemory::default() }
    }

    /// Notes an accepted state. If the memory then exceeds `capacity` hashes, it evicts this item.
    pub fn remember(&mut self, key: Token, BusyState(latest): BusyState, now: Duration, capacity: usize) {
        let item = self.items.entry(key.0).or_default();
        self.hashes += latest.len();
        let earlier = std::mem::replace(&mut item.latest, latest);
        item.accepted = now;
        for hash in earlier {
            if item.latest.binary_search(&hash).is_ok() {
                self.hashes -= 1;
            } else {
                item.add_dropped(hash, now);
            }
        }
        if self.hashes > capacity {
            self.hashes -= self.items.remove(&key.0).map_or(0, |item| item.len());
            self.evicted.insert(key.0 % EVICTION_SLOTS, now);
        }
    }

    /// Call [`RequestMemory::note_ring`] first.
    pub fn recall(&self, key: &ObjectKey, hashes: &[u64], now: Duration, window: Duration) -> Vec<Recollection> {
        let token = Token::of(key).0;
        let since = self.complete_since.max(self.evicted.get(&(token % EVICTION_SLOTS)).copied());
        let is_complete = since.is_none_or(|since| since + window <= now) && self.has_same_primaries(key);
        let otherwise = if is_complete { Recollection::NeverSeen } else { Recollection::CannotTell };
        let item = self.items.get(&token);
        let has_seen = |hash: &u64| item.is_some_and(|item| item.has(*hash));
        hashes.iter().map(|hash| if has_seen(hash) { Recollection::Seen } else { otherwise }).collect()
    }

    /// Marks the memory as incomplete for one retry window from `now`. Call this if an item may have dropped a receipt
    /// that no majority remembers.
    pub fn restart(&mut self, now: Duration) {
        self.complete_since = Some(now);
    }

    /// Tracks the layouts, to detect changes of an item's primaries. Call this when the node starts, and often
    /// afterwards.
    pub fn note_ring(&mut self, ring: &Ring, node: NodeId, directory: DirectoryId, now: Duration) {
        for layout in ring.written() {
            let newest = self.layouts.last().map(|(known, _)| known.version());
            if newest.is_some_and(|newest| layout.version().0 > newest.0 + 1) {
                self.restart(now);
            }
            if newest < Some(layout.version()) {
                self.layouts.push((Arc::clone(layout), None));
            }
        }
        for (known, replaced) in &mut self.layouts {
            if ring.written().all(|layout| layout.version() != known.version()) {
                replaced.get_or_insert(now);
            }
        }
        if ring.directory_of(node) != Some(directory) {
            self.restart(now);
        }
    }

    /// Notes the first ring of a node that has started without a ring. Unless that ring is the cluster's first, the
    /// node may have missed requests.
    pub fn note_first_ring(&mut self, ring: &Ring, now: Duration) {
        if self.layouts.is_empty() && ring.epoch() != Epoch(1) {
            self.restart(now);
        }
    }

    /// Forgets the hashes and layouts that are older than the retry window.
    pub fn expire(&mut self, now: Duration, window: Duration) {
        let is_recent = |time: Duration| now < time + window;
        self.layouts.retain(|(_, replaced)| replaced.is_none_or(is_recent));
        self.items.retain(|_, item| {
            item.dropped.retain(|(added, _)| is_recent(*added));
            is_recent(item.accepted)
        });
        self.hashes = self.items.values().map(Item::len).sum();
    }

    /// Prepares the memory for a clean stop, which does not save the earlier layouts.
    pub fn before_stop(&mut self, now: Duration) {
        if self.layouts.len() > 1 {
            self.restart(now);
        }
    }

    fn has_same_primaries(&self, key: &ObjectKey) -> bool {
        let primaries = self.layouts.iter().map(|(layout, _)| BTreeSet::from_iter(layout.primaries_of(key)));
        BTreeSet::from_iter(primaries).len() == 1
    }
}

impl Item {
    fn len(&self) -> usize {
        self.latest.len() + self.dropped.iter().map(|(_, chunk)| chunk.len()).sum::<usize>()
    }

    fn has(&self, hash: u64) -> bool {
        let mut chunks = self.dropped.iter().map(|(_, chunk)| chunk).chain([&self.latest]);
        chunks.any(|chunk| chunk.binary_search(&hash).is_ok())
    }

    fn add_dropped(&mut self, hash: u64, now: Duration) {
        match self.dropped.back_mut().filter(|(_, chunk)| chunk.len() < CHUNK) {
            Some((added, chunk)) => {
                *added = now;
                chunk.insert(chunk.partition_point(|other| *other < hash), hash);
            }
            None => self.dropped.push_back((now, vec![hash])),
        }
    }
}
