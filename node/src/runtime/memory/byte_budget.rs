//! A memory budget in bytes, which tasks share.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A semaphore over bytes. A request for more than the whole budget takes the whole budget; otherwise a large object
/// could never be read or copied.
#[derive(Debug, Clone)]
pub struct ByteBudget {
    kibibytes: Arc<Semaphore>,
    total: u32,
}

/// A reserved part of a [`ByteBudget`]. Dropping it releases the bytes.
#[derive(Debug)]
pub struct Share(OwnedSemaphorePermit);

impl ByteBudget {
    pub fn new(bytes: usize) -> ByteBudget {
        let total = kibibytes(bytes);
        ByteBudget { kibibytes: Arc::new(Semaphore::new(total as usize)), total }
    }

    /// Whether the bytes fit when nothing else is taken.
    pub fn could_hold(&self, bytes: usize) -> bool {
        kibibytes(bytes) <= self.total
    }

    /// None if the bytes do not fit now.
    pub fn try_take(&self, bytes: usize) -> Option<Share> {
        Arc::clone(&self.kibibytes).try_acquire_many_owned(self.needed_for(bytes)).ok().map(Share)
    }

    /// Waits until the bytes fit.
    pub async fn take(&self, bytes: usize) -> Share {
        let permit = Arc::clone(&self.kibibytes).acquire_many_owned(self.needed_for(bytes)).await;
        Share(permit.expect("the semaphore is never closed"))
    }

    /// Grows a share to at least `bytes`. Returns false if the budget has no room now.
    pub fn try_grow(&self, Share(permit): &mut Share, bytes: usize) -> bool {
        let held = u32::try_from(permit.num_permits()).unwrap_or(u32::MAX);
        let missing = self.needed_for(bytes).saturating_sub(held);
        missing == 0
            || Arc::clone(&self.kibibytes).try_acquire_many_owned(missing).map(|more| permit.merge(more)).is_ok()
    }

    fn needed_for(&self, bytes: usize) -> u32 {
        kibibytes(bytes).min(self.total)
    }
}

fn kibibytes(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(1 << 10)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_share_above_the_budget_waits_until_it_is_alone() {
        let budget = ByteBudget::new(4096);
        let other = budget.try_take(1);
        assert!(budget.try_take(1 << 30).is_none() && budget.take(1 << 30).now_or_never().is_none());
        drop(other);
        assert!(budget.take(1 << 30).now_or_never().is_some());
    }

    #[test]
    fn growing_twice_to_one_size_counts_once() {
        let budget = ByteBudget::new(4096);
        let mut share = budget.try_take(0).unwrap();
        assert!(budget.try_grow(&mut share, 3072) && budget.try_grow(&mut share, 3072));
        assert!(budget.try_take(1024).is_some() && budget.try_take(1025).is_none());
    }
}
