//! Items have one canonical form, and DynamoDB's limits.

use proptest::collection::{btree_set, vec};
use proptest::prelude::*;
use starling_core::codec;
use starling_dynamodb::value::{Item, MAX_ITEM_BYTES, Number, Set, Value};
use starling_dynamodb::{ErrorKind, Result};

fn item_with(value: &str) -> Result<Item> {
    Item::parse(format!(r#"{{"a":{value}}}"#).as_bytes())
}

fn values() -> impl Strategy<Value = Value> {
    let sets = btree_set(".{0,3}", 1..4).prop_map(|all| Set::new(all.into_iter().map(Value::Text).collect()));
    let leaves = prop_oneof![
        ".{0,8}".prop_map(Value::Text),
        any::<u64>().prop_map(|integer| Value::Number(Number::from(integer))),
        vec(any::<u8>(), 0..8).prop_map(Value::Binary),
        any::<bool>().prop_map(Value::Bool),
        Just(Value::Null),
        sets.prop_map(|set| Value::Set(set.expect("distinct strings"))),
    ];
    leaves.prop_recursive(3, 16, 4, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map(Value::List),
            vec((".{1,3}", inner), 0..4).prop_map(|entries| Value::Map(Item::from_iter(entries))),
        ]
    })
}

#[test]
fn the_stored_form_is_sorted_and_normalised() {
    let given = br#"{"z": {"S": "replaced"}, "n": {"NS": ["1e1", "9.0"], "S": null}, "b": {"BS": ["/w==", "AA=="]},
        "z": {"M": {"y": {"L": [{"NULL": true}, {"BOOL": false}]}, "x": {"S": "\u0041\n"}}}}"#;
    let stored = concat!(
        r#"{"b":{"BS":["AA==","/w=="]},"n":{"NS":["9","10"]},"#,
        r#""z":{"M":{"x":{"S":"A\n"},"y":{"L":[{"NULL":true},{"BOOL":false}]}}}}"#
    );
    let item = Item::parse(given).unwrap();
    assert_eq!(String::from_utf8(item.to_json()).unwrap(), stored);
    assert_eq!(item.size(), 25);
}

#[test]
fn a_broken_rule_and_a_wrong_shape_are_different_errors() {
    for value in [
        "{}",
        "null",
        r#"{"X":"1"}"#,
        r#"{"S":"","N":"1"}"#,
        r#"{"NULL":false}"#,
        r#"{"SS":[]}"#,
        r#"{"NS":["1","1.0"]}"#,
    ] {
        assert_eq!(item_with(value).unwrap_err().kind, ErrorKind::Validation, "{value}");
    }
    for value in ["1", "{,", r#"{"S":1}"#, r#"{"B":"!"}"#, r#"{"L":{}}"#, r#"{"SS":[[]]}"#] {
        assert_eq!(item_with(value).unwrap_err().kind, ErrorKind::Serialization, "{value}");
    }
}

#[test]
fn an_item_has_at_most_32_levels() {
    let nested = |lists| item_with(&format!(r#"{}{{"S":""}}{}"#, r#"{"L":["#.repeat(lists), "]}".repeat(lists)));
    nested(31).unwrap().check_limits().unwrap();
    for lists in [32, 10_000] {
        assert_eq!(nested(lists).unwrap_err().kind, ErrorKind::Validation);
    }
}

#[test]
fn parsing_stops_at_a_limit_before_it_reaches_the_broken_end() {
    for (tag, entry, count, phrase) in [
        ("L", r#"{"L":[]},"#, 110_000, "Item size"),
        ("L", r#"{"N":"1e125"},"#, 14_000, "exponents"),
        ("SS", r#""","#, 3, "duplicates"),
    ] {
        let error = item_with(&format!(r#"{{"{tag}":[{}"#, entry.repeat(count))).unwrap_err();
        assert!(error.message.contains(phrase), "{error}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_value_survives_the_codec(value in values()) {
        prop_assert_eq!(codec::decode::<Value>(&codec::encode(&value), 1 << 20, "a value").unwrap(), value);
    }

    #[test]
    fn parsing_and_checking_agree_on_the_size_limit_to_the_byte(value in values(), excess in 0..2_usize) {
        let padding = Value::Text("x".repeat(MAX_ITEM_BYTES - 2 - value.size() + excess));
        let item = Item::from_iter([("a".to_owned(), value), ("b".to_owned(), padding)]);
        prop_assert_eq!(item.check_limits().is_ok(), excess == 0);
        prop_assert_eq!(Item::parse(&item.to_json()).is_ok(), excess == 0);
    }
}
