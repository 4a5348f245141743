//! Puts at half of the peak rate, for a long time. A write stall shows as a second in which few puts succeed.

use std::time::Duration;

use anyhow::Context as _;
use starling_load::{Distribution, Load, Operation, Pace, Running, Workload};
use tokio::time::sleep;

use crate::args::LoadArgs;
use crate::chart;
use crate::measure::{Case, PUTS, WARM_UP, ready};
use crate::page::Section;
use crate::report::{grouped, markdown, median, number};
use crate::samples::Sample;
use crate::systems::{Setup, StarlingCluster, System as _};

/// The peak is the highest throughput at either client count. The steady load uses the larger count.
const CLIENTS: [usize; 2] = [64, 256];
const SECOND: Duration = Duration::from_secs(1);
const QUANTILES: [(&str, f64); 4] = [("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999), ("slowest", 1.0)];

pub async fn measure(args: &LoadArgs, duration: Duration) -> anyhow::Result<Section> {
    let cluster = ready(StarlingCluster::start(Setup::default(), args.keys, args.values()).await?, args.keys).await?;
    let peak = peak_rate(&cluster, args).await?;
    let (per_second, time) = (peak / 2.0, humantime::format_duration(duration));
    eprintln!("{} puts/s for {time}", number(per_second));
    let (workload, pace) = (Workload::PUT, Pace::Open { per_second });
    let load =
        Load { workload, distribution: Distribution::Uniform, keys: args.keys, pace, warm_up: WARM_UP, duration };
    let running = load.start(cluster.clients(CLIENTS[1]).await?);
    let rates = rate_of_each_second(&running, duration).await;
    let puts = running.finish().await?.operations.remove(&Operation::Put).context("the load has no puts")?;

    let slowest = rates.iter().copied().reduce(f64::min).context("the load has ended within a second")?;
    let titles = QUANTILES.map(|(name, _)| format!("{name}, ms"));
    let latencies = QUANTILES.map(|(_, quantile)| number(puts.micros.value_at_quantile(quantile) as f64 / 1e3));
    let text = format!(
        "A short run can end before flushes and compactions begin. Here clients start {} puts/s for {} s, which is \
         half of the peak rate in short runs. Latencies count from the scheduled start of each put.\n\n{}\n\
         On average, {} puts/s succeeded, and {} in the slowest second. {} puts failed.",
        number(per_second),
        duration.as_secs(),
        markdown(&[titles.to_vec(), latencies.to_vec()]),
        number(puts.micros.len() as f64 / duration.as_secs_f64()),
        number(slowest),
        grouped(puts.errors),
    );
    Ok(Section { text, chart: Some(chart::timeline("Successful puts in each second", &rates)) })
}

async fn peak_rate(cluster: &StarlingCluster, args: &LoadArgs) -> anyhow::Result<f64> {
    let mut peak = 0.0_f64;
    for clients in CLIENTS {
        let (case, mut rates) = (Case { clients, ..PUTS }, Vec::new());
        for _ in 0..args.rounds {
            rates.push(Sample::take_until_idle(cluster, "peak", case, args.keys, args.duration).await?.run.per_second);
        }
        peak = peak.max(median(rates.into_iter()).unwrap_or(0.0));
    }
    Ok(peak)
}

/// The rate of successful puts in each whole second of the run.
async fn rate_of_each_second(running: &Running<()>, duration: Duration) -> Vec<f64> {
    running.warmed_up().await;
    let (mut rates, mut last) = (Vec::new(), running.progress());
    while last.elapsed + SECOND <= duration {
        sleep(SECOND).await;
        let now = running.progress();
        rates.push((now.operations - last.operations) as f64 / (now.elapsed - last.elapsed).as_secs_f64());
        last = now;
    }
    rates
}
