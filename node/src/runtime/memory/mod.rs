//! Divides the memory limit of a node into budgets.
//!
//! Each budget is a share of the limit, up to a size beyond which more would not help. The shares leave much room, for
//! three reasons. A value is copied several times on its way to the disk. A compaction holds a block of each of its SST
//! files, and a block is at least one object. And the kernel's page cache holds the compressed SST files.

mod byte_budget;
pub mod limit;

use bytesize::ByteSize;

pub use self::byte_budget::{ByteBudget, Share};

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// The minimum memory limit. With less, the largest values and a password hash (19 MiB) do not fit beside the budgets.
pub const MIN_LIMIT: u64 = 256 * MIB;
/// Below this limit, a node trades some speed for lower memory use.
const TIGHT_BELOW: u64 = GIB;
/// The limit that is assumed if the system reports none. With more memory, only the cache and the number of threads
/// grow.
pub const AMPLE_LIMIT: u64 = 16 * GIB;

/// Sizes are in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryBudgets {
    pub limit: u64,
    /// The default of `block_cache`.
    pub block_cache: usize,
    /// The default of `write_buffer` on a large disk. All memtables together have up to 3.5 times this size.
    pub write_buffer: usize,
    /// How many of its files the store may keep open. An open file holds the top of its index in memory.
    pub open_files: usize,
    /// The default of `max_request_bytes`.
    pub requests: usize,
    /// The default of `max_connections`.
    pub connections: usize,
    /// The default of `max_http_connections`.
    pub http_connections: usize,
    /// The budget for HTTP request bodies. Response bodies get a separate budget of the same size.
    pub http_bodies: usize,
    /// The budget for incoming messages from clients. Unread replies get a separate budget of the same size.
    pub client_messages: usize,
    /// Like `client_messages`, for messages from and to peers.
    pub peer_messages: usize,
    /// The budget for replica writes from other nodes that wait for the store.
    pub replica_writes: usize,
    /// The budget for objects that hinted handoff and anti-entropy are sending.
    pub background_sends: usize,
    /// How many partitions a ring change or a rebuild copies at once.
    pub parallel_partitions: usize,
    /// How many objects are read from the disk at once. This limits a count, because an object's size is known only
    /// after the read.
    pub object_reads: usize,
    /// Upper limit for the default number of request threads, because each thread has its own heap.
    pub threads: usize,
    /// Whether memory is scarce. The allocator then returns free memory at once, and the store holds few records at a
    /// time.
    pub is_tight: bool,
}

impl MemoryBudgets {
    /// A limit below [`MIN_LIMIT`] gets the budgets of that minimum.
    pub fn of(limit: u64) -> MemoryBudgets {
        let share =
            |divisor: u64, most: u64| usize::try_from((limit.max(MIN_LIMIT) / divisor).min(most)).unwrap_or(usize::MAX);
        MemoryBudgets {
            limit,
            block_cache: share(16, u64::MAX),
            write_buffer: share(32, 128 * MIB),
            open_files: share(512 * KIB, 16_384),
            requests: share(16, 256 * MIB),
            connections: share(2 * MIB, 1024),
            http_connections: share(512 * KIB, 16_384),
            http_bodies: share(16, 256 * MIB),
            client_messages: share(32, 256 * MIB),
            peer_messages: share(16, GIB),
            replica_writes: share(8, 2 * GIB),
            background_sends: share(32, 512 * MIB),
            parallel_partitions: share(256 * MIB, 4),
            object_reads: share(128 * MIB, 32),
            threads: share(128 * MIB, 1024),
            is_tight: limit < TIGHT_BELOW,
        }
    }

    /// Why the budgets do not fit the memory that the process may use now. The memory limit can be lowered while the
    /// process runs.
    pub fn shortage(&self, available: Option<u64>) -> Option<String> {
        let available = available?;
        let [has, minimum, planned] = [available, MIN_LIMIT, self.limit].map(ByteSize);
        if available < MIN_LIMIT {
            return Some(format!("it may use {has} of memory, and needs at least {minimum}"));
        }
        // Allow 10 % of slack, because a machine reports a little less memory than it has.
        (available < self.limit / 10 * 9)
            .then(|| format!("it may use {has} of memory, but its budgets are for {planned}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counted_bytes(of: MemoryBudgets) -> u64 {
        let both_ways = 2 * (of.http_bodies + of.client_messages + of.peer_messages);
        let store = of.block_cache + of.write_buffer * 7 / 2;
        (store + of.requests + both_ways + of.replica_writes + of.background_sends) as u64
    }

    #[test]
    fn the_budgets_leave_room_at_every_limit() {
        for limit in (MIN_LIMIT..=2 * AMPLE_LIMIT).step_by(64 << 20) {
            assert!(counted_bytes(MemoryBudgets::of(limit)) <= limit * 3 / 4, "{limit}");
        }
    }

    #[test]
    fn with_ample_memory_only_the_cache_and_the_threads_grow() {
        let (ample, more) = (MemoryBudgets::of(AMPLE_LIMIT), MemoryBudgets::of(4 * AMPLE_LIMIT));
        assert_eq!(more, MemoryBudgets { limit: more.limit, block_cache: 4 << 30, threads: 512, ..ample });
        assert_eq!((ample.requests, ample.write_buffer, ample.peer_messages), (256 << 20, 128 << 20, 1 << 30));
        assert_eq!((ample.connections, ample.http_connections, ample.is_tight), (1024, 16_384, false));
    }

    #[test]
    fn a_limit_below_the_minimum_gets_the_budgets_of_the_minimum() {
        let (least, none) = (MemoryBudgets::of(MIN_LIMIT), MemoryBudgets::of(0));
        assert_eq!(none, MemoryBudgets { limit: 0, ..least });
    }

    #[test]
    fn memory_is_short_below_the_minimum_and_below_the_limit_of_the_budgets() {
        let shortage = |limit, available| MemoryBudgets::of(limit * MIB).shortage(Some(available * MIB));
        assert_eq!([shortage(256, 256), shortage(256, 4096), shortage(4096, 3900)], [None, None, None]);
        assert_eq!(shortage(128, 128).unwrap(), "it may use 128.0 MiB of memory, and needs at least 256.0 MiB");
        assert_eq!(shortage(1024, 512).unwrap(), "it may use 512.0 MiB of memory, but its budgets are for 1.0 GiB");
    }
}
