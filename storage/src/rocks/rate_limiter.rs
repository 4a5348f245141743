//! RocksDB's rate limiter, with a rate that can change while the database is open.
//!
//! RocksDB's C API and the Rust binding can set the rate only once. So this module calls the C++ setter directly. If a
//! new RocksDB changes that method, linking fails. If it changes the layout of the handle, the test below fails.

use std::ffi::c_void;

use librocksdb_sys as ffi;
use rocksdb::{AsRawPtr as _, Options};

/// The bytes of one period are written in one burst.
const REFILL_MICROS: i64 = 10_000;
/// A compaction goes before a flush in one of this many periods.
const FAIRNESS: i32 = 10;

unsafe extern "C" {
    /// `rocksdb::GenericRateLimiter::SetBytesPerSecond(int64_t)`
    #[link_name = "_ZN7rocksdb18GenericRateLimiter17SetBytesPerSecondEl"]
    fn set_bytes_per_second(this: *mut c_void, rate: i64);
}

/// Limits the bytes that flushes and compactions write. It does not apply to the WAL.
pub(super) struct RateLimiter(*mut ffi::rocksdb_ratelimiter_t);

// SAFETY: the handle belongs to no thread.
unsafe impl Send for RateLimiter {}
// SAFETY: the handle never changes, and the limiter takes its own mutex.
unsafe impl Sync for RateLimiter {}

impl RateLimiter {
    /// The highest rate, in bytes per second. It is not higher, because the unused bytes of a period stay available
    /// after the rate is lowered.
    pub const MAX_RATE: u64 = 4 << 30;

    /// Adds a limiter with [`RateLimiter::MAX_RATE`] to the options.
    pub fn add_to(options: &mut Options) -> RateLimiter {
        // SAFETY: the numbers are positive, and the options are borrowed exclusively. The options share the ownership
        // of the limiter, so they may outlive the handle.
        unsafe {
            let handle = ffi::rocksdb_ratelimiter_create(RateLimiter::MAX_RATE.cast_signed(), REFILL_MICROS, FAIRNESS);
            ffi::rocksdb_options_set_ratelimiter(options.as_raw_ptr(), handle);
            RateLimiter(handle)
        }
    }

    pub fn set(&self, bytes_per_second: u64) {
        let rate = bytes_per_second.clamp(1 << 10, RateLimiter::MAX_RATE).cast_signed();
        // SAFETY: the handle is a `shared_ptr`, whose first word points to the object in both libstdc++ and libc++.
        // That object is a `GenericRateLimiter`, which has a single base class. The rate is positive.
        unsafe { set_bytes_per_second(*self.0.cast::<*mut c_void>(), rate) }
    }
}

impl Drop for RateLimiter {
    fn drop(&mut self) {
        // SAFETY: the handle was created in `add_to`, and is not used again.
        unsafe { ffi::rocksdb_ratelimiter_destroy(self.0) }
    }
}

#[cfg(test)]
mod tests {
    use std::thread;
    use std::time::Duration;

    use rocksdb::DB;
    use rocksdb::statistics::Ticker;

    use super::*;

    #[test]
    fn a_running_flush_follows_the_rate() {
        let (directory, mut options) = (tempfile::tempdir().unwrap(), Options::default());
        options.create_if_missing(true);
        options.enable_statistics();
        let limiter = RateLimiter::add_to(&mut options);
        // At this rate, the flush would take more than two hours.
        limiter.set(1 << 10);
        let db = DB::open(&options, directory.path()).unwrap();
        db.put(b"key", rand::random_iter().take(8 << 20).collect::<Vec<u8>>()).unwrap();
        thread::scope(|scope| {
            let flush = scope.spawn(|| db.flush().unwrap());
            while !flush.is_finished() && options.get_ticker_count(Ticker::NumberRateLimiterDrains) < 10 {
                thread::sleep(Duration::from_millis(10));
            }
            assert!(!flush.is_finished());
            limiter.set(RateLimiter::MAX_RATE);
        });
        assert_eq!(db.live_files().unwrap().len(), 1);
    }
}
