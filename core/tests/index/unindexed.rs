//! Values whose terms an index cannot hold.

use std::io::Read as _;
use std::ops::Bound;

use bytes::Bytes;
use flate2::Compression;
use flate2::read::{DeflateEncoder, GzEncoder, ZlibEncoder};
use proptest::collection::btree_set;
use proptest::prelude::*;
use starling_core::index::{
    MAX_TERM_BYTES, MAX_TERMS, MAX_UNINDEXED_BYTES, Term, TermRange, Unchecked, UnindexedEntries, is_quick_to_parse,
};
use starling_core::metadata::{CONTENT_ENCODING, Metadata};
use starling_core::object::{Object, Value};
use starling_core::range::Direction;

use super::*;
use crate::support::cases;
use crate::support::versions::replaced;

const MARKED: [Term; 2] = [Term::LEFT_OUT, Term::UNINDEXED];

fn encoded(encoding: &str, bytes: impl std::io::Read) -> Value {
    let mut all = Vec::new();
    bytes.take(u64::MAX).read_to_end(&mut all).unwrap();
    Value::new(all.into(), None, Metadata::new([(CONTENT_ENCODING, encoding)]).unwrap())
}

fn gzip(json: &str) -> Value {
    encoded("gzip", GzEncoder::new(json.as_bytes(), Compression::fast()))
}

/// The whole terms that a query finds in one value, with pages of two matches.
fn find(source: &Source, value: Value, mut range: TermRange) -> Result<Vec<Vec<Scalar>>, Unchecked> {
    let key = key("g/k");
    let object = replaced(Object::default(), 1, value);
    let sibling = &object.siblings()[0];
    let mut found = Vec::new();
    loop {
        let mut entries = UnindexedEntries::new(range.span(source).unwrap(), 2);
        entries.add(source, &key, sibling)?;
        let page = entries.into_page();
        for entry in &page.entries {
            let (term, name) = Term::split_entry(entry).unwrap();
            assert!(name == key.key() && source.matches(&key, &[sibling], &term));
            let whole = source.whole_term(&key, &[sibling], term.clone());
            assert_eq!(whole.clone().cut(), term);
            found.push(whole.scalars());
        }
        if !page.has_more {
            return Ok(found);
        }
        range.after = page.entries.last().cloned();
    }
}

proptest! {
    #![proptest_config(cases(100))]

    #[test]
    fn a_query_finds_the_combinations_of_a_value_in_order(
        all_a in btree_set(-3..4_i32, 1..5),
        all_b in btree_set(-3..4_i32, 1..5),
        equal in proptest::option::of(-3..4_i32),
        (from, width, is_reverse) in (-4..4_i32, 0..6_i32, any::<bool>()),
    ) {
        let json = format!(r#"{{"a":{:?},"b":{:?}}}"#, Vec::from_iter(&all_a), Vec::from_iter(&all_b));
        let pairs = all_a.iter().flat_map(|a| all_b.iter().map(move |b| (*a, *b)));
        let is_match = |(a, b): &(i32, i32)| match equal {
            Some(equal) => *a == equal && (from..from + width).contains(b),
            None => (from..from + width).contains(a),
        };
        let mut expected = Vec::from_iter(pairs.filter(is_match).map(|(a, b)| vec![Scalar::from(a), b.into()]));
        let mut range = TermRange {
            equal: Vec::from_iter(equal.map(Scalar::from)),
            from: Some(from.into()),
            to: Bound::Excluded((from + width).into()),
            ..TermRange::default()
        };
        if is_reverse {
            range.direction = Direction::Descending;
            expected.reverse();
        }
        prop_assert_eq!(find(&source(&["a", "b"]), Value::live(json.into()), range), Ok(expected));
    }
}

#[test]
fn a_value_with_billions_of_terms_is_marked_and_found() {
    let all = Vec::from_iter(0..=MAX_TERMS);
    let value = Value::live(format!(r#"{{"a":{all:?},"b":{all:?},"c":{all:?}}}"#).into());
    let source = source(&["a", "b", "c"]);
    assert_eq!(source.terms_of_value(&key("g/k"), &value), MARKED);
    let range = TermRange { equal: vec![7.into(), 8.into()], from: Some(1000.into()), ..TermRange::default() };
    assert_eq!(find(&source, value, range), Ok(vec![vec![7.into(), 8.into(), 1000.into()]]));
}

#[test]
fn a_long_term_is_found_whole_and_has_a_short_cursor() {
    let long = Scalar::from("é\0".repeat(10 * MAX_TERM_BYTES));
    let number = scalar(&format!("-0.{}", "7".repeat(3 * MAX_TERM_BYTES)));
    let value = || Value::live(format!(r#"{{"a":[{number},"a",{long},"ü"],"b":1}}"#).into());
    let source = source(&["a", "b"]);
    let terms = [number.clone(), "a".into(), long.clone(), "ü".into()].map(|first| vec![first, 1.into()]);
    assert_eq!(find(&source, value(), TermRange::default()).unwrap(), terms);
    let reverse = TermRange { direction: Direction::Descending, ..TermRange::default() };
    assert_eq!(find(&source, value(), reverse).unwrap(), Vec::from_iter(terms.iter().rev().cloned()));
    let prefix = TermRange { prefix: Some("é\0é".into()), ..TermRange::default() };
    assert_eq!(find(&source, value(), prefix).unwrap(), terms[2..3]);
}

#[test]
fn a_long_term_in_riak_metadata_is_marked_and_found() {
    let long = "x".repeat(MAX_TERM_BYTES);
    let value = Value::new("v".into(), None, Metadata::new([("index-a_bin", &long)]).unwrap());
    assert_eq!(Source::Riak.terms_of_value(&key("g/k"), &value), MARKED);
    let range = TermRange { equal: vec!["a_bin".into()], from: Some("x".into()), ..TermRange::default() };
    assert_eq!(find(&Source::Riak, value, range), Ok(vec![vec!["a_bin".into(), long.into()]]));
}

#[test]
fn gzip_and_deflate_are_indexed_and_other_compressions_are_unreadable() {
    let json = r#"{"a":1}"#;
    let source = source(&["a"]);
    let terms = |value: &Value| source.terms_of_value(&key("g/k"), value);
    for value in [
        gzip(json),
        encoded("Deflate", ZlibEncoder::new(json.as_bytes(), Compression::default())),
        encoded("deflate", DeflateEncoder::new(json.as_bytes(), Compression::none())),
        encoded("utf-8", json.as_bytes()),
    ] {
        assert_eq!(terms(&value), [Term::of(&[1.into()])]);
    }
    for no_json in [encoded("gzip", &b"\xff"[..]), encoded("binary", &b"\xff"[..]), gzip(&"log\n".repeat(1 << 19))] {
        assert_eq!(terms(&no_json), [Term::LEFT_OUT]);
    }

    let padded = |bytes: usize| gzip(&format!("{json}{}", " ".repeat(bytes)));
    let large = padded(1 << 20);
    assert_eq!(terms(&large), MARKED);
    assert_eq!(find(&source, large, TermRange::default()), Ok(vec![vec![1.into()]]));
    for value in [padded(16 << 20), encoded("br", &b"\xff"[..])] {
        assert_eq!(terms(&value), MARKED);
        assert_eq!(find(&source, value, TermRange::default()), Err(Unchecked::Unreadable));
    }
}

#[test]
fn a_step_parses_a_limited_number_of_bytes_and_counts_them_after_decompression() {
    let source = source(&["a"]);
    let mut entries = UnindexedEntries::new(TermRange::default().span(&source).unwrap(), 2);
    let mut add = |value| entries.add(&source, &key("g/k"), &replaced(Object::default(), 1, value).siblings()[0]);
    let binary = Value::live(vec![0xff; (MAX_UNINDEXED_BYTES - 80_000) / 16].into());
    for _ in 0..16 {
        assert_eq!(add(binary.clone()), Ok(false));
    }
    let compressed = gzip(&format!(r#"{{"a":1}}{}"#, " ".repeat(80_000)));
    assert_eq!(add(compressed.clone()), Ok(true));
    assert_eq!(add(compressed), Err(Unchecked::TooManyBytes));
}

#[test]
fn only_small_values_without_compression_are_quick_to_parse() {
    let is_quick = |value| is_quick_to_parse(&[&replaced(Object::default(), 1, value).siblings()[0]]);
    assert!(is_quick(Value::live("{}".into())));
    assert!(!is_quick(Value::live(" ".repeat(100_000).into())));
    assert!(!is_quick(gzip("{}")));
}

/// Markers are stored. If this test fails, fix the code and not the test.
#[test]
fn the_marker_is_frozen_and_can_be_decoded_like_any_entry() {
    let entry = Term::UNINDEXED.entry(b"k");
    assert_eq!(&entry[..], b"\x10\x10\x10\x10\x10\x10\x10\x10\x10\0k");
    assert_eq!(Term::split_entry(&entry), Some((Term::UNINDEXED, Bytes::from("k"))));
}
