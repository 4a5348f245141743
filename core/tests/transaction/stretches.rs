//! How a transaction with distant primaries prepares its keys after a conflict.

use starling_core::ids::{NodeId, RequestId};
use starling_core::strict::{Attempt, Ballot};
use starling_core::transaction::{AttemptId, Coordination, Reply, Step, Transaction};

use super::{advance, begin, increments};
use crate::support::transaction_model::keys::{Keys, strict_key};
use crate::support::transaction_model::reference::Op;

/// Answers the prepares of one attempt, and blocks those for the keys in `busy` unless they wait. Returns the keys of each
/// group of calls, with a `!` after a key at which the attempt waits.
fn attempt(coordination: &mut Coordination, busy: &str) -> String {
    let keys = &mut Keys::new([None; 3], None);
    advance(keys, &mut begin(keys, 2, increments()));
    let blocked = keys.call(&begin(keys, 3, increments()).calls()[0]);
    assert!(matches!(blocked, Reply::Blocked(_)));

    let (id, mut groups) = (coordination.attempt(), Vec::new());
    while coordination.attempt() == id && !matches!(coordination.calls()[0].step, Step::Decide(_)) {
        let (mut group, mut replies) = (String::new(), Vec::new());
        for call in coordination.calls() {
            let key = char::from(call.key.key()[0]);
            replies.push(Some(match call.step {
                Step::Prepare { .. } if busy.contains(key) && !call.may_wait => blocked.clone(),
                Step::Prepare { .. } => Reply::Prepared(Ballot(1)),
                _ => Reply::Done,
            }));
            if matches!(call.step, Step::Prepare { .. }) {
                group.extend([key].into_iter().chain(call.may_wait.then_some('!')));
            }
        }
        groups.push(group);
        assert!(coordination.advance(replies, keys.now).is_none());
    }
    groups.join(" ").trim().to_owned()
}

fn six_keys_and_a_home(sent_as: Attempt) -> Coordination {
    transaction_of(["a", "b", "c", "d", "e", "f", "z"], sent_as)
}

fn transaction_of<const N: usize>(keys: [&str; N], sent_as: Attempt) -> Coordination {
    let actions = keys.map(|name| (strict_key(name), Op::Add(1).action()));
    let first = AttemptId { date: Keys::new([None; 3], None).now, nonce: 1 };
    let id = RequestId::dated(first.date, 1);
    Coordination::write(Transaction::new(actions.into()).unwrap(), id, sent_as, NodeId(1), first).in_stretches()
}

#[test]
fn a_stretch_ends_at_a_key_that_has_blocked_and_waits_only_there() {
    let transaction = &mut six_keys_and_a_home(Attempt::First);
    assert_eq!(attempt(transaction, "bd"), "abcdef");
    assert_eq!(attempt(transaction, "bd"), "ab! cd! ef!");
}

#[test]
fn each_conflict_adds_an_end_until_no_key_can_block_the_transaction() {
    let transaction = &mut six_keys_and_a_home(Attempt::First);
    let attempts = ["b", "d", "e", "abcdef", "abcdef", "abcdef"].map(|busy| attempt(transaction, busy));
    assert_eq!(attempts, ["abcdef", "ab! cdef!", "ab! cd! ef!", "ab!", "a! b! cd!", "a! b! c! d! e! f!"]);
}

#[test]
fn a_large_transaction_adds_one_end_for_a_conflict_and_then_waits_at_all_keys() {
    let transaction = &mut transaction_of(["a", "b", "c", "d", "e", "f", "g", "h", "i", "z"], Attempt::First);
    assert_eq!(attempt(transaction, "bdg"), "abcdefghi");
    assert_eq!(attempt(transaction, "bdg"), "a!b! c!d!e!f!g!h!i!");
}

#[test]
fn a_repeated_request_takes_no_key_before_it_has_the_first() {
    assert_eq!(attempt(&mut six_keys_and_a_home(Attempt::Retry), "a"), "a! bcdef!");
}
