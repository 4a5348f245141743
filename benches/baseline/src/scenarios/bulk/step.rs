//! The time, CPU and disk writes of one operation on all records.

use std::time::{Duration, Instant};

use crate::report::{markdown, number};
use crate::usage::{Usage, written_bytes};

pub const TITLES: [&str; 3] = ["step", "records/s", "CPU, µs"];

pub struct Step {
    name: &'static str,
    records: u64,
    elapsed: Duration,
    /// The CPU time of the nodes.
    cpu_micros: u64,
    /// What the nodes have written to the disk.
    pub written_bytes: u64,
}

/// Measures a step.
pub struct Meter {
    nodes: Vec<u32>,
    usage_before: Usage,
    written_before: u64,
    began: Instant,
}

impl Meter {
    pub fn of_nodes(nodes: Vec<u32>) -> anyhow::Result<Meter> {
        let (usage_before, written_before) = (Usage::of(&nodes)?, written_bytes(&nodes)?);
        Ok(Meter { nodes, usage_before, written_before, began: Instant::now() })
    }

    /// Ends the step, and prints its line.
    pub fn stop(&self, name: &'static str, records: u64) -> anyhow::Result<Step> {
        let elapsed = self.began.elapsed();
        let cpu_micros = Usage::of(&self.nodes)?.cpu_micros_since(&self.usage_before);
        let written_bytes = written_bytes(&self.nodes)?.saturating_sub(self.written_before);
        eprintln!("{name}: {records} records in {elapsed:.1?}; the nodes wrote {} MiB", written_bytes >> 20);
        Ok(Step { name, records, elapsed, cpu_micros, written_bytes })
    }
}

impl Step {
    pub fn per_second(&self) -> f64 {
        self.records as f64 / self.elapsed.as_secs_f64()
    }

    pub fn row(&self) -> Vec<String> {
        vec![self.name.to_owned(), number(self.per_second()), number(self.cpu_micros as f64 / self.records as f64)]
    }
}

/// CPU times are for one record.
pub fn table(steps: &[Step]) -> String {
    let rows = [TITLES.map(str::to_owned).to_vec()].into_iter().chain(steps.iter().map(Step::row));
    markdown(&rows.collect::<Vec<_>>())
}
