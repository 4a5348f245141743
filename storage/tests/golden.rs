//! The bytes on disk. If one of these tests fails, this version may not read existing stores any more. Add a new format
//! instead of changing an existing format, and keep reading the old format (`store/record_formats.rs`). Each line is
//! one field, so that a failure shows which field differs.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

mod support;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use starling_core::codec;
use starling_core::coordinate::Mutation;
use starling_core::feed::{LogGap, LogItem, LogPosition, Selection};
use starling_core::ids::{DirectoryId, NodeId, Run};
use starling_core::layout::LayoutVersion;
use starling_core::metadata::Metadata;
use starling_core::object::Value;
use starling_core::paxos::Ballot;
use starling_core::region::LastComparison;
use starling_core::replica::GcStep;
use starling_core::report::Role;
use starling_core::ring::{Epoch, LogDecree};
use starling_core::rollback::{RegionRecord, Watermark};
use starling_core::token::Partition;
use starling_core::tombstone_gc::{ExpiryCutoff, Round, RoundId};
use starling_core::wall::WallTime;
use starling_storage::inspect::{self, RecordPlace};
use starling_storage::store::Retention;
use starling_storage::{Batch, Engine, MemoryDisk, MemoryEngine, Space, Store, StoreLimits, salvage};
use support::{
    CLUSTER, EPOCH, NONE_OVER, Peer, block_on, delete_after, foreign_keys, identity, key, layout, layout_of, open,
    our_keys, primaries, put, put_after, put_until, record_key, successor,
};

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn engine() -> Arc<dyn Engine> {
    Arc::new(MemoryEngine::open(MemoryDisk::default()))
}

fn meta(engine: &dyn Engine, key: &[u8]) -> String {
    hex(&engine.get(Space::Meta, key).unwrap().unwrap_or_else(|| panic!("nothing under {key:?}")))
}

/// The key and the value of the only entry in a space.
fn only(engine: &dyn Engine, space: Space) -> (String, String) {
    let entries = engine.scan(space, b"", None, 9).unwrap();
    assert_eq!(entries.len(), 1);
    (hex(&entries[0].0), hex(&entries[0].1))
}

#[test]
fn the_record_of_a_primary() {
    let engine = engine();
    let store = open(engine.clone());
    let [key] = our_keys();
    let first = block_on(store.coordinate(EPOCH, key.clone(), put(1, "old"), None)).unwrap().object;
    block_on(store.coordinate(EPOCH, key.clone(), put_after(&first.seen(), 2, "new"), None)).unwrap();
    block_on(store.merge(EPOCH, NONE_OVER, key.clone(), Peer::with(201, 3, "").object, Role::Primary)).unwrap();
    let expected = [
        "06",   // the format
        "01ff", // the class of its leaf: buckets with all replicas
        "00",   // no round has marked it
        "00",   // no epoch, because there are no hints
        "02",
        "650102",
        "c90301", // the clock: (directory, birth) and counter, by history
        "02",     // siblings, by dot: dot, stamp, request, value hash, value
        "650102",
        "fc0000ea03",
        "02",
        "fdea3115bd22e381f7",
        "0003",
        "6e6577",
        "c90301",
        "fc0000eb03",
        "03",
        "fdebce86ebd2f92ee1",
        "0000",
        "01", // the requests remembered: stamp, request, value hash
        "fc0000e903",
        "01",
        "fd4ac31a3a209ac3fe",
        "01",
        "010201", // the replica's own counter: birth, counter, run
        "00",
        "00", // no hints, no confirmations
    ];
    assert_eq!(only(&*engine, Space::Objects).1, expected.concat());
}

#[test]
fn an_expiring_record_and_its_index_entry() {
    let engine = engine();
    let store = open(engine.clone());
    let [key] = foreign_keys();
    block_on(store.coordinate(EPOCH, key.clone(), put_until(1, "a", WallTime(0x1234)), None)).unwrap();
    let expected = [
        "06",   // the format
        "01ff", // the class of its leaf
        "00",   // no round has marked it
        "0101", // the epoch of the hints
        "01",
        "650101", // the clock
        "01",
        "650101",
        "fc0000e903",
        "01",
        "fd449a04434532c821",
        "02",
        "0161",
        "fb3412", // a value that expires: the value, and when
        "00",     // no requests remembered
        "01010101",
        "03",
        "030405",
        "00", // the replica's own counter, hints for nodes 3, 4 and 5, no confirmations
    ];
    assert_eq!(only(&*engine, Space::Objects).1, expected.concat());
    // 3, partition, expiry time, record key without partition; the format.
    let entries = engine.scan(Space::Trees, &[3], None, 9).unwrap();
    let entries: Vec<_> = entries.iter().map(|(key, value)| (hex(key), hex(value))).collect();
    assert_eq!(entries, [(["03", "0000", "0000000000001234", &hex(b"default\0b\0k7")].concat(), "01".to_owned())]);
}

#[test]
fn a_record_with_metadata() {
    let engine = engine();
    let store = open(engine.clone());
    let [key] = our_keys();
    let value = Value::new("a".into(), Some(WallTime(0x1234)), Metadata::new([("content-type", "a/b")]).unwrap());
    block_on(store.coordinate(EPOCH, key.clone(), Mutation { value: value.clone(), ..put(1, "") }, None)).unwrap();
    let expected = [
        "06",   // the format
        "01ff", // the class of its leaf
        "0000", // no round has marked it, and it has no hints
        "01",
        "650101", // the clock
        "01",
        "650101",
        "fc0000e903",
        "01",
        "fda8b7d23cbd45c4fa",
        "03",       // a value with metadata
        "0161",     // its bytes
        "01fb3412", // when it expires
        "11",
        &hex(b"content-type:a/b\n"),
        "00", // no requests remembered
        "01010101",
        "0000", // the replica's own counter, no hints, no confirmations
    ];
    assert_eq!(only(&*engine, Space::Objects).1, expected.concat());
    drop(store);
    assert_eq!(open(engine).get(&key).unwrap().unwrap().siblings()[0].value, value);
}

#[test]
fn the_record_of_a_fallback_and_its_hints() {
    let engine = engine();
    let store = open(engine.clone());
    let [key] = foreign_keys();
    let first = block_on(store.coordinate(EPOCH, key.clone(), put(1, "a"), None)).unwrap().object;
    let deleted = block_on(store.coordinate(EPOCH, key.clone(), delete_after(&first.seen(), 2), None)).unwrap().object;
    let [confirmed, ..] = primaries(&key)[..] else { panic!("three primaries") };
    block_on(store.confirm(EPOCH, key.clone(), confirmed, deleted.clock().clone())).unwrap();
    let (at, record) = only(&*engine, Space::Objects);
    assert_eq!(at, ["0000", &hex(b"default\0"), &hex(b"b\0"), &hex(b"k7")].concat());
    let expected = [
        "06",   // the format
        "01ff", // the class of its leaf
        "00",   // no round has marked it
        "0101", // the epoch of the hints
        "01",
        "650102",
        "01",
        "650102",
        "fc0000ea03",
        "02",
        "fddbec4e07f4df4bc4",
        "01", // a tombstone
        "01",
        "fc0000e903",
        "01",
        "fd449a04434532c821",
        "01",
        "010201",
        "02",
        "03",
        "05", // hints for nodes 3 and 5
        "01",
        "04", // confirmed by node 4
    ];
    assert_eq!(record, expected.concat());
    let hints = engine.scan(Space::Hints, b"", None, 9).unwrap();
    let hints: Vec<_> = hints.iter().map(|(key, value)| (hex(key), hex(value))).collect();
    // The format, not moved, and the bytes of the values, of which a tombstone has none.
    let of = |target: &str| ([target, &at].concat(), "02000000000000000000".to_owned());
    assert_eq!(hints, [of("0000000000000003"), of("0000000000000005")]);
}

/// A salvage writes records without a leaf if the damaged store has no layout.
#[test]
fn records_that_were_salvaged_without_a_layout() {
    let (from, to) = (engine(), engine());
    let store = open(from.clone());
    let ([ours], [foreign]) = (our_keys(), foreign_keys());
    let object = Peer::with(201, 3, "x").object;
    let fallback = Role::Fallback { stands_in_for: primaries(&foreign)[0] };
    for (key, role) in [(&ours, Role::Primary), (&foreign, fallback)] {
        block_on(store.merge(EPOCH, NONE_OVER, key.clone(), object.clone(), role)).unwrap();
    }
    drop(store);
    let mut without_layout = Batch::default();
    without_layout.delete(Space::Meta, b"layout/\0\0\0\0\0\0\0\x01".as_slice());
    from.commit(without_layout).unwrap();
    salvage(&*from, &*to).unwrap();

    let record = |key| hex(&to.get(Space::Objects, &record_key(key)).unwrap().unwrap());
    let object = hex(&codec::encode(&object));
    // The format, no class, no round, no epoch; the object, no counter, no hints, no confirmations.
    assert_eq!(record(&ours), ["06", "000000", &object, "00", "00", "00"].concat());
    // The format, no class, no round, and epoch 0, from which the hints are retargeted; the object, no counter, hints for
    // nodes 3, 4 and 5, no confirmations.
    assert_eq!(record(&foreign), ["06", "0000", "0100", &object, "00", "03030405", "00"].concat());
    assert_eq!(inspect::records(&*to).filter(Result::is_ok).count(), 2);
}

#[test]
fn the_entries_of_a_hash_tree() {
    let engine = engine();
    let store = open(engine.clone());
    block_on(store.merge(EPOCH, NONE_OVER, key("b", "k"), Peer::with(201, 3, "").object, Role::Primary)).unwrap();
    assert_eq!(meta(&*engine, b"trees"), "02", "the saved sums are outdated");
    store.close();
    assert_eq!(meta(&*engine, b"trees"), "01");
    let entries = engine.scan(Space::Trees, b"", None, 9).unwrap();
    let entries: Vec<_> = entries.iter().map(|(key, value)| (hex(key), hex(value))).collect();
    let expected: [(&[&str], &[&str]); 2] = [
        // A sum: 0, partition, branch, class; the format, number of keys, hash.
        (&["00", "0002", "2c", "ff"], &["01", "0000000000000001", "37b07a09c306ddc2334a830b1b1ba1fa"]),
        // A leaf: 1, partition, position, record key without partition; the format, class, fingerprint.
        (&["01", "0002", "2c71073333975820", &hex(b"default\0b\0k")], &["01", "ff", "bfafd48a0c5388e2"]),
    ];
    assert_eq!(entries, expected.map(|(key, value)| (key.concat(), value.concat())));
}

#[test]
fn a_tombstone_and_the_round_that_deletes_it() {
    let engine = engine();
    let store = open(engine.clone());
    let [key] = our_keys();
    let first = block_on(store.coordinate(EPOCH, key.clone(), put(1, "a"), None)).unwrap().object;
    let deleted = block_on(store.coordinate(EPOCH, key.clone(), delete_after(&first.seen(), 2), None)).unwrap().object;
    let at = RecordPlace { partition: layout().partition_of(&key), key: key.clone() };
    let at = inspect::key_of(&at);
    let entry = engine.get(Space::Trees, &[&[2], &at[..]].concat()).unwrap().unwrap();
    assert_eq!(hex(&entry), ["01", "0000000003ea0000"].concat(), "the format, and the greatest timestamp");

    let id = RoundId { epoch: EPOCH, partition: layout().partition_of(&key), number: 4 };
    let round = Round { id, tombstones: [(key.clone(), deleted.clone())].into() };
    store.promise_gc(&round).unwrap();
    let mark = GcStep::Mark { id, tombstone: deleted.clone(), expired: ExpiryCutoff::Unknown };
    block_on(store.collect(id.epoch, key.clone(), mark)).unwrap();
    let record = engine.get(Space::Objects, &at).unwrap().unwrap();
    let number = format!("{:02x}", id.partition.0);
    // The format; no class; the round: epoch, partition, number; no epoch of hints.
    let head = ["06", "00", "01", "01", &number, "04", "00"].concat();
    assert!(hex(&record).starts_with(&head), "{}", hex(&record));
    let rest = codec::encode(&(&deleted, Some((1_u64, 2_u64, 1_u64)), 0_u64, 0_u64));
    assert!(hex(&record).ends_with(&hex(&rest)), "{}", hex(&record));

    let partition = id.partition.0.to_be_bytes();
    let bound = [["01", "01", &number, "04"].concat(), hex(&codec::encode(&round.tombstones)), "00".to_owned()];
    assert_eq!(meta(&*engine, &[&b"bound/"[..], &partition].concat()), bound.concat(), "the end is not decided yet");
    store.decide_ending(id, &[key.clone()].into()).unwrap();
    let ended = [bound[0].clone(), bound[1].clone(), "0101".to_owned(), hex(&codec::encode(&key))];
    assert_eq!(meta(&*engine, &[&b"bound/"[..], &partition].concat()), ended.concat());
    store.note_round_over(id).unwrap();
    let over = ["01", "01", &number, "04"].concat();
    assert_eq!(meta(&*engine, &[&b"rounds-over/"[..], &partition].concat()), over);
    store.end_gc_promise(id).unwrap();
    assert_eq!(meta(&*engine, &[&b"last-round/"[..], &partition].concat()), over, "the id of the round");
}

#[test]
fn the_state_of_the_node() {
    let engine = engine();
    let store = Store::open_engine(engine.clone(), identity(), StoreLimits::default()).unwrap();
    store.adopt(layout_of(1, 1)).unwrap();
    store.judge_run(&Run { directory: DirectoryId(0x102), counter: 3, nonce: 4 }).unwrap();
    assert_eq!(meta(&*engine, b"identity"), "020165");
    assert_eq!(meta(&*engine, b"terms"), "010301", "the format, the version of the terms, and the run");
    assert_eq!(meta(&*engine, b"peer-run/\0\0\0\0\0\0\x01\x02"), "01fb02010304");
    store.judge_run(&Run { directory: DirectoryId(0x102), counter: 3, nonce: 5 }).unwrap();
    assert_eq!(meta(&*engine, b"forked/\0\0\0\0\0\0\x01\x02"), "01fb0201");
    let layout = [
        "01", // the format
        "01",
        "01",
        "00",
        "08",
        "03", // version, cluster, no parent, partitions, replicas
        "01", // members: node, directory, name, zone, weight, address
        "01",
        "65",
        "026e31",
        "027a31",
        "01",
        "076e313a37343030",
        "08",
        "01000100010001000100010001000100", // each partition's primaries, by place among the members
        "00",                               // no buckets with rules of their own
    ];
    assert_eq!(meta(&*engine, b"layout/\0\0\0\0\0\0\0\x01"), layout.concat());

    // Counter, nonce, stopped cleanly, clean since. Half of the nonce is random.
    let run = |engine: &dyn Engine| {
        let bytes = engine.get(Space::Meta, b"run").unwrap().unwrap();
        assert_eq!(bytes[0], 1, "the format");
        codec::decode::<(u64, u64, bool, u64)>(&bytes[1..], 64, "a run").unwrap()
    };
    let nonce = store.run().nonce;
    assert_eq!(run(&*engine), (1, nonce, false, 1));
    store.close();
    assert_eq!(run(&*engine), (1, nonce, true, 1));
    store.retire("a copy");
    assert_eq!(meta(&*engine, b"retired"), "01066120636f7079");
    let keys = engine.scan(Space::Meta, b"", None, 99).unwrap();
    assert_eq!(meta(&*engine, b"trees"), "01");
    assert!(meta(&*engine, b"requests/\0\0\0\0").starts_with("0101"), "the format and the run");
    assert_eq!(keys.len(), 11, "there is nothing else, apart from the two entries of the directory's watermark");
}

#[test]
fn watermarks() {
    let engine = engine();
    let store = open(engine.clone());
    // The format; the runs: directory, counter, nonce, and the commits before.
    assert_eq!(
        meta(&*engine, b"runs"),
        ["01", "01", "65", "01", &hex(&codec::encode(&store.run().nonce)), "00"].concat()
    );
    assert_eq!(meta(&*engine, b"commits/\0\0\0\0\0\0\0\0"), "010001", "the format, the slot and its count");
    let seen = Watermark { run: Run { directory: DirectoryId(102), counter: 3, nonce: 4 }, commits: 5 };
    store.witnessed(|witnessed| {
        witnessed.advance(NodeId(2), seen);
        witnessed.regions.insert(CLUSTER, RegionRecord { watermarks: vec![seen], is_rolled_back: true });
    });
    store.save_witnessed().unwrap();
    // The format; the peers: node and watermark; the regions: origin, watermarks, and whether it was rolled back.
    assert_eq!(meta(&*engine, b"watermarks"), ["01", "0102", "66030405", "0101", "0166030405", "01"].concat());
}

#[test]
fn the_log_and_the_votes() {
    let engine = engine();
    let store = open(engine.clone());
    let layout = successor(&store.ring().unwrap(), 1..=6);
    let ballot = Ballot { round: 3, proposer: NodeId(4), nonce: 5 };
    let begin = LogDecree::Begin { layout, dead: BTreeSet::new() };
    store.accept(CLUSTER, Epoch(2), ballot, begin.clone()).unwrap();
    let decree = hex(&codec::encode(&begin));
    assert_eq!(meta(&*engine, b"vote/\0\0\0\0\0\0\0\x02"), ["01", "01030405", "01030405", &decree].concat());
    let entry = store.ring().unwrap().entry(begin);
    store.append(&entry, None).unwrap();
    let parent = hex(&codec::encode(&entry.parent));
    assert_eq!(meta(&*engine, b"decree/\0\0\0\0\0\0\0\x02"), ["01", "02", &parent, &decree].concat());
    assert_eq!(
        engine.get(Space::Meta, b"vote/\0\0\0\0\0\0\0\x02").unwrap(),
        None,
        "after the decision the vote is deleted"
    );
    store.note_copied(LayoutVersion(2)).unwrap();
    assert_eq!(meta(&*engine, b"copied"), "0102");
    assert_eq!(hex(&codec::encode(&LogDecree::Emptied(NodeId(7)))), "0407");
}

#[test]
fn settings_of_a_bucket() {
    let engine = engine();
    let store = open(engine.clone());
    let set = |name: &str, text: Option<&str>, at| {
        let changes = [(name.to_owned(), text.map(str::to_owned))].into();
        store.set(&"carts".parse().unwrap(), &changes, WallTime(at)).unwrap();
    };
    set("r", Some("one"), 5);
    set("ttl", Some("1000"), 5);
    set("ttl", None, 7);
    let registers = [
        "01",           // the format
        "056361727473", // the bucket
        "02",           // registers: name, when, by which directory, text
        "0172",
        "05",
        "65",
        "01036f6e65",
        "0374746c",
        "07",
        "65",
        "00", // cleared
    ];
    assert_eq!(meta(&*engine, b"settings/carts"), registers.concat());
}

/// A store in its first run, with the feed of bucket `b`.
fn open_with_feed(engine: &Arc<dyn Engine>) -> Store {
    let (store, on) = (open(engine.clone()), [("feed".to_owned(), Some("on".to_owned()))].into());
    store.set(&"b".parse().unwrap(), &on, WallTime(5)).unwrap();
    store
}

#[test]
fn the_change_log() {
    let engine = engine();
    let store = open_with_feed(&engine);
    // The format, the run; the buckets: name, and since which run and number.
    assert_eq!(meta(&*engine, b"feeds"), ["01", "01", "01", "0162", "0101"].concat());
    block_on(store.merge(EPOCH, NONE_OVER, key("b", "k"), Peer::with(201, 3, "").object, Role::Primary)).unwrap();
    store.note_copy(Partition(2), DirectoryId(102), LogPosition { run: 4, number: 5 }).unwrap();
    let items = |at: &[u8]| {
        let entry = meta(&*engine, at);
        assert_eq!(&entry[..4], "01fd", "the format, and the time of day in eight bytes");
        entry[20..].to_owned()
    };
    // One item, a change: bucket, key, clock, no author.
    assert_eq!(
        items(b"change/\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02"),
        ["01", "00", "0162", "016b", "01c90301", "00"].concat()
    );
    // One item, a copy: partition, source, and the end of the source's log.
    assert_eq!(items(b"change/\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x03"), ["01", "01", "02", "66", "0405"].concat());
    store.trim_log(Retention { age: Duration::MAX, bytes: 40 }).unwrap();
    // The format, trimmed up to, counted up to, and the bytes in between.
    assert_eq!(meta(&*engine, b"change-ledger"), ["01", "0102", "0103", "27"].concat());
}

#[test]
fn a_stored_change_log_is_read() {
    let engine = engine();
    drop(open_with_feed(&engine));
    let mut batch = Batch::default();
    // Run 1 has logged `b` since number 7, and the log is trimmed up to number 8.
    batch.put(Space::Meta, b"feeds".as_slice(), vec![1, 1, 1, 1, b'b', 1, 7]);
    batch.put(Space::Meta, b"change-ledger".as_slice(), vec![1, 1, 8, 1, 8, 0]);
    // The format, the time, and two items.
    let entry: [&[u8]; 3] = [&[1, 99, 2], &[0, 1, b'b', 1, b'k', 1, 201, 3, 1, 0], &[1, 2, 102, 4, 5]];
    batch.put(Space::Meta, b"change/\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x0a".as_slice(), entry.concat());
    engine.commit(batch).unwrap();

    let store = open(engine);
    let selection =
        Selection { bucket: "b".parse().unwrap(), prefix: "".into(), first: Partition(0), last: Partition(7) };
    let at = |number| LogPosition { run: 1, number };
    let read = |number| store.read_log(&selection, at(number), 9).unwrap().map(|page| page.items);
    let changed =
        LogItem::Changed { key: key("b", "k"), clock: Peer::with(201, 3, "").object.clock().clone(), author: None };
    let up_to = LogPosition { run: 4, number: 5 };
    let copied = LogItem::Copied { partition: Partition(2), source: DirectoryId(102), up_to };
    assert_eq!(read(8), Ok(vec![(at(9), changed), (at(10), copied)]));
    assert_eq!((read(7), read(6)), (Err(LogGap::Trimmed), Err(LogGap::NotLogged)));
}

#[test]
fn a_newer_meta_value_keeps_an_older_build_from_starting() {
    let disk = MemoryDisk::default();
    let start = || {
        let engine = Arc::new(MemoryEngine::open(disk.clone()));
        Store::open_engine(engine.clone(), identity(), StoreLimits::default()).map(|_| engine)
    };
    let engine = start().unwrap();
    let names: [&[u8]; 8] = [
        b"settings/carts",
        b"copied",
        b"layout/\0\0\0\0\0\0\0\x01",
        b"peer-run/\0\0\0\0\0\0\x01\x02",
        b"forked/\0\0\0\0\0\0\x01\x02",
        b"retired",
        b"run",
        b"identity",
    ];
    for name in names {
        let before = engine.get(Space::Meta, name).unwrap();
        let mut newer = Batch::default();
        newer.put(Space::Meta, name, vec![6, 0]);
        engine.commit(newer).unwrap();
        let refused = start().err().unwrap().to_string();
        assert!(refused.contains("format 6, newer than this build"), "{refused}");

        let mut restored = Batch::default();
        match before {
            Some(value) => restored.put(Space::Meta, name, value),
            None => restored.delete(Space::Meta, name),
        }
        engine.commit(restored).unwrap();
        assert!(start().is_ok(), "the refusal has changed nothing");
    }
}

/// The golden keys depend on this layout.
#[test]
fn the_layout_of_the_tests_is_fixed() {
    assert_eq!(layout().checksum().to_string(), "133fe87777e14f1e");
    assert_eq!(layout().partition_of(&key("b", "k")).0, 2);
}

#[test]
fn the_last_addresses_of_members() {
    let engine = engine();
    let addresses = BTreeMap::from([(NodeId(2), ([10, 0, 0, 2], 7401).into())]);
    open(engine.clone()).set_last_addresses(addresses).unwrap();
    let expected = [
        "01", // the format
        "01", // members
        "02", // the node
        "00", // IPv4
        "0a000002", "fbe91c", // address and port
    ];
    assert_eq!(meta(&*engine, b"addresses"), expected.concat());
}

#[test]
fn the_progress_of_a_link_is_frozen() {
    let engine = Arc::new(MemoryEngine::open(MemoryDisk::default()));
    let store = Store::open_engine(engine.clone(), identity(), StoreLimits::default()).unwrap();
    let (region, position) = (starling_core::ids::ClusterId(7), LogPosition { run: 2, number: 9 });
    store.note_shipped(region, position).unwrap();
    assert_eq!(engine.get(Space::Meta, b"shipped/\0\0\0\0\0\0\0\x07").unwrap().unwrap()[..], [1, 2, 9]);
    assert_eq!(store.shipped_to(region), Ok(position));

    let comparison = LastComparison { revision: Epoch(3), directories: [DirectoryId(5)].into() };
    store.note_comparison(region, &comparison).unwrap();
    assert_eq!(engine.get(Space::Meta, b"compared/\0\0\0\0\0\0\0\x07").unwrap().unwrap()[..], [1, 3, 1, 5]);
    assert_eq!(store.last_comparison(region), Ok(Some(comparison)));
}
