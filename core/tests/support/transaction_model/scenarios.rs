//! The configurations that the model checks. The home of an unnamed transaction is its last key in sort order.

use std::time::Duration;

use starling_core::strict::Attempt;

use super::client::{Kind, Request};
use super::keys::WINDOW;
use super::reference::Op::{self, Add, CheckAbsent, CheckPresent, Delete, Get, Put};
use super::{Budget, Scenario};

const A: usize = 0;
const B: usize = 1;
const C: usize = 2;

const UNDISTURBED: Budget = Budget { mishaps: 0, sweeps: 0, collections: 0, jumps: 0, closings: 0, scans: 0, moves: 0 };
const ONE_OF_EACH: Budget = Budget { mishaps: 1, sweeps: 1, collections: 1, jumps: 1, ..UNDISTURBED };

/// Two transactions, a retry and a single writer, with each kind of disturbance. The second transaction deletes the
/// home, so that tombstone GC can remove the decisions.
pub fn everything() -> Scenario {
    let second = request(Kind::Transaction, 2, &[(A, Add(1)), (B, Delete)]);
    let requests = vec![transfer(1, A, B), retry(transfer(1, A, B)), second, single_write(3)];
    Scenario { initial: [Some(1), None, None], requests, budget: ONE_OF_EACH, ..Scenario::default() }
}

/// Two transfers with different homes, and a single writer.
pub fn rivals() -> Scenario {
    let requests = vec![transfer(1, A, B), named(2, transfer(2, B, A)), single_write(3)];
    let budget = Budget { mishaps: 1, sweeps: 1, ..UNDISTURBED };
    Scenario { initial: [Some(1), Some(1), None], requests, budget, ..Scenario::default() }
}

/// A transfer and its retry. With a balance of 1, the commit of one attempt makes the other attempt fail.
pub fn retried(balance: i64) -> Scenario {
    let requests = vec![transfer(1, A, B), retry(transfer(1, A, B))];
    Scenario { initial: [Some(balance), None, None], requests, budget: ONE_OF_EACH, ..Scenario::default() }
}

/// Two requests with the same name.
pub fn same_name() -> Scenario {
    let requests = [1, 2].map(|id| named(1, request(Kind::Transaction, id, &[(A, Add(1))])));
    Scenario { requests: requests.into(), budget: ONE_OF_EACH, ..Scenario::default() }
}

/// Both keys lack a value, so tombstone GC may remove them. A postdated request is still valid after the jump in time.
pub fn removal(is_postdated: bool) -> Scenario {
    let ahead = if is_postdated { WINDOW } else { Duration::ZERO };
    let requests = vec![Request { ahead, ..request(Kind::Transaction, 1, &[(A, Add(1)), (B, CheckAbsent)]) }];
    Scenario { requests, budget: Budget { mishaps: 2, ..ONE_OF_EACH }, ..Scenario::default() }
}

/// Each transaction checks the key that the other transaction writes.
pub fn write_skew() -> Scenario {
    let leave = |id, own, other| request(Kind::Transaction, id, &[(own, Delete), (other, CheckPresent)]);
    let budget = Budget { mishaps: 1, sweeps: 1, ..UNDISTURBED };
    Scenario {
        initial: [Some(1), Some(1), None],
        requests: vec![leave(1, A, B), leave(2, B, A)],
        budget,
        ..Scenario::default()
    }
}

/// The home of one transfer has the intent of another transfer.
pub fn blocked_home() -> Scenario {
    let (requests, budget) = (vec![transfer(1, A, B), transfer(2, B, C)], Budget { mishaps: 1, ..UNDISTURBED });
    Scenario { initial: [Some(1); 3], requests, budget, ..Scenario::default() }
}

/// Three transactions whose keys form a cycle, with no sweeper that could break a deadlock.
pub fn cycle() -> Scenario {
    let requests = vec![named(1, transfer(1, A, B)), transfer(2, B, C), named(3, transfer(3, C, A))];
    Scenario { initial: [Some(1); 3], requests, ..Scenario::default() }
}

/// The checked value expires while the transaction runs.
pub fn expiry() -> Scenario {
    let write = request(Kind::Transaction, 1, &[(A, CheckPresent), (B, Put(1))]);
    let requests = vec![write, read(Kind::Snapshot, &[A])];
    Scenario { initial: [Some(1), None, None], has_ttl: true, requests, budget: ONE_OF_EACH, ..Scenario::default() }
}

/// A get that runs concurrently with two transfers.
pub fn single_read() -> Scenario {
    let requests = vec![read(Kind::Snapshot, &[A]), transfer(1, A, B), transfer(2, A, B)];
    let budget = Budget { mishaps: 1, ..UNDISTURBED };
    Scenario { initial: [Some(2), None, None], requests, budget, ..Scenario::default() }
}

/// A read that holds its keys, and may be aborted.
pub fn read_with_intents() -> Scenario {
    let requests = vec![read(Kind::ReadWithIntents, &[B, A]), transfer(1, A, B)];
    Scenario { initial: [Some(1), None, None], requests, budget: ONE_OF_EACH, ..Scenario::default() }
}

/// A value moves back and forth between two keys, so a reader can find each key empty twice.
pub fn moving_value() -> Scenario {
    let shift = |id, from, to| named(id, request(Kind::Transaction, id, &[(from, Delete), (to, Put(1))]));
    Scenario {
        initial: [None, Some(1), None],
        requests: vec![read(Kind::Snapshot, &[A, B]), shift(1, B, A), shift(2, A, B), shift(3, B, A)],
        has_writers_in_sequence: true,
        budget: Budget { collections: 3, ..UNDISTURBED },
        ..Scenario::default()
    }
}

/// A backup beside a transfer whose coordinator may die, and a single writer.
pub fn cut_with_mishaps() -> Scenario {
    let write = request(Kind::SingleWrite, 2, &[(A, Add(10))]);
    with_backup(vec![transfer(1, A, B), write], Budget { mishaps: 1, sweeps: 1, ..UNDISTURBED })
}

/// A backup beside two transactions, of which the second one builds on the first.
pub fn cut_with_dependents() -> Scenario {
    let second = request(Kind::Transaction, 2, &[(B, Add(10)), (C, Add(10))]);
    with_backup(vec![transfer(1, A, B), second], UNDISTURBED)
}

/// The second transaction succeeds only because the first one has deleted a key. GC may remove that key.
pub fn cut_with_deletion() -> Scenario {
    let moves = request(Kind::Transaction, 1, &[(A, Delete), (B, Add(1))]);
    let checks = named(2, request(Kind::Transaction, 2, &[(A, CheckAbsent), (C, Add(10))]));
    with_backup(vec![moves, checks], Budget { collections: 1, ..UNDISTURBED })
}

/// The cut may close too early, may have opened before the backup's scan, or may meet a ring change.
pub fn cut_at_the_wrong_time() -> Scenario {
    with_backup(vec![transfer(1, A, B)], Budget { closings: 1, scans: 1, moves: 1, ..UNDISTURBED })
}

fn with_backup(requests: Vec<Request>, budget: Budget) -> Scenario {
    Scenario { initial: [Some(1), None, None], requests, has_backup: true, budget, ..Scenario::default() }
}

fn request(kind: Kind, id: u64, operations: &[(usize, Op)]) -> Request {
    Request { kind, operations: operations.into(), id, name: None, sent_as: Attempt::First, ahead: Duration::ZERO }
}

fn transfer(id: u64, from: usize, to: usize) -> Request {
    request(Kind::Transaction, id, &[(from, Add(-1)), (to, Add(1))])
}

fn single_write(id: u64) -> Request {
    request(Kind::SingleWrite, id, &[(A, Add(1))])
}

fn read(kind: Kind, keys: &[usize]) -> Request {
    request(kind, 0, &keys.iter().map(|key| (*key, Get)).collect::<Vec<_>>())
}

fn retry(request: Request) -> Request {
    Request { sent_as: Attempt::Retry, ..request }
}

fn named(name: u64, request: Request) -> Request {
    Request { name: Some(name), ..request }
}
