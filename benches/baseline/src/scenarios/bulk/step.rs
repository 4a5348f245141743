//! The time, CPU, memory and disk writes of one operation on all records.

use std::time::{Duration, Instant};

use super::{MB, MIB};
use crate::report::{markdown, number};
use crate::usage::{Usage, written_bytes};

const TITLES: [&str; 7] = [
    "step",
    "seconds",
    "records/s",
    "CPU of the nodes, µs",
    "CPU of the client, µs",
    "written, MB",
    "peak of a node, MiB",
];

pub struct Step {
    name: &'static str,
    records: u64,
    pub elapsed: Duration,
    /// The CPU time of the processes that hold the data.
    cpu_micros: u64,
    /// The CPU time of the CLI, or of the load.
    client_cpu_micros: u64,
    /// What the processes that hold the data have written to the disk.
    pub written_bytes: u64,
    /// The highest resident memory of any node since its start.
    pub peak_bytes: u64,
}

/// Measures a step.
pub struct Meter {
    /// Empty for a baseline, which runs in this process or in its child.
    nodes: Vec<u32>,
    before: Counters,
    began: Instant,
}

struct Counters {
    nodes: Usage,
    /// This process, and its children that have ended.
    own: Usage,
    written_bytes: u64,
}

impl Meter {
    pub fn of_nodes(nodes: Vec<u32>) -> anyhow::Result<Meter> {
        Ok(Meter { before: Counters::read(&nodes)?, nodes, began: Instant::now() })
    }

    pub fn of_baseline() -> anyhow::Result<Meter> {
        Meter::of_nodes(Vec::new())
    }

    /// Ends the step, and prints its line.
    pub fn stop(&self, name: &'static str, records: u64) -> anyhow::Result<Step> {
        let (elapsed, after) = (self.began.elapsed(), Counters::read(&self.nodes)?);
        let (nodes, own) =
            (after.nodes.cpu_micros_since(&self.before.nodes), after.own.cpu_micros_since(&self.before.own));
        let (cpu_micros, client_cpu_micros) = if self.nodes.is_empty() { (own, 0) } else { (nodes, own) };
        let written_bytes = after.written_bytes.saturating_sub(self.before.written_bytes);
        let peak_bytes = after.nodes.peak_bytes;
        let step = Step { name, records, elapsed, cpu_micros, client_cpu_micros, written_bytes, peak_bytes };
        let cells = TITLES.iter().zip(step.row()).skip(1).filter(|(_, cell)| !cell.is_empty());
        eprintln!("{name}: {}", cells.map(|(title, cell)| format!("{title} {cell}")).collect::<Vec<_>>().join("; "));
        Ok(step)
    }
}

impl Counters {
    fn read(nodes: &[u32]) -> anyhow::Result<Counters> {
        let own = [std::process::id()];
        let written_bytes = written_bytes(if nodes.is_empty() { &own } else { nodes })?;
        Ok(Counters { nodes: Usage::of(nodes)?, own: Usage::of(&own)?, written_bytes })
    }
}

impl Step {
    pub fn per_second(&self) -> f64 {
        self.records as f64 / self.elapsed.as_secs_f64()
    }

    fn row(&self) -> Vec<String> {
        let each = |micros: u64| micros as f64 / self.records as f64;
        let values = [
            self.elapsed.as_secs_f64(),
            self.per_second(),
            each(self.cpu_micros),
            each(self.client_cpu_micros),
            self.written_bytes as f64 / MB,
            self.peak_bytes as f64 / MIB,
        ];
        let cells = values.map(|value| if value > 0.0 { number(value) } else { String::new() });
        [self.name.to_owned()].into_iter().chain(cells).collect()
    }
}

pub fn median(mut runs: Vec<Step>) -> Step {
    runs.sort_by_key(|run| run.elapsed);
    runs.swap_remove(runs.len() / 2)
}

/// CPU times are for one record.
pub fn table<'a>(title: &str, steps: impl IntoIterator<Item = &'a Step>) -> String {
    let rows = [TITLES.map(str::to_owned).to_vec()].into_iter().chain(steps.into_iter().map(Step::row));
    format!("**{title}**\n\n{}", markdown(&rows.collect::<Vec<_>>()))
}
