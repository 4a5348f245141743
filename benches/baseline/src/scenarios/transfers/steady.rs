//! Named and unnamed transfers, for a long time. Disk usage and memory level off only if old decisions are removed.

use std::time::{Duration, Instant};

use starling_load::{Operation, Running, Workload};

use super::{LOAD_KEYS, Transfers};
use crate::args::RunArgs;
use crate::failed_parts::FailedParts;
use crate::measure::{CLIENTS, PUTS, at_rate, failures};
use crate::page::Section;
use crate::report::{grouped, number};
use crate::samples::Sample;
use crate::scenarios::intervals::{INTERVALS, Intervals, mean_sizes};
use crate::systems::{Setup, StarlingBank, StarlingCluster, System as _, TransferMethod};

/// Nodes keep a decision for at least this long, whatever the settings.
const MIN_WINDOW: Duration = Duration::from_secs(10);
/// The records are small, so a larger cache would still be filling at the end of the run.
const CACHE_MIB: usize = 64;

pub async fn measure(args: &RunArgs, parts: &FailedParts) -> anyhow::Result<Section> {
    let (length, accounts) = (args.steady_transfers / INTERVALS, args.load.few_keys());
    let window = Duration::from_secs(length.as_secs()).max(MIN_WINDOW);
    let setup = Setup {
        gc_delay: Some(window),
        name_ttl: Some(window),
        cache_bytes: Some(CACHE_MIB << 20),
        ..Setup::default()
    };
    let mut system = Transfers::open(StarlingBank::start(setup, accounts).await?, accounts).await?;
    system.bank.method = TransferMethod::HalfNamed;
    // The peak does not include tombstone GC, which needs CPU time too.
    let per_second = Sample::take(&system, "peak", PUTS, LOAD_KEYS, args.load.duration).await?.run.per_second / 3.0;
    let load = at_rate(Workload::PUT, LOAD_KEYS, per_second, args.steady_transfers + args.time_limit);
    let (transfers, cluster) = (load.start(system.clients(CLIENTS).await?), &system.bank.cluster);
    let table = observe(cluster, accounts, &transfers, length).await.map_err(|error| cluster.with_logs(error))?;
    transfers.stop();
    let transfers = transfers.finish().await?;
    system.audit(parts).await;

    let text = format!(
        "{CLIENTS} clients make {} transfers per second among {} accounts, which is a third of their peak rate. Half of \
         the transfers have a name. `reap_after` and `transaction_name_ttl` are {} s each, and a node has {CACHE_MIB} MiB \
         of cache. Each *named decision* is a record, and the other decisions are stored inside the accounts. So the size \
         of all *records* includes both kinds. *CPU* is per transfer, and the columns after it are per node. A figure has \
         levelled off if its ratio in the last row is near 1.\n\n{table}\n\
         The p99 of the transfers was {} ms, and {} transfers failed.",
        number(per_second),
        grouped(accounts),
        window.as_secs(),
        number(transfers.micros_at(Operation::Put, 0.99) / 1e3),
        grouped(failures(&transfers)),
    );
    Ok(Section { text, chart: None })
}

/// Returns the table.
async fn observe(
    cluster: &StarlingCluster,
    accounts: u64,
    transfers: &Running<()>,
    length: Duration,
) -> anyhow::Result<String> {
    let mut intervals =
        Intervals::start(cluster, transfers, "transfers/s", ["named decisions", "records, MiB"]).await?;
    let began = Instant::now();
    for interval in 1..=INTERVALS {
        let sizes = mean_sizes(cluster, length).await?;
        let stored = cluster.verify(1).await?;
        tokio::time::sleep((length * interval).saturating_sub(began.elapsed())).await;
        let (decisions, mib) = (stored.records.saturating_sub(accounts), stored.bytes as f64 / f64::from(1 << 20));
        intervals.end_interval(sizes, [decisions as f64, mib]).await?;
    }
    Ok(intervals.table())
}
