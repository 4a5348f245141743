//! Counts the answers that wait in a server's memory for their callers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::frames::SMALL;

/// The unsent answers of all connections that share a [`ReceiveBudget`](crate::connection::ReceiveBudget).
///
/// The server sends every answer, because it cannot know whether the call has changed something. A read-only handler
/// checks this count as its last step, and refuses the call if there is no room.
#[derive(Debug)]
pub struct UnsentAnswers {
    bytes: AtomicUsize,
    limit: usize,
}

/// What one connection has added to the count.
pub(super) struct UnsentShare {
    all: Arc<UnsentAnswers>,
    bytes: usize,
}

impl UnsentAnswers {
    pub(crate) fn new(limit: usize) -> Arc<UnsentAnswers> {
        Arc::new(UnsentAnswers { bytes: AtomicUsize::new(0), limit })
    }

    /// A small answer always has room. A large answer has room while the count is below the limit.
    pub fn has_room_for(&self, bytes: usize) -> bool {
        bytes <= SMALL || self.bytes.load(Ordering::Relaxed) < self.limit
    }
}

impl UnsentShare {
    pub fn new(all: Arc<UnsentAnswers>) -> UnsentShare {
        UnsentShare { all, bytes: 0 }
    }

    /// Records the length of the connection's send buffer. The buffer's memory is freed only when all of it is sent.
    pub fn update(&mut self, unsent: usize) {
        if unsent == 0 && self.bytes > 0 {
            self.all.bytes.fetch_sub(std::mem::take(&mut self.bytes), Ordering::Relaxed);
        } else if unsent > self.bytes.max(SMALL) {
            self.all.bytes.fetch_add(unsent - std::mem::replace(&mut self.bytes, unsent), Ordering::Relaxed);
        }
    }
}

impl Drop for UnsentShare {
    fn drop(&mut self) {
        self.update(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_answers_have_no_room_until_others_are_sent_or_their_connection_ends() {
        let all = UnsentAnswers::new(2 << 20);
        let [mut one, mut other] = [(); 2].map(|()| UnsentShare::new(Arc::clone(&all)));
        one.update(1 << 20);
        assert!(all.has_room_for(1 << 30));
        other.update(1 << 20);
        other.update(1);
        assert!(!all.has_room_for(SMALL + 1) && all.has_room_for(SMALL));
        other.update(0);
        assert!(all.has_room_for(SMALL + 1));
        one.update(2 << 20);
        drop(one);
        assert!(all.has_room_for(SMALL + 1));
    }
}
