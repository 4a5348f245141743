//! Transactions over strict keys.

#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

mod formats;
mod involvement;
mod limits;
mod model;
mod retries;
mod steps;
mod stretches;
mod tables;
mod users;

use starling_core::ids::{NodeId, RequestId};
use starling_core::strict::Attempt;
use starling_core::transaction::{Answer, AttemptId, Coordination, Ending, Transaction};

use crate::support::transaction_model::keys::{Keys, NAMES};
use crate::support::transaction_model::reference::Op;

fn transaction(operations: &[(usize, Op)]) -> Transaction {
    Transaction::new(operations.iter().map(|(key, op)| (NAMES[*key].clone(), op.action())).collect()).unwrap()
}

/// Adds 1 to the keys `a` and `b`.
fn increments() -> Transaction {
    transaction(&[(0, Op::Add(1)), (1, Op::Add(1))])
}

/// The first attempt of a new request.
fn begin(keys: &Keys, id: u64, transaction: Transaction) -> Coordination {
    let first = AttemptId { date: keys.now, nonce: id };
    Coordination::write(transaction, RequestId::dated(keys.now, id), Attempt::First, NodeId(1), first)
}

fn advance(keys: &mut Keys, coordination: &mut Coordination) -> Option<Ending> {
    coordination.advance(keys.call_all(&coordination.calls()), keys.now)
}

/// Runs up to the answer, and leaves the intents unresolved.
fn decide(keys: &mut Keys, mut coordination: Coordination) -> Ending {
    (0..10).find_map(|_| advance(keys, &mut coordination)).unwrap()
}

fn finish(keys: &mut Keys, coordination: Coordination) -> Answer {
    let Ending { answer, cleanup } = decide(keys, coordination);
    keys.clean_up(cleanup);
    answer
}

fn run(keys: &mut Keys, id: u64, transaction: Transaction) -> Answer {
    finish(keys, begin(keys, id, transaction))
}
