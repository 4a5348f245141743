//! The exhaustive model check: no deleted value returns, and all tombstones go away. `--no-capture` shows the number of
//! states.

use crate::support::region_model::{World, scenarios};

fn check(world: World) {
    println!("{} states", world.check().unwrap_or_else(|violation| panic!("{violation}")));
}

#[test]
fn a_lagging_third_primary_brings_no_deleted_value_back() {
    check(scenarios::empty_regions(&[3]));
}

#[test]
fn a_value_that_travels_between_three_or_four_regions_does_not_escape_a_survey() {
    check(scenarios::empty_regions(&[2, 2]));
    check(scenarios::empty_regions(&[1, 1, 1]));
}

#[test]
fn a_fallback_with_an_old_copy_brings_no_deleted_value_back() {
    check(scenarios::old_hint().with_third_region());
}

#[test]
fn a_removed_node_that_still_runs_brings_no_deleted_value_back() {
    check(scenarios::removed_node().with_third_region());
}
