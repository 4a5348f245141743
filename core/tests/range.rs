//! Ranges over replicas that differ, compared with a sorted map.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::select;
use starling_core::codec;
use starling_core::ids::NodeId;
use starling_core::name::{BucketName, BucketType, MAX_KEY_BYTES, ObjectKey};
use starling_core::object::Object;
use starling_core::range::{
    Copies, Direction, GroupRange, InvalidRange, Omit, Progress, RangeRecord, Reply, Span, SparsePage, StepEnd,
    Tombstone, compare,
};
use starling_core::skim::Skimmer;
use starling_core::strict::{Ballot, Held, Register, Survey, Vote};
use starling_core::token::Token;
use starling_core::tree::Fingerprint;
use starling_core::wall::WallTime;

use crate::support::rings::ring_of;
use crate::support::strict_model::MOMENT;
use crate::support::versions::{deleted, merged, rival, version};
use crate::support::{NOW, cases};

/// The records of a replica, and how many of them it sends at most.
type Replica = (BTreeMap<Bytes, Object>, usize);

fn bucket(bucket_type: BucketType) -> BucketName {
    "b".parse::<BucketName>().unwrap().with_type(bucket_type)
}

fn sort_keys(longest: usize) -> impl Strategy<Value = Bytes> {
    vec(select(&b"\0/a\xff"[..]), 0..=longest).prop_map(Bytes::from)
}

/// Besides the group `g`, a replica has the keys that sort just before and after that group.
fn replicas() -> impl Strategy<Value = Vec<Replica>> {
    let key = (select(&["g/", "g/", "g/", "g/", "g", "g.", "g0"][..]), sort_keys(2));
    let key = key.prop_map(|(start, rest)| Bytes::from([start.as_bytes(), &rest].concat()));
    let object = select(vec![version(1), version(1), version(2), rival(), deleted(version(2))]);
    vec((btree_map(key, object, 0..20), 1..9_usize), 1..=3)
}

fn ranges() -> impl Strategy<Value = GroupRange> {
    let direction = select(&[Direction::Ascending, Direction::Descending][..]);
    (sort_keys(1), sort_keys(2), prop::option::of(sort_keys(2)), direction).prop_map(|(prefix, from, to, direction)| {
        let to = to.filter(|to| *to >= from);
        GroupRange { group: "g".into(), prefix, from, to, direction, after: None }
    })
}

fn record(key: &Bytes, object: &Object) -> RangeRecord {
    let fingerprint = Fingerprint::of(object.clock());
    RangeRecord { key: key.clone(), fingerprint, object: Some(object.clone()), held: None }
}

fn skimmed(object: &Object) -> Option<Tombstone> {
    let encoded = codec::encode(object);
    let mut rest = Skimmer(&encoded);
    let tombstone = Tombstone::skim(&mut rest);
    assert_eq!(tombstone.is_none(), object.may_be_present(WallTime(0)));
    assert!(tombstone.is_none() || rest.0.is_empty());
    tombstone
}

/// The third replica is a fallback. The others leave out tombstones.
fn reply(node: u64, (records, most): &Replica, span: &Span) -> Reply {
    let mut found: Vec<_> = records.iter().filter(|(key, _)| (&span.from..&span.until).contains(key)).collect();
    found.sort_by(|one, other| span.direction.order(one.0, other.0));
    let omit = if node < 2 { Omit::Tombstones } else { Omit::Nothing };
    let mut page = SparsePage::default();
    for (key, object) in found {
        let token = || Token::of_parts(&bucket(BucketType::Ordered), key);
        match skimmed(object).and_then(|tombstone| omit.check(tombstone, None, token)) {
            Some(token) => page.omit(token, None),
            None => page.sent.records.push_back(record(key, object)),
        }
        page.sent.has_more = page.sent.records.len() == *most;
        if page.sent.has_more {
            break;
        }
    }
    Reply { node: NodeId(node), is_primary: node < 2, page }
}

fn agreed(copies: Copies) -> Option<Object> {
    match copies {
        Copies::Agreed(object) => Some(object),
        Copies::Unsettled(_) => None,
    }
}

fn get(replicas: &[Replica], key: &Bytes) -> Object {
    merged(replicas.iter().filter_map(|(records, _)| records.get(key).cloned()))
}

fn page(replicas: &[Replica], range: &GroupRange, limit: usize) -> (Vec<(Bytes, Object)>, Option<Bytes>) {
    let (_, span) = range.resolve(&bucket(BucketType::Ordered)).unwrap();
    let (mut progress, mut found) = (Progress::new(span, limit), Vec::new());
    'page: while let Some((span, _)) = progress.next_step() {
        let replies = (0..).zip(replicas).map(|(node, replica)| reply(node, replica, &span)).collect();
        let step = compare(replies, span.direction, None);
        for (key, copies) in step.keys {
            if progress.is_full() {
                break 'page;
            }
            let object = agreed(copies).unwrap_or_else(|| get(replicas, &key));
            progress.pass(key.clone(), object.may_be_present(NOW));
            found.extend(object.may_be_present(NOW).then_some((key, object)));
        }
        progress.end_step(step.end != StepEnd::EndOfSpan);
    }
    (found, progress.into_cursor())
}

proptest! {
    #![proptest_config(cases(500))]

    #[test]
    fn the_pages_of_a_range_match_a_sorted_map(replicas in replicas(), mut range in ranges(), limit in 1..6_usize) {
        let is_in_bounds = |sort_key: &[u8]| {
            sort_key.starts_with(&range.prefix) && range.from <= sort_key && range.to.as_ref().is_none_or(|to| *to > sort_key)
        };
        let keys = replicas.iter().flat_map(|(records, _)| records.keys());
        let keys = keys.filter(|key| key.strip_prefix(b"g/").is_some_and(is_in_bounds));
        let map: BTreeMap<_, _> = keys.map(|key| (key.clone(), get(&replicas, key))).collect();
        let mut expected: Vec<_> = map.into_iter().filter(|(_, object)| object.may_be_present(NOW)).collect();
        if range.direction == Direction::Descending {
            expected.reverse();
        }
        loop {
            let (found, next) = page(&replicas, &range, limit);
            prop_assert_eq!(found, Vec::from_iter(expected.drain(..limit.min(expected.len()))));
            range.after = next;
            if range.after.is_none() {
                break;
            }
        }
        prop_assert_eq!(expected, []);
    }
}

#[test]
fn a_key_is_read_again_if_a_primary_lacks_it_but_not_if_a_fallback_does() {
    let span = Span { from: "g/".into(), until: "g0".into(), direction: Direction::Ascending };
    let copies = |lacking: u64| {
        let replica = |node| ((node != lacking).then(|| ("g/k".into(), version(1))).into_iter().collect(), 9);
        compare((0..3).map(|node| reply(node, &replica(node), &span)).collect(), span.direction, None).keys.remove(0).1
    };
    assert_eq!([0, 1, 2].map(copies).map(agreed), [None, None, Some(version(1))]);
}

#[test]
fn equal_copies_of_a_strict_key_count_only_with_the_votes_of_a_majority() {
    let (key, ballot) = (ObjectKey::new(bucket(BucketType::OrderedStrict), "g/k").unwrap(), Ballot::default().plus(1));
    let object = Register::open(BucketType::OrderedStrict, &Object::default(), MOMENT).unwrap().into_object(ballot);
    let primaries = ring_of(1..=3).primaries(&key);
    let is_proven = |voters: u64, prepared| {
        let reply = |node| {
            let vote = (node <= voters).then(|| Vote::new(&object, &primaries));
            let held = Some(Held { ballot, object: None, vote, prepared });
            let mut page = SparsePage::default();
            page.sent.records.push_back(RangeRecord { held, ..record(key.key(), &object) });
            Reply { node: NodeId(node), is_primary: true, page }
        };
        let mut step = compare(vec![reply(1), reply(2)], Direction::Ascending, Some(&Survey::of_read(&primaries)));
        agreed(step.keys.remove(0).1).is_some()
    };
    assert_eq!([is_proven(2, ballot), is_proven(1, ballot), is_proven(2, ballot.plus(1))], [true, false, false]);
}

#[test]
fn a_strict_tombstone_is_left_out_only_with_a_sufficient_vote_for_its_own_ballot() {
    let ballot = Ballot::default().plus(2);
    let tombstone = Register::open(BucketType::OrderedStrict, &Object::default(), MOMENT).unwrap().into_object(ballot);
    let tombstone = skimmed(&tombstone).unwrap();
    let is_omitted =
        |vote, token| Omit::ChosenTombstones { voters: 2 }.check(tombstone, vote, || Token(token)).is_some();
    assert!(is_omitted(Some(Vote { ballot, needed: 2 }), 1));
    assert!(!is_omitted(Some(Vote { ballot, needed: 2 }), 64), "one in 64 is always sent");
    assert!(!is_omitted(None, 1));
    let with_intent = Tombstone { has_intent: true, ..tombstone };
    assert_eq!(
        Omit::ChosenTombstones { voters: 2 }.check(with_intent, Some(Vote { ballot, needed: 2 }), || Token(1)),
        None
    );
    assert!(!is_omitted(Some(Vote { ballot, needed: 3 }), 1));
    assert!(!is_omitted(Some(Vote { ballot: Ballot::default().plus(1), needed: 2 }), 1));
}

#[test]
fn a_step_ends_before_the_first_stretch_in_which_the_primaries_have_left_out_different_strict_tombstones() {
    let step = |other: &[(u64, u64)]| {
        let reply = |node, after_a: &[(u64, u64)]| {
            let mut page = SparsePage::default();
            page.omit(Token(9), Some(Ballot(1)));
            page.sent.records.push_back(record(&"g/a".into(), &version(1)));
            after_a.iter().for_each(|(key, ballot)| page.omit(Token(*key), Some(Ballot(*ballot))));
            Reply { node: NodeId(node), is_primary: true, page }
        };
        let step = compare(vec![reply(1, &[(1, 5), (2, 6)]), reply(2, other)], Direction::Ascending, None);
        (step.keys.len(), step.omitted, step.end)
    };
    assert_eq!(step(&[(1, 5), (2, 6)]), (1, 3, StepEnd::EndOfSpan));
    for other in [&[][..], &[(1, 5)], &[(1, 5), (2, 7)], &[(1, 6), (2, 5)], &[(1, 5), (3, 6)]] {
        assert_eq!(step(other), (1, 1, StepEnd::UnprovenTombstones), "{other:?}");
    }
}

#[test]
fn a_value_is_also_read_from_a_primary_that_may_have_left_out_its_tombstone() {
    let span = Span { from: "g/".into(), until: "g0".into(), direction: Direction::Ascending };
    let holding = |node, object| reply(node, &([("g/k".into(), object)].into(), 9), &span);
    let mut step = compare(vec![holding(0, deleted(version(2))), holding(1, version(1))], span.direction, None);
    let (1, Copies::Unsettled(named)) = (step.omitted, step.keys.remove(0).1) else { panic!("{step:?}") };
    assert_eq!(Vec::from_iter(named.iter().map(|copy| copy.node)), [NodeId(0), NodeId(1)]);
}

#[test]
fn a_step_is_read_in_full_if_one_primary_sends_many_tombstones_that_another_has_left_out() {
    let span = Span { from: "g/".into(), until: "g0".into(), direction: Direction::Ascending };
    let is_cheaper_in_full = |count| {
        let replica = ((0..count).map(|number| (format!("g/{number}").into(), deleted(version(2)))).collect(), 99);
        let older = Reply { is_primary: true, ..reply(2, &replica, &span) };
        compare(vec![reply(0, &replica, &span), older], span.direction, None).is_cheaper_in_full()
    };
    assert_eq!([3, 50].map(is_cheaper_in_full), [false, true]);
}

#[test]
fn impossible_ranges_are_refused() {
    let error = |change: fn(&mut GroupRange)| {
        let mut range = GroupRange { group: "g".into(), ..GroupRange::default() };
        change(&mut range);
        range.resolve(&bucket(BucketType::Ordered)).err()
    };
    assert_eq!(error(|range| range.group = "g/".into()), Some(InvalidRange::SlashInGroup));
    assert_eq!(
        error(|range| (range.from, range.to) = ("b".into(), Some("a".into()))),
        Some(InvalidRange::SwappedBounds)
    );
    assert_eq!(error(|range| range.after = Some("gg/a".into())), Some(InvalidRange::ForeignCursor));
    assert_eq!(error(|range| range.from = vec![0; MAX_KEY_BYTES - 2].into()), None);
    assert_eq!(error(|range| range.from = vec![0; MAX_KEY_BYTES - 1].into()), Some(InvalidRange::Length));
    assert_eq!(GroupRange::default().resolve(&bucket(BucketType::Default)), Err(InvalidRange::BucketType));
}
