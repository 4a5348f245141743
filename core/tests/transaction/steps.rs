//! Single transactions, step by step.

use proptest::prelude::*;
use starling_core::ids::{NodeId, RequestId};
use starling_core::strict::{Attempt, Register, Version};
use starling_core::transaction::{
    ActionFailure, Answer, AttemptId, Call, Cleanup, Coordination, FailureReason, KeyRead, MAX_OPEN_INTENTS, Reply,
    Step, Transaction,
};

use super::{advance, begin, decide, finish, increments, run, transaction};
use crate::support::transaction_model::keys::{Keys, NAMES, START, WINDOW};
use crate::support::transaction_model::reference::Op;
use crate::support::{cases, ms};

const COMMITTED: Answer = Answer::Committed { repeated: false };

fn is_clean(keys: &Keys) -> bool {
    keys.states().all(|state| state.obstacles.is_empty())
}

fn operations() -> impl Strategy<Value = Vec<(usize, Op)>> {
    let op =
        prop::sample::select(vec![Op::Add(-1), Op::Add(2), Op::Put(1), Op::Delete, Op::CheckAbsent, Op::CheckPresent]);
    prop::collection::btree_map(0..3usize, op, 1..=3).prop_map(Vec::from_iter).prop_shuffle()
}

proptest! {
    #![proptest_config(cases(200))]

    #[test]
    fn a_transaction_applies_all_actions_or_names_an_action_that_fails(
        all in prop::collection::vec(operations(), 1..20),
    ) {
        let (keys, mut expected) = (&mut Keys::new([None; 3], None), [None; 3]);
        for (id, operations) in (1..).zip(all) {
            match run(keys, id, transaction(&operations)) {
                Answer::Failed(ActionFailure { action, reason }) => {
                    let (key, op) = operations[action];
                    prop_assert_eq!(op.apply(expected[key]), Err(reason));
                }
                answer => {
                    prop_assert_eq!(answer, COMMITTED);
                    operations.iter().for_each(|(key, op)| expected[*key] = op.apply(expected[*key]).unwrap());
                }
            }
            prop_assert_eq!((keys.values(), is_clean(keys)), (expected, true));
        }
    }
}

#[test]
fn a_check_keeps_the_version_of_a_key_and_a_write_changes_it() {
    let keys = &mut Keys::new([Some(1), None, None], None);
    let version = Version::of(Register::value_of(&keys.read(&NAMES[0]).object).unwrap());
    let mut run_if_unchanged = |id, op: Op| {
        let mut action = op.action();
        action.precondition.require(version);
        run(
            keys,
            id,
            Transaction::new(vec![(NAMES[0].clone(), action), (NAMES[1].clone(), Op::Add(1).action())]).unwrap(),
        )
    };
    let failed = Answer::Failed(ActionFailure { action: 0, reason: FailureReason::ConditionNotMet });
    let answers = [(1, Op::Get), (2, Op::Put(1)), (3, Op::Get)].map(|(id, op)| run_if_unchanged(id, op));
    assert_eq!(answers, [COMMITTED, COMMITTED, failed]);
}

#[test]
fn a_coordinator_that_gives_up_releases_the_keys_that_have_not_answered() {
    let keys = &mut Keys::new([None; 3], None);
    let coordination = begin(keys, 1, transaction(&[(0, Op::Put(1)), (1, Op::Put(1)), (2, Op::Put(1))]));
    assert_eq!(keys.call_all(&coordination.calls()).len(), 2);
    keys.clean_up(coordination.give_up().cleanup);
    assert_eq!((keys.values(), is_clean(keys)), ([None; 3], true));
}

#[test]
fn a_coordinator_releases_its_keys_only_if_no_commit_can_have_reached_the_home() {
    let keys = &mut Keys::new([None; 3], None);
    let mut coordination = begin(keys, 1, increments());
    advance(keys, &mut coordination);
    let ending = |coordination: &Coordination| {
        let ending = coordination.clone().give_up_unsent();
        (ending.answer, ending.cleanup.is_some())
    };
    assert_eq!(ending(&coordination), (Answer::NothingDone, true));
    coordination.advance(vec![None], keys.now);
    assert_eq!(ending(&coordination), (Answer::Unknown, false));
}

#[test]
fn the_abort_of_an_attempt_from_a_fast_clock_does_not_block_its_home() {
    let keys = &mut Keys::new([None; 3], None);
    let step = Step::Abort { attempt: AttemptId { date: START.after(100 * WINDOW), nonce: 9 }, key: NAMES[0].clone() };
    keys.call(&Call { key: NAMES[1].clone(), step, may_wait: false });
    assert_eq!((run(keys, 1, increments()), keys.values()), (COMMITTED, [Some(1), Some(1), None]));
}

#[test]
fn an_attempt_that_has_taken_too_long_starts_again() {
    let keys = &mut Keys::new([None; 3], None);
    let old = AttemptId { date: START.before(2 * WINDOW), nonce: 1 };
    let coordination = Coordination::write(increments(), RequestId::dated(START, 1), Attempt::First, NodeId(1), old);
    assert_eq!((finish(keys, coordination), keys.values()), (COMMITTED, [Some(1), Some(1), None]));
}

#[test]
fn a_home_with_too_many_open_commits_names_the_commit_to_close() {
    let keys = &mut Keys::new([None; 3], None);
    for id in (1..).take(MAX_OPEN_INTENTS) {
        let resolves = decide(keys, begin(keys, id, increments())).cleanup.unwrap().calls();
        keys.call_all(&resolves);
    }
    let mut last = begin(keys, 0, increments());
    advance(keys, &mut last);
    let Reply::Blocked(obstacle) = keys.call(&last.calls()[0]) else { panic!("the home takes the commit") };
    keys.clean_up(Some(Cleanup::of(NAMES[1].clone(), obstacle)));
    assert_eq!((finish(keys, last), keys.values()[0]), (COMMITTED, Some(MAX_OPEN_INTENTS as i64 + 1)));
}

#[test]
fn a_reader_does_not_return_a_value_that_only_an_intent_keeps_alive() {
    let keys = &mut Keys::new([Some(1), None, None], Some(ms(5)));
    advance(keys, &mut begin(keys, 1, transaction(&[(0, Op::CheckPresent), (1, Op::Put(1))])));
    keys.now = START.after(ms(5));
    let read = |keys: &mut Keys| KeyRead::after_first_read(&NAMES[0], &keys.read(&NAMES[0])).unwrap();
    let KeyRead::Blocked(obstacle) = read(keys) else { panic!("the reader ignores the expiry") };
    keys.clean_up(Some(Cleanup::of(NAMES[0].clone(), obstacle)));
    assert!(matches!(read(keys), KeyRead::Done(observation) if observation.value.is_none()));
}
