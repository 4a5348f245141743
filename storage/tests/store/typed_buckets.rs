//! The bytes on disk for counters, sets, maps and ordered keys. If one of these tests fails, fix the code and not the test.

use std::sync::Arc;
use std::time::Duration;

use starling_core::codec;
use starling_core::coordinate::Mutation;
use starling_core::datatype::{DataType, FieldType, TypedWrite, Update, UpdateAttempt};
use starling_core::expiry::ExpiryTime;
use starling_core::kind::ValueKind;
use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::object::Value;
use starling_core::tombstone_gc::{Round, RoundId};
use starling_storage::{Engine, MemoryDisk, MemoryEngine, Space};

use crate::support::{EPOCH, NOW, Peer, US, block_on, layout, open, primaries, put};

const MAP: ValueKind = ValueKind::Typed(DataType::Map);

fn engine() -> Arc<dyn Engine> {
    Arc::new(MemoryEngine::open(MemoryDisk::default()))
}

pub fn store_format(engine: &dyn Engine) -> u8 {
    engine.get(Space::Meta, b"identity").unwrap().unwrap()[0]
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

pub fn bucket(bucket_type: BucketType) -> BucketName {
    "b".parse::<BucketName>().unwrap().with_type(bucket_type)
}

fn our_map() -> ObjectKey {
    let mut keys = (0..).map(|number| ObjectKey::new(bucket(BucketType::Maps), format!("k{number}")).unwrap());
    keys.find(|key| primaries(key).contains(&US)).unwrap()
}

fn write(number: u64, value: Value, attempt: Option<UpdateAttempt>) -> Mutation {
    let typed = TypedWrite::new(DataType::Map, &value, attempt, ExpiryTime::agreed(NOW)).unwrap();
    Mutation { value, kind: MAP, typed: Some(Box::new(typed)), ..put(number, "") }
}

fn update(number: u64, change: impl FnOnce(&mut Update)) -> Mutation {
    let mut update = Update::default();
    change(&mut update);
    write(number, Value::live(update.encode()), Some(UpdateAttempt::Apply))
}

#[test]
fn the_record_of_a_map_with_each_kind_of_entry() {
    let (engine, key) = (engine(), our_map());
    let store = open(engine.clone());
    // Returns the part of an entry's hash that comes from its request.
    let apply = |write: Mutation| {
        let hash = hex(&codec::encode(&write.value.hash())[3..]);
        block_on(store.coordinate(EPOCH, key.clone(), write, None)).unwrap();
        hash
    };
    let json = r#"{"a_counter":3,"f_flag":true,"r_register":"x","s_set":["e"]}"#;
    let first = apply(write(1, Value::live(json.into()), None));
    assert_eq!(DataType::Map.read(&store.get(&key).unwrap().unwrap(), NOW).to_json(), json.as_bytes());
    let second = apply(update(2, |update| update.increment("n", 2)));
    let seen = MAP.context(&store.get(&key).unwrap().unwrap(), &ExpiryTime::agreed(NOW));
    let third = apply(update(3, |update| update.increment("n", 1)));
    let fourth = apply(Mutation { seen, ..update(4, |update| update.remove_field("n", FieldType::Counter)) });
    let expected = [
        "06 01ff 00 00 01 650107 06", // the format, class, round, epoch of hints, clock, and number of siblings
        // Each sibling has a dot, a stamp, a request, a hash, the kind and the length of its value, and the entry.
        &format!("650101 fc0000e903 01 fd0200{first} 0005 00 0161 01 06"), // the amount of a put
        &format!("650102 fc0000e903 01 fd0400{first} 0004 00 0166 02"),    // a flag
        &format!("650103 fc0000e903 01 fd0600{first} 0006 00 0172 03 0178"), // a register
        &format!("650104 fc0000e903 01 fd0800{first} 0006 00 0173 04 0165"), // an element
        &format!("650106 fc0000eb03 03 fd0300{third} 0007 00 016e 00 0105 06"), // a total: first increment, sum
        &format!("650107 fc0000ec03 04 fd0000{fourth} 0206 01 650105 05 04 00"), // a reset: first, last, sum, expiry
        &format!("01 fc0000ea03 02 fd0300{second}"),                       // the requests remembered
        "01 010701 00 00", // the replica's own counter, no hints, no confirmations
    ];
    let at = [&layout().partition_of(&key).0.to_be_bytes()[..], b"maps\0b\0", key.key()].concat();
    assert_eq!(hex(&engine.get(Space::Objects, &at).unwrap().unwrap()), expected.concat().replace(' ', ""));
    assert_eq!(store_format(&*engine), 3);
}

#[test]
fn each_type_of_a_name_has_its_own_settings_and_typed_settings_raise_the_store_format() {
    let engine = engine();
    let store = open(engine.clone());
    for (bucket_type, at, format) in [(BucketType::Default, "settings/b", 2), (BucketType::Sets, "settings/sets\0b", 3)]
    {
        store.set(&bucket(bucket_type), &[("r".to_owned(), Some(format.to_string()))].into(), NOW).unwrap();
        assert!(engine.get(Space::Meta, at.as_bytes()).unwrap().is_some());
        assert_eq!(store_format(&*engine), format);
    }
    let settings = store.settings();
    drop(store);
    assert_eq!(open(engine).settings(), settings);
}

#[test]
fn an_ordered_key_is_stored_in_the_partition_of_its_group_and_raises_the_store_format() {
    let (engine, key) = (engine(), |name: String| ObjectKey::new(bucket(BucketType::Ordered), name).unwrap());
    let group = (0..).map(|number| format!("g{number}")).find(|it| primaries(&key(it.clone())).contains(&US)).unwrap();
    block_on(open(engine.clone()).coordinate(EPOCH, key(format!("{group}/k")), put(1, "v"), None)).unwrap();
    let partition = layout().partition_of(&key(group.clone())).0.to_be_bytes();
    let at = [&partition[..], b"ordered\0b\0", group.as_bytes(), b"/k"].concat();
    assert_eq!(engine.get(Space::Objects, &at).unwrap().map(|record| record[0]), Some(6));
    assert_eq!(store_format(&*engine), 4);
}

#[test]
fn a_gc_promise_about_a_typed_key_raises_the_store_format() {
    let (engine, key) = (engine(), our_map());
    let id = RoundId { epoch: EPOCH, partition: layout().partition_of(&key), number: 1 };
    let round = Round { id, tombstones: [(key, Peer::with(201, 1, "").object)].into() };
    open(engine.clone()).promise_gc(&round).unwrap();
    assert_eq!(store_format(&*engine), 3);
}

#[test]
fn an_extended_ttl_raises_the_store_format_and_no_later_change_lowers_it() {
    let (engine, mut update) = (engine(), Update::default());
    let store = open(engine.clone());
    update.enable("seen");
    let value = Value::live(update.encode()).expiring_at(NOW.after(Duration::from_secs(60)));
    let mut extension = write(1, value, Some(UpdateAttempt::Apply));
    extension.typed = extension.typed.map(|typed| Box::new(typed.extending_ttl(true)));
    block_on(store.coordinate(EPOCH, our_map(), extension, None)).unwrap();
    store.set(&bucket(BucketType::Sets), &[("r".to_owned(), Some("1".to_owned()))].into(), NOW).unwrap();
    assert_eq!(hex(&engine.get(Space::Meta, b"identity").unwrap().unwrap()), "040165");
}
