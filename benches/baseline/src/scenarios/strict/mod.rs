//! Strict buckets beside etcd: the rates of linearizable requests, and the pause after a node fails.

pub mod pause;
mod requests;

use std::path::Path;

use anyhow::ensure;

use self::requests::{HOT_KEY, Request, Requests};
use crate::args::LoadArgs;
use crate::measure::{CLIENTS, Case, ready};
use crate::page::Section;
use crate::report::grouped;
use crate::samples::{self, CPU, P99, RATE, Sample};
use crate::systems::{Etcd, Peer as _, StarlingCluster, System};

const REQUESTS: [(Request, &str); 3] =
    [(Request::Read, "linearizable"), (Request::Replace, "compare-and-set"), (Request::Hot, "hot key")];

pub async fn measure(args: &LoadArgs, data: &Path) -> anyhow::Result<Section> {
    if Etcd::version().is_none() {
        return Ok(Section { text: Etcd::note(), chart: None });
    }
    let rates = samples::table(&[RATE, P99, CPU], &measure_rates(args, data).await?);
    let pauses = pause::measure(args, data).await?;
    let text = format!(
        "{CLIENTS} clients send linearizable requests for {} keys. On the *hot key*, all of Starling's clients add to \
         one number, and all of etcd's clients overwrite one byte.\n\n{rates}\n{pauses}",
        grouped(args.few_keys()),
    );
    Ok(Section { text, chart: None })
}

async fn measure_rates(args: &LoadArgs, data: &Path) -> anyhow::Result<Vec<Sample>> {
    let starling = StarlingCluster::start_strict(args.few_keys(), args.values()).await?;
    let mut starling = ready(Requests::new(starling, args), args.few_keys()).await?;
    let etcd = Etcd::start(&data.join("etcd"), args.values()).await?;
    let mut etcd = ready(Requests::new(etcd, args), args.few_keys()).await?;
    let mut samples = Vec::new();
    for (request, name) in REQUESTS {
        (starling.request, etcd.request) = (request, request);
        for _ in 0..args.rounds {
            samples.push(turn(&starling, request, name, args).await?);
            samples.push(turn(&etcd, request, name, args).await?);
        }
    }

    let ((sent, acknowledged), total) = (starling.adds(), starling.system.bucket.add(HOT_KEY, 0).await?);
    ensure!(
        [acknowledged, total] == [sent; 2],
        "the sum is {total} after {sent} adds, of which {acknowledged} succeeded"
    );
    Ok(samples)
}

async fn turn<S: System>(system: &S, request: Request, name: &str, args: &LoadArgs) -> anyhow::Result<Sample> {
    let case = Case { operation: request.operation(), clients: CLIENTS, rate: None };
    Sample::take_until_idle(system, &format!("{name}, {}", S::NAME.text()), case, args.few_keys(), args.duration).await
}
