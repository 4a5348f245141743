//! Errors, and why nodes refuse requests.

use std::time::Duration;

use starling_core::condition::{Condition, ConditionNotMet};
use starling_core::ids::{ClusterId, DirectoryId};
use starling_core::quorum::Tally;
use starling_core::report::{Failure, Refusal};
use starling_core::ring::Epoch;
use starling_proto::control::{ControlError, RegistrationError};
use starling_proto::data::RequestError;
use starling_proto::peer::{PeerError, VoteRefused};

use crate::examples::{ballot, quorum, report, text};
use crate::table::{Table, every};

pub fn add_rows(table: &mut Table) {
    let (counted, replicas) = (Tally { primaries: 1, fallbacks: 0 }, vec![report()]);
    table.heading("RequestError");
    // `Other` exists only in protocol 2.
    table.row("Invalid", &RequestError::Invalid(text()));
    table.row("Refused", &RequestError::Refused(Refusal::DiskFull));
    table.row("NotServing", &RequestError::NotServing(text()));
    table.row(
        "ReadQuorumNotMet",
        &RequestError::ReadQuorumNotMet { quorum: quorum(), counted, replicas: replicas.clone() },
    );
    table.row(
        "WriteOutcomeUnknown",
        &RequestError::WriteOutcomeUnknown { quorum: quorum(), acknowledged: counted, replicas },
    );
    table.row("Incomplete", &RequestError::Incomplete(text()));
    table.row("Internal", &RequestError::Internal(text()));
    table.row("Overloaded", &RequestError::Overloaded { retry_after: Duration::from_millis(1_500) });
    table.row("ConditionNotMet", &RequestError::ConditionNotMet(ConditionNotMet { condition: Condition::Unchanged }));
    table.heading("PeerError");
    every!(table, PeerError {
        Refused => PeerError::Refused(Refusal::DiskFull),
        Unknown => PeerError::Unknown,
        Internal => PeerError::Internal(text()),
    });
    table.heading("ControlError");
    every!(table, ControlError {
        Invalid => ControlError::Invalid(text()),
        AlreadyMember => ControlError::AlreadyMember(ClusterId(9)),
        Incomplete => ControlError::Incomplete(text()),
        Internal => ControlError::Internal(text()),
        Waiting => ControlError::Waiting(text()),
    });
    table.heading("NotRegistered");
    every!(table, RegistrationError {
        NoMember => RegistrationError::NoMember("n1".parse().unwrap()),
        Alive => RegistrationError::Alive("n1".parse().unwrap()),
        Retired => RegistrationError::Retired(DirectoryId(2)),
        Unavailable => RegistrationError::Unavailable(text()),
    });
    table.heading("VoteRefused");
    every!(table, VoteRefused {
        Overtaken => VoteRefused::Overtaken(ballot()),
        OtherEpoch => VoteRefused::OtherEpoch(Epoch(3)),
        NoAcceptor => VoteRefused::NoAcceptor,
        Invalid => VoteRefused::Invalid(text()),
        Unavailable => VoteRefused::Unavailable(text()),
    });
    table.heading("Refusal");
    every!(table, Refusal {
        Overloaded => Refusal::Overloaded,
        DiskFull => Refusal::DiskFull,
        HintsFull => Refusal::HintsFull,
        Stopping => Refusal::Stopping,
        StorageFailed => Refusal::StorageFailed,
        NotAMember => Refusal::NotAMember,
        OtherLayout => Refusal::OtherLayout,
        DeadlinePassed => Refusal::DeadlinePassed,
        TooLarge => Refusal::TooLarge,
        ClockDrift => Refusal::ClockDrift,
        Damaged => Refusal::Damaged,
        Filling => Refusal::Filling,
        Reaped => Refusal::Reaped,
        BeingReaped => Refusal::BeingReaped,
    });
    table.heading("Failure");
    every!(table, Failure {
        Unreachable => Failure::Unreachable,
        NoAnswer => Failure::NoAnswer,
        Disconnected => Failure::Disconnected,
        Refused => Failure::Refused(Refusal::TooLarge),
        SyncFailed => Failure::SyncFailed,
    });
}
