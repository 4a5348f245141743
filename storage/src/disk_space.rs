//! What a store may do with the free space of its disk. As the space shrinks, the store stops in this order:
//!
//! | free space | what stops |
//! | --- | --- |
//! | below the reserve | new values |
//! | down to the engine's working space | deletes, and changes that rewrite stored values |
//! | below the engine's own minimum | everything else, such as rounds of tombstone GC |

use std::iter;
use std::path::Path;

use starling_core::replica::DiskRoom;

/// The space that is kept for deletes is at least the configured reserve divided by this number.
const DELETES_DIVISOR: u64 = 4;
/// The rewrite budget of a batch is the spare space divided by this number. There are two writers, and each byte goes
/// to the WAL and to an SST file.
const REWRITE_DIVISOR: u64 = 4;

/// Sizes in bytes, at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// `u64::MAX` if the free space is unknown.
    free: u64,
    /// See [`Engine::working_space`](crate::Engine::working_space).
    working: u64,
    configured_reserve: u64,
}

impl DiskSpace {
    pub(crate) fn of(engine: &dyn crate::Engine, configured_reserve: u64) -> DiskSpace {
        let free = engine.free_bytes().unwrap_or(u64::MAX);
        DiskSpace { working: engine.working_space(free), free, configured_reserve }
    }

    /// The size of the file system that holds the directory, or will hold it once it is created.
    pub fn size_of_disk(directory: &Path) -> Option<u64> {
        let mut existing = directory.ancestors().chain(iter::once(Path::new(".")));
        let stat = existing.find_map(|path| rustix::fs::statvfs(path).ok())?;
        Some(stat.f_blocks * stat.f_frsize)
    }

    /// New values are refused when fewer bytes than this are free. It exceeds the configured reserve if compactions
    /// need more.
    pub fn reserve(self) -> u64 {
        self.configured_reserve.max(self.reserve_for_rescue())
    }

    /// Whether less than twice the reserve is free.
    pub fn is_low(self) -> bool {
        self.free < self.reserve().saturating_mul(2)
    }

    pub(crate) fn room(self) -> DiskRoom {
        match self.free {
            free if free >= self.reserve() => DiskRoom::Enough,
            free if free > self.working => DiskRoom::ForDeletes,
            _ => DiskRoom::None,
        }
    }

    /// Whether compactions and deletes have all the room that is kept for them.
    pub(crate) fn allows_rescue(self) -> bool {
        self.free >= self.reserve_for_rescue()
    }

    /// Bytes of stored values that one batch may rewrite.
    pub(crate) fn rewrite_budget(self) -> u64 {
        self.free.saturating_sub(self.working).div_ceil(REWRITE_DIVISOR)
    }

    fn reserve_for_rescue(self) -> u64 {
        self.working.saturating_add(self.configured_reserve / DELETES_DIVISOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn space(free: u64, working: u64) -> DiskSpace {
        DiskSpace { free, working, configured_reserve: 100 }
    }

    #[test]
    fn new_values_stop_before_deletes_and_deletes_before_compactions() {
        let rooms = [100, 99, 31, 30].map(|free| space(free, 30).room());
        assert_eq!(rooms, [DiskRoom::Enough, DiskRoom::ForDeletes, DiskRoom::ForDeletes, DiskRoom::None]);
        assert_eq!([70, 31, 30].map(|free| space(free, 30).rewrite_budget()), [10, 1, 0]);
    }

    #[test]
    fn the_disk_of_a_directory_that_does_not_exist_yet_is_found() {
        let here = DiskSpace::size_of_disk(Path::new("."));
        assert!(here.is_some_and(|size| size > 0));
        assert_eq!(DiskSpace::size_of_disk(Path::new("not/there/yet")), here);
    }

    #[test]
    fn the_reserve_grows_with_the_next_compaction() {
        assert_eq!([0, 75, 400].map(|working| space(0, working).reserve()), [100, 100, 425]);
        assert_eq!(space(424, 400).room(), DiskRoom::ForDeletes);
        assert!(space(849, 400).is_low() && !space(850, 400).is_low());
    }
}
