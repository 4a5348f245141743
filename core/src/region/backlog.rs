//! What a node has not shipped over a link yet.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use super::Undelivered;
use crate::clock::Clock;
use crate::feed::{LogPage, LogPosition};
use crate::name::ObjectKey;
use crate::wall::WallTime;

/// The most keys that a node sets aside for one link. Further keys are left to the next tree comparison.
pub const MAX_SET_ASIDE: usize = 4096;

/// A node's progress through the changes of one [`Duty`](super::Duty) in its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Lane {
    /// All changes before this position are delivered or set aside.
    pub done: LogPosition,
    pub counted: LogPosition,
    /// The changes between `done` and `counted`.
    pub waiting: u64,
    /// How long the oldest of these changes has waited.
    pub age: Duration,
    /// The position after the last of these changes.
    last: LogPosition,
}

/// Keys that could not be delivered. They are retried separately, so that they do not block the log.
#[derive(Debug, Clone, Default)]
pub struct SetAside {
    keys: BTreeMap<ObjectKey, Waiting>,
    last_retried: Option<ObjectKey>,
}

#[derive(Debug, Clone)]
struct Waiting {
    clock: Clock,
    reason: Undelivered,
    since: WallTime,
}

impl Lane {
    pub fn at(position: LogPosition) -> Lane {
        Lane { done: position, counted: position, ..Lane::default() }
    }

    /// Counts the page that begins at `from`, unless the lane has moved since the page was read.
    pub fn count(&mut self, from: LogPosition, page: &LogPage) {
        if from == self.counted {
            (self.counted, self.waiting) = (page.next, self.waiting + page.items.len() as u64);
            self.last = page.items.last().map_or(self.last, |(after, _)| *after);
        }
    }

    /// Moves past the next page.
    pub fn finish(&mut self, page: &LogPage) {
        // The page can have more changes than were counted: while the link is down, the other region's writes are selected too.
        let waiting = self.waiting.saturating_sub(page.items.len() as u64).max(u64::from(page.next < self.last));
        *self = if page.next < self.counted { Lane { done: page.next, waiting, ..*self } } else { Lane::at(page.next) };
    }
}

impl SetAside {
    /// Records the outcome for a version that was written at `since`. Returns false if there is no room for its key.
    pub fn note(
        &mut self,
        (key, clock): (ObjectKey, Clock),
        outcome: Result<(), Undelivered>,
        since: WallTime,
    ) -> bool {
        match outcome {
            Ok(()) | Err(Undelivered::NotHeld) => {
                if self.keys.get(&key).is_some_and(|waiting| clock.covers_all(&waiting.clock)) {
                    self.keys.remove(&key);
                }
            }
            Err(_) if self.keys.len() >= MAX_SET_ASIDE && !self.keys.contains_key(&key) => return false,
            Err(reason) => {
                let waiting = self.keys.entry(key).or_insert(Waiting { clock: Clock::default(), reason, since });
                waiting.reason = reason;
                if !waiting.clock.covers_all(&clock) {
                    waiting.clock = clock;
                }
            }
        }
        true
    }

    /// Up to `limit` versions for the next retry. All keys take turns.
    pub fn next_retry(&mut self, limit: usize) -> Vec<(ObjectKey, Clock)> {
        let after = self.last_retried.take().map_or(Bound::Unbounded, Bound::Excluded);
        let in_turn = self.keys.range((after, Bound::Unbounded)).chain(&self.keys).take(limit.min(self.keys.len()));
        let versions: Vec<_> = in_turn.map(|(key, waiting)| (key.clone(), waiting.clock.clone())).collect();
        self.last_retried = versions.last().map(|(key, _)| key.clone());
        versions
    }

    pub fn count(&self) -> usize {
        self.keys.len()
    }

    /// The key that has waited longest, with its reason and the time of its write.
    pub fn oldest(&self) -> Option<(&ObjectKey, Undelivered, WallTime)> {
        self.keys.iter().map(|(key, waiting)| (key, waiting.reason, waiting.since)).min_by_key(|(.., since)| *since)
    }

    /// Whether the stored position in the log has to stay, so that a restart finds these keys again.
    pub fn holds_position(&self) -> bool {
        self.keys.values().any(|waiting| !waiting.reason.is_permanent())
    }
}
