//! No acknowledged write is lost while the ring changes, although messages get lost, nodes crash and disks fail.

use std::collections::BTreeMap;

use crate::support::cases;
use crate::support::ring_model::scenarios;
use crate::support::rings::{ring_of, successor};
use proptest::prelude::*;
use starling_core::ids::NodeId;
use starling_core::layout::LayoutVersion;
use starling_core::ring::LogDecree;

proptest! {
    #![proptest_config(cases(3000))]

    #[test]
    fn reads_see_acknowledged_writes_while_the_ring_changes(scenario in scenarios()) {
        scenario.run().map_err(TestCaseError::fail)?;
    }
}

#[test]
fn the_ring_does_not_wait_for_a_member_whose_sources_are_all_dead() {
    let ring = ring_of([1, 2]);
    let without = LogDecree::Begin { layout: successor(&ring, [1]), dead: [NodeId(2)].into() };
    let dual = ring.after(&ring.entry(without)).expect("a dead member can be removed");
    assert_eq!(dual.next_decree(&BTreeMap::new()), Ok(Some(LogDecree::Switch(LayoutVersion(2)))));
}
