//! The messages between nodes for [strict keys](starling_core::strict), and the [kinds](crate::data::OtherError::kind) of their
//! errors. Clients use the ordinary get and put.

use serde::{Deserialize, Serialize};
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::report::ReplicaReport;
use starling_core::ring::Epoch;
use starling_core::strict::{Applied, Ballot, Prepare, Write};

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

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StrictAccept {
    pub epoch: Epoch,
    pub key: ObjectKey,
    /// Its clock is the ballot.
    pub object: Object,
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
}

impl Command {
    pub fn as_write(&self) -> Option<&Write> {
        match self {
            Command::Write(write) => Some(write),
            Command::Read | Command::WriteBack => None,
        }
    }
}
