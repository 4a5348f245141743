//! Reads the records of a batch in parallel when they have to come from the disk.
//!
//! RocksDB reads one block after another. With more data than memory, a writer would wait for the disk once for each
//! write, although a disk serves many reads at once. Starting a thread costs more than a read from the kernel's page
//! cache, so the number of threads depends on how often recent reads have blocked. The duration of reads would be the
//! wrong signal, because it also grows on a busy CPU, where more threads only add work.

use std::mem::MaybeUninit;
use std::panic::resume_unwind;
use std::sync::Mutex;
use std::thread;

use crate::shared::lock;

/// The maximum number of threads for one batch, including the writer's own thread.
const MAX_THREADS: usize = 16;
/// The number of expected disk waits that justifies one thread.
const WAITS_PER_THREAD: f64 = 3.0;
/// The weight of the last batch in the average.
const SMOOTHING: f64 = 0.25;

#[derive(Default)]
pub(super) struct ParallelReads {
    /// A moving average.
    waits_per_key: Mutex<f64>,
}

impl ParallelReads {
    /// Calls `read` for parts of `keys`, and returns the results in the order of the keys.
    pub fn read<K: Sync, V: Send>(&self, keys: &[K], read: impl Fn(&[K]) -> Vec<V> + Sync) -> Vec<V> {
        let mut parts = keys.chunks(self.keys_per_thread(keys.len()));
        let Some(own) = parts.next() else { return Vec::new() };
        let read = &read;
        thread::scope(|scope| {
            let start =
                |part| (part, thread::Builder::new().name("reader".to_owned()).spawn_scoped(scope, move || read(part)));
            let others: Vec<_> = parts.map(start).collect();
            let before = waits_of_this_thread();
            let mut values = read(own);
            self.record_waits(own.len(), waits_of_this_thread() - before);
            for (part, thread) in others {
                values.extend(match thread {
                    Ok(thread) => thread.join().unwrap_or_else(|panic| resume_unwind(panic)),
                    Err(_too_many_threads) => read(part),
                });
            }
            values
        })
    }

    fn keys_per_thread(&self, keys: usize) -> usize {
        let threads = (keys as f64 * *lock(&self.waits_per_key) / WAITS_PER_THREAD) as usize;
        keys.div_ceil(threads.clamp(1, MAX_THREADS)).max(1)
    }

    fn record_waits(&self, keys: usize, waits: libc::c_long) {
        let mut average = lock(&self.waits_per_key);
        *average += (waits as f64 / keys as f64 - *average) * SMOOTHING;
    }
}

/// The voluntary context switches of this thread (getrusage(2)); 0 if the system does not tell.
fn waits_of_this_thread() -> libc::c_long {
    let mut usage = MaybeUninit::<libc::rusage>::zeroed();
    // SAFETY: the pointer is valid for one `rusage`. That struct has only integers, so it is initialised even if the
    // call fails.
    unsafe {
        libc::getrusage(libc::RUSAGE_THREAD, usage.as_mut_ptr());
        usage.assume_init().ru_nvcsw
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::time::Duration;

    use super::*;

    /// Reads 64 keys, and returns how many threads that took.
    fn threads_of_batch(reads: &ParallelReads, wait: Duration) -> usize {
        let keys: Vec<u8> = (0..64).collect();
        let read_one = |key: &u8| {
            thread::sleep(wait);
            (*key, thread::current().id())
        };
        let (values, threads): (Vec<u8>, HashSet<_>) =
            reads.read(&keys, |part| part.iter().map(read_one).collect()).into_iter().unzip();
        assert_eq!(values, keys);
        threads.len()
    }

    #[test]
    fn reads_run_in_parallel_only_while_they_wait() {
        let reads = ParallelReads::default();
        let after_many = |wait| (0..30).map(|_| threads_of_batch(&reads, wait)).collect::<Vec<_>>()[29];
        assert_eq!([0, 1, 0].map(Duration::from_millis).map(after_many), [1, MAX_THREADS, 1]);
    }

    #[test]
    fn nothing_is_read_without_keys() {
        assert_eq!(ParallelReads::default().read(&[0_u8; 0], |_| vec![1]), [0; 0]);
    }
}
