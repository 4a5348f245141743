//! The messages of transactions. Their lines are in `data.golden` and `peer.golden`.

use std::time::Duration;

use starling_core::cut::CutId;
use starling_core::ids::{NodeId, RequestId};
use starling_core::name::{BucketType, ObjectKey};
use starling_core::object::Value;
use starling_core::options::NoOptions;
use starling_core::strict::{Attempt, Ballot, Change, Claim, ClaimRefused, Precondition, Version};
use starling_core::transaction::{
    Action, ActionFailure, AttemptId, Decide, FailureReason, Fate, Obstacle, OpenCommit, Owner, Proposal, Reply, Step,
    Verdict,
};
use starling_core::wall::WallTime;
use starling_proto::data::Ttl;
use starling_proto::peer::{PeerServiceRequest as Request, PeerServiceResponse as Response};
use starling_proto::transaction::{ActionKind, ActionRequest, SnapshotRequest, TransactOutcome, TransactRequest};

use crate::examples::{bucket, bytes, object, text};
use crate::table::{Table, every};

const NOW: WallTime = WallTime(1_800_000_000_000);
pub const ATTEMPT: AttemptId = AttemptId { date: NOW, nonce: 7 };
const FAILURE: ActionFailure = ActionFailure { action: 3, reason: FailureReason::OutOfBounds };

pub fn request() -> TransactRequest {
    let action = ActionRequest {
        context: Some(bytes("context")),
        precondition: action().precondition,
        ttl: Ttl::Never,
        ..ActionRequest::new(key(), ActionKind::Set(Value::live(bytes("v"))))
    };
    let request_id = RequestId::dated(NOW, 9);
    TransactRequest {
        actions: vec![action],
        request_id,
        first_attempt: true,
        name: Some(text()),
        options: NoOptions {},
    }
}

pub fn snapshot() -> SnapshotRequest {
    SnapshotRequest { keys: vec![key()], options: NoOptions {} }
}

pub fn peer_call() -> (Request, Response) {
    (Request::IsCoordinating { request: ATTEMPT.into() }, Response::IsCoordinating(Ok(true).into()))
}

pub fn add_data_enums(table: &mut Table) {
    table.heading("transactions: ActionKind");
    every!(table, ActionKind {
        Check => ActionKind::Check,
        Set => ActionKind::Set(Value::Tombstone),
        Add => ActionKind::Add { by: -2, min: Some(-9), max: None },
    });
    table.heading("transactions: TransactOutcome");
    every!(table, TransactOutcome {
        Committed => TransactOutcome::Committed { repeated: true },
        Failed => TransactOutcome::Failed(FAILURE),
        NameInUse => TransactOutcome::NameInUse { has_committed: true },
    });
    table.heading("transactions: FailureReason");
    every!(table, FailureReason {
        ConditionNotMet => FailureReason::ConditionNotMet,
        OutOfBounds => FailureReason::OutOfBounds,
        NotANumber => FailureReason::NotANumber,
    });
}

pub fn add_steps(table: &mut Table) {
    let claim = Claim { request: RequestId::dated(NOW, 9), date: NOW, attempt: Attempt::Retry, digest: 8 };
    let name_holds_for = Some(Duration::from_secs(600));
    let decide = Decide { attempt: ATTEMPT, claim, name_holds_for, proposal: Proposal::Withdraw };
    table.heading("transactions: Step");
    every!(table, Step {
        Prepare => Step::Prepare { owner: owner(), request: claim.request, action: action() },
        Hold => Step::Hold(owner()),
        Decide => Step::Decide(Box::new(decide)),
        Confirm => Step::Confirm(ATTEMPT),
        Inquire => Step::Inquire { attempt: ATTEMPT, key: key() },
        Abort => Step::Abort { attempt: ATTEMPT, key: key() },
        Resolve => Step::Resolve { attempt: ATTEMPT, fate: Fate::Discard },
        Close => Step::Close(ATTEMPT),
    });
    table.heading("transactions: Proposal");
    every!(table, Proposal {
        Commit => Proposal::Commit { intents: vec![(key(), Ballot(5))], own: Some((3, action())) },
        Fail => Proposal::Fail(FAILURE),
        Withdraw => Proposal::Withdraw,
        CommitAfter => Proposal::CommitAfter { intents: vec![(key(), Ballot(5))], own: None, cut: CutId(9) },
    });
    table.heading("transactions: Fate");
    every!(table, Fate { Apply => Fate::Apply(Ballot(5)), Discard => Fate::Discard, ApplyAfter => Fate::ApplyAfter(Ballot(5), CutId(9)) });
}

pub fn add_replies(table: &mut Table) {
    table.heading("transactions: Reply");
    every!(table, Reply {
        Prepared => Reply::Prepared(Ballot(5)),
        Failed => Reply::Failed(FailureReason::NotANumber),
        Value => Reply::Value(object().siblings().first().cloned()),
        Blocked => Reply::Blocked(Obstacle::Intent(owner())),
        Decided => Reply::Decided(Ok(Verdict::Committed(ATTEMPT))),
        NameInUse => Reply::NameInUse(Verdict::Failed(FAILURE)),
        Aborted => Reply::Aborted(ATTEMPT),
        Fate => Reply::Fate(Some(Fate::Discard)),
        Done => Reply::Done,
        PreparedAfter => Reply::PreparedAfter(Ballot(5), CutId(9)),
        CommittedAfter => Reply::CommittedAfter(CutId(9)),
    });
    table.heading("transactions: Obstacle");
    every!(table, Obstacle {
        Intent => Obstacle::Intent(owner()),
        Commit => Obstacle::Commit(OpenCommit { attempt: ATTEMPT, intents: vec![(key(), Ballot(5))], cut: None }),
    });
    let after_cut = OpenCommit { attempt: ATTEMPT, intents: Vec::new(), cut: Some(CutId(9)) };
    table.row("Commit, after a cut", &Obstacle::Commit(after_cut));
    table.heading("transactions: Verdict");
    every!(table, Verdict { Committed => Verdict::Committed(ATTEMPT), Failed => Verdict::Failed(FAILURE) });
    table.heading("transactions: ClaimRefused");
    every!(table, ClaimRefused {
        Reused => ClaimRefused::Reused,
        Misdated => ClaimRefused::Misdated,
        Forgotten => ClaimRefused::Forgotten,
    });
}

pub fn owner() -> Owner {
    Owner { attempt: ATTEMPT, home: key(), coordinator: NodeId(4), adds_values: true }
}

fn action() -> Action {
    let precondition = Precondition { one_of: None, none_of: vec![Version::ABSENT] };
    Action { precondition, change: Some(Change::Set(Value::live(bytes("v")))) }
}

fn key() -> ObjectKey {
    ObjectKey::new(bucket().with_type(BucketType::Strict), "k").unwrap()
}
