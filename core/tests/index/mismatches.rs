//! Queries whose types or formats differ from the indexed terms.

use std::ops::Bound;

use starling_core::index::{Mismatch, MismatchCheck, Term, TermRange};
use starling_core::range::Span;

use super::*;

const MIDNIGHT: &str = "2026-11-30T00:00:00.000000Z";

/// Judges a query as a node does, on an index of one field with these terms.
fn mismatch_of(stored: &[Scalar], query: &TermRange) -> Option<Mismatch> {
    let source = source(&["a"]);
    let run = |range: &TermRange, limit: usize| {
        let Span { from, until, direction } = range.span(&source).unwrap();
        let entry = |scalar: &Scalar| Term::of(std::slice::from_ref(scalar)).entry(b"k");
        let mut found = Vec::from_iter(stored.iter().filter(|scalar| (&from..&until).contains(&&entry(scalar))));
        found.sort_by(|one, other| direction.order(&entry(one), &entry(other)));
        Vec::from_iter(found.into_iter().take(limit).map(|scalar| vec![scalar.clone()]))
    };
    let settle = |mut check: MismatchCheck| loop {
        match check {
            MismatchCheck::Proven(mismatch) => return Some(mismatch),
            MismatchCheck::Open(probe) => {
                let terms = run(&probe.range, probe.limit);
                check = probe.judge(&terms)?;
            }
        }
    };
    let terms = run(query, 2);
    let mismatch = query.mismatch_checks(&source, terms.len(), &terms).into_iter().find_map(settle);
    if query.direction == Default::default() {
        assert_eq!(query.mismatch_checks(&source, terms.len(), &[]).into_iter().find_map(settle), mismatch, "a count");
    }
    mismatch
}

fn texts<const N: usize>(texts: [&str; N]) -> [Scalar; N] {
    texts.map(Scalar::from)
}

fn equal(value: impl Into<Scalar>) -> TermRange {
    TermRange { equal: vec![value.into()], ..TermRange::default() }
}

fn from(value: impl Into<Scalar>) -> TermRange {
    TermRange { from: Some(value.into()), ..TermRange::default() }
}

fn to(value: impl Into<Scalar>) -> TermRange {
    TermRange { to: Bound::Excluded(value.into()), ..TermRange::default() }
}

fn through(value: impl Into<Scalar>) -> TermRange {
    TermRange { to: Bound::Included(value.into()), ..TermRange::default() }
}

fn prefix(text: &str) -> TermRange {
    TermRange { prefix: Some(text.to_owned()), ..TermRange::default() }
}

fn reverse() -> TermRange {
    TermRange { direction: starling_core::range::Direction::Descending, ..TermRange::default() }
}

#[test]
fn a_time_in_another_form_is_refused_only_if_it_finds_other_terms() {
    for query in [
        equal("2026-11-30T00:00:00+00:00"),
        from("2026-11-30T00:00:00Z"),
        from("2026-11-30T00:00:00.000Z"),
        to("2026-11-30T00:00:00Z"),
        through("2026-11-30T00:00:00"),
        from("2026-11-30T01:00:00+02:00"),
        prefix("2026-11-30 00"),
    ] {
        let expected = Mismatch::TimeForm("2026-03-10T10:00:00.000000Z".to_owned());
        assert_eq!(mismatch_of(&texts([MIDNIGHT]), &query), Some(expected), "{query:?}");
    }
    for query in [
        equal(MIDNIGHT),
        from("2026-11-30"),
        to("2026-11-30"),
        from("2026-11-30T00:00"),
        from("2026-11-29T00:00:00Z"),
        through("2026-11-30T00:00:00Z"),
        through("2026-11-29"),
        prefix("2026-11-30"),
        prefix("2026-11-30T01"),
    ] {
        assert_eq!(mismatch_of(&texts([MIDNIGHT]), &query), None, "{query:?}");
    }
}

#[test]
fn the_refusal_of_a_time_shows_the_form_that_the_index_has() {
    for (stored, query, form) in [
        ("2026-11-30 12:00:00", from("2026-11-30T09:00:00"), Some("2026-03-10 10:00:00")),
        ("2026-11-30", from("2026-11-30T00:00:00.000Z"), Some("2026-03-10")),
        ("2026-11-30T00:00:00Z", through("2026-11-30T00:00:00.000Z"), Some("2026-03-10T10:00:00Z")),
        ("2026-11-30T00:00:00Z", from("2026-11-30T00:00:00.000Z"), None),
        ("2026-11-30", from("2026-11-30T00:00:01Z"), None),
        ("2026-11-30T00:00:00+01:00", from("2026-11-30T00:00:00Z"), None),
    ] {
        let expected = form.map(|form| Mismatch::TimeForm(form.to_owned()));
        assert_eq!(mismatch_of(&texts([stored]), &query), expected, "{stored}: {query:?}");
    }
}

#[test]
fn a_day_is_refused_as_a_value_or_an_inclusive_end_of_finer_times() {
    for query in [equal("2026-11-30"), through("2026-11-30"), through("2026-11"), equal("2026")] {
        assert_eq!(mismatch_of(&texts(["2026-01-01T00:00Z", MIDNIGHT]), &query), Some(Mismatch::WholePeriod));
    }
    for query in [equal("2026-11-30"), equal("2026-11-29"), through("2026-11-30")] {
        assert_eq!(mismatch_of(&texts(["2026-11-30"]), &query), None, "{query:?}");
    }
}

#[test]
fn a_json_type_is_refused_if_the_field_has_only_the_other_type() {
    for query in [equal(7), from(9), to(100), equal(true)] {
        assert_eq!(mismatch_of(&texts(["10", "true"]), &query), Some(Mismatch::FieldHasText), "{query:?}");
    }
    for query in [equal("7"), from("9"), from("2026-11-30"), prefix("1"), equal("true")] {
        assert_eq!(mismatch_of(&[10.into(), false.into()], &query), Some(Mismatch::FieldHasNoText), "{query:?}");
    }
    for query in [equal(7), equal("7"), from(11), equal("ann"), equal(Scalar::Null)] {
        assert_eq!(mismatch_of(&[(-10).into(), "8".into()], &query), None, "{query:?}");
    }
    assert_eq!(mismatch_of(&texts(["n/a"]), &from(9)), None);
}

#[test]
fn the_order_of_texts_is_refused_for_numbers_of_different_widths_unless_a_prefix_asks_for_it() {
    let prices = texts(["", "9.5", "10", "100"]);
    for query in [from("9"), to("50"), from("99"), reverse()] {
        assert_eq!(mismatch_of(&prices, &query), Some(Mismatch::NumbersAsText), "{query:?}");
        assert_eq!(mismatch_of(&prices, &TermRange { prefix: Some(String::new()), ..query }), None);
    }
    for query in [from("10000"), to("20000"), reverse(), equal("1")] {
        assert_eq!(mismatch_of(&texts(["01067", "10115", "20095"]), &query), None, "{query:?}");
    }
    assert_eq!(mismatch_of(&texts(["12", "1f", "9a0"]), &from("8")), None);
}
