//! Splits a long run of writes into intervals, to show whether its figures level off.

use std::time::{Duration, Instant};

use starling_load::Running;

use crate::report::{markdown, number, ratio};
use crate::systems::{NODES, StarlingCluster, System as _};
use crate::usage::Usage;

pub const INTERVALS: u32 = 20;
const SIZE_SAMPLES: u32 = 6;
const COLUMNS: usize = 7;

pub struct Intervals<'a> {
    cluster: &'a StarlingCluster,
    writes: &'a Running<()>,
    titles: [&'static str; COLUMNS],
    began: Instant,
    last: Totals,
    ended: Vec<Interval>,
}

/// In bytes, summed over all nodes.
pub struct Sizes {
    disk: u64,
    memory: u64,
}

struct Interval {
    ended_after: Duration,
    figures: [f64; COLUMNS],
}

struct Totals {
    at: Instant,
    writes: u64,
    removed: u64,
    usage: Usage,
}

impl<'a> Intervals<'a> {
    /// `rate` is the title of the first column. The last two columns have the scenario's `own` figures.
    pub async fn start(
        cluster: &'a StarlingCluster,
        writes: &'a Running<()>,
        rate: &'static str,
        own: [&'static str; 2],
    ) -> anyhow::Result<Intervals<'a>> {
        let titles = [rate, "CPU, µs", "removed keys/s", "disk, MiB", "memory, MiB", own[0], own[1]];
        eprintln!("{}", titles.join(" | "));
        let last = Totals::of(cluster, writes).await?;
        Ok(Intervals { cluster, writes, titles, began: last.at, last, ended: Vec::new() })
    }

    /// Records and prints the figures since the end of the previous interval.
    pub async fn end_interval(&mut self, sizes: Sizes, own: [f64; 2]) -> anyhow::Result<()> {
        let (now, per_node) = (Totals::of(self.cluster, self.writes).await?, |sum: u64| sum as f64 / NODES as f64);
        let (seconds, writes) = ((now.at - self.last.at).as_secs_f64(), (now.writes - self.last.writes) as f64);
        let figures = [
            writes / seconds,
            now.usage.cpu_micros_since(&self.last.usage) as f64 / writes,
            per_node(now.removed - self.last.removed) / seconds,
            per_node(sizes.disk >> 20),
            per_node(sizes.memory >> 20),
            own[0],
            own[1],
        ];
        let ended_after = now.at - self.began;
        eprintln!("{}  (after {ended_after:.0?})", figures.map(number).join(" | "));
        self.ended.push(Interval { ended_after, figures });
        self.last = now;
        Ok(())
    }

    pub fn table(&self) -> String {
        let row = |label: String, cells: [String; COLUMNS]| [label].into_iter().chain(cells).collect::<Vec<_>>();
        let mut rows = vec![row("after".to_owned(), self.titles.map(str::to_owned))];
        for Interval { ended_after, figures } in &self.ended {
            rows.push(row(format!("{:.0} s", ended_after.as_secs_f64()), figures.map(number)));
        }
        // Whole quarters are compared, because disk usage and memory rise and fall with flushes and compactions.
        let (third, last) = self.ended[self.ended.len() / 2..].split_at(self.ended.len() / 4);
        let sum =
            |quarter: &[Interval], column: usize| quarter.iter().map(|interval| interval.figures[column]).sum::<f64>();
        let growth = std::array::from_fn(|column| ratio(sum(last, column) / sum(third, column)));
        rows.push(row("last quarter ÷ third quarter".to_owned(), growth));
        markdown(&rows)
    }
}

/// The mean disk usage and resident memory during `length`. A single sample would depend on the last compaction. Returns
/// after the last sample, which is before the end of `length`.
pub async fn mean_sizes(cluster: &StarlingCluster, length: Duration) -> anyhow::Result<Sizes> {
    let (mut disk, mut memory) = (0, 0);
    let mut ticks = tokio::time::interval(length / SIZE_SAMPLES);
    for _ in 0..SIZE_SAMPLES {
        ticks.tick().await;
        disk += cluster.disk_bytes()?;
        memory += Usage::of(&cluster.pids())?.resident_bytes;
    }
    Ok(Sizes { disk: disk / u64::from(SIZE_SAMPLES), memory: memory / u64::from(SIZE_SAMPLES) })
}

impl Totals {
    async fn of(cluster: &StarlingCluster, writes: &Running<()>) -> anyhow::Result<Totals> {
        let removed = cluster.counter("tombstones_reaped", 1..=NODES).await?;
        Ok(Totals { at: Instant::now(), writes: writes.succeeded(), removed, usage: Usage::of(&cluster.pids())? })
    }
}
