//! What stores and feeds see of a transaction.

use starling_core::codec;
use starling_core::name::BucketType;
use starling_core::object::Object;
use starling_core::range::Tombstone;
use starling_core::skim::Skimmer;
use starling_core::strict::{Ballot, Involvement, Moment, Register};

use super::{advance, begin, increments, run, transaction};
use crate::support::transaction_model::keys::{Keys, NAMES, START, WINDOW};
use crate::support::transaction_model::reference::Op;

/// The objects of the other key and of the home: at the start, after the prepare, after the commit, and at the end.
fn stages() -> [[Object; 2]; 4] {
    let keys = &mut Keys::new([Some(1); 3], None);
    let objects = |keys: &mut Keys| [0, 1].map(|key| keys.read(&NAMES[key]).object);
    let (start, mut coordination) = (objects(keys), begin(keys, 1, increments()));
    advance(keys, &mut coordination);
    let prepared = objects(keys);
    let ending = advance(keys, &mut coordination).unwrap();
    let committed = objects(keys);
    keys.clean_up(ending.cleanup);
    [start, prepared, committed, objects(keys)]
}

#[test]
fn an_outline_shows_the_unfinished_work() {
    use Involvement::{Finished, Intent, None, OpenCommits};
    let shown = stages().map(|stage| stage.map(|object| Involvement::of(&object.outline())));
    assert_eq!(shown, [[None, None], [Intent, None], [Intent, OpenCommits], [None, Finished]]);
}

#[test]
fn a_range_sees_the_intent_of_a_key_without_a_value() {
    let keys = &mut Keys::new([None; 3], None);
    let mut coordination = begin(keys, 1, transaction(&[(0, Op::Put(1)), (1, Op::Put(1))]));
    advance(keys, &mut coordination);
    let encoded = codec::encode(&keys.read(&NAMES[0]).object.outline());
    assert!(Tombstone::skim(&mut Skimmer(&encoded)).unwrap().has_intent);
}

#[test]
fn a_full_disk_refuses_the_prepare_and_the_write_of_the_home_but_takes_the_cleanup() {
    let stages = stages();
    let refused = [0, 1, 2].map(|at| [0, 1].map(|key| Register::adds_value(&stages[at][key], &stages[at + 1][key])));
    assert_eq!(refused, [[true, false], [false, true], [false, false]]);
}

#[test]
fn a_full_disk_takes_a_commit_that_another_replica_has_accepted() {
    let [_, before, committed, _] = stages().map(|[_, home]| home);
    let moment = Moment { now: START, retry_window: WINDOW, lapsed: None };
    let register = Register::open(BucketType::Strict, &committed, moment).unwrap();
    assert!(!Register::adds_value(&before, &register.into_object(Ballot::of(&committed).plus(1))));
}

#[test]
fn a_full_disk_refuses_a_put_that_needs_no_prepare() {
    let keys = &mut Keys::new([Some(1); 3], None);
    let before = keys.read(&NAMES[1]).object;
    run(keys, 1, transaction(&[(0, Op::CheckPresent), (1, Op::Put(2))]));
    assert!(Register::adds_value(&before, &keys.read(&NAMES[1]).object));
}

#[test]
fn a_full_disk_takes_the_prepare_of_a_delete_unless_another_action_adds_a_value() {
    for (other, is_refused) in [(Op::Delete, false), (Op::CheckPresent, false), (Op::Put(2), true)] {
        let keys = &mut Keys::new([Some(1); 3], None);
        let before = keys.read(&NAMES[0]).object;
        let mut coordination = begin(keys, 1, transaction(&[(0, Op::Delete), (1, other)]));
        advance(keys, &mut coordination);
        assert_eq!(Register::adds_value(&before, &keys.read(&NAMES[0]).object), is_refused);
    }
}

#[test]
fn a_feed_passes_an_intent_only_once_it_is_resolved() {
    let [start, prepared, _, resolved] = stages().map(|[other, _]| other);
    let passes = |shown: &Object, logged: &Object| Register::resolved_clock(shown).covers_all(logged.clock());
    assert_eq!(
        [passes(&prepared, &start), passes(&prepared, &prepared), passes(&resolved, &prepared)],
        [true, false, true]
    );
}
