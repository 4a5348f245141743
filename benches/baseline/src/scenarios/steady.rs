//! Puts at half of the peak rate, for a long time. A write stall shows as a second in which few puts succeed.

use std::time::Duration;

use anyhow::Context as _;
use starling_load::{Distribution, Load, Operation, Pace, Running, Workload};
use tokio::time::sleep;

use super::Outcome;
use crate::aims::{Aim, Bound};
use crate::args::LoadArgs;
use crate::measure::{Case, WARM_UP, filled};
use crate::report::{median, number};
use crate::samples::Sample;
use crate::systems::{Setup, StarlingCluster, System as _};

/// The peak is the better rate of these two numbers of clients. The steady load has the larger number.
const CLIENTS: [usize; 2] = [64, 256];
const SECOND: Duration = Duration::from_secs(1);
const AIM: Bound = Bound::AtLeast(0.5);

pub async fn measure(args: &LoadArgs, duration: Duration) -> anyhow::Result<Outcome> {
    eprintln!("starting the nodes and writing {} keys", args.keys);
    let cluster = filled(StarlingCluster::start(Setup::default(), args.keys, args.values()).await?, args.keys).await?;
    let (mut samples, mut peak) = (Vec::new(), 0.0_f64);
    for clients in CLIENTS {
        let case = Case { operation: Operation::Put, clients, rate: None };
        for _ in 0..args.rounds() {
            samples.push(Sample::take(&cluster, "peak", case, args.keys, args.duration()).await?);
        }
        let rates = samples.iter().filter(|sample| sample.run.case == case).map(|sample| sample.run.per_second);
        peak = peak.max(median(rates).unwrap_or(0.0));
    }

    let (per_second, time) = (peak / 2.0, humantime::format_duration(duration));
    eprintln!("{} puts/s for {time}", number(per_second));
    let (workload, pace) = (Workload::PUT, Pace::Open { per_second });
    let load =
        Load { workload, distribution: Distribution::Uniform, keys: args.keys, pace, warm_up: WARM_UP, duration };
    let running = load.start(cluster.clients(CLIENTS[1]).await?);
    let rates = rate_of_each_second(&running, duration).await;
    let puts = running.finish().await?.operations.remove(&Operation::Put).context("the load has no puts")?;

    let slowest = rates.iter().copied().reduce(f64::min).context("the load has ended within a second")?;
    let details = format!(
        "The peak was {} puts/s. In {time}, {} puts/s succeeded on average, and {} puts failed. The rate was below \
         half of the target for {} s. The p99 was {} µs, and the slowest put took {} µs.\n",
        number(peak),
        number(puts.micros.len() as f64 / duration.as_secs_f64()),
        puts.errors,
        rates.iter().filter(|rate| **rate < per_second / 2.0).count(),
        number(puts.micros.value_at_quantile(0.99) as f64),
        number(puts.micros.max() as f64),
    );
    let aims = vec![Aim::new("puts in the slowest second, beside the target rate", slowest, per_second, AIM)];
    Ok(Outcome { sizes: args.describe(args.keys), aims, details, samples })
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
