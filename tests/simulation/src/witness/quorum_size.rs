//! How many replicas a request needs. The witness computes this independently, so that it notices a bug in the
//! product's quorum code.

use starling_core::quorum::Level;

use crate::workload;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuorumSize {
    /// Distinct nodes, including fallbacks.
    pub replicas: usize,
    pub primaries: usize,
}

impl QuorumSize {
    /// The quorum for a key with `copies` primaries. `all` is the request's `r` or `w`, and `primaries` is its `pr` or
    /// `pw`.
    pub fn of(all: Level, primaries: Level, copies: usize) -> QuorumSize {
        let number = |level: Level, default: usize| match level {
            Level::Count(count) => usize::from(count).min(copies),
            Level::One => 1,
            Level::Quorum => copies / 2 + 1,
            Level::All => copies,
            Level::Default => default,
        };
        let replicas = number(all, copies / 2 + 1);
        let by_default = if workload::has_sloppy_buckets() { 0 } else { replicas };
        QuorumSize { replicas, primaries: number(primaries, by_default) }
    }

    /// Whether fallbacks count.
    pub fn is_sloppy(self) -> bool {
        self.primaries < self.replicas
    }

    pub fn has_majority_of(self, copies: usize) -> bool {
        self.primaries > copies / 2
    }

    pub fn is_met(self, replicas: usize, primaries: usize) -> bool {
        replicas >= self.replicas && primaries >= self.primaries
    }
}
