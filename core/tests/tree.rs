//! The comparison of hash trees finds every difference and nothing else, and transfers few bytes.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

use std::collections::{BTreeMap, BTreeSet};

use proptest::collection::btree_map;
use proptest::prelude::*;
use starling_core::codec;
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::token::{Partition, PartitionCount};
use starling_core::tree::{
    Answer, Branch, CACHED_LEVEL, Comparison, Difference, Fingerprint, Position, Sum, Tree, answer,
};

use crate::support::rings::ring_of;

/// A tree that computes all sums from its keys.
#[derive(Default)]
struct Held(BTreeMap<ObjectKey, Fingerprint>);

impl Held {
    fn of(keys: &BTreeMap<u32, u64>) -> Held {
        Held(keys.iter().map(|(key, clock)| (object(*key), Fingerprint(*clock))).collect())
    }
}

/// All keys are in one partition, which here is the whole ring.
fn position(key: &ObjectKey) -> Position {
    Position::of(key, PartitionCount::try_from(8).unwrap())
}

impl Tree for Held {
    type Error = !;

    fn sum(&self, branch: Branch) -> Result<Sum, !> {
        let sums = self.keys(branch)?.into_iter().map(|(key, fingerprint)| Sum::of(&key, fingerprint));
        Ok(sums.fold(Sum::default(), Sum::plus))
    }

    fn sums_below(&self, branch: Branch) -> Result<Vec<Sum>, !> {
        branch.children().into_iter().map(|child| self.sum(child)).collect()
    }

    fn keys(&self, branch: Branch) -> Result<BTreeMap<ObjectKey, Fingerprint>, !> {
        let inside = |key: &ObjectKey| branch.positions().contains(&position(key));
        Ok(self.0.iter().filter(|(key, _)| inside(key)).map(|(key, clock)| (key.clone(), *clock)).collect())
    }
}

fn object(number: u32) -> ObjectKey {
    ObjectKey::new("carts".parse().unwrap(), number.to_string()).unwrap()
}

/// The result of a comparison.
struct Outcome {
    found: Vec<Difference>,
    exchanges: usize,
    /// The bytes on the wire, in both directions.
    bytes: usize,
}

fn compare<T: Tree<Error = !>>(asker: &T, asked: &T) -> Outcome {
    let mut comparison = Comparison::of(Partition(0));
    let mut outcome = Outcome { found: Vec::new(), exchanges: 0, bytes: 0 };
    loop {
        let branches = comparison.next(8);
        if branches.is_empty() {
            return outcome;
        }
        outcome.exchanges += 1;
        for question in branches {
            let branch = question.branch;
            let Ok(own) = question.sum(asker);
            let Ok(reply) = answer(asked, branch, own);
            outcome.bytes += codec::encode(&(branch, own)).len() + codec::encode(&reply).len();
            let Ok(found) = comparison.hear(asker, branch, reply);
            outcome.found.extend(found);
        }
    }
}

proptest! {
    #[test]
    fn every_difference_is_found_once_and_nothing_else(
        both in btree_map(0_u32..400, 0_u64..4, 0..300),
        only_one in btree_map(0_u32..400, 0_u64..4, 0..40),
        only_other in btree_map(0_u32..400, 0_u64..4, 0..40),
    ) {
        let with = |own: &BTreeMap<u32, u64>| -> BTreeMap<u32, u64> {
            both.iter().chain(own).map(|(key, clock)| (*key, *clock)).collect()
        };
        let (one, other) = (with(&only_one), with(&only_other));
        let found = compare(&Held::of(&one), &Held::of(&other)).found;
        let met: BTreeSet<ObjectKey> = found.iter().map(|difference| difference.key.clone()).collect();
        prop_assert_eq!(met.len(), found.len());
        let all: BTreeSet<u32> = one.keys().chain(other.keys()).copied().collect();
        let differ = all.into_iter().filter(|key| one.get(key) != other.get(key)).map(object);
        prop_assert_eq!(met, differ.collect::<BTreeSet<_>>());
        for Difference { key, own, theirs } in found {
            let number: u32 = std::str::from_utf8(key.key()).unwrap().parse().unwrap();
            prop_assert_eq!(own, one.get(&number).copied().map(Fingerprint));
            prop_assert_eq!(theirs, other.get(&number).copied().map(Fingerprint));
        }
    }

    #[test]
    fn sums_can_be_updated_by_addition_and_subtraction(
        before in btree_map(0_u32..50, 0_u64..4, 0..50),
        after in btree_map(0_u32..50, 0_u64..4, 0..50),
    ) {
        let root = Branch::root(Partition(0));
        let Ok(mut sum) = Held::of(&before).sum(root);
        for (key, clock) in &before {
            sum = sum.minus(Sum::of(&object(*key), Fingerprint(*clock)));
        }
        prop_assert_eq!(sum, Sum::default());
        for (key, clock) in &after {
            sum = sum.plus(Sum::of(&object(*key), Fingerprint(*clock)));
        }
        let Ok(recomputed) = Held::of(&after).sum(root);
        prop_assert_eq!(sum, recomputed);
    }
}

#[test]
fn each_node_starts_half_of_its_comparisons() {
    let ring = ring_of([1, 2, 3]);
    let started = |node| ring.read().compared_by(NodeId(node)).values().map(Vec::len).sum::<usize>();
    // Each node compares all eight partitions with two peers.
    assert_eq!([1, 2, 3].map(started), [8, 8, 8]);
}

#[test]
fn keys_are_sent_if_both_sides_have_few_or_the_branch_has_no_children() {
    let sends_keys = |branch, own: u32, asked: u64| {
        let own = Held::of(&(0..own).map(|key| (key, 1)).collect());
        let Ok(reply) = answer(&own, branch, Sum { keys: asked, hash: 0 });
        matches!(reply, Answer::Keys(_))
    };
    let root = Branch::root(Partition(0));
    assert!(sends_keys(root, 16, 16));
    assert!(!sends_keys(root, 17, 16) && !sends_keys(root, 16, 17));
    let deepest = Branch::around(Partition(0), Branch::DEEPEST, Position(0));
    assert!(sends_keys(deepest, 0, 17));
}

/// Records the branches whose sums cost a scan.
struct Scanned<'a>(&'a Held, std::cell::RefCell<Vec<Branch>>);

impl Tree for Scanned<'_> {
    type Error = !;

    fn sum(&self, branch: Branch) -> Result<Sum, !> {
        self.1.borrow_mut().extend((branch.level() > CACHED_LEVEL).then_some(branch));
        self.0.sum(branch)
    }

    fn sums_below(&self, branch: Branch) -> Result<Vec<Sum>, !> {
        self.1.borrow_mut().extend((branch.level() >= CACHED_LEVEL).then_some(branch));
        self.0.sums_below(branch)
    }

    fn keys(&self, branch: Branch) -> Result<BTreeMap<ObjectKey, Fingerprint>, !> {
        self.0.keys(branch)
    }
}

#[test]
fn each_side_scans_a_branch_once() {
    let crowded = Branch::around(Partition(0), CACHED_LEVEL + 1, Position(0));
    let numbers = (0..).filter(|number| crowded.positions().contains(&position(&object(*number)))).take(20);
    let full = Held::of(&numbers.map(|number| (number, 1)).collect());
    let empty = Held::default();
    let (asker, asked) = (Scanned(&empty, Default::default()), Scanned(&full, Default::default()));
    assert_eq!(compare(&asker, &asked).found.len(), 20);
    for Scanned(_, scans) in [asker, asked] {
        assert_eq!(scans.borrow().iter().filter(|branch| **branch == crowded).count(), 1);
    }
}

#[test]
fn equal_partitions_cost_one_small_exchange() {
    let keys: BTreeMap<u32, u64> = (0..3000).map(|key| (key, 1)).collect();
    let outcome = compare(&Held::of(&keys), &Held::of(&keys));
    assert_eq!((outcome.exchanges, outcome.found.len()), (1, 0));
    assert!(outcome.bytes < 64, "{}", outcome.bytes);
}

/// Each difference costs the sums of one branch on each level, and the few keys at the end.
#[test]
fn the_bytes_of_a_comparison_grow_with_the_differences_and_the_depth_of_the_tree() {
    let bytes_for = |keys: u32, differences: u32| {
        let one: BTreeMap<u32, u64> = (0..keys).map(|key| (key, 1)).collect();
        let step = (keys / differences) as usize;
        let other: BTreeMap<u32, u64> =
            one.iter().map(|(key, clock)| (*key, clock + u64::from((*key as usize).is_multiple_of(step)))).collect();
        let outcome = compare(&Held::of(&one), &Held::of(&other));
        assert_eq!(outcome.found.len(), one.len().div_ceil(step));
        outcome.bytes
    };
    const LEVEL_BYTES: usize = 16 * 18 + 32;
    const LEAF_BYTES: usize = 16 * 32 + 32;
    for (keys, differences, levels) in [(256, 1, 2), (256, 8, 2), (4096, 1, 3), (4096, 16, 3), (4096, 64, 3)] {
        let bytes = bytes_for(keys, differences);
        println!("{differences} of {keys} keys differ: the comparison took {bytes} bytes");
        let allowed = differences as usize * (levels * LEVEL_BYTES + LEAF_BYTES) + 64;
        assert!(bytes <= allowed, "{differences} of {keys}: {bytes} bytes, more than {allowed}");
    }
}
