//! The free space that a node leaves on its disk, unless `disk_reserve` sets it, and the memtables and the change log that
//! suit the disk.
//!
//! Deletes, compactions, memtables and the WAL need room after new values are refused. That room does not depend on the
//! size of the disk, so the reserve has an upper limit. The store raises the reserve while its next compaction needs
//! more ([`starling_storage::DiskSpace`]); that need grows with `write_buffer`.

use starling_storage::{DiskSpace, RocksOptions};

use crate::config::{Config, MIN_RESERVE, Settings, room_for_tables};

/// The default reserve is the size of the disk divided by this.
const DIVISOR: u64 = 20;
const MAX_RESERVE: u64 = 1 << 30;
/// An automatic memtable is at most the reserve divided by this, so that the reserve holds the flushes and the WAL.
const RESERVE_BUFFERS: u64 = 8;
/// No disk lowers an automatic memtable below this size.
const SMALL_DISK_BUFFER: u64 = MIN_RESERVE / RESERVE_BUFFERS;
/// The default change log is the size of the disk divided by this. An interrupted backup then has time to resume before
/// its cursors expire.
const LOG_DIVISOR: u64 = 100;

/// Chooses the reserve, the memtable size and the log size by the size of the disk, as far as the settings leave them to the node.
pub fn provide(config: &mut Config, settings: &Settings) {
    let disk = DiskSpace::size_of_disk(&config.data_dir).unwrap_or(0);
    choose(config, disk, is_automatic(settings, "write_buffer"));
    choose_log_size(config, disk, settings);
    let (disk_reserve, write_buffer) = (config.store.disk_reserve, config.rocks.write_buffer);
    tracing::info!(disk, disk_reserve, write_buffer, "chose the reserve by the size of the disk");
}

fn choose(config: &mut Config, disk: u64, has_automatic_buffer: bool) {
    if config.has_automatic_reserve {
        config.store.disk_reserve = reserve_for(disk);
    }
    if has_automatic_buffer {
        let fitting = (disk / RocksOptions::LARGE_DISK_BUFFERS).min(config.store.disk_reserve / RESERVE_BUFFERS);
        config.rocks.write_buffer = (config.rocks.write_buffer as u64).min(fitting.max(SMALL_DISK_BUFFER)) as usize;
    }
    config.rocks.min_free = room_for_tables(config.store.disk_reserve, config.rocks.write_buffer as u64);
}

fn choose_log_size(config: &mut Config, disk: u64, settings: &Settings) {
    if is_automatic(settings, "feed_log_size") {
        config.feed_retention.bytes = config.feed_retention.bytes.max(disk / LOG_DIVISOR);
    }
}

fn is_automatic(settings: &Settings, key: &str) -> bool {
    settings.get(key).is_some_and(|(value, _)| value == "auto")
}

fn reserve_for(disk: u64) -> u64 {
    (disk / DIVISOR).clamp(MIN_RESERVE, MAX_RESERVE)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(key: &str, value: &str) -> Settings {
        let flags = [("name", "n1"), (key, value)].map(|(key, value)| (key.to_owned(), value.to_owned()));
        Settings::collect(None, std::iter::empty(), flags.into_iter())
    }

    fn config(key: &str, value: &str) -> Config {
        Config::from_settings(&settings(key, value)).unwrap()
    }

    #[test]
    fn an_automatic_change_log_is_a_hundredth_of_a_large_disk() {
        let gibibytes = |(size, disk): (&str, u64)| {
            let mut config = config("feed_log_size", size);
            choose_log_size(&mut config, disk << 30, &settings("feed_log_size", size));
            config.feed_retention.bytes >> 30
        };
        assert_eq!([("auto", 10), ("auto", 1000), ("2GiB", 1000)].map(gibibytes), [1, 10, 2]);
    }

    #[test]
    fn the_reserve_is_a_share_of_the_disk_within_limits() {
        assert_eq!(reserve_for(1 << 30), 256 << 20);
        assert_eq!(reserve_for(10 << 30), 512 << 20);
        assert_eq!(reserve_for(4 << 40), 1 << 30);
    }

    #[test]
    fn a_larger_reserve_has_room_for_larger_write_buffers() {
        let mut config = config("write_buffer", "256MiB");
        choose(&mut config, 4 << 40, false);
        assert_eq!((config.store.disk_reserve, config.rocks.min_free), (1 << 30, 256 << 20));
    }

    #[test]
    fn automatic_memtables_are_large_only_with_much_memory_and_a_large_disk() {
        let mebibytes = |(memory, disk): (&str, u64)| {
            let mut config = config("memory_limit", memory);
            choose(&mut config, disk << 30, true);
            config.rocks.write_buffer >> 20
        };
        let machines = [("256MiB", 1000), ("1GiB", 1000), ("8GiB", 1), ("8GiB", 32), ("8GiB", 1000)];
        assert_eq!(machines.map(mebibytes), [8, 32, 32, 64, 128]);
    }
}
