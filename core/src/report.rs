//! What each replica did for a request: for `--explain`, for error messages and for metrics.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::ids::NodeId;

/// The role in which a node is asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    Primary,
    /// The node is asked in place of a primary that is down, is slow, or lacks writes.
    Fallback {
        stands_in_for: NodeId,
    },
}

/// Why a replica refused a request. The replica did nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The replica's queue is full.
    Overloaded,
    /// The replica's free disk space is down to the reserve.
    DiskFull,
    /// The replica holds the maximum number of hints.
    HintsFull,
    /// The replica is shutting down.
    Stopping,
    /// A sync failed. The replica serves nothing until it is restarted (R13).
    StorageFailed,
    /// The replica is not a member of the layout: it never joined, was wiped, or runs on an old copy of its directory.
    NotAMember,
    /// The replica's layout differs from the sender's.
    OtherLayout,
    /// The node could not carry out the request before its deadline.
    DeadlinePassed,
    /// The object does not fit into a message.
    TooLarge,
    /// The replica's clock differs too much from the clocks of its peers. It cannot set an expiry time, or it is too
    /// far ahead to set the timestamp of a last-write-wins write (R6). Or the replica has compared no clocks yet, and the
    /// request depends on whether a value has expired (R12).
    ClockDrift,
    /// The replica cannot read its record of the key.
    Damaged,
    /// The replica is rebuilding its data and may lack acknowledged writes (R8).
    Filling,
    /// The object was read before tombstone GC deleted tombstones of its partition, so it could bring a deleted value
    /// back (R11).
    Reaped,
    /// The replica has agreed that tombstone GC deletes this expired key. Until the round is over, it accepts only
    /// objects that supersede the expired values (R12).
    BeingReaped,
}

impl Refusal {
    /// Whether the refusal concerns only this object, so that the replica may accept other objects.
    pub fn concerns_the_object(self) -> bool {
        match self {
            Refusal::TooLarge | Refusal::Damaged | Refusal::BeingReaped => true,
            Refusal::Overloaded
            | Refusal::DiskFull
            | Refusal::HintsFull
            | Refusal::Stopping
            | Refusal::StorageFailed
            | Refusal::NotAMember
            | Refusal::OtherLayout
            | Refusal::DeadlinePassed
            | Refusal::ClockDrift
            | Refusal::Filling
            | Refusal::Reaped => false,
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Refusal::Overloaded => "is overloaded",
            Refusal::DiskFull => "has its disk full up to the reserve",
            Refusal::HintsFull => "holds the maximum number of hints",
            Refusal::Stopping => "is shutting down",
            Refusal::StorageFailed => "has stopped after a failed sync",
            Refusal::NotAMember => "is not a member of the layout",
            Refusal::OtherLayout => "has another layout",
            Refusal::DeadlinePassed => "had too little time for the request",
            Refusal::TooLarge => "cannot send or take an object this large",
            Refusal::ClockDrift => {
                "has a clock that is too far from its peers' clocks, or was not compared with them yet"
            }
            Refusal::Damaged => "cannot read its record of the key",
            Refusal::Filling => "is recovering its data",
            Refusal::Reaped => "has deleted tombstones since the object was read",
            Refusal::BeingReaped => "has agreed to delete the expired key",
        })
    }
}

/// Why a replica did not do what it was asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Failure {
    /// The request was never sent.
    Unreachable,
    /// No answer in time. The request may have been carried out.
    NoAnswer,
    /// The connection broke. The request may have been carried out.
    Disconnected,
    Refused(Refusal),
    /// The replica's sync failed (R13). The write may or may not survive there.
    SyncFailed,
}

impl Failure {
    /// Whether the replica certainly did nothing.
    pub fn is_definite(self) -> bool {
        match self {
            Failure::Unreachable | Failure::Refused(_) => true,
            Failure::NoAnswer | Failure::Disconnected | Failure::SyncFailed => false,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Unreachable => f.write_str("could not be reached"),
            Failure::NoAnswer => f.write_str("did not answer"),
            Failure::Disconnected => f.write_str("lost its connection"),
            Failure::Refused(refusal) => refusal.fmt(f),
            Failure::SyncFailed => f.write_str("could not make it durable"),
        }
    }
}

/// The result of asking one replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Pending,
    /// The write is durable there.
    Stored,
    /// The replica has the key, with this many live siblings. The number is 0 if the key is deleted.
    Found {
        siblings: usize,
    },
    /// The replica has no record of the key.
    NotFound,
    Failed(Failure),
}

/// Whether this read has repaired the replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Repair {
    NotNeeded,
    Sent,
    Done,
    Failed(Failure),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaReport {
    pub node: NodeId,
    pub role: Role,
    /// The node was asked because another node was slow, not because that node had failed.
    pub hedge: bool,
    pub outcome: Outcome,
    /// The time from the request to its outcome, or to this report if the outcome is pending.
    pub took: Duration,
    pub repair: Repair,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unsent_or_refused_request_was_certainly_not_carried_out() {
        assert!(Failure::Unreachable.is_definite());
        assert!(Failure::Refused(Refusal::Overloaded).is_definite());
        for failure in [Failure::NoAnswer, Failure::Disconnected, Failure::SyncFailed] {
            assert!(!failure.is_definite(), "{failure}");
        }
    }

    #[test]
    fn a_transfer_skips_a_damaged_object_and_stops_at_a_full_disk() {
        assert!(Refusal::Damaged.concerns_the_object());
        assert!(!Refusal::DiskFull.concerns_the_object());
    }
}
