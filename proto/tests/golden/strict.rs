//! The messages for strict keys. Their lines are in `peer.golden`.

use std::time::Duration;

use starling_core::ids::RequestId;
use starling_core::name::{BucketType, ObjectKey};
use starling_core::object::{Object, Value};
use starling_core::report::Failure;
use starling_core::ring::Epoch;
use starling_core::strict::{
    Applied, Attempt, Ballot, Change, Declined, Held, Moment, Operation, Outcome, Precondition, Prepare, Program,
    Register, Version, Vote, Write,
};
use starling_core::token::Partition;
use starling_core::tombstone_gc::GcFence;
use starling_core::transaction::{Obstacle, Reply, Step};
use starling_core::wall::WallTime;
use starling_proto::data::{PutOptions, PutReplyOptions};
use starling_proto::peer::{PeerServiceRequest as Request, PeerServiceResponse as Response};
use starling_proto::strict::{Command, Decided, Decision, Propose, StrictAccept, StrictRead, StrictReadOptions};

use crate::examples::{bucket, bytes};
use crate::table::{Table, every};
use crate::transaction::{ATTEMPT, owner};

const NOW: WallTime = WallTime(1_800_000_000_000);
const BALLOT: Ballot = Ballot(1 << 44 | 5);
const ADD: Operation = Operation::Add { by: -2, min: Some(-9), max: None };

pub fn calls() -> Vec<(Request, Response)> {
    let (epoch, key) = (Epoch(1), ObjectKey::new(bucket().with_type(BucketType::Strict), "k").unwrap());
    let prepare = Some(Prepare { ballot: BALLOT, gc_fence: GcFence(2) });
    let read = StrictRead { epoch, key: key.clone(), prepare, known: Ballot(3) };
    let held =
        Held { ballot: BALLOT, object: None, vote: Some(Vote { ballot: BALLOT, needed: 2 }), prepared: Ballot(4) };
    let moment = Moment { now: NOW, retry_window: Duration::from_secs(10), lapsed: None };
    let mut register = Register::open(BucketType::Strict, &Object::default(), moment).unwrap();
    let decided = Decided { decision: Decision::Write(register.apply(&write())), replicas: Vec::new() };
    let accept = StrictAccept { epoch, key: key.clone(), object: register.into_object(BALLOT) };
    let propose = Propose { key, command: Command::Read };
    vec![
        (Request::StrictRead { request: read.into() }, Response::StrictRead(Ok(Ok(held)).into())),
        (Request::StrictAccept { request: accept.into() }, Response::StrictAccept(Ok(Ok(())).into())),
        (Request::StrictPropose { request: propose.into() }, Response::StrictPropose(Ok(decided).into())),
        (Request::Abstains { request: (epoch, Partition(3)).into() }, Response::Abstains(Ok(true).into())),
    ]
}

pub fn add_commands(table: &mut Table) {
    table.heading("strict: options");
    let (operation, precondition) = (Some(Box::new(ADD)), Some(Box::new(write().precondition)));
    table.row("put", &PutOptions { operation, precondition, first_attempt: true, ..PutOptions::default() });
    table.row("reply", &PutReplyOptions { number: Some(-2), ..PutReplyOptions::default() });
    table.row("read", &StrictReadOptions { is_blocked: true });
    table.heading("strict: Command");
    every!(table, Command {
        Read => Command::Read,
        WriteBack => Command::WriteBack,
        Write => Command::Write(Box::new(write())),
        ReadAfter => Command::ReadAfter(ATTEMPT),
        Step => Command::Step { step: Box::new(Step::Close(ATTEMPT)), may_wait: true },
    });
    table.heading("strict: Attempt");
    every!(table, Attempt {
        First => Attempt::First,
        Proposed => Attempt::Proposed,
        Retry => Attempt::Retry,
        UndatedRetry => Attempt::UndatedRetry,
        Unnumbered => Attempt::Unnumbered,
    });
    table.heading("strict: Change");
    every!(table, Change {
        Set => Change::Set(Value::Tombstone),
        SetKeepingExpiry => Change::SetKeepingExpiry(Value::live(bytes("v"))),
        Apply => write().change,
        Run => Change::Run(Program { code: bytes("p"), digest: 7, adds_value: true, needs_output: false }),
    });
    table.heading("strict: Operation");
    every!(table, Operation {
        Add => ADD,
        Acquire => Operation::Acquire { holder: "worker".into(), duration: Duration::from_millis(1_500) },
        Renew => Operation::Renew { token: 7 },
        Release => Operation::Release { token: 7 },
    });
}

pub fn add_answers(table: &mut Table) {
    table.heading("strict: Decision");
    every!(table, Decision {
        Read => Decision::Read(Object::default()),
        Write => Decision::Write(Applied { outcome: Outcome::LockHeld, repeated: true, until: Some(NOW) }),
        Step => Decision::Step(Reply::Done),
        Blocked => Decision::Blocked { obstacle: Box::new(Obstacle::Intent(owner())), was_proposed: true },
        Output => Decision::Output(Applied { outcome: Outcome::Inapplicable, repeated: false, until: None }, bytes("o")),
    });
    table.heading("strict: Outcome");
    every!(table, Outcome {
        Done => Outcome::Done { version: Version(6), number: Some(-2) },
        ConditionNotMet => Outcome::ConditionNotMet,
        OutOfBounds => Outcome::OutOfBounds,
        NotANumber => Outcome::NotANumber,
        LockHeld => Outcome::LockHeld,
        LockLost => Outcome::LockLost,
        Reused => Outcome::Reused,
        Misdated => Outcome::Misdated,
        Forgotten => Outcome::Forgotten,
        Blocked => Outcome::Blocked,
        Inapplicable => Outcome::Inapplicable,
    });
    table.heading("strict: Declined");
    every!(table, Declined {
        Overtaken => Declined::Overtaken(BALLOT),
        Collected => Declined::Collected(GcFence(2)),
        Closed => Declined::Closed,
        Failed => Declined::Failed(Failure::SyncFailed),
    });
}

fn write() -> Write {
    Write {
        request: RequestId::dated(NOW, 9),
        date: NOW,
        attempt: Attempt::Retry,
        precondition: Precondition { one_of: Some(vec![Version::ABSENT]), none_of: vec![Version(6)] },
        change: Change::Apply { operation: ADD, until: None },
    }
}
