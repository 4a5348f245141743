//! The steps of a request for a strict key or a lock. [`starling_core::strict`] explains the protocol.
//!
//! 1. **Translate** (`put.rs`, `get.rs`) the request into a command. Most reads end here, after one round trip.
//! 2. **Route** (`route.rs`) the command to the first primary that answers, or to a nearer one (`contention.rs`).
//! 3. **Queue** (`queue.rs`, `batch.rs`) the command behind the key's current round. Repeat rounds that are overtaken.
//! 4. **Decide** (`round.rs`) all waiting commands in one round, with the key's primaries (`acceptors.rs`).
//!
//! Steps 2 and 3 only keep proposers from overtaking each other. Any number of nodes can safely propose at once.
//!
//! If a transaction holds the key, a write continues in `obstacles.rs`, and a read in `intents.rs`. `recall.rs` judges
//! the retries that a busy item has no receipts for.

mod acceptors;
mod batch;
mod contention;
mod get;
mod intents;
mod obstacles;
mod put;
mod queue;
mod recall;
mod round;
mod route;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use starling_core::codec::DecodeError;
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::quorum::{Level, Quorum, Tally};
use starling_core::report::{Outcome, ReplicaReport};
use starling_core::ring::{Epoch, Ring};
use starling_core::strict::{Ballot, LeaseWatch};
use starling_core::token::Token;
use starling_core::transaction::AttemptId;
use starling_proto::data::RequestError;

use self::batch::Queues;
use self::contention::ContendedKeys;
pub(crate) use self::get::Absence;
pub(crate) use self::obstacles::key_busy;
use crate::runtime::lock;
use crate::runtime::memory::ByteBudget;

/// A node that was late is passed over for this long. Gossip needs longer to notice a node that has stopped.
const AVOID_FOR: Duration = Duration::from_secs(1);

/// What this node remembers as a proposer. None of it has to survive a restart.
pub struct Proposer {
    /// The highest ballot that this node has seen, for any key.
    highest: AtomicU64,
    queues: Queues,
    leases: Mutex<LeaseWatch>,
    /// The attempts of transactions that this node coordinates.
    running: Mutex<BTreeSet<AttemptId>>,
    /// When each node was last late.
    late: Mutex<BTreeMap<NodeId, Instant>>,
    contended: Mutex<ContendedKeys>,
    /// Limits the chosen states that are still on their way to a slow acceptor. Anti-entropy delivers those beyond the limit.
    stragglers: ByteBudget,
    /// Limits the outputs of all current rounds. At the limit, each round applies fewer programs.
    output_budget: ByteBudget,
}

impl Proposer {
    pub(super) fn new(max_request_bytes: u64) -> Proposer {
        let max_bytes = usize::try_from(max_request_bytes).unwrap_or(usize::MAX);
        Proposer {
            highest: AtomicU64::default(),
            queues: Queues::default(),
            leases: Mutex::default(),
            running: Mutex::default(),
            late: Mutex::default(),
            contended: Mutex::default(),
            stragglers: ByteBudget::new(max_bytes / 4),
            output_budget: ByteBudget::new(max_bytes / 2),
        }
    }

    /// Makes this node's next ballot higher than this ballot, unless this ballot is from a later epoch.
    pub fn note_ballot(&self, epoch: Epoch, ballot: Ballot) {
        if ballot.epoch() <= epoch {
            self.highest.fetch_max(ballot.0, Ordering::Relaxed);
        }
    }

    /// None if the epoch has ended.
    fn next_ballot(&self, epoch: Epoch) -> Option<Ballot> {
        let next = Ballot(self.highest.load(Ordering::Relaxed)).next_in(epoch)?;
        self.note_ballot(epoch, next);
        Some(next)
    }

    fn skip_ballots(&self, epoch: Epoch, count: u64) {
        self.note_ballot(epoch, Ballot(self.highest.load(Ordering::Relaxed)).plus(count));
    }

    /// Sends the key's commands to its first primary for a while.
    fn note_contended(&self, key: &ObjectKey) {
        lock(&self.contended).note(Token::of(key), Instant::now());
    }

    fn is_contended(&self, key: &ObjectKey) -> bool {
        lock(&self.contended).contains(Token::of(key), Instant::now())
    }

    fn note_late(&self, node: NodeId) {
        let mut late = lock(&self.late);
        late.retain(|_, since| since.elapsed() < AVOID_FOR);
        late.insert(node, Instant::now());
    }

    fn was_late(&self, node: NodeId) -> bool {
        lock(&self.late).get(&node).is_some_and(|since| since.elapsed() < AVOID_FOR)
    }
}

/// The quorum that replies and errors show.
pub(crate) fn majority(ring: &Ring, key: &ObjectKey) -> Quorum {
    let copies = ring.read().replicas_of(key.bucket());
    Quorum::of_write(Level::Quorum, Level::Quorum, copies).expect("a majority is always possible")
}

fn tally(replicas: &[ReplicaReport]) -> Tally {
    let counts = |replica: &&ReplicaReport| !matches!(replica.outcome, Outcome::Pending | Outcome::Failed(_));
    Tally { primaries: replicas.iter().filter(counts).count(), fallbacks: 0 }
}

fn unexpected_decision() -> RequestError {
    RequestError::Internal("a proposer has sent the answer to another kind of command".to_owned())
}

fn damaged(error: DecodeError) -> RequestError {
    RequestError::Internal(error.to_string())
}
