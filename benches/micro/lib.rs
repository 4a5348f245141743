//! Test data for the micro benchmarks.
//!
//! Each benchmark runs beside its lower bound: the least work that any implementation has to do, such as one copy or one sync
//! of the same bytes. Compare a result only with the lower bound of the same run, because machines and their load differ.
//! `core.rs` measures the decisions of the core, and `storage.rs` the store.
//!
//! Left out on purpose: the network and whole requests, which `starling bench` measures on a cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use starling_core::coordinate::{Mutation, ObjectLimits, coordinate};
use starling_core::dot_generator::{DotGenerator, OwnCounter, TrustedCounters};
use starling_core::hlc::Hlc;
use starling_core::ids::{Birth, ClusterId, DirectoryId, NodeId, RequestId};
use starling_core::kind::ValueKind;
use starling_core::layout::{FirstLayout, Layout, Member};
use starling_core::name::ObjectKey;
use starling_core::object::{CausalContext, Object, Value};
use starling_core::preference::LayoutQuorum;
use starling_core::put::{Candidate, PutPlan};
use starling_core::quorum::{Level, Quorum, ReplicaCount};
use starling_core::token::PartitionCount;

pub const LIMITS: ObjectLimits = ObjectLimits { siblings: 100, bytes: 4 << 20 };

/// A layout with this number of members in three zones, and three replicas of 256 partitions.
pub fn first_layout(members: u64) -> FirstLayout {
    let member = |node| Member {
        node: NodeId(node),
        directory: DirectoryId(1000 + node),
        name: format!("n{node}").parse().expect("a valid name"),
        zone: format!("z{}", node % 3).parse().expect("a valid name"),
        weight: 1,
        address: format!("n{node}:7400"),
    };
    FirstLayout {
        cluster: ClusterId(1),
        partitions: PartitionCount::DEFAULT,
        replicas: ReplicaCount::DEFAULT,
        members: (1..=members).map(member).collect(),
        buckets: BTreeMap::new(),
    }
}

pub fn layout(members: u64) -> Layout {
    Layout::first(first_layout(members)).expect("the members have different names and ids")
}

pub fn key(n: u64) -> ObjectKey {
    let bucket = "benchmark".parse().expect("a valid name");
    ObjectKey::new(bucket, format!("user:{n:012}")).expect("a valid key")
}

/// Incompressible bytes.
pub fn bytes(size: usize) -> Bytes {
    // SplitMix64 (Steele et al., "Fast Splittable Pseudorandom Number Generators", 2014).
    let mut state = size as u64;
    let word = || {
        state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    };
    std::iter::repeat_with(word).flat_map(u64::to_le_bytes).take(size).collect()
}

/// Write number `n`, without a context.
pub fn write(n: u64, value: Bytes) -> Mutation {
    Mutation {
        value: Value::live(value),
        seen: CausalContext::default(),
        request: RequestId((1 << 100) + u128::from(n)),
        condition: None,
        kind: ValueKind::Siblings,
        wall: Hlc::from_millis(1_700_000_000_000 + n),
        typed: None,
        exceeds_limits: false,
        is_retry: false,
        remembered_since: None,
        receipt_only: false,
        fresh_birth: Birth(0x1234_5678_9abc_def0 ^ n),
    }
}

pub fn minter(directory: u64) -> DotGenerator {
    DotGenerator {
        directory: DirectoryId(0x0fed_cba9_8765_4321 ^ directory),
        run: 1,
        trusted: TrustedCounters::OfThisRun,
    }
}

/// The object and the counter after one write, coordinated by this directory.
pub fn written(directory: u64, value: Bytes) -> (Object, OwnCounter) {
    let (mut object, mut counter) = (Object::default(), None);
    coordinate(&mut object, &mut counter, write(directory, value), &minter(directory), &LIMITS)
        .expect("within the limits");
    (object, counter.expect("a write sets the counter"))
}

/// An object with one sibling of `size` bytes from each of these directories.
pub fn object(directories: impl IntoIterator<Item = u64>, size: usize) -> Object {
    let mut object = Object::default();
    for directory in directories {
        object.merge(&written(directory, bytes(size)).0);
    }
    object
}

/// A write to three healthy primaries of five members.
pub fn put_plan() -> PutPlan {
    let slow_after = Duration::from_millis(20);
    let candidate = |node| Candidate { node, believed_down: false, slow_after };
    let list = layout(5).preference_list(&key(1));
    let (primaries, fallbacks) = list.candidates(candidate);
    PutPlan {
        coordinator: list.primaries()[0],
        primaries,
        fallbacks,
        quorums: vec![LayoutQuorum {
            primaries: list.primaries().to_vec(),
            quorum: Quorum::of_write(Level::Default, Level::Default, ReplicaCount::DEFAULT)
                .expect("the default levels are possible"),
        }],
        judges: None,
        deadline: Duration::from_secs(1),
        give_up_after: Duration::from_secs(5),
    }
}
