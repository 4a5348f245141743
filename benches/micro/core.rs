//! The cost of single steps of the core, each beside its lower bound.

use std::time::Duration;

use divan::{Bencher, black_box};

fn main() {
    // Run long enough that short load peaks on the machine do not change the median.
    divan::Divan::default().min_time(Duration::from_millis(300)).config_with_args().main();
}

/// The token of a key. Lower bound: one call of the hash function for the same bytes.
mod token {
    use super::*;
    use starling_core::token::Token;
    use xxhash_rust::xxh3::xxh3_64;

    #[divan::bench]
    fn of_a_key(bencher: Bencher) {
        let key = starling_benches::key(1);
        bencher.bench_local(|| Token::of(black_box(&key)));
    }

    #[divan::bench]
    fn of_a_key_lower_bound(bencher: Bencher) {
        let key = starling_benches::key(1);
        let lengths = [0; 12];
        let bytes = [&lengths[..], b"default", key.bucket().as_str().as_bytes(), key.key()].concat();
        bencher.bench_local(|| xxh3_64(black_box(&bytes)));
    }
}

/// Merges two objects, each of which has one sibling that the other lacks. Lower bound: one clone of the merged object.
mod merge {
    use super::*;
    use starling_core::object::Object;

    const SIBLINGS: [u64; 3] = [1, 3, 10];

    fn diverged_objects(siblings: u64) -> (Object, Object) {
        let ours = starling_benches::object(0..siblings, 100);
        let theirs = starling_benches::object((0..siblings - 1).chain([siblings]), 100);
        (ours, theirs)
    }

    #[divan::bench(args = SIBLINGS)]
    fn siblings(bencher: Bencher, siblings: u64) {
        let (ours, theirs) = diverged_objects(siblings);
        bencher.with_inputs(|| ours.clone()).bench_local_refs(|ours| ours.merge(black_box(&theirs)));
    }

    #[divan::bench(args = SIBLINGS)]
    fn siblings_lower_bound(bencher: Bencher, siblings: u64) {
        let (mut merged, theirs) = diverged_objects(siblings);
        merged.merge(&theirs);
        bencher.bench_local(|| black_box(&merged).clone());
    }
}

/// A write of 1 KiB that replaces one sibling. Lower bound: the hash of the value, which detects a reused request id, and a
/// clone of the object.
mod coordinate {
    use super::*;
    use starling_benches::{LIMITS, bytes, minter, write, written};
    use starling_core::coordinate::{Mutation, coordinate};

    const SIZE: usize = 1024;

    #[divan::bench]
    fn one_write(bencher: Bencher) {
        let (object, mark) = written(1, bytes(SIZE));
        let next = Mutation { seen: object.seen(), ..write(2, bytes(SIZE)) };
        let minter = minter(1);
        bencher.with_inputs(|| (object.clone(), Some(mark), next.clone())).bench_local_values(
            |(mut object, mut mark, write)| {
                let done = coordinate(&mut object, &mut mark, write, &minter, &LIMITS);
                (object, mark, done.expect("within the limits"))
            },
        );
    }

    #[divan::bench]
    fn one_write_lower_bound(bencher: Bencher) {
        let (object, _) = written(1, bytes(SIZE));
        let value = write(2, bytes(SIZE)).value;
        bencher.bench_local(|| (black_box(&value).hash(), black_box(&object).clone()));
    }
}

/// Encodes and decodes a context with one and with three histories. Lower bound: two checksums and a copy.
mod context {
    use super::*;
    use starling_core::context::Context;
    use starling_core::ids::ClusterId;
    use starling_core::token::Token;
    use xxhash_rust::xxh3::xxh3_64;

    const HISTORIES: [u64; 2] = [1, 3];

    fn context(histories: u64) -> Context {
        let clock = starling_benches::object(0..histories, 1).clock().clone();
        Context::new(ClusterId(u64::MAX), Token::of(&starling_benches::key(1)), clock.into())
    }

    #[divan::bench(args = HISTORIES)]
    fn encode_and_decode(bencher: Bencher, histories: u64) {
        let context = context(histories);
        bencher.bench_local(|| Context::decode(&black_box(&context).encode()).expect("just encoded"));
    }

    #[divan::bench(args = HISTORIES)]
    fn encode_and_decode_lower_bound(bencher: Bencher, histories: u64) {
        let bytes = context(histories).encode();
        bencher.bench_local(|| {
            let copy = black_box(&bytes).to_vec();
            (xxh3_64(black_box(&bytes)), xxh3_64(&copy), copy)
        });
    }
}

/// Encodes and decodes an object with one sibling. Lower bound: a copy of the encoded bytes.
mod codec {
    use super::*;
    use divan::counter::BytesCount;
    use starling_core::codec;
    use starling_core::object::Object;

    const SIZES: [usize; 3] = [100, 1 << 10, 64 << 10];

    #[divan::bench(args = SIZES)]
    fn encode(bencher: Bencher, size: usize) {
        let object = starling_benches::object([1], size);
        bencher.counter(BytesCount::new(size)).bench_local(|| codec::encode(black_box(&object)));
    }

    #[divan::bench(args = SIZES)]
    fn decode(bencher: Bencher, size: usize) {
        let bytes = codec::encode(&starling_benches::object([1], size));
        let decode = || codec::decode::<Object>(black_box(&bytes), 1 << 20, "an object").expect("just encoded");
        bencher.counter(BytesCount::new(size)).bench_local(decode);
    }

    #[divan::bench(args = SIZES)]
    fn lower_bound(bencher: Bencher, size: usize) {
        let bytes = codec::encode(&starling_benches::object([1], size));
        bencher.counter(BytesCount::new(size)).bench_local(|| black_box(&bytes).clone());
    }
}

/// The primaries and fallbacks of a key. Lower bound: a clone of the list.
mod preference_list {
    use super::*;

    const MEMBERS: [u64; 2] = [5, 100];

    #[divan::bench(args = MEMBERS)]
    fn members(bencher: Bencher, members: u64) {
        let (layout, key) = (starling_benches::layout(members), starling_benches::key(1));
        bencher.bench_local(|| layout.preference_list(black_box(&key)));
    }

    #[divan::bench(args = MEMBERS)]
    fn members_lower_bound(bencher: Bencher, members: u64) {
        let list = starling_benches::layout(members).preference_list(&starling_benches::key(1));
        bencher.bench_local(|| black_box(&list).clone());
    }
}

/// Computes the first layout of a cluster with 256 partitions. Lower bound: a clone of it.
mod first_layout {
    use super::*;
    use starling_benches::{first_layout, layout};
    use starling_core::layout::Layout;

    const MEMBERS: [u64; 2] = [5, 100];

    #[divan::bench(args = MEMBERS, sample_count = 20, max_time = 5)]
    fn members(bencher: Bencher, members: u64) {
        bencher.with_inputs(|| first_layout(members)).bench_local_values(Layout::first);
    }

    #[divan::bench(args = MEMBERS, sample_count = 20)]
    fn members_lower_bound(bencher: Bencher, members: u64) {
        let layout = layout(members);
        bencher.bench_local(|| black_box(&layout).clone());
    }
}

/// Computes the next layout when one node joins. Lower bound: a clone of the previous layout. The design goal is less than two
/// seconds for 1,000 nodes and 16,384 partitions.
mod next_layout {
    use super::*;
    use starling_benches::first_layout;
    use starling_core::layout::{FirstLayout, Layout, NextLayout};
    use starling_core::token::PartitionCount;

    /// Members and partitions.
    const SIZES: [(u64, u32); 2] = [(5, 256), (1000, 16_384)];

    fn before((members, partitions): (u64, u32)) -> Layout {
        let partitions = PartitionCount::try_from(partitions).expect("a power of two");
        Layout::first(FirstLayout { partitions, ..first_layout(members) })
            .expect("the members have different names and ids")
    }

    #[divan::bench(args = SIZES, sample_count = 5, sample_size = 1, max_time = 20)]
    fn one_joins(bencher: Bencher, size: (u64, u32)) {
        let layout = before(size);
        let FirstLayout { replicas, members, buckets, .. } = first_layout(size.0 + 1);
        let next = NextLayout { replicas, members, buckets };
        bencher.with_inputs(|| next.clone()).bench_local_values(|next| layout.successor(next));
    }

    #[divan::bench(args = SIZES, sample_count = 20)]
    fn one_joins_lower_bound(bencher: Bencher, size: (u64, u32)) {
        let layout = before(size);
        bencher.bench_local(|| black_box(&layout).clone());
    }
}

/// The state machine of a write to three primaries that all answer. Lower bound: a clone of its plan.
mod put {
    use super::*;
    use starling_core::ids::NodeId;
    use starling_core::put::{Action, Event, PutMachine};
    use starling_core::report::Role;

    fn store_requests(actions: &[Action]) -> impl Iterator<Item = NodeId> {
        actions.iter().filter_map(|action| match action {
            Action::Store { to, role: Role::Primary } => Some(*to),
            Action::Store { role: Role::Fallback { .. }, .. } | Action::Coordinate | Action::Answer(_) => None,
        })
    }

    #[divan::bench]
    fn whole_write(bencher: Bencher) {
        let plan = starling_benches::put_plan();
        let at = Duration::from_millis;
        bencher.bench_local(|| {
            let (mut put, _) = PutMachine::start(black_box(&plan).clone());
            let sent = put.step(at(1), Event::Coordinated);
            for (node, now) in store_requests(&sent).zip(2..) {
                black_box(put.step(at(now), Event::Stored { by: node }));
                black_box(put.next_wake(at(now)));
            }
            assert!(put.is_done());
        });
    }

    #[divan::bench]
    fn whole_write_lower_bound(bencher: Bencher) {
        let plan = starling_benches::put_plan();
        bencher.bench_local(|| black_box(&plan).clone());
    }
}
