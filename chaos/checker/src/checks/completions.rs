//! Finds the operations that had ended before another one was invoked.

use crate::history::Entry;

/// A cursor over operations in the order in which they ended. Query it with operations in order of invocation.
pub struct Completions<'a, T> {
    by_end: Vec<(&'a Entry, T)>,
    next: usize,
}

impl<'a, T: Copy> Completions<'a, T> {
    pub fn new(mut operations: Vec<(&'a Entry, T)>) -> Self {
        operations.sort_by_key(|(entry, _)| (entry.ended, entry.number));
        Completions { by_end: operations, next: 0 }
    }

    /// The operations that ended before `entry` was invoked, without those that an earlier call returned.
    pub fn newly_ended_before(&mut self, entry: &Entry) -> impl Iterator<Item = (&'a Entry, T)> {
        let begin = self.next;
        while self.by_end.get(self.next).is_some_and(|(earlier, _)| earlier.ended < entry.invoked) {
            self.next += 1;
        }
        self.by_end[begin..self.next].iter().copied()
    }

    /// The operations of the same session that ended at exactly the time at which `entry` was invoked. A later call of
    /// `newly_ended_before` returns them again.
    pub fn ended_at_invocation(&self, entry: &Entry) -> impl Iterator<Item = (&'a Entry, T)> {
        let same_time = self.by_end[self.next..].iter().take_while(|(earlier, _)| earlier.ended == entry.invoked);
        same_time.filter(|(earlier, _)| earlier.ended_before(entry)).copied()
    }
}
