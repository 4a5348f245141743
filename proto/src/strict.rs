//! The messages between nodes for [strict keys](starling_core::strict), and the [kinds](crate::data::OtherError::kind) of their
//! errors. Clients use the ordinary get and put.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::report::ReplicaReport;
use starling_core::ring::Epoch;
use starling_core::strict::{Applied, Attempt, Ballot, Prepare, Write};
use starling_core::transaction::{AttemptId, Obstacle, Reply, Step, Turn};

/// The sum would be outside its bounds, or outside the range of 64-bit integers.
pub const OUT_OF_BOUNDS: &str = "out_of_bounds";
/// The key of an addition has a value that is not a decimal integer.
pub const NOT_A_NUMBER: &str = "not_a_number";
pub const LOCK_HELD: &str = "lock_held";
/// The token of a renewal or a release does not hold the lock.
pub const LOCK_LOST: &str = "lock_lost";
/// The key's partition may have lost writes, and waits for an operator.
pub const PARTITION_CLOSED: &str = "partition_closed";
/// The key cannot tell whether an earlier attempt of the write was applied.
pub const REQUEST_FORGOTTEN: &str = "request_forgotten";
/// The date in the request id of a first attempt is too far from the cluster's time.
pub const REQUEST_MISDATED: &str = "request_misdated";

/// Asks an acceptor what it holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StrictRead {
    pub epoch: Epoch,
    pub key: ObjectKey,
    /// The promise to make first. None for a read.
    pub prepare: Option<Prepare>,
    /// The reply leaves out an object with this ballot.
    pub known: Ballot,
}

starling_core::options! {
    pub struct StrictReadOptions {
        /// A transaction blocks a command of the sender. Set only if the key's primaries are distant.
        optional 1 => pub is_blocked: bool,
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StrictAccept {
    pub epoch: Epoch,
    pub key: ObjectKey,
    /// Its clock is the ballot.
    pub object: Object,
}

/// Asks an acceptor about requests whose receipts an item may have dropped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recall {
    pub epoch: Epoch,
    pub key: ObjectKey,
    pub hashes: Vec<u64>,
}

/// A request for the proposer of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Propose {
    pub key: ObjectKey,
    pub command: Command,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    Read,
    /// A read that always runs a round. Its result has a higher ballot than every earlier proposal.
    WriteBack,
    Write(Box<Write>),
    /// A read that is blocked while the key has an intent of this attempt.
    ReadAfter(AttemptId),
    /// See [`starling_core::transaction::Call`].
    Step {
        step: Box<Step>,
        may_wait: bool,
    },
}

/// The answer to a [`Command`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decided {
    pub decision: Decision,
    pub replicas: Vec<ReplicaReport>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    Read(Object),
    Write(Applied),
    Step(Reply),
    /// A chosen state has blocked the command. If `was_proposed`, an earlier round with the command has failed, and may
    /// still take effect.
    Blocked {
        obstacle: Box<Obstacle>,
        was_proposed: bool,
    },
    /// A write whose program has an output.
    Output(Applied, Bytes),
}

impl Command {
    pub fn as_write(&self) -> Option<&Write> {
        match self {
            Command::Write(write) => Some(write),
            Command::Read | Command::WriteBack | Command::ReadAfter(_) | Command::Step { .. } => None,
        }
    }

    pub fn as_step(&self) -> Option<&Step> {
        match self {
            Command::Step { step, .. } => Some(step),
            Command::Read | Command::WriteBack | Command::ReadAfter(_) | Command::Write(_) => None,
        }
    }

    /// Bytes of user data.
    pub fn size(&self) -> usize {
        self.as_write().map_or(0, Write::size) + self.as_step().map_or(0, Step::size)
    }

    /// Whether a lost answer leaves the outcome unknown.
    pub fn may_write(&self) -> bool {
        self.as_write().is_some() || self.as_step().is_some_and(|step| !matches!(step, Step::Inquire { .. }))
    }

    /// Whether this is a step after the prepares that adds no value.
    pub fn ends_transaction(&self) -> bool {
        self.as_step().is_some_and(Step::needs_no_room)
    }

    /// Whether a full disk may refuse a round because of this command.
    pub fn needs_room(&self) -> bool {
        self.as_write().is_some_and(|write| write.change.adds_value())
            || self.as_step().is_some_and(|step| !step.needs_no_room())
    }

    pub fn may_wait(&self) -> bool {
        !matches!(self, Command::Step { may_wait: false, .. })
    }

    pub fn turn(&self) -> Turn {
        self.as_step().map_or(Turn::LeavesNoIntent, Step::turn)
    }

    /// Notes that the command is sent again, or that a failed round may have applied it (R26).
    pub fn note_attempt(&mut self, attempt: Attempt) {
        match self {
            Command::Write(write) => write.note_attempt(attempt),
            Command::Step { step, .. } => step.note_attempt(attempt),
            Command::Read | Command::WriteBack | Command::ReadAfter(_) => {}
        }
    }
}
