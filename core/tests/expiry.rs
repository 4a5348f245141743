//! Which values have expired, and what a write may replace then (R12).

use std::time::Duration;

use proptest::prelude::*;
use starling_core::coordinate::{Mutation, coordinate};
use starling_core::dot_generator::OwnCounter;
use starling_core::expiry::{CLOCK_PRECISION, ExpiryTime, KnownClocks};
use starling_core::hlc::Hlc;
use starling_core::ids::{Birth, RequestId};
use starling_core::kind::ValueKind;
use starling_core::object::{CausalContext, Object, Value};
use starling_core::wall::WallTime;

use crate::support::reachable::{minter, states, steps};
use crate::support::{UNLIMITED, cases, expiry_model, extension_model};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const HOUR: Duration = Duration::from_secs(60 * 60);
const NOON: WallTime = WallTime(1_800_000_000_000);

proptest! {
    #![proptest_config(cases(20_000))]

    #[test]
    fn one_wrong_clock_of_three_or_more_does_not_decide_what_has_expired(scenario in expiry_model::scenarios()) {
        scenario.run().map_err(TestCaseError::fail)?;
    }
}

proptest! {
    #![proptest_config(cases(500))]

    #[test]
    fn a_side_that_has_missed_the_extensions_of_a_ttl_removes_no_live_entry(scenario in extension_model::scenarios()) {
        scenario.run().map_err(TestCaseError::fail)?;
    }
}

proptest! {
    #![proptest_config(cases(500))]

    #[test]
    fn a_context_covers_everything_unless_the_node_has_only_its_own_clock(steps in steps(), now in 0..3_000_u64) {
        for object in states(&steps, ValueKind::Siblings) {
            prop_assert_eq!(object.seen_at(&ExpiryTime::agreed(WallTime(now))), object.seen());
        }
    }

    #[test]
    fn a_node_that_has_only_its_own_clock_doubts_nothing_but_expired_values(steps in steps(), now in 0..3_000_u64) {
        let time = alone(WallTime(now), Duration::ZERO);
        for object in states(&steps, ValueKind::Siblings) {
            for sibling in object.siblings().iter().filter(|sibling| time.doubts(sibling)) {
                prop_assert!(sibling.value.until().is_some_and(|until| until <= time.now));
            }
        }
    }
}

/// The time on a node that has reached no peer since its start.
fn alone(own: WallTime, uptime: Duration) -> ExpiryTime {
    ExpiryTime::from(KnownClocks { own, offsets: Vec::new(), has_peers: true, uptime })
}

/// A write by the node that holds this object. `own` is the node's own counter, which is none after a restart without
/// peers (R3).
fn put(object: &mut Object, own: &mut Option<OwnCounter>, number: u64, now: WallTime, seen: CausalContext) {
    let write = write(number, now, seen);
    coordinate(object, own, write, &minter(1), &UNLIMITED).expect("without limits no write is refused");
}

fn write(number: u64, now: WallTime, seen: CausalContext) -> Mutation {
    Mutation {
        value: Value::live(format!("v{number}").into()).expiring_at(now.after(DAY)),
        seen,
        request: RequestId(number.into()),
        condition: None,
        kind: ValueKind::Siblings,
        wall: Hlc::from_millis(now.0),
        typed: None,
        exceeds_limits: false,
        is_retry: false,
        remembered_since: None,
        receipt_only: false,
        fresh_birth: Birth(number),
    }
}

fn values(object: &Object, now: WallTime) -> Vec<&[u8]> {
    object
        .present(ValueKind::Siblings, now)
        .iter()
        .filter_map(|sibling| sibling.value.bytes())
        .map(AsRef::as_ref)
        .collect()
}

#[test]
fn a_clock_is_corrected_only_if_it_differs_by_more_than_the_precision() {
    let time_with = |ahead: Duration| {
        let offsets = vec![i64::try_from(ahead.as_millis()).expect("a small number"); 2];
        ExpiryTime::from(KnownClocks { own: NOON, offsets, has_peers: true, uptime: HOUR }).now
    };
    assert_eq!(time_with(CLOCK_PRECISION), NOON);
    let more = CLOCK_PRECISION + Duration::from_millis(1);
    assert_eq!(time_with(more), NOON.after(more));
}

#[test]
fn a_value_that_only_the_clock_of_an_isolated_node_hides_is_not_replaced() {
    let mut object = Object::default();
    put(&mut object, &mut None, 1, NOON, CausalContext::default());
    let wrong = alone(NOON.after(400 * DAY), HOUR);
    assert_eq!(values(&object, wrong.now), [b""; 0]);
    let seen = object.seen_at(&wrong);
    put(&mut object, &mut None, 2, wrong.now, seen);
    assert_eq!(values(&object, NOON), [b"v1", b"v2"]);
}

#[test]
fn a_key_that_is_written_after_each_expiry_collects_no_siblings_even_on_an_isolated_node() {
    let mut object = Object::default();
    put(&mut object, &mut None, 1, NOON.before(2 * DAY), CausalContext::default());
    let (mut own, mut uptime) = (None, HOUR);
    for number in 2..50 {
        let time = alone(NOON.after(uptime), uptime);
        assert_eq!(values(&object, time.now), [b""; 0]);
        let seen = object.seen_at(&time);
        put(&mut object, &mut own, number, time.now, seen);
        assert!(object.siblings().len() <= 2, "{} siblings", object.siblings().len());
        uptime += 2 * DAY;
    }
}

#[test]
fn a_late_attempt_does_not_bring_back_an_expired_write_that_has_a_receipt() {
    let attempt = |node, now: WallTime, is_retry| {
        let (mut object, write) = (Object::default(), write(1, now, CausalContext::default()));
        coordinate(&mut object, &mut None, Mutation { is_retry, ..write }, &minter(node), &UNLIMITED).unwrap();
        object
    };
    for kind in [ValueKind::Siblings, ValueKind::LastWriteWins] {
        let expiry = |is_retry: [bool; 2], now| {
            let mut object = attempt(1, NOON, is_retry[0]);
            object.merge(&attempt(2, NOON.after(HOUR), is_retry[1]));
            object.present(kind, now).iter().flat_map(|sibling| sibling.value.until()).collect::<Vec<_>>()
        };
        for late_is_retry in [false, true] {
            assert_eq!(expiry([true, late_is_retry], NOON.after(HOUR)), [NOON.after(DAY)]);
            assert_eq!(expiry([true, late_is_retry], NOON.after(DAY)), []);
        }
        assert_eq!(expiry([false, true], NOON.after(DAY)), [NOON.after(DAY + HOUR)], "the retry was acknowledged");
    }
}
