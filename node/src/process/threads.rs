//! How a node divides the CPUs between request threads and the store's writer threads.

use std::thread::available_parallelism;

use crate::runtime::memory::MemoryBudgets;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Threads {
    /// The number of request threads, unless the setting `threads` overrides it.
    pub requests: usize,
    pub writers: usize,
}

impl Threads {
    pub fn of_this_machine(memory: &MemoryBudgets) -> Threads {
        let Threads { requests, writers } = Threads::with_processors(available_parallelism().map_or(1, usize::from));
        Threads { requests: requests.min(memory.threads), writers: if memory.is_tight { 1 } else { writers } }
    }

    fn with_processors(processors: usize) -> Threads {
        Threads {
            // Leave one CPU for writers and compactions. Another request thread would only add wake-ups and make
            // batches smaller.
            requests: (processors - 1).max(1),
            // On a small machine, a second writer would only halve the batch size.
            writers: if processors > 2 { 2 } else { 1 },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_processor_is_left_to_the_store_if_there_are_several() {
        let threads = [1, 2, 3, 16].map(Threads::with_processors);
        assert_eq!(threads.map(|threads| (threads.requests, threads.writers)), [(1, 1), (1, 1), (2, 2), (15, 2)]);
    }
}
