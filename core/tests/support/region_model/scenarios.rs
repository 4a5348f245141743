//! The first states. In each, a region of one node has the value and deletes it at some time.

use super::region::Region;
use super::region::Version::{Nothing, Value};
use super::{Stage, World};

/// The other regions have these numbers of primaries. Any primary can lag behind.
pub fn empty_regions(primaries: &[usize]) -> World {
    linked_to(primaries.iter().map(|count| Region::of(&vec![Nothing; *count])))
}

/// The handoff can move the value from a member that has not answered yet to the members that have.
pub fn old_hint() -> World {
    linked_to([Region::of(&[Nothing; 2]).with_hinted_value()])
}

pub fn removed_node() -> World {
    linked_to([Region::of(&[Nothing; 3]).with_removal()])
}

impl World {
    pub fn with_third_region(mut self) -> World {
        self.regions.push(Region::of(&[Nothing]));
        self
    }
}

fn linked_to(others: impl IntoIterator<Item = Region>) -> World {
    World { regions: [Region::of(&[Value])].into_iter().chain(others).collect(), stage: Stage::Written }
}
