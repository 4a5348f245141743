//! How a transaction with distant primaries prepares its keys after a conflict.

use starling_core::strict::Ballot;
use starling_core::transaction::{Coordination, Reply, Step, Transaction};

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

fn six_keys_and_a_home() -> Coordination {
    let actions = ["a", "b", "c", "d", "e", "f", "z"].map(|name| (strict_key(name), Op::Add(1).action()));
    begin(&Keys::new([None; 3], None), 1, Transaction::new(actions.into()).unwrap()).in_stretches()
}

#[test]
fn a_stretch_ends_at_a_key_that_has_blocked_and_waits_only_there() {
    let transaction = &mut six_keys_and_a_home();
    assert_eq!(attempt(transaction, "bd"), "abcdef");
    assert_eq!(attempt(transaction, "bd"), "ab! cd! ef!");
}

#[test]
fn after_two_attempts_in_stretches_the_keys_are_prepared_one_by_one() {
    let transaction = &mut six_keys_and_a_home();
    let attempts = ["b", "d", "e", "abcdef"].map(|busy| attempt(transaction, busy));
    assert_eq!(attempts, ["abcdef", "ab! cdef!", "ab! cd! ef!", "a! b! c! d! e! f!"]);
}
