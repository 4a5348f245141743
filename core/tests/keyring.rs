//! Keyrings: all nodes end with the same keys, and no step of a rotation is undone.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

use proptest::prelude::*;
use starling_core::codec;
use starling_core::keyring::{Generation, Keyring, MAX_KEYS, SecretKey, UnknownGeneration};
use starling_core::wall::WallTime;

use crate::support::cases;

#[derive(Debug, Clone)]
enum Step {
    Add { key: u8, made: u64 },
    Rotate { key: u8 },
    Retire,
    Learn { from: usize },
}

fn key(byte: u8) -> SecretKey {
    SecretKey([byte; 32])
}

fn rotate(keyring: &mut Keyring, byte: u8) {
    let generation = keyring.add(key(byte), WallTime(1));
    keyring.switch_to(generation).unwrap();
}

fn merged(one: &Keyring, other: &Keyring) -> Keyring {
    let mut merged = one.clone();
    assert_eq!(merged.merge(other), merged != *one, "it says whether it has changed");
    merged
}

fn generations(keyring: &Keyring) -> Vec<u32> {
    keyring.keys().map(|(generation, _)| generation.0).collect()
}

/// Three nodes that have started with their own keys.
fn keyrings() -> impl Strategy<Value = [Keyring; 3]> {
    let step = prop_oneof![
        2 => (0..4u8, 0..3u64).prop_map(|(key, made)| Step::Add { key, made }),
        8 => (0..4u8).prop_map(|key| Step::Rotate { key }),
        1 => Just(Step::Retire),
        3 => (0..3usize).prop_map(|from| Step::Learn { from }),
    ];
    prop::collection::vec((0..3usize, step), 0..60).prop_map(|steps| {
        let mut nodes = [0, 1, 2].map(|node| Keyring::new(key(node), WallTime(u64::from(node % 2))));
        for (node, step) in steps {
            match step {
                Step::Add { key: byte, made } => drop(nodes[node].add(key(byte), WallTime(made))),
                Step::Rotate { key } => rotate(&mut nodes[node], key),
                Step::Retire => nodes[node].retire_older(),
                Step::Learn { from } => nodes[node] = merged(&nodes[node], &nodes[from]),
            }
        }
        nodes
    })
}

proptest! {
    #![proptest_config(cases(500))]

    #[test]
    fn the_merge_is_commutative_associative_and_idempotent([a, b, c] in keyrings()) {
        prop_assert_eq!(merged(&a, &b), merged(&b, &a));
        prop_assert_eq!(merged(&merged(&a, &b), &c), merged(&a, &merged(&b, &c)));
        prop_assert_eq!(merged(&a, &a), a);
    }

    #[test]
    fn a_merge_undoes_no_switch_and_no_retirement([a, b, _] in keyrings()) {
        let both = merged(&a, &b);
        prop_assert_eq!(both.in_use().0, a.in_use().0.max(b.in_use().0));
        prop_assert_eq!(generations(&both)[0], generations(&a)[0].max(generations(&b)[0]));
        prop_assert!(both.keys().count() <= MAX_KEYS);
    }

    #[test]
    fn a_keyring_survives_json_and_bincode([a, b, _] in keyrings()) {
        let both = merged(&a, &b);
        prop_assert_eq!(&serde_json::from_str::<Keyring>(&serde_json::to_string(&both).unwrap()).unwrap(), &both);
        prop_assert_eq!(codec::decode::<Keyring>(&codec::encode(&both), 4096, "a keyring").unwrap(), both);
    }
}

#[test]
fn a_key_is_accepted_then_used_then_the_only_one() {
    let mut keyring = Keyring::new(key(1), WallTime(10));
    assert_eq!(keyring.switch_to(Generation(2)), Err(UnknownGeneration(Generation(2))));
    assert_eq!(keyring.add(key(2), WallTime(20)), Generation(2));
    assert_eq!(keyring.add(key(3), WallTime(5)), Generation(2), "a repeated rotation continues");
    assert_eq!((keyring.in_use(), keyring.key(Generation(2))), ((Generation(1), &key(1)), Some(&key(2))));
    keyring.switch_to(Generation(2)).unwrap();
    keyring.switch_to(Generation(1)).unwrap();
    assert_eq!((keyring.in_use(), generations(&keyring)), ((Generation(2), &key(2)), vec![1, 2]));
    keyring.retire_older();
    assert_eq!(keyring.summary().keys, [(Generation(2), WallTime(20))].into());
}

#[test]
fn a_joining_node_adopts_the_key_of_the_cluster() {
    let (cluster, joining) = (Keyring::new(key(9), WallTime(10)), Keyring::new(key(1), WallTime(11)));
    assert_eq!(merged(&joining, &cluster), cluster);
}

#[test]
fn the_oldest_key_makes_room_for_a_new_one() {
    let mut keyring = Keyring::new(key(1), WallTime(1));
    (2..=10).for_each(|byte| rotate(&mut keyring, byte));
    assert_eq!(generations(&keyring), [3, 4, 5, 6, 7, 8, 9, 10]);
}

#[test]
fn a_keyring_that_no_rotation_makes_is_not_decoded() {
    let decodes = |in_use: u32, generations: &[u32]| {
        let keys: Vec<_> = generations.iter().map(|generation| (*generation, WallTime(1), key(1))).collect();
        codec::decode::<Keyring>(&codec::encode(&(in_use, keys)), 4096, "a keyring").is_ok()
    };
    assert!(decodes(2, &[1, 2, 3]));
    assert!(!decodes(1, &[]) && !decodes(1, &[2]), "without the key in use");
    assert!(!decodes(3, &[1, 3]) && !decodes(1, &[1, 2, 3]) && !decodes(9, &[1, 2, 3, 4, 5, 6, 7, 8, 9]));
}

#[test]
fn debug_shows_no_key() {
    let shown = format!("{:?}", Keyring::new(key(171), WallTime(1)));
    assert!(!shown.contains("171") && !shown.contains("abab"), "{shown}");
}
