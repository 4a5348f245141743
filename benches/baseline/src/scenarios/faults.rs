//! Latencies at a fixed rate, while one node is frozen or has a slow disk.

use std::time::Duration;

use tokio::time::sleep;

use crate::args::LoadArgs;
use crate::measure::{Case, GETS, PUTS, WARM_UP, ready};
use crate::page::Section;
use crate::report::{grouped, number};
use crate::samples::{self, P50, P99, P999, Sample};
use crate::systems::{Fault, SLOW_SYNC, Setup, StarlingCluster};

/// Nodes and clients notice a fault, or its end, within this time.
const DETECTION: Duration = Duration::from_secs(4);

struct Trial<'a> {
    cluster: StarlingCluster,
    args: &'a LoadArgs,
    /// The ops/s of gets and puts together.
    rate: f64,
}

pub async fn measure(args: &LoadArgs, rate: u32) -> anyhow::Result<Section> {
    let setup = Setup { takes_faults: true, ..Setup::default() };
    let cluster = ready(StarlingCluster::start(setup, args.keys, args.values()).await?, args.keys).await?;
    let trial = Trial { cluster, args, rate: rate.into() };
    let mut samples = trial.run("healthy", args.total_duration()).await?;
    samples.extend(trial.with_fault(Fault::SlowDisk, "slow disk").await?);
    // Wait until the clients use the node again. Otherwise the next fault would not affect them.
    sleep(DETECTION).await;
    samples.extend(trial.with_fault(Fault::Pause, "frozen").await?);
    let text = format!(
        "Clients start {} requests per second, half gets and half puts. One node needs {} ms for each sync, or is \
         frozen with SIGSTOP. The *onset* is the first {} s of the fault, in which clients and nodes have to detect \
         it. Each other row covers {} s.\n\n{}",
        grouped(rate.into()),
        SLOW_SYNC.as_millis(),
        DETECTION.as_secs(),
        number(args.total_duration().as_secs_f64()),
        samples::table(&[P50, P99, P999], &samples),
    );
    Ok(Section { text, chart: Some(samples::bars("p99 latency in ms (lower is better)", P99, &samples)) })
}

impl Trial<'_> {
    async fn with_fault(&self, fault: Fault, name: &str) -> anyhow::Result<Vec<Sample>> {
        let runs = async {
            let mut samples = self.run(&format!("{name}, onset"), DETECTION).await?;
            samples.extend(self.run(&format!("{name}, later"), self.args.total_duration()).await?);
            anyhow::Ok(samples)
        };
        let samples = tokio::select! {
            Err(error) = self.keep_faulty(fault) => return Err(error),
            samples = runs => samples?,
        };
        self.cluster.heal(fault).await?;
        Ok(samples)
    }

    /// Injects the fault at the end of the warm-up. Renews a fault that would expire, until the future is dropped.
    async fn keep_faulty(&self, fault: Fault) -> anyhow::Result<()> {
        sleep(WARM_UP).await;
        loop {
            self.cluster.inject(fault).await?;
            match fault {
                Fault::Pause => return Ok(()),
                Fault::SlowDisk => sleep(DETECTION).await,
            }
        }
    }

    /// Gets and puts run at the same time, so that both meet the onset of a fault.
    async fn run(&self, condition: &str, duration: Duration) -> anyhow::Result<Vec<Sample>> {
        let (keys, rate) = (self.args.keys, Some(self.rate / 2.0));
        let take = |case: Case| Sample::take(&self.cluster, condition, Case { rate, ..case }, keys, duration);
        let (gets, puts) = tokio::try_join!(take(GETS), take(PUTS))?;
        Ok(vec![gets, puts])
    }
}
