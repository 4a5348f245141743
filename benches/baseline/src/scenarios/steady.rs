//! Puts at half of Starling's peak rate, for a long time, and each peer at the same rate. A write stall shows as a second
//! in which few puts succeed.

use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use starling_load::{Distribution, Load, Operation, Pace, Progress, Running, Workload};
use tokio::time::{Instant, sleep_until};

use crate::args::{LoadArgs, RunArgs};
use crate::chart;
use crate::failed_parts::FailedParts;
use crate::measure::{Case, PUTS, WARM_UP, failures, ready, ready_peer};
use crate::page::Section;
use crate::report::{grouped, markdown, median, number, ratio};
use crate::samples::Sample;
use crate::systems::{Etcd, MongoDb, Name, Peer, Setup, StarlingCluster, System, Valkey};

pub const PEERS: usize = 3;
/// With the default `--keys`, the data is four times as large as a memtable, so compactions have to merge levels.
const KEY_FACTOR: u64 = 5;
/// The peak is the highest throughput at either client count. The steady load uses the larger count.
const CLIENTS: [usize; 2] = [64, 256];
const SECONDS_PER_LOG_LINE: usize = 15;
const QUANTILES: [f64; 4] = [0.5, 0.99, 0.999, 1.0];
const TITLES: [&str; 9] =
    ["system", "puts/s", "p50, ms", "p99, ms", "p99.9, ms", "max, ms", "failed", "p99 ÷ p50", "p99.9 ÷ Starling's"];

struct Sustained {
    system: Name,
    /// The latencies at the [`QUANTILES`].
    millis: [f64; 4],
    failed: u64,
    /// The rate of successful puts in each whole second of the run.
    rates: Vec<f64>,
}

/// Only one system runs at a time, so that no system pays for the background work of another.
pub async fn measure(args: &RunArgs, data: &Path, parts: &FailedParts) -> anyhow::Result<Section> {
    let keys = args.load.keys * KEY_FACTOR;
    let cluster = ready(StarlingCluster::start(Setup::default(), keys, args.load.values()).await?, keys).await?;
    let per_second = peak_rate(&cluster, keys, &args.load).await? / 2.0;
    let (workload, pace, duration) = (Workload::PUT, Pace::Open { per_second }, args.steady);
    let load = Load { workload, distribution: Distribution::Uniform, keys, pace, warm_up: WARM_UP, duration };
    eprintln!("{} puts/s for {}", number(per_second), humantime::format_duration(duration));
    let starling = sustain(cluster, load).await?;

    let load = Load { duration: args.steady_peers.min(duration), ..load };
    let peers: [_; PEERS] = [
        parts.check(Etcd::NAME.text(), sustain_peer::<Etcd>(load, &args.load, data).await).flatten(),
        parts.check(Valkey::NAME.text(), sustain_peer::<Valkey>(load, &args.load, data).await).flatten(),
        parts.check(MongoDb::NAME.text(), sustain_peer::<MongoDb>(load, &args.load, data).await).flatten(),
    ];
    let mut rows = vec![TITLES.map(str::to_owned).to_vec(), starling.row(&starling)];
    rows.extend(peers.iter().flatten().map(|peer| peer.row(&starling)));
    let text = format!(
        "A short run can end before flushes and compactions begin. Here clients overwrite {} MiB of values at {} \
         puts/s, which is half of Starling's peak rate on that data. Starling runs for {} s, and each peer for {} s. \
         Latencies count from the scheduled start of each put, so they keep growing in a system that cannot sustain \
         the rate. A put that could not start counts as failed. \
         {}\n\n{}\nIn Starling's slowest second, {} puts succeeded.",
        grouped((keys * u64::from(args.load.value_size)) >> 20),
        number(per_second),
        duration.as_secs(),
        load.duration.as_secs(),
        super::peers::notes(),
        markdown(&rows),
        number(starling.rates.iter().copied().reduce(f64::min).context("the load has ended within a second")?),
    );
    Ok(Section { text, chart: Some(chart::timeline("Starling's successful puts in each second", &starling.rates)) })
}

async fn peak_rate(system: &impl System, keys: u64, args: &LoadArgs) -> anyhow::Result<f64> {
    let mut peak = 0.0_f64;
    for clients in CLIENTS {
        let (case, mut rates) = (Case { clients, ..PUTS }, Vec::new());
        for _ in 0..args.rounds {
            rates.push(Sample::take_until_idle(system, "peak", case, keys, args.duration).await?.run.per_second);
        }
        peak = peak.max(median(rates.into_iter()).unwrap_or(0.0));
    }
    Ok(peak)
}

async fn sustain_peer<P: Peer>(load: Load, args: &LoadArgs, data: &Path) -> anyhow::Result<Option<Sustained>> {
    let dir = tempfile::tempdir_in(data)?;
    let Some(peer) = ready_peer::<P>(dir.path(), load.keys, args.values()).await? else { return Ok(None) };
    sustain(peer, load).await.map(Some)
}

async fn sustain<S: System>(system: S, load: Load) -> anyhow::Result<Sustained> {
    // The disk must not still be busy with the preload, or with the removed files of the previous system.
    rustix::fs::sync();
    let running = load.start(system.clients(CLIENTS[1]).await?);
    let rates = rate_of_each_second(&running, load.duration).await;
    let measured = running.finish().await?;
    let failed = failures(&measured);
    let millis = QUANTILES.map(|quantile| measured.micros_at(Operation::Put, quantile) / 1e3);
    let [p50, p99, p999, max] = millis.map(number);
    eprintln!("{}: p50 {p50} ms, p99 {p99} ms, p99.9 {p999} ms, max {max} ms, {failed} failed", S::NAME.text());
    Ok(Sustained { system: S::NAME, millis, failed, rates })
}

/// Reads the latencies only for the log, because adding up the histograms takes CPU time from the measured system.
async fn rate_of_each_second(running: &Running<()>, duration: Duration) -> Vec<f64> {
    running.warmed_up().await;
    let (mut rates, began, mut last) = (Vec::new(), Instant::now(), 0);
    for second in 1..=duration.as_secs() {
        sleep_until(began + Duration::from_secs(second)).await;
        let now = running.succeeded();
        rates.push((now - last) as f64);
        if rates.len() % SECONDS_PER_LOG_LINE == 0 {
            let Progress { elapsed, operations, errors, p50, p99, .. } = running.progress();
            eprintln!("after {elapsed:.0?}: {operations} puts, {errors} failed, p50 {p50:.1?}, p99 {p99:.1?}");
        }
        last = now;
    }
    rates
}

impl Sustained {
    fn row(&self, starling: &Sustained) -> Vec<String> {
        let ([p50, p99, p999, max], [_, _, starling_p999, _]) = (self.millis, starling.millis);
        let rate = self.rates.iter().sum::<f64>() / self.rates.len() as f64;
        let mut cells = vec![self.system.text().to_owned()];
        cells.extend([rate, p50, p99, p999, max].map(number));
        cells.extend([grouped(self.failed), ratio(p99 / p50), ratio(p999 / starling_p999)]);
        cells
    }
}
