//! A small language for the programs of strict keys.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

use std::time::Duration;

use bytes::Bytes;
use starling_core::name::BucketType;
use starling_core::object::{Object, Value};
use starling_core::strict::{
    Attempt, Ballot, Change, Evaluation, MAX_RECEIPTS, Moment, Outcome, Program, Register, Write,
};

use super::strict_model::MOMENT;
use super::strict_model::scenarios::write;

/// `check` needs a value and keeps it, and `fail` never fits. Any other code is appended to the value. The output is
/// the old value.
pub fn interpret(code: &[u8], value: Option<&Bytes>) -> Evaluation {
    let old = value.cloned().unwrap_or_default();
    let result = match code {
        b"check" => value.map(|_| None).ok_or(Outcome::ConditionNotMet),
        b"fail" => Err(Outcome::Inapplicable),
        _ => Ok(Some(Value::live([&old[..], code].concat().into()))),
    };
    Evaluation { result, output: old }
}

pub fn program(code: &str) -> Change {
    let digest = xxhash_rust::xxh3::xxh3_64(code.as_bytes());
    Change::Run(Program { code: code.to_owned().into(), digest, adds_value: code != "check", needs_output: true })
}

/// Applies a write and `others` further writes. Returns the outcome of the first write's retry, which has a later date,
/// and how often the first write has taken effect.
pub fn undated_retry_after(others: usize) -> (Outcome, usize) {
    arrive_apart(Attempt::First, &vec![Attempt::First; others], Attempt::UndatedRetry)
}

/// Like [`undated_retry_after`], but the retry overtakes the first attempt, and other retries fill the key's receipts in
/// between.
pub fn first_attempt_after_its_retry() -> (Outcome, usize) {
    let others = [[Attempt::UndatedRetry; MAX_RECEIPTS], [Attempt::Retry; MAX_RECEIPTS]].concat();
    arrive_apart(Attempt::UndatedRetry, &others, Attempt::First)
}

fn arrive_apart(earlier: Attempt, others: &[Attempt], later: Attempt) -> (Outcome, usize) {
    let open = |object: &Object, moment| {
        Register::open(BucketType::Tables, object, moment).unwrap().with_interpreter(interpret)
    };
    let (first, mut register) =
        (Write { attempt: earlier, ..write(0, program("x")) }, open(&Object::default(), MOMENT));
    register.apply(&first);
    for (request, &attempt) in (1..).zip(others) {
        register.apply(&Write { attempt, ..write(request, program(".")) });
    }
    let now = MOMENT.now.after(Duration::from_millis(50));
    let trimmed = open(&register.into_object(Ballot(1)), MOMENT).with_chosen_base(true).into_object(Ballot(1));
    let mut register = open(&trimmed, Moment { now, ..MOMENT });
    let outcome = register.apply(&Write { date: now, attempt: later, ..first }).outcome;
    (outcome, text_in(&register.into_object(Ballot(2))).matches('x').count())
}

/// Empty if the key has no value.
pub fn text_in(object: &Object) -> &str {
    Register::value_of(object).map_or("", |value| str::from_utf8(value.value.bytes().unwrap()).unwrap())
}
