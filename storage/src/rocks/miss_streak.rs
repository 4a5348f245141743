//! Decides whether a search in RocksDB's memory is worth trying.
//!
//! A search fails when it needs a block from the disk. By then it has done most of the work of a read, and a blocking
//! thread has to repeat that work. With far more data than cache, nearly all searches fail.

use std::sync::atomic::{AtomicU32, Ordering};

/// After this many misses in a row, [`SKIPPED`] searches are left out.
const STREAK: u32 = 8;
const SKIPPED: u32 = 64;

/// The number of misses in a row, plus the searches that were skipped after them. If threads race and an update is
/// lost, the pause only begins or ends a little later.
#[derive(Default)]
pub(super) struct MissStreak(AtomicU32);

impl MissStreak {
    /// None if the search has missed, or was skipped.
    pub fn attempt<T>(&self, search: impl FnOnce() -> Option<T>) -> Option<T> {
        let streak = self.0.load(Ordering::Relaxed);
        let found = if streak < STREAK { search() } else { None };
        self.0.store(if found.is_some() { 0 } else { (streak + 1) % (STREAK + SKIPPED) }, Ordering::Relaxed);
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn skipped_after(misses: u32, streak: &MissStreak) -> Option<usize> {
        (0..misses).for_each(|_| assert_eq!(streak.attempt(|| None::<()>), None));
        (0..1000).position(|_| streak.attempt(|| Some(())).is_some())
    }

    #[test]
    fn searches_pause_only_after_many_misses_in_a_row() {
        let streak = MissStreak::default();
        assert_eq!([7, 7, 8, 0].map(|misses| skipped_after(misses, &streak)), [0, 0, 64, 0].map(Some));
    }
}
