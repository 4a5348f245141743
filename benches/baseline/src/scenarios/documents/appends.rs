//! Appends with a short TTL, for a long time. Disk usage, memory and read latency level off only if tombstone GC and
//! compactions keep up.

use std::time::Duration;

use starling_load::{Operation, Running, Workload};

use super::appender::{Appender, GROUPS};
use super::{LAST, expect_no_errors};
use crate::args::{LoadArgs, RunArgs};
use crate::failed_parts::FailedParts;
use crate::measure::{CLIENTS, Case, PUTS, at_rate, failures};
use crate::page::Section;
use crate::report::{grouped, number};
use crate::samples::Sample;
use crate::scenarios::intervals::{INTERVALS, Intervals, mean_sizes};
use crate::systems::{BUCKET, Setup, StarlingCluster, System as _};

/// The last documents of a group must not expire before newer documents arrive.
const MIN_TTL: Duration = Duration::from_secs(15);
const READS_PER_SECOND: f64 = 100.0;

/// In puts per second.
struct Peaks {
    before_gc: f64,
    during_gc: f64,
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
    let (table, failed_reads) =
        observe(&cluster, &appender, &writes, length).await.map_err(|error| cluster.with_logs(error))?;
    writes.stop();
    let written = writes.finish().await?;
    let failed_puts = failures(&written);
    expect_no_errors(failed_puts + failed_reads, parts);

    let text = format!(
        "Clients append documents to {GROUPS} groups of a new ordered bucket at {} puts/s, which is half of their peak \
         rate while tombstone GC removes expired keys. Before GC begins, the peak rate is {} puts/s. \
         The TTL, `expiry_margin` and `reap_after` are {} s each. Other clients read and check the last {LAST} \
         documents of a group, {READS_PER_SECOND} times per second. Removed keys, disk usage and resident memory are \
         averages per node. *CPU* is per put, and includes the reads and tombstone GC. A figure has levelled off if \
         its ratio in the last row is near 1.\n\n{table}\n\
         The p99 of the puts was {} ms. {} puts and {} reads failed.",
        number(per_second),
        number(before_gc),
        ttl.as_secs(),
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

/// Reads during each interval. Returns the table and the number of failed reads.
async fn observe(
    cluster: &StarlingCluster,
    appender: &Appender,
    writes: &Running<()>,
    length: Duration,
) -> anyhow::Result<(String, u64)> {
    let mut intervals = Intervals::start(cluster, writes, "puts/s", ["read p50, ms", "read p99, ms"]).await?;
    let (load, mut failed_reads) = (at_rate(Workload::GET, GROUPS, READS_PER_SECOND, length), 0);
    for _ in 0..INTERVALS {
        let reads = load.start(appender.clients(CLIENTS).await?);
        let sizes = mean_sizes(cluster, length).await?;
        let reads = reads.finish().await?;
        let latencies = [0.5, 0.99].map(|quantile| reads.micros_at(Operation::Get, quantile) / 1e3);
        intervals.end_interval(sizes, latencies).await?;
        failed_reads += failures(&reads);
    }
    Ok((intervals.table(), failed_reads))
}
