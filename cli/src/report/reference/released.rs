//! Checks that the reports keep all JSON fields of the releases.

use std::collections::BTreeSet;

use serde_json::Value;

/// Each line has the heading of a section, a tab, and an example that a release has printed.
const RELEASED: &str = concat!(
    include_str!("../../../../tests/fixtures/5c3b54d/reports.tsv"),
    include_str!("../../../../tests/fixtures/c5a66c9/reports.tsv"),
    include_str!("../../../../tests/fixtures/c6244a5b/reports.tsv"),
    include_str!("../../../../tests/fixtures/97ec63a4/reports.tsv")
);

#[test]
fn every_released_field_is_still_in_the_examples_of_its_report() {
    let sections = super::sections();
    for line in RELEASED.lines() {
        let (heading, released) = line.split_once('\t').unwrap();
        let examples =
            sections.iter().filter(|section| section.heading == heading).flat_map(|section| &section.examples);
        let current: BTreeSet<String> = examples.flat_map(|example| fields(example)).collect();
        let lost: Vec<String> = fields(released).into_iter().filter(|field| !current.contains(field)).collect();
        assert!(lost.is_empty(), "the examples of `{heading}` have lost {lost:?}");
    }
}

fn fields(example: &str) -> Vec<String> {
    paths(&serde_json::from_str(example).unwrap(), "")
}

/// The paths of all fields within a value, such as `.nodes[].state`.
fn paths(value: &Value, path: &str) -> Vec<String> {
    let with_inner = |(name, field): (&String, &Value)| {
        let path = format!("{path}.{name}");
        paths(field, &path).into_iter().chain([path])
    };
    match value {
        Value::Object(fields) => fields.iter().flat_map(with_inner).collect(),
        Value::Array(items) => items.iter().flat_map(|item| paths(item, &format!("{path}[]"))).collect(),
        _ => Vec::new(),
    }
}
