use std::time::{Duration, SystemTime, UNIX_EPOCH};

use proptest::prelude::*;
use serde_json::Value;

use super::*;

/// The microseconds of the years 1 to 9999.
const TIMES: std::ops::Range<i64> = -62_135_596_800_000_000..253_402_300_800_000_000;

fn time(micros: i64) -> SystemTime {
    let distance = Duration::from_micros(micros.unsigned_abs());
    if micros < 0 { UNIX_EPOCH - distance } else { UNIX_EPOCH + distance }
}

/// The clients for Python and JavaScript are tested with the same file.
fn fixture<T: serde::de::DeserializeOwned>(section: &str) -> Vec<T> {
    let mut file: Value = serde_json::from_str(include_str!("../../../tests/fixtures/tuple-keys.json")).unwrap();
    serde_json::from_value(file[section].take()).unwrap()
}

fn part((kind, text): (String, String)) -> Box<dyn ToPart> {
    match kind.as_str() {
        "text" => Box::new(text),
        "time" => Box::new(time(text.parse::<i64>().unwrap() * 1000)),
        _ if text.starts_with('-') => Box::new(text.parse::<i64>().unwrap()),
        _ => Box::new(text.parse::<u64>().unwrap()),
    }
}

#[test]
fn keys_have_the_pinned_bytes() {
    for (key, parts) in fixture::<(String, Vec<(String, String)>)>("keys") {
        let parts: Vec<_> = parts.into_iter().map(part).collect();
        let parts: Vec<&dyn ToPart> = parts.iter().map(|part| &**part).collect();
        assert_eq!(make_key(parts.as_slice()), Ok(key));
    }
}

#[test]
fn a_key_with_another_spelling_or_other_parts_is_not_split() {
    for (key, second) in fixture::<(String, String)>("mismatches") {
        let error = match second.as_str() {
            "text" => split_key::<(String, String)>(&key).err(),
            "time" => split_key::<(String, SystemTime)>(&key).err(),
            _ => split_key::<(String, i64)>(&key).err().and(split_key::<(String, u64)>(&key).err()),
        };
        assert_eq!(error, Some(InvalidTuple::Mismatch), "{key}");
    }
    assert_eq!(split_key::<(u8,)>(make_key((256,)).unwrap()), Err(InvalidTuple::Mismatch));
    assert_eq!(split_key::<(String,)>(b"\xff"), Err(InvalidTuple::Mismatch));
}

#[test]
fn times_are_rounded_down_to_microseconds() {
    assert_eq!(make_key((UNIX_EPOCH + Duration::from_nanos(1999),)).unwrap(), "1970-01-01T00:00:00.000001Z");
    assert_eq!(make_key((UNIX_EPOCH - Duration::from_nanos(1),)).unwrap(), "1969-12-31T23:59:59.999999Z");
}

#[test]
fn parts_beyond_the_limits_are_refused() {
    for micros in [i64::MIN, TIMES.start - 1, TIMES.end, i64::MAX] {
        assert_eq!(make_key((time(micros),)), Err(InvalidTuple::Time));
    }
    assert_eq!(make_key(("",)), Err(InvalidTuple::Length(0)));
    assert!(make_key(("a", "é".repeat(1023))).is_ok());
    assert_eq!(make_key(("ab", "é".repeat(1023))), Err(InvalidTuple::Length(2049)));
}

/// Few choices for each part, so that two tuples often have equal leading parts.
fn tuples() -> impl Strategy<Value = (String, String, i64, SystemTime)> {
    let text = prop_oneof!["a?", "a?[\\x00 #$%&./02é\u{ffff}😀]{0,2}"];
    let integer = prop_oneof![Just(0_i64), -11..11_i64, any::<i64>()];
    ("g[/#]?", text, integer, prop_oneof![-2..2_i64, TIMES].prop_map(time))
}

proptest! {
    #[test]
    fn a_key_splits_into_its_parts(parts in tuples()) {
        prop_assert_eq!(split_key(make_key(&parts)?), Ok(parts));
    }

    #[test]
    fn keys_with_the_same_first_part_sort_as_their_tuples(mut all in prop::collection::vec(tuples(), 40)) {
        all.sort_by_cached_key(|parts| (parts.0.clone(), make_key(parts).unwrap()));
        prop_assert!(all.is_sorted());
    }

    #[test]
    fn a_key_is_its_group_and_its_sort_key((group, text, number, time) in tuples()) {
        let start = make_key((&group,))? + "/";
        prop_assert_eq!(make_key((&group, &text, number, time))?, start.clone() + &sort_key((&text, number, time))?);
        prop_assert_eq!(key_prefix((&group, &text))?, start + &sort_key_prefix((&text,))?);
    }

    #[test]
    fn a_prefix_matches_whole_parts_only(one in tuples(), other in tuples()) {
        let key = make_key(&other)?;
        prop_assert_eq!(key.starts_with(&key_prefix((&one.0,))?), one.0 == other.0);
        prop_assert_eq!(key.starts_with(&key_prefix((&other.0, &one.1))?), one.1 == other.1);
    }
}
