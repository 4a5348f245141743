//! Each user has separate names, and the upgrade from shared names applies no repetition twice.

use starling_core::transaction::{Answer, Coordination, Ending, NameHomes, Transaction};

use super::{advance, begin, increments};
use crate::support::transaction_model::keys::{Keys, WINDOW};

const COMMITTED: Answer = Answer::Committed { repeated: false };
const REPEATED: Answer = Answer::Committed { repeated: true };

fn order(user: &str, homes: NameHomes) -> Transaction {
    increments().named("order 19", WINDOW).unwrap().of_user(user, homes)
}

/// Sends the next calls as a node does.
fn step(keys: &mut Keys, coordination: &mut Coordination) -> Option<Answer> {
    let other_home = coordination.home_to_read().map(|home| keys.read(home).object);
    let earlier = other_home.and_then(|home| coordination.after_other_home(&home, keys.now));
    let Ending { answer, cleanup } = earlier.or_else(|| advance(keys, coordination))?;
    keys.clean_up(cleanup);
    Some(answer)
}

fn finish(keys: &mut Keys, mut coordination: Coordination) -> Answer {
    (0..10).find_map(|_| step(keys, &mut coordination)).unwrap()
}

fn run(keys: &mut Keys, id: u64, transaction: Transaction) -> Answer {
    finish(keys, begin(keys, id, transaction))
}

#[test]
fn two_users_commit_under_one_name() {
    for homes in [NameHomes::Moving, NameHomes::PerUser] {
        let keys = &mut Keys::new([None; 3], None);
        assert_eq!(run(keys, 1, order("north", homes)), COMMITTED);
        assert_eq!(run(keys, 2, order("south", homes)), COMMITTED);
        assert_eq!(run(keys, 3, order("north", homes)), REPEATED);
        assert_eq!(keys.clone().recover(), Ok([Some(2), Some(2), None]));
    }
}

#[test]
fn concurrent_copies_apply_once_while_their_coordinators_disagree_on_the_home() {
    for (first, second) in [(NameHomes::Shared, NameHomes::Moving), (NameHomes::Moving, NameHomes::Shared)] {
        let keys = &mut Keys::new([None; 3], None);
        let mut original = begin(keys, 1, order("north", first));
        let mut hedge = begin(keys, 2, order("north", second));
        assert_eq!(step(keys, &mut original), None);
        assert_eq!(step(keys, &mut hedge), None);
        assert_eq!(finish(keys, original), COMMITTED);
        assert_eq!(finish(keys, hedge), REPEATED);
        assert_eq!(keys.clone().recover(), Ok([Some(1), Some(1), None]));
    }
}

#[test]
fn a_shared_name_is_free_after_its_time() {
    let keys = &mut Keys::new([None; 3], None);
    assert_eq!(run(keys, 1, order("north", NameHomes::Shared)), COMMITTED);
    keys.now = keys.now.after(2 * WINDOW);
    assert_eq!(run(keys, 2, order("north", NameHomes::Moving)), COMMITTED);
}

/// Stores keep these keys. If the test fails, fix the code and not the fixture.
#[test]
fn the_home_of_a_users_name_is_frozen() {
    let order = order("north", NameHomes::PerUser);
    assert_eq!(format!("{}\n", order.home().key().escape_ascii()), include_str!("users.txt"));
}
