//! Stores keep these bytes. If the test fails, fix the code and not the fixture.

use std::fmt::Write as _;

use starling_core::cut::CutId;
use starling_core::name::ObjectKey;

use super::{begin, decide, increments, run, transaction};
use crate::support::transaction_model::keys::{Keys, NAMES, WINDOW};
use crate::support::transaction_model::reference::Op;

/// The key, its second sibling in hexadecimal, and the mark in place of that sibling's hash.
fn line(keys: &mut Keys, what: &str, key: &ObjectKey) -> String {
    let mut line = format!("{what}: {} ", key.key().escape_ascii());
    let object = keys.read(key).object;
    object.siblings()[1].value.bytes().unwrap().iter().for_each(|byte| write!(line, "{byte:02x}").unwrap());
    format!("{line} {:?}\n", object.siblings()[1].value_hash)
}

#[test]
fn intents_and_decisions_are_frozen() {
    let keys = &mut Keys::new([None; 3], None);
    let ending = decide(keys, begin(keys, 1, increments()));
    let mut lines = line(keys, "an intent", &NAMES[0]) + &line(keys, "an open commit", &NAMES[1]);
    keys.clean_up(ending.cleanup);
    lines += &line(keys, "a resolved key", &NAMES[0]);

    let fails = transaction(&[(0, Op::Add(-5))]).named("order 19", WINDOW).unwrap();
    run(keys, 2, fails.clone());
    run(keys, 3, increments().named("order 19", WINDOW).unwrap());
    lines += &line(keys, "a named failure and an abort", fails.home());
    assert_eq!(lines, include_str!("formats.txt"));
}

#[test]
fn marks_and_commits_after_a_cut_are_frozen() {
    let keys = &mut Keys::new([Some(4), None, None], None);
    keys.open_cuts[0] = Some(CutId(9));
    let ending = decide(keys, begin(keys, 2, increments()));
    let mut lines = line(keys, "an open commit and the mark of a key without a value", &NAMES[1]);
    keys.clean_up(ending.cleanup);
    lines += &line(keys, "a mark with a value", &NAMES[0]);
    assert_eq!(lines, include_str!("cuts.txt"));
}
