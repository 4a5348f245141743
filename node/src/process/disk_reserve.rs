//! The free space that a node leaves on its disk, unless `disk_reserve` sets it.
//!
//! Deletes, compactions, memtables and the WAL need room after new values are refused. That room does not depend on the
//! size of the disk, so the reserve has an upper limit. The store raises the reserve while its next compaction needs
//! more ([`starling_storage::DiskSpace`]); that need grows with `write_buffer`.

use std::iter;
use std::path::Path;

use crate::config::{Config, MIN_RESERVE, room_for_tables};

/// The default reserve is the size of the disk divided by this.
const DIVISOR: u64 = 20;
const MAX_RESERVE: u64 = 1 << 30;

/// Chooses the reserve by the size of the disk, if the configuration leaves that to the node.
pub fn provide(config: &mut Config) {
    if config.has_automatic_reserve
        && let Some(disk) = disk_size(&config.data_dir)
    {
        choose(config, disk);
        tracing::info!(disk, disk_reserve = config.store.disk_reserve, "chose the reserve by the size of the disk");
    }
}

fn choose(config: &mut Config, disk: u64) {
    config.store.disk_reserve = reserve_for(disk);
    config.rocks.min_free = room_for_tables(config.store.disk_reserve, config.rocks.write_buffer as u64);
}

fn reserve_for(disk: u64) -> u64 {
    (disk / DIVISOR).clamp(MIN_RESERVE, MAX_RESERVE)
}

/// The size of the file system that holds the directory, or will hold it once it is created.
fn disk_size(directory: &Path) -> Option<u64> {
    let mut existing = directory.ancestors().chain(iter::once(Path::new(".")));
    let stat = existing.find_map(|path| rustix::fs::statvfs(path).ok())?;
    Some(stat.f_blocks * stat.f_frsize)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Settings;

    #[test]
    fn the_reserve_is_a_share_of_the_disk_within_limits() {
        assert_eq!(reserve_for(1 << 30), 256 << 20);
        assert_eq!(reserve_for(10 << 30), 512 << 20);
        assert_eq!(reserve_for(4 << 40), 1 << 30);
    }

    #[test]
    fn a_larger_reserve_has_room_for_larger_write_buffers() {
        let flags = [("name", "n1"), ("write_buffer", "256MiB")].map(|(key, value)| (key.to_owned(), value.to_owned()));
        let settings = Settings::collect(None, std::iter::empty(), flags.into_iter());
        let mut config = Config::from_settings(&settings).unwrap();
        choose(&mut config, 4 << 40);
        assert_eq!((config.store.disk_reserve, config.rocks.min_free), (1 << 30, 256 << 20));
    }

    #[test]
    fn the_disk_of_a_directory_that_does_not_exist_yet_is_found() {
        let here = disk_size(Path::new("."));
        assert!(here.is_some_and(|size| size > 0));
        assert_eq!(disk_size(Path::new("not/there/yet")), here);
    }
}
