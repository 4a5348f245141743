//! How far the merged replies of a step are complete (R39).

use bytes::Bytes;

use crate::range::Direction;

/// The first point where a node has stopped early. That node may have any of the later keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Horizon {
    last: Option<Bytes>,
    direction: Direction,
}

impl Horizon {
    /// `replies` has the last key of each reply, and whether its node has further keys.
    pub fn of<'a>(replies: impl Iterator<Item = (Option<&'a Bytes>, bool)>, direction: Direction) -> Horizon {
        let stops = replies.filter_map(|(last, has_more)| last.filter(|_| has_more));
        Horizon { last: stops.min_by(|one, other| direction.order(one, other)).cloned(), direction }
    }

    pub fn includes(&self, key: &[u8]) -> bool {
        self.last.as_ref().is_none_or(|last| self.direction.order(key, last).is_le())
    }

    /// The last key that the step covers. None if no node has further keys.
    pub fn last(&self) -> Option<&Bytes> {
        self.last.as_ref()
    }
}
