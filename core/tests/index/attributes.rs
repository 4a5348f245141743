//! The terms of a table's items.

use starling_core::codec;
use starling_core::index::{Attribute, Attributes, MAX_TERM_BYTES, Scalar, ScalarKind, Source, Term};

#[test]
fn binaries_sort_by_their_bytes_and_numbers_by_their_values() {
    // 00, 0000, 0001, 01, 7f, 80, c0, ff, ff00
    let binaries = ["AA==", "AAA=", "AAE=", "AQ==", "fw==", "gA==", "wA==", "/w==", "/wA="];
    let numbers = ["-100", "-9", "-0.5", "0", "0.001", "9", "10", "100000000000000000001", "100000000000000000002"];
    for (kind, values) in [(ScalarKind::Binary, binaries), (ScalarKind::Number, numbers)] {
        assert!(values.map(|value| term(kind, value).unwrap()).is_sorted_by(|one, next| one < next), "{kind:?}");
    }
}

#[test]
fn an_item_has_a_term_only_in_its_own_table_and_with_all_attributes() {
    let has_term = |key: &str, item: &str| by(ScalarKind::Text).term_of(key.as_bytes(), item.as_bytes()).is_some();
    let whole = r#"{"h":{"S":"a"},"o":{"S":"b"}}"#;
    assert!(has_term("%%1k", whole) && !has_term("%%2k", whole));
    for item in [r#"{"h":{"S":"a"}}"#, r#"{"o":{"S":"b"}}"#, r#"{"h":{"S":"a"},"o":{"N":"1"}}"#, "{"] {
        assert!(!has_term("%%1k", item), "{item}");
    }
    assert_eq!([0, MAX_TERM_BYTES].map(|bytes| term(ScalarKind::Text, &"b".repeat(bytes))), [None, None]);
}

/// Stores keep these bytes. If the test fails, fix the code and not the test.
#[test]
fn terms_and_definitions_are_frozen() {
    let found = term(ScalarKind::Binary, "AP8=").unwrap();
    assert_eq!(found.scalars(), [Scalar::from(13_434_939_990_381_634_251_u64), Scalar::from("\0\u{ff}")]);
    assert!(found.as_bytes().ends_with(b"\x40\x00\xff\xc3\xbf\x00\x01\x00"));
    let source = Source::Attributes(Box::new(by(ScalarKind::Binary)));
    assert_eq!(codec::encode(&source), b"\x02\x03%%1\x01\x01h\x00\x01\x01o\x02");
}

fn by(kind: ScalarKind) -> Attributes {
    let only = |name: &str, kind| vec![Attribute { name: name.to_owned(), kind }];
    Attributes { key_prefix: "%%1".into(), hashed: only("h", ScalarKind::Text), ordered: only("o", kind) }
}

fn term(kind: ScalarKind, value: &str) -> Option<Term> {
    let item = format!(r#"{{"h":{{"S":"a"}},"o":{{"{}":"{value}"}}}}"#, kind.tag());
    by(kind).term_of(b"%%1k", item.as_bytes())
}
