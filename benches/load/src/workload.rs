//! What clients do, and how often.

use rand::RngExt as _;
use rand::rngs::SmallRng;

/// The share of each operation, in percent. The shares add up to 100.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Workload {
    pub gets: u8,
    pub puts: u8,
    pub inserts: u8,
    pub modifies: u8,
    pub ranges: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    Get,
    /// Writes a key that exists.
    Put,
    /// Writes a new key.
    Insert,
    /// Reads a key, then writes it.
    Modify,
    /// Reads a key and the keys that follow it.
    Range,
}

/// The workloads with a letter are those of YCSB, the Yahoo! Cloud Serving Benchmark.
impl Workload {
    pub const GET: Workload = Workload { gets: 100, puts: 0, inserts: 0, modifies: 0, ranges: 0 };
    pub const PUT: Workload = Workload { gets: 0, puts: 100, inserts: 0, modifies: 0, ranges: 0 };
    pub const MIXED: Workload = Workload { gets: 50, puts: 50, inserts: 0, modifies: 0, ranges: 0 };
    pub const YCSB_A: Workload = Workload::MIXED;
    pub const YCSB_B: Workload = Workload { gets: 95, puts: 5, inserts: 0, modifies: 0, ranges: 0 };
    pub const YCSB_C: Workload = Workload::GET;
    /// YCSB combines this workload with [`Distribution::Latest`](crate::Distribution::Latest).
    pub const YCSB_D: Workload = Workload { gets: 95, puts: 0, inserts: 5, modifies: 0, ranges: 0 };
    pub const YCSB_E: Workload = Workload { gets: 0, puts: 0, inserts: 5, modifies: 0, ranges: 95 };
    pub const YCSB_F: Workload = Workload { gets: 50, puts: 0, inserts: 0, modifies: 50, ranges: 0 };

    pub fn writes(self) -> bool {
        self.gets + self.ranges < 100
    }

    pub(crate) fn shares(self) -> [(Operation, u8); 5] {
        [
            (Operation::Get, self.gets),
            (Operation::Put, self.puts),
            (Operation::Insert, self.inserts),
            (Operation::Modify, self.modifies),
            (Operation::Range, self.ranges),
        ]
    }

    pub(crate) fn choose(self, rng: &mut SmallRng) -> Operation {
        let mut percent = rng.random_range(0..100_u8);
        for (operation, share) in self.shares() {
            if percent < share {
                return operation;
            }
            percent -= share;
        }
        unreachable!("the shares add up to 100");
    }
}

impl Operation {
    pub fn name(self) -> &'static str {
        match self {
            Operation::Get => "get",
            Operation::Put => "put",
            Operation::Insert => "insert",
            Operation::Modify => "read-modify-write",
            Operation::Range => "range",
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    #[test]
    fn operations_have_their_shares() {
        let workload = Workload { gets: 40, puts: 25, inserts: 10, modifies: 5, ranges: 20 };
        let mut rng = SmallRng::seed_from_u64(1);
        let chosen: Vec<Operation> = (0..100_000).map(|_| workload.choose(&mut rng)).collect();
        for (operation, share) in workload.shares() {
            let percent = chosen.iter().filter(|chosen| **chosen == operation).count() as f64 / 1_000.0;
            assert!((percent - f64::from(share)).abs() < 1.0, "{percent}% of the operations are {}", operation.name());
        }
    }

    #[test]
    fn only_reading_workloads_write_nothing() {
        assert!(!Workload::GET.writes() && !Workload::YCSB_C.writes());
        assert!(Workload::YCSB_B.writes() && Workload::YCSB_D.writes() && Workload::YCSB_F.writes());
    }
}
