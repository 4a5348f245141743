//! Appends with a short TTL, for a long time. Disk usage, memory and read latency level off only if tombstone GC and
//! compactions keep up.

use std::time::{Duration, Instant};

use starling_load::{Operation, Running, Workload};

use super::appender::{Appender, GROUPS};
use super::reads::at_rate;
use super::{LAST, expect_no_errors};
use crate::args::{LoadArgs, RunArgs};
use crate::failed_parts::FailedParts;
use crate::measure::{CLIENTS, Case, PUTS, failures};
use crate::page::Section;
use crate::report::{grouped, markdown, number, ratio};
use crate::samples::Sample;
use crate::systems::{BUCKET, NODES, Setup, StarlingCluster, System as _};
use crate::usage::Usage;

const INTERVALS: u32 = 20;
const SIZE_SAMPLES: u32 = 6;
/// The last documents of a group must not expire before newer documents arrive.
const MIN_TTL: Duration = Duration::from_secs(15);
const READS_PER_SECOND: f64 = 100.0;
const TITLES: [&str; 7] =
    ["puts/s", "CPU, µs", "removed keys/s", "disk, MiB", "memory, MiB", "read p50, ms", "read p99, ms"];

/// In puts per second.
struct Peaks {
    before_gc: f64,
    during_gc: f64,
}

struct Interval {
    ended_after: Duration,
    figures: [f64; TITLES.len()],
    failed_reads: u64,
}

pub async fn measure(args: &RunArgs, parts: &FailedParts) -> anyhow::Result<Section> {
    let length = args.appends / INTERVALS;
    let ttl = Duration::from_secs(length.as_secs()).max(MIN_TTL);
    let Peaks { before_gc, during_gc } = peaks(&args.load, ttl).await?;
    let per_second = during_gc / 2.0;
    rustix::fs::sync();
    let (cluster, appender) = start(&args.load, ttl).await?;
    for _ in 0..LAST {
        appender.preload(GROUPS).await?;
    }
    let load = at_rate(Workload::PUT, GROUPS, per_second, args.appends + args.time_limit);
    let writes = load.start(appender.clients(GROUPS as usize).await?);
    let intervals = observe(&cluster, &appender, &writes, length).await.map_err(|error| cluster.with_logs(error))?;
    writes.stop();
    let written = writes.finish().await?;
    let (failed_puts, failed_reads) = (failures(&written), intervals.iter().map(|row| row.failed_reads).sum::<u64>());
    expect_no_errors(failed_puts + failed_reads, parts);

    let text = format!(
        "Clients append documents to {GROUPS} groups of a new ordered bucket at {} puts/s, which is half of their peak \
         rate while tombstone GC removes expired keys. Before GC begins, the peak rate is {} puts/s. \
         The TTL, `expiry_margin` and `reap_after` are {} s each. Other clients read and check the last {LAST} \
         documents of a group, {READS_PER_SECOND} times per second. Removed keys, disk usage and resident memory are \
         averages per node. *CPU* is per put, and includes the reads and tombstone GC. A figure has levelled off if \
         its ratio in the last row is near 1.\n\n{}\n\
         The p99 of the puts was {} ms. {} puts and {} reads failed.",
        number(per_second),
        number(before_gc),
        ttl.as_secs(),
        table(&intervals),
        number(written.micros_at(Operation::Put, 0.99) / 1e3),
        grouped(failed_puts),
        grouped(failed_reads),
    );
    Ok(Section { text, chart: None })
}

/// Uses a separate cluster, so that the long run begins without a backlog.
async fn peaks(args: &LoadArgs, ttl: Duration) -> anyhow::Result<Peaks> {
    let (_cluster, appender) = start(args, ttl).await?;
    let case = Case { clients: GROUPS as usize, ..PUTS };
    // The first keys are due after their TTL and the `expiry_margin`.
    let before_gc = Sample::take(&appender, "peak before GC", case, GROUPS, 2 * ttl).await?.run.per_second;
    let during_gc = Sample::take(&appender, "peak during GC", case, GROUPS, ttl).await?.run.per_second;
    Ok(Peaks { before_gc, during_gc })
}

async fn start(args: &LoadArgs, ttl: Duration) -> anyhow::Result<(StarlingCluster, Appender)> {
    let cluster = StarlingCluster::start(Setup { gc_delay: Some(ttl), ..Setup::default() }, 0, args.values()).await?;
    let appender = Appender::new(&cluster, cluster.connect().await?.ordered(BUCKET)?, args, Some(ttl));
    Ok((cluster, appender))
}

/// Reads during each interval, and prints the interval's figures at its end.
async fn observe(
    cluster: &StarlingCluster,
    appender: &Appender,
    writes: &Running<()>,
    length: Duration,
) -> anyhow::Result<Vec<Interval>> {
    let (began, mut intervals) = (Instant::now(), Vec::new());
    let (mut last_end, mut last_puts, mut last_removed) = (Duration::ZERO, 0, 0);
    let (load, per_node) =
        (at_rate(Workload::GET, GROUPS, READS_PER_SECOND, length), |sum: u64| sum as f64 / NODES as f64);
    let mut last_usage = Usage::of(&cluster.pids())?;
    eprintln!("{}", TITLES.join(" | "));
    for _ in 0..INTERVALS {
        let reads = load.start(appender.clients(CLIENTS).await?);
        let (disk, memory) = mean_sizes(cluster, length).await?;
        let reads = reads.finish().await?;
        let (ended_after, puts, removed) = (began.elapsed(), writes.succeeded(), cluster.reaped_records().await?);
        let seconds = (ended_after - last_end).as_secs_f64();
        let usage = Usage::of(&cluster.pids())?;
        let figures = [
            (puts - last_puts) as f64 / seconds,
            usage.cpu_micros_since(&last_usage) as f64 / (puts - last_puts) as f64,
            per_node(removed - last_removed) / seconds,
            per_node(disk >> 20),
            per_node(memory >> 20),
            reads.micros_at(Operation::Get, 0.5) / 1e3,
            reads.micros_at(Operation::Get, 0.99) / 1e3,
        ];
        eprintln!("{}  (after {ended_after:.0?})", figures.map(number).join(" | "));
        intervals.push(Interval { ended_after, figures, failed_reads: failures(&reads) });
        (last_end, last_puts, last_removed, last_usage) = (ended_after, puts, removed, usage);
    }
    Ok(intervals)
}

/// The mean disk usage and resident memory during `length`, in bytes. A single sample would depend on the last compaction.
async fn mean_sizes(cluster: &StarlingCluster, length: Duration) -> anyhow::Result<(u64, u64)> {
    let (mut disk, mut memory) = (0, 0);
    let mut ticks = tokio::time::interval(length / SIZE_SAMPLES);
    for _ in 0..SIZE_SAMPLES {
        ticks.tick().await;
        disk += cluster.disk_bytes()?;
        memory += Usage::of(&cluster.pids())?.resident_bytes;
    }
    Ok((disk / u64::from(SIZE_SAMPLES), memory / u64::from(SIZE_SAMPLES)))
}

fn table(intervals: &[Interval]) -> String {
    let row = |label: String, cells: [String; TITLES.len()]| [label].into_iter().chain(cells).collect::<Vec<_>>();
    let mut rows = vec![row("after".to_owned(), TITLES.map(str::to_owned))];
    for Interval { ended_after, figures, .. } in intervals {
        rows.push(row(format!("{:.0} s", ended_after.as_secs_f64()), figures.map(number)));
    }
    // Whole quarters are compared, because disk usage and memory rise and fall with flushes and compactions.
    let (third, last) = intervals[intervals.len() / 2..].split_at(intervals.len() / 4);
    let sum =
        |quarter: &[Interval], column: usize| quarter.iter().map(|interval| interval.figures[column]).sum::<f64>();
    let growth = std::array::from_fn(|column| ratio(sum(last, column) / sum(third, column)));
    rows.push(row("last quarter ÷ third quarter".to_owned(), growth));
    markdown(&rows)
}
