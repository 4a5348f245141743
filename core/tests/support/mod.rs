//! Code that the core's test binaries share. Each binary uses only a part of it.
#![allow(dead_code)]

pub mod agenda;
pub mod causality_model;
pub mod expiry_model;
pub mod extension_model;
pub mod gc_model;
pub mod get_model;
pub mod network;
pub mod paxos_model;
pub mod programs;
pub mod put_model;
pub mod reachable;
pub mod region_model;
pub mod replica;
pub mod retry_model;
pub mod ring_model;
pub mod rings;
pub mod routing_model;
pub mod strict_model;
pub mod transaction_model;
pub mod transcript;
pub mod versions;

use std::time::Duration;

use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use starling_core::coordinate::ObjectLimits;
use starling_core::ids::NodeId;
use starling_core::object::Object;
use starling_core::preference::LayoutQuorum;
use starling_core::quorum::{Level, Quorum, ReplicaCount};
use starling_core::wall::WallTime;

/// The time at which readers look, and around which values expire.
pub const NOW: WallTime = WallTime(1_000);
pub const UNLIMITED: ObjectLimits = ObjectLimits { siblings: usize::MAX, bytes: usize::MAX };

/// Configures proptest with a number of cases and a fixed seed. `PROPTEST_CASES` and `PROPTEST_RNG_SEED` override both,
/// for longer runs.
pub fn cases(count: u32) -> Config {
    const UNSET: u32 = 256;
    let environment = Config::default();
    Config {
        cases: if environment.cases == UNSET { count } else { environment.cases },
        rng_seed: match environment.rng_seed {
            RngSeed::Random => RngSeed::Fixed(0x57a2_11e6),
            fixed @ RngSeed::Fixed(_) => fixed,
        },
        failure_persistence: None,
        max_shrink_iters: 20_000,
        ..environment
    }
}

pub fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub fn copies(count: usize) -> ReplicaCount {
    ReplicaCount::try_from(u8::try_from(count).expect("a small number")).expect("1 to 7 copies")
}

pub fn write_quorum(w: &str, pw: &str, primaries: usize) -> Quorum {
    Quorum::of_write(level(w), level(pw), copies(primaries)).expect("the test asks for what is possible")
}

pub fn read_quorum(r: &str, pr: &str, primaries: usize) -> Quorum {
    Quorum::of_read(level(r), level(pr), copies(primaries)).expect("the test asks for what is possible")
}

fn level(text: &str) -> Level {
    text.parse().expect("the test names a level")
}

/// Generates one or two layouts. Two layouts may share primaries, and each primary is in at least one layout.
pub fn layouts(primaries: usize) -> impl Strategy<Value = Vec<LayoutQuorum>> {
    let two = (1..=primaries).prop_flat_map(move |old| {
        let new = 0..=old.min(primaries - 1);
        new.prop_map(move |from| vec![(0, old), (from, primaries)])
    });
    let all = prop_oneof![1 => Just(vec![(0, primaries)]), 1 => two];
    all.prop_flat_map(|layouts| layouts.into_iter().map(|(from, until)| layout(from, until)).collect::<Vec<_>>())
}

/// A layout with the primaries from `from` to `until` (exclusive).
fn layout(from: usize, until: usize) -> impl Strategy<Value = LayoutQuorum> {
    let all = until - from;
    (1..=all, 0..=all).prop_map(move |(w, pw)| LayoutQuorum {
        primaries: (from..until).map(|number| NodeId(number as u64)).collect(),
        quorum: Quorum::of_write(count(w), count(pw), copies(all)).expect("at most all"),
    })
}

fn count(count: usize) -> Level {
    Level::Count(u8::try_from(count).expect("a small number"))
}

/// Whether an object covers everything that another contains.
pub fn includes(all: &Object, part: &Object) -> bool {
    all.clock().covers_all(part.clock())
}

/// Returns the text as an error unless the condition holds.
macro_rules! ensure {
    ($holds:expr, $($text:tt)*) => {
        if !$holds {
            return Err(format!($($text)*));
        }
    };
}
pub(crate) use ensure;
