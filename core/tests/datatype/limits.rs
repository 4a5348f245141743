//! What is refused, and what keeps its size.

use starling_core::codec;
use starling_core::coordinate::WriteRefused;
use starling_core::datatype::{
    DataType, FieldType, InvalidUpdate, MAX_CHANGES, MAX_ENTRIES, MAX_ENTRY_BYTES, MAX_FIELD_BYTES, MAX_PUT_ENTRIES,
    ONLY_FIELD, TypedWrite, Update, UpdateAttempt, UpdateRefused,
};
use starling_core::expiry::ExpiryTime;
use starling_core::object::Value;

use super::{encoded, nodes};
use crate::support::NOW;

#[test]
fn the_size_of_a_counter_does_not_grow_with_its_increments() {
    let mut nodes = nodes::<3>(DataType::Counter);
    // Numbers have a variable length, which is the same after both runs.
    let mut size_after = |increments| {
        for turn in 0..increments {
            let last = nodes[(turn + 2) % 3].clone();
            nodes[turn % 3].learn(&last);
            nodes[turn % 3].increment(1);
        }
        codec::encode(&nodes[2].object).len()
    };
    assert_eq!(size_after(900), size_after(9000));
    assert_eq!((nodes[2].shown(), nodes[2].object.siblings().len()), ("9900".into(), 3));
}

#[test]
fn the_resets_of_removed_fields_do_not_pile_up() {
    let [mut a, mut b] = nodes(DataType::Map);
    for item in 0..100 {
        a.update(|update| update.increment(item.to_string(), 1)).unwrap();
        b.learn(&a);
        b.update(|update| update.remove_field(item.to_string(), FieldType::Counter)).unwrap();
        a.learn(&b);
    }
    assert_eq!(a.object.siblings().len(), 1);
}

#[test]
fn an_overflow_is_refused_and_a_merge_beyond_64_bits_loses_nothing() {
    let [mut a, mut b] = nodes(DataType::Counter);
    a.increment(i64::MAX);
    assert_eq!(a.update(|update| update.increment(ONLY_FIELD, 1)), Err(UpdateRefused::Overflow.into()));
    b.increment(5);
    a.learn(&b);
    a.increment(-1);
    assert_eq!(a.shown(), i64::MAX.to_string());
    a.increment(-i64::MAX);
    assert_eq!(a.shown(), "4");
}

#[test]
fn a_set_that_a_merge_has_overfilled_cannot_grow_but_can_shrink_and_be_restored() {
    let [mut a, mut b, mut restored] = nodes(DataType::Set);
    a.update(|update| (0..MAX_ENTRIES).for_each(|n| update.add_element(ONLY_FIELD, n.to_string()))).unwrap();
    b.update(|update| ["x", "y"].into_iter().for_each(|element| update.add_element(ONLY_FIELD, element))).unwrap();
    a.learn(&b);
    assert_eq!(
        a.update(|update| update.add_element(ONLY_FIELD, "z")).unwrap_err().to_string(),
        "the key would hold 5003 elements and fields, over the limit of 5000: remove some, or use several keys"
    );
    a.update(|update| update.add_element(ONLY_FIELD, "x")).unwrap();
    a.update(|update| update.remove_element(ONLY_FIELD, "y")).unwrap();
    let put = restored.request(Value::live(a.shown().into()), None);
    restored.apply(put).unwrap();
    assert_eq!(restored.shown(), a.shown());

    let long = b.update(|update| update.add_element(ONLY_FIELD, "x".repeat(MAX_ENTRY_BYTES)));
    assert!(matches!(long, Err(WriteRefused::Update(UpdateRefused::Full { unit: "bytes", .. }))));
}

#[test]
fn a_merge_of_full_sets_is_restored_although_its_json_is_six_times_as_large() {
    let [mut a, mut b, mut c, mut restored] = nodes(DataType::Set);
    for (node, letter) in [(&mut a, "\u{1}"), (&mut b, "b"), (&mut c, "c")] {
        node.update(|update| update.add_element(ONLY_FIELD, letter.repeat(MAX_ENTRY_BYTES - 100))).unwrap();
    }
    a.learn(&b);
    a.learn(&c);
    let put = restored.request(Value::live(a.shown().into()), None);
    restored.apply(put).unwrap();
    assert!(restored.shown() == a.shown());

    let endless = Value::live(vec![b' '; 7 * MAX_ENTRY_BYTES].into());
    let refused = TypedWrite::new(DataType::Set, &endless, None, ExpiryTime::agreed(NOW));
    assert!(matches!(refused, Err(InvalidUpdate::TooLarge { .. })));
}

#[test]
fn a_request_that_does_not_fit_its_type_is_invalid() {
    let error = |of, value, attempt| TypedWrite::new(of, &value, attempt, ExpiryTime::agreed(NOW)).unwrap_err();
    let (counter, set, map) = (DataType::Counter, DataType::Set, DataType::Map);
    for (of, value, expected) in [
        (counter, encoded(|_| {}), InvalidUpdate::Empty),
        (counter, Value::Tombstone, InvalidUpdate::Empty),
        (counter, Value::live("5".into()), InvalidUpdate::Malformed),
        (counter, encoded(|update| (0..2).for_each(|_| update.increment("", i64::MAX))), InvalidUpdate::Increment),
        (set, encoded(|update| update.increment("", 1)), InvalidUpdate::OtherType(set)),
        (map, encoded(|update| update.enable("")), InvalidUpdate::FieldName(0)),
        (map, encoded(|update| update.enable("x".repeat(MAX_FIELD_BYTES + 1))), InvalidUpdate::FieldName(256)),
    ] {
        assert_eq!(error(of, value, Some(UpdateAttempt::Apply)), expected);
    }
    for (of, json) in [(counter, "1.5"), (set, "[1]"), (map, r#"{"a":1}"#), (map, r#"{"a_flag":1}"#)] {
        assert_eq!(error(of, Value::live(json.into()), None), InvalidUpdate::Json(of));
    }
}

#[test]
fn the_decoders_stop_at_their_limits_before_they_reach_a_broken_end() {
    let list = |suffix: &str| (0..=MAX_PUT_ENTRIES).map(|n| format!("\"{n}{suffix},")).collect::<String>();
    for (of, json) in [
        (DataType::Set, format!("[{}", list("\""))),
        (DataType::Map, format!("{{\"a_set\":[{}", list("\""))),
        (DataType::Map, format!("{{{}", list("_flag\":true"))),
    ] {
        let refused = TypedWrite::new(of, &Value::live(json.into()), None, ExpiryTime::agreed(NOW));
        assert_eq!(refused, Err(InvalidUpdate::TooMany(MAX_PUT_ENTRIES)));
    }
    let removals = encoded(|update| (0..=MAX_CHANGES).for_each(|n| update.remove_element("a", n.to_string())));
    let cut_off = &removals.bytes().unwrap()[..removals.size() - 2];
    assert_eq!(Update::decode(cut_off), Err(InvalidUpdate::TooMany(MAX_CHANGES)));
    assert_eq!(Update::decode(b"\x01\xfd\xff\xff\xff\xff\xff\xff\xff\x0f"), Err(InvalidUpdate::Malformed));
}
