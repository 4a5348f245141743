//! Puts of a whole value whose attempts have reached different replicas.

use proptest::prelude::*;
use starling_core::coordinate::{Coordinated, Mutation};
use starling_core::datatype::{DataType, ONLY_FIELD};
use starling_core::kind::ValueKind;
use starling_core::object::Value;
use starling_core::request::RING_SIZE;
use starling_core::wall::WallTime;

use super::{Node, nodes};

/// The first attempt and the retry of a put.
fn attempts(node: &mut Node, json: &str) -> (Mutation, Mutation) {
    let first = node.request(Value::live(json.to_owned().into()), None);
    (first.clone(), Mutation { is_retry: true, ..first })
}

fn remove(node: &mut Node, element: &str) {
    node.update(|update| update.remove_element(ONLY_FIELD, element)).unwrap();
}

/// Replaces more entries than the key has traces, and leaves its value as it is.
fn forget_traces(node: &mut Node) {
    node.now = WallTime(node.now.0 + 1);
    for _ in 0..=RING_SIZE {
        node.update(|update| update.add_element(ONLY_FIELD, "other")).unwrap();
    }
    remove(node, "other");
}

#[test]
fn a_late_first_attempt_brings_back_no_removed_element_and_takes_no_other() {
    let [mut cut_off, mut a] = nodes(DataType::Set);
    let (first, retry) = attempts(&mut a, r#"["figs","milk"]"#);
    cut_off.apply(first).unwrap();
    a.apply(retry).unwrap();
    remove(&mut a, "figs");
    forget_traces(&mut a);

    a.learn(&cut_off);
    assert_eq!(a.shown(), r#"["milk"]"#);
    forget_traces(&mut a);
    assert_eq!(a.shown(), r#"["milk"]"#, "after the late entry was dropped");
}

#[test]
fn a_retry_that_finds_the_first_attempt_hides_an_earlier_retry() {
    let [mut cut_off, mut a] = nodes(DataType::Set);
    let (first, retry) = attempts(&mut a, r#"["figs","milk"]"#);
    cut_off.apply(retry.clone()).unwrap();
    a.apply(first).unwrap();
    let before = a.object.clone();
    assert_eq!(a.apply(retry.clone()), Ok(Coordinated::Repeated));
    assert_ne!(a.object.clock(), before.clock(), "the receipt needs a dot, or no replica would ask for it");
    let with_receipt = a.object.clone();
    assert_eq!((a.apply(retry), &a.object), (Ok(Coordinated::Repeated), &with_receipt));
    remove(&mut a, "figs");
    forget_traces(&mut a);

    a.learn(&cut_off);
    assert_eq!(a.shown(), r#"["milk"]"#);
}

#[test]
fn a_deleted_map_stays_out_of_listings_when_a_late_attempt_arrives() {
    let [mut cut_off, mut a] = nodes(DataType::Map);
    let flags: Vec<String> = (0..3 * RING_SIZE).map(|number| format!(r#""f{number}_flag":true"#)).collect();
    let (first, retry) = attempts(&mut a, &format!(r#"{{"n_counter":7,{}}}"#, flags.join(",")));
    cut_off.apply(first).unwrap();
    a.apply(retry).unwrap();
    a.delete();

    a.learn(&cut_off);
    assert_eq!(a.shown(), "none");
    assert!(a.object.outline().present(ValueKind::Typed(DataType::Map), a.now).is_empty());
}

proptest! {
    #[test]
    fn a_set_has_the_elements_that_nobody_has_removed_whenever_the_late_attempt_arrives(
        is_removed in proptest::collection::vec(any::<bool>(), 1..30),
        arrives_at in 0..30_usize,
    ) {
        let [mut cut_off, mut a] = nodes(DataType::Set);
        let elements: Vec<String> = (0..is_removed.len()).map(|number| format!("{number:02}")).collect();
        let (first, retry) = attempts(&mut a, &format!("{elements:?}"));
        cut_off.apply(first).unwrap();
        a.apply(retry).unwrap();
        let mut kept = Vec::new();
        for (at, (element, is_removed)) in elements.iter().zip(is_removed).enumerate() {
            if at == arrives_at {
                a.learn(&cut_off);
            }
            if is_removed { remove(&mut a, element) } else { kept.push(element) }
        }
        a.learn(&cut_off);
        let expected = if kept.is_empty() { "none".to_owned() } else { format!("{kept:?}").replace(' ', "") };
        prop_assert_eq!(a.shown(), expected);
    }
}
