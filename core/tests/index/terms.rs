//! The terms of values, and their order.

use proptest::prelude::*;
use starling_core::index::{Field, MAX_TERM_BYTES, MAX_TERMS, Term};
use starling_core::metadata::Metadata;
use starling_core::object::Value;

use super::*;
use crate::support::cases;

/// A value that is left out has one empty term.
const LEFT_OUT: [&str; 1] = [""];
/// A value that exceeds a limit also has the marker.
const UNINDEXED: [&str; 2] = ["", "null null null null null null null null null"];

fn texts(source: &Source, value: &Value) -> Vec<String> {
    let text = |term: &Term| term.scalars().iter().map(Scalar::to_string).collect::<Vec<_>>().join(" ");
    source.terms_of_value(&key("g/k"), value).iter().map(text).collect()
}

fn terms(fields: &[&str], json: &str) -> Vec<String> {
    texts(&source(fields), &Value::live(json.to_owned().into()))
}

fn tuples() -> impl Strategy<Value = (String, f64, i128)> {
    let floats = prop_oneof![any::<f64>(), (-12..12).prop_map(|tenths| f64::from(tenths) / 10.0)];
    ("[\\x00\\x01aü]{0,2}", floats, prop_oneof![any::<i128>(), -120..120_i128])
}

proptest! {
    #![proptest_config(cases(500))]

    #[test]
    fn terms_sort_like_their_tuples_and_decode_to_them(one in tuples(), other in tuples(), first in 0..3_usize) {
        let scalars = |(text, float, integer): (String, f64, i128)| {
            [text.into(), Scalar::try_from(float).unwrap(), integer.into()][first..].to_vec()
        };
        let orders = [one.0.cmp(&other.0), one.1.partial_cmp(&other.1).unwrap(), one.2.cmp(&other.2)];
        let (one, other) = (scalars(one), scalars(other));
        let expected = orders[first..].iter().copied().reduce(|order, next| order.then(next));
        prop_assert_eq!(Some(Term::of(&one).cmp(&Term::of(&other))), expected);
        let (term, key) = Term::split_entry(&Term::of(&one).entry(b"\0k")).unwrap();
        prop_assert_eq!(&key[..], b"\0k");
        prop_assert_eq!(Vec::from_iter(term.scalars().iter().map(|it| scalar(&it.to_string()))), one);
    }
}

/// Terms are part of the on-disk format and of cursors. If this test fails, fix the code and not the test.
#[test]
fn the_encoding_is_frozen() {
    let term = Term::of(&["null", "false", "true", "-1.5", "0", "120", r#""a\u0000""#].map(scalar));
    assert_eq!(&term.entry(b"k")[..], b"\x10\x20\x21\x30\x7f\xfe\xce\xca\xff\x31\x32\x80\x0312\0\x40a\0\xff\0\x01\0k");
}

#[test]
fn numbers_are_exact_and_their_spelling_does_not_matter() {
    let json = r#"{"n": [10, 1e1, 10.0, 100E-1, -0, 0.0, 9, 9007199254740993, 9007199254740992, 1e+400, 0.050]}"#;
    assert_eq!(terms(&["n"], json), ["0", "0.05", "9", "10", "9007199254740992", "9007199254740993", "0.1e401"]);
    assert!(Scalar::from_json("1e99999").is_err() && Scalar::try_from(f64::NAN).is_err());
}

#[test]
fn paths_lead_through_objects_and_arrays() {
    let json = r#" {"a": {"b": 1}, "a.b": 2, "\u0063": null, "d": 0, "d": 3, "$e": true,
        "items": [{"id": 5}, 7, {"id": [ 6, 5, [8], {} ]}]} "#;
    assert_eq!(terms(&["$group", "a.b", r"a\.b", "c", "d", r"\$e"], json), [r#""g" 1 2 null 3 true"#]);
    assert_eq!(terms(&["items.id", "items"], json), ["5 7", "6 7"]);
    for wrong in ["", "a..b", "a.", "$.a", "a[0]", r"a\", "a\n", &"a".repeat(256)] {
        assert!(wrong.parse::<Field>().is_err(), "{wrong}");
    }
}

#[test]
fn a_value_is_left_out_if_it_is_no_json_object_lacks_a_field_or_exceeds_a_limit() {
    for json in ["", "7", r#"[{"a":1}]"#, r#"{"a":1"#, r#"{"a":1} x"#, r#"{"A":1}"#, r#"{"a":[]}"#, r#"{"a":{}}"#] {
        assert_eq!(terms(&["a"], json), LEFT_OUT, "{json}");
    }
    let json =
        |text: usize, count: usize| format!(r#"{{"a":"{}","b":{:?}}}"#, "x".repeat(text), Vec::from_iter(0..count));
    assert_eq!(terms(&["a"], &json(MAX_TERM_BYTES - 4, 0))[0].len(), MAX_TERM_BYTES - 2);
    assert_eq!(terms(&["a"], &json(MAX_TERM_BYTES - 3, 0)), UNINDEXED);
    assert_eq!(terms(&["a", "b"], &json(1, MAX_TERMS)).len(), MAX_TERMS);
    assert_eq!(terms(&["a", "b"], &json(MAX_TERM_BYTES, 0)), LEFT_OUT);
    for json in [json(1, MAX_TERMS + 1), json(200, MAX_TERMS)] {
        assert_eq!(terms(&["a", "b"], &json), UNINDEXED);
    }
    let deep = format!(r#"{{"a":1,"b":{}{}}}"#, "[".repeat(100_000), "]".repeat(100_000));
    assert_eq!((terms(&["a"], &deep), terms(&["b.c"], &deep)), (vec!["1".into()], vec![String::new()]));
}

#[test]
fn riak_metadata_has_a_term_for_each_value_of_each_field() {
    let metadata = Metadata::new([("index-a_bin", "7, x"), ("index-b_int", "-07"), ("meta-c", "y")]).unwrap();
    let found = texts(&Source::Riak, &Value::new("v".into(), None, metadata));
    assert_eq!(found, [r#""a_bin" "7""#, r#""a_bin" "x""#, r#""b_int" -7"#]);
    assert!(texts(&Source::Riak, &Value::live("v".into())).is_empty());
}

#[test]
fn a_comma_without_a_space_separates_only_integers() {
    let metadata = Metadata::new([("index-a_bin", "47.37,8.54, x"), ("index-b_int", "1,2")]).unwrap();
    let found = texts(&Source::Riak, &Value::new("v".into(), None, metadata));
    assert_eq!(found, [r#""a_bin" "47.37,8.54""#, r#""a_bin" "x""#, r#""b_int" 1"#, r#""b_int" 2"#]);
}

#[test]
fn a_byte_order_mark_or_nan_in_another_field_hides_no_value() {
    for json in [r#"{"b":NaN,"a":1}"#, r#"{"a":[1,-Infinity]}"#, "\u{feff}{\"a\":1}"] {
        assert_eq!(terms(&["a"], json), ["1"], "{json}");
    }
    assert_eq!(terms(&["a"], r#"{"a":NaN}"#), LEFT_OUT);
}
