//! Settings of buckets: all nodes end with the same settings, in whatever order changes reach them, and an operator's
//! change replaces the value that the operator saw.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

use std::time::Duration;

use proptest::prelude::*;
use starling_core::coordinate::{MAX_OBJECT_BYTES, ObjectLimits};
use starling_core::ids::DirectoryId;
use starling_core::name::{BucketName, BucketType};
use starling_core::quorum::{Level, ReplicaCount};
use starling_core::settings::{
    BucketSettings, Changes, InvalidSetting, MAX_BUCKETS, MAX_REMEMBERED, Register, Registers, Setting, Settings,
    SettingsChecksum, Types, Version,
};
use starling_core::wall::{Lifetime, WallTime};

use crate::support::cases;

fn bucket(name: &str) -> BucketName {
    name.parse().unwrap()
}

fn to(name: &str, text: Option<&str>) -> Changes {
    Changes::from([(name.to_owned(), text.map(str::to_owned))])
}

/// What happens among three nodes with arbitrary clocks.
#[derive(Debug, Clone)]
enum Step {
    Change { node: usize, bucket: usize, setting: Setting, text: Option<&'static str>, clock: u64 },
    Learn { node: usize, from: usize },
}

const NODES: usize = 3;
const BUCKETS: [&str; 2] = ["carts", "sessions"];

fn text_of(setting: Setting) -> impl Strategy<Value = Option<&'static str>> {
    let texts: Vec<Option<&'static str>> = match setting {
        Setting::NotfoundOk | Setting::BasicQuorum => vec![None, Some("true"), Some("false")],
        Setting::R | Setting::W | Setting::Pr | Setting::Pw | Setting::Dw | Setting::Rw | Setting::NodeConfirms => {
            vec![None, Some("one"), Some("quorum"), Some("all"), Some("2")]
        }
        Setting::Ttl => vec![None, Some("1"), Some("86400000")],
        Setting::MaxSiblings | Setting::MaxObjectSize => vec![None, Some("1"), Some("5000")],
    };
    prop::sample::select(texts)
}

fn step() -> impl Strategy<Value = Step> {
    let change =
        (0..NODES, 0..BUCKETS.len(), prop::sample::select([&Setting::ALL[..], &Setting::OF_RIAK].concat()), 0..10_u64)
            .prop_flat_map(|(node, bucket, setting, clock)| {
                text_of(setting).prop_map(move |text| Step::Change { node, bucket, setting, text, clock })
            });
    let learn = (0..NODES, 0..NODES).prop_map(|(node, from)| Step::Learn { node, from });
    prop_oneof![change, learn]
}

fn change(settings: &mut Settings, at: &str, name: &str, text: Option<&str>, clock: u64, node: usize) {
    let by = DirectoryId(node as u64 + 1);
    settings.apply(&bucket(at), &to(name, text), WallTime(clock), by).unwrap();
}

fn text_in(settings: &Settings, at: &str, name: &str) -> Option<String> {
    settings.registers(&bucket(at))?.get(name)?.text.clone()
}

fn merged(a: &Settings, b: &Settings) -> Settings {
    let mut both = a.clone();
    both.merge(b);
    both
}

/// The settings of the nodes after these steps. Each change is visible at once on its own node.
fn after(steps: &[Step]) -> Vec<Settings> {
    let mut nodes = vec![Settings::default(); NODES];
    for step in steps {
        match *step {
            Step::Change { node, bucket, setting, text, clock } => {
                change(&mut nodes[node], BUCKETS[bucket], setting.name(), text, clock, node);
                assert_eq!(text_in(&nodes[node], BUCKETS[bucket], setting.name()).as_deref(), text);
            }
            Step::Learn { node, from } => {
                let known = nodes[from].clone();
                nodes[node].merge(&known);
            }
        }
    }
    nodes
}

proptest! {
    #![proptest_config(cases(2000))]

    #[test]
    fn a_merge_is_commutative_associative_and_idempotent(steps in prop::collection::vec(step(), 0..40)) {
        let nodes = after(&steps);
        let [a, b, c] = [&nodes[0], &nodes[1], &nodes[2]];
        prop_assert_eq!(merged(a, b), merged(b, a));
        prop_assert_eq!(merged(&merged(a, b), c), merged(a, &merged(b, c)));
        prop_assert_eq!(&merged(a, a), a);
    }

    #[test]
    fn a_change_replaces_everything_that_its_node_knew_whatever_the_clocks_show(
        steps in prop::collection::vec(step(), 0..40),
        clock in 0..10_u64,
    ) {
        let nodes = after(&steps);
        let everything = nodes.iter().fold(Settings::default(), |all, node| merged(&all, node));
        let mut changed = everything.clone();
        change(&mut changed, "carts", "r", Some("3"), clock, 0);
        for node in nodes {
            let both = merged(&node, &changed);
            prop_assert_eq!(text_in(&both, "carts", "r"), Some("3".to_owned()));
            prop_assert_eq!(both, changed.clone());
        }
    }

    #[test]
    fn checksums_are_equal_exactly_if_the_settings_are(steps in prop::collection::vec(step(), 0..40)) {
        let nodes = after(&steps);
        for (a, b) in [(0, 1), (1, 2), (0, 2)] {
            prop_assert_eq!(nodes[a] == nodes[b], nodes[a].checksum() == nodes[b].checksum());
        }
    }
}

#[test]
fn concurrent_changes_of_different_settings_are_both_kept() {
    let (mut here, mut there) = (Settings::default(), Settings::default());
    change(&mut here, "carts", "r", Some("one"), 5, 0);
    change(&mut there, "carts", "ttl", Some("60000"), 9, 1);
    let both = merged(&here, &there).of(&bucket("carts"));
    let minute = Lifetime::try_from(Duration::from_secs(60)).unwrap();
    assert_eq!(both, BucketSettings { r: Some(Level::One), ttl: Some(minute), ..BucketSettings::default() });
}

#[test]
fn of_two_concurrent_changes_the_one_with_the_later_time_wins() {
    let (mut here, mut there) = (Settings::default(), Settings::default());
    change(&mut here, "carts", "r", Some("one"), 9, 0);
    change(&mut there, "carts", "r", Some("all"), 5, 1);
    assert_eq!(merged(&here, &there).of(&bucket("carts")).r, Some(Level::One));
    change(&mut there, "carts", "r", Some("all"), 9, 1);
    assert_eq!(
        merged(&here, &there).of(&bucket("carts")).r,
        Some(Level::All),
        "with equal times, the greater directory wins"
    );
}

#[test]
fn a_cleared_setting_does_not_come_back() {
    let mut here = Settings::default();
    change(&mut here, "carts", "w", Some("all"), 5, 0);
    let old = here.clone();
    change(&mut here, "carts", "w", None, 1, 0);
    assert_eq!(here.of(&bucket("carts")), BucketSettings::default());
    assert_eq!(merged(&here, &old).of(&bucket("carts")), BucketSettings::default());
}

#[test]
fn settings_of_a_newer_build_are_passed_on_and_ignored() {
    let register = |text: &str| {
        let version = Version { at: WallTime(5), by: DirectoryId(1) };
        Register { version, text: Some(text.to_owned()) }
    };
    let registers = Registers::from([("colour".to_owned(), register("red")), ("r".to_owned(), register("most"))]);
    let newer = Settings::from_parts([(bucket("carts"), registers)]);
    let both = merged(&Settings::default(), &newer);
    assert_eq!((both.of(&bucket("carts")), both.checksum()), (BucketSettings::default(), newer.checksum()));
    let changed = both.clone().apply(&bucket("carts"), &to("colour", None), WallTime(9), DirectoryId(1));
    assert_eq!(changed, Err(InvalidSetting::Unknown("colour".to_owned()).into()));
}

#[test]
fn an_invalid_change_is_rejected_with_the_limits_and_changes_nothing() {
    let mut settings = Settings::default();
    let mut refused = |name: &str, text: &str| {
        let mut changes = to(name, Some(text));
        changes.insert("w".to_owned(), Some("one".to_owned()));
        let refused = settings.apply(&bucket("carts"), &changes, WallTime(1), DirectoryId(1)).unwrap_err();
        assert_eq!(settings, Settings::default());
        refused.to_string()
    };
    let quorum = |text: &str| format!("r={text} is not a quorum: use one, quorum, all, or a number from 1 to 7");
    for text in ["0", "8", "default", "some"] {
        assert_eq!(refused("r", text), quorum(text));
    }
    assert_eq!(refused("ttl", "soon"), "ttl=soon is not a number of milliseconds");
    assert_eq!(refused("ttl", "0"), "a time to live is from 1 millisecond to 100 years");
    assert_eq!(refused("max_siblings", "0"), "max_siblings=0 is not possible: use 1 to 10000");
    let too_much = (MAX_OBJECT_BYTES + 1).to_string();
    assert_eq!(
        refused("max_object_size", &too_much),
        format!("max_object_size={too_much} is not possible: use 1 to 67108864")
    );
    assert_eq!(refused("n", "2"), "no setting of a bucket is named `n`");
}

#[test]
fn the_number_of_buckets_with_settings_is_limited() {
    let mut settings = Settings::default();
    for number in 0..MAX_BUCKETS {
        change(&mut settings, &format!("bucket {number}"), "r", Some("one"), 1, 0);
    }
    let one_more = |settings: &mut Settings| {
        settings.apply(&bucket("one more"), &to("r", Some("one")), WallTime(2), DirectoryId(1))
    };
    assert_eq!(one_more(&mut settings), Err(InvalidSetting::TooManyBuckets.into()));
    change(&mut settings, "bucket 7", "w", Some("one"), 2, 0);
    change(&mut settings, "bucket 7", "r", None, 3, 0);
    assert_eq!(one_more(&mut settings), Err(InvalidSetting::TooManyBuckets.into()), "bucket 7 still has a setting");
    change(&mut settings, "bucket 7", "w", None, 3, 0);
    assert_eq!(one_more(&mut settings), Ok(()));
    let mut changes = to("r", Some("one"));
    changes.extend(to("w", None));
    let again = settings.apply(&bucket("bucket 7"), &changes, WallTime(4), DirectoryId(1));
    assert_eq!(again, Err(InvalidSetting::TooManyBuckets.into()));
}

#[test]
fn the_number_of_buckets_that_ever_had_settings_is_limited() {
    let version = Version { at: WallTime(1), by: DirectoryId(1) };
    let cleared = Registers::from([("r".to_owned(), Register { version, text: None })]);
    let buckets = (0..MAX_REMEMBERED).map(|number| (bucket(&format!("bucket {number}")), cleared.clone()));
    let mut settings = Settings::from_parts(buckets);
    let one = to("r", Some("one"));
    let one_more = settings.apply(&bucket("one more"), &one, WallTime(2), DirectoryId(1));
    assert_eq!(one_more, Err(InvalidSetting::TooManyRemembered.into()));
    assert_eq!(settings.apply(&bucket("bucket 7"), &one, WallTime(2), DirectoryId(1)), Ok(()));
}

#[test]
fn clearing_a_setting_that_was_never_set_changes_nothing() {
    let mut settings = Settings::default();
    change(&mut settings, "carts", "r", None, 1, 0);
    settings.apply(&bucket("carts"), &Changes::new(), WallTime(2), DirectoryId(1)).unwrap();
    assert_eq!(settings, Settings::default());
}

#[test]
fn a_request_without_a_quorum_gets_that_of_its_bucket_limited_to_the_replicas() {
    let copies = |count: u8| ReplicaCount::try_from(count).unwrap();
    let set = BucketSettings { r: Some(Level::One), w: Some(Level::Count(3)), ..BucketSettings::default() };
    assert_eq!(set.r_for(Level::Default, copies(3)), Level::One);
    assert_eq!(set.r_for(Level::All, copies(3)), Level::All);
    assert_eq!(set.w_for(Level::Default, copies(2)), Level::Count(2));
    assert_eq!(
        set.w_for(Level::Count(3), copies(2)),
        Level::Count(3),
        "a request that states an impossible quorum is rejected"
    );
    assert_eq!(BucketSettings::default().w_for(Level::Default, copies(3)), Level::Default);
}

#[test]
fn limits_of_the_bucket_replace_those_of_the_node() {
    let of_the_node = ObjectLimits { siblings: 100, bytes: 1000 };
    assert_eq!(BucketSettings::default().limits_or(of_the_node), of_the_node);
    let both = BucketSettings { max_siblings: Some(3), max_object_size: Some(9), ..BucketSettings::default() };
    assert_eq!(both.limits_or(of_the_node), ObjectLimits { siblings: 3, bytes: 9 });
}

#[test]
fn a_checksum_is_the_same_in_every_build() {
    let mut settings = Settings::default();
    assert_eq!(settings.checksum(), SettingsChecksum(0));
    change(&mut settings, "carts", "r", Some("one"), 5, 0);
    assert_eq!(settings.checksum().to_string(), "ee717242f1d4b2e3");
}

#[test]
fn the_time_of_a_continuous_backup_keeps_its_stored_name_and_form() {
    let stored = [("feed", "on"), ("last_continuous_backup", "1000")];
    let changes = stored.into_iter().map(|(name, text)| (name.to_owned(), Some(text.to_owned()))).collect();
    let (mut settings, orders) = (Settings::default(), bucket("orders"));
    settings.apply(&orders, &changes, WallTime(2000), DirectoryId(1)).unwrap();
    assert_eq!(Vec::from_iter(settings.continuous_backup_times()), [(&orders, WallTime(1000))]);
}

/// Marks are stored. If the last assertion fails, fix the code and not the fixture.
#[test]
fn the_latest_mark_of_overwriting_holds_and_is_stored_like_a_cleared_setting() {
    let plain = bucket("orders");
    let ordered = bucket("orders").with_type(BucketType::Ordered);
    let mut settings = Settings::default();
    for (asking, types, forbidden) in [
        (&plain, Types::Named, [false, true]),
        (&ordered, Types::Named, [true, false]),
        (&plain, Types::Both, [false, false]),
    ] {
        settings.mark_overwriting(asking, types, WallTime(1000), DirectoryId(1)).unwrap();
        assert_eq!([&plain, &ordered].map(|bucket| settings.forbids_overwriting(bucket)), forbidden);
    }
    let mut stored = Vec::new();
    for (bucket, registers) in settings.buckets() {
        for (name, Register { version, text }) in registers {
            stored.push(format!("{bucket} {name} {} {} {text:?}", version.at.0, version.by.0));
        }
    }
    assert_eq!(stored, Vec::from_iter(include_str!("overwriting-marks.txt").lines()));
}
