//! Strict buckets beside etcd: the rates of linearizable requests, and the pause after a node fails.

mod pause;
mod requests;

use std::path::Path;

use anyhow::ensure;

use self::requests::{HOT_KEY, Request, Requests};
use super::Outcome;
use super::peers::{note, ready, take_until_idle};
use crate::aims::{Aim, Bound};
use crate::args::LoadArgs;
use crate::measure::Case;
use crate::report::{median, number};
use crate::samples::{self, CPU, P99, RATE, Sample};
use crate::systems::{Etcd, Name, StarlingCluster, System};

const CLIENTS: usize = 64;

/// Each request, with its name and the least ratio of the rates.
const AIMS: [(Request, &str, f64); 4] = [
    (Request::Replace, "compare-and-set of existing keys", 1.0),
    (Request::Create, "compare-and-set of new keys", 1.0),
    (Request::Read, "linearizable reads", 4.0),
    (Request::Hot, "one hot key (adds, and etcd's puts)", 1.0),
];

pub async fn measure(args: &LoadArgs, data: &Path) -> anyhow::Result<Outcome> {
    let version = Etcd::version();
    let sizes = format!("{} {}", args.describe(args.keys), note(Name::Etcd, version.as_deref()));
    let mut outcome = Outcome { sizes, aims: Vec::new(), details: String::new(), samples: Vec::new() };
    if version.is_some() {
        measure_rates(args, data, &mut outcome).await?;
        pause::measure(args, data, &mut outcome).await?;
    }
    Ok(outcome)
}

async fn measure_rates(args: &LoadArgs, data: &Path, outcome: &mut Outcome) -> anyhow::Result<()> {
    eprintln!("starting the systems and writing {} keys to each", args.keys);
    let starling = StarlingCluster::start_strict(args.keys, args.values()).await?;
    let mut starling = ready(Requests::new(starling, args), args).await?;
    let mut etcd = ready(Requests::new(Etcd::start(&data.join("etcd"), args.values()).await?, args), args).await?;
    for (request, name, least) in AIMS {
        (starling.request, etcd.request) = (request, request);
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for _ in 0..args.rounds() {
            ours.push(turn(&starling, request, name, args).await?);
            theirs.push(turn(&etcd, request, name, args).await?);
        }
        let [measured, beside] = [&ours, &theirs].map(|samples| median(samples.iter().map(RATE.1)).unwrap_or(0.0));
        outcome.aims.push(Aim::new(
            format!("{name}, beside etcd: per second"),
            measured,
            beside,
            Bound::AtLeast(least),
        ));
        let samples = [theirs, ours].concat();
        outcome.details += &(samples::table(name, [RATE, CPU, P99], &samples) + "\n");
        outcome.samples.extend(samples);
    }

    let ((sent, acknowledged), total) = (starling.adds(), starling.system.bucket.add(HOT_KEY, 0).await?);
    ensure!(
        [acknowledged, total] == [sent; 2],
        "the sum is {total} after {sent} adds, of which {acknowledged} succeeded"
    );
    outcome.details += &format!("None of the {} adds failed, and the sum was exact.\n\n", number(sent as f64));
    Ok(())
}

async fn turn<S: System>(system: &S, request: Request, name: &str, args: &LoadArgs) -> anyhow::Result<Sample> {
    let case = Case { operation: request.operation(), clients: CLIENTS, rate: None };
    take_until_idle(system, &format!("{}: {name}", S::NAME.text()), case, args).await
}
