//! Starling beside etcd and Valkey. Each has three processes, and syncs every write on two of them.

use std::path::Path;

use starling_core::quorum::Level;

use crate::args::LoadArgs;
use crate::measure::{CLIENTS, Case, GETS, PUTS, ready};
use crate::page::Section;
use crate::samples::{self, CPU, P50, P99, RATE, Sample};
use crate::systems::{Etcd, Name, Setup, StarlingCluster, System, Valkey};

const CASES: [Case; 3] = [GETS, PUTS, Case { clients: 256, ..PUTS }];

struct Systems {
    starling: StarlingCluster,
    etcd: Option<Etcd>,
    valkey: Option<Valkey>,
}

pub async fn measure(args: &LoadArgs, data: &Path) -> anyhow::Result<Section> {
    let (etcd, valkey) = (Etcd::version(), Valkey::version());
    let versions = format!("{} {}", note(Name::Etcd, etcd.as_deref()), note(Name::Valkey, valkey.as_deref()));
    eprintln!("{versions}");
    let starling = ready(StarlingCluster::start(Setup::default(), args.keys, args.values()).await?, args.keys).await?;
    let mut systems = Systems { starling, etcd: None, valkey: None };
    if etcd.is_some() {
        systems.etcd = Some(ready(Etcd::start(&data.join("etcd"), args.values()).await?, args.keys).await?);
    }
    if valkey.is_some() {
        systems.valkey = Some(ready(Valkey::start(&data.join("valkey"), args.values()).await?, args.keys).await?);
    }

    let mut samples = Vec::new();
    for _ in 0..args.rounds {
        samples.push(systems.get_one_copy(args).await?);
        for case in CASES {
            samples.extend(systems.take_turns(case, args).await?);
        }
    }
    let text = format!(
        "{CLIENTS} clients send requests as fast as they can. Each system answers a put when two of its three servers \
         have synced it. A get reads two replicas in Starling, and is linearizable in etcd. Valkey reads one copy, as \
         Starling does at `r=one`. {versions}\n\n{}",
        samples::table(&[RATE, P50, P99, CPU], &samples)
    );
    Ok(Section { text, chart: Some(samples::bars("Throughput in ops/s (higher is better)", RATE, &samples)) })
}

pub fn note(peer: Name, version: Option<&str>) -> String {
    match version {
        Some(version) => format!("{} is version {version}.", peer.text()),
        None => format!("{} was not found on the PATH, so this comparison is missing.", peer.text()),
    }
}

impl Systems {
    async fn take_turns(&self, case: Case, args: &LoadArgs) -> anyhow::Result<Vec<Sample>> {
        let mut samples = vec![turn(&self.starling, case, args).await?];
        if let Some(etcd) = &self.etcd {
            samples.push(turn(etcd, case, args).await?);
        }
        if let Some(valkey) = &self.valkey {
            samples.push(turn(valkey, case, args).await?);
        }
        Ok(samples)
    }

    async fn get_one_copy(&mut self, args: &LoadArgs) -> anyhow::Result<Sample> {
        self.starling.r = Level::One;
        let sample = Sample::take(&self.starling, "Starling at r=one", GETS, args.keys, args.duration).await;
        self.starling.r = Level::Default;
        sample
    }
}

async fn turn<S: System>(system: &S, case: Case, args: &LoadArgs) -> anyhow::Result<Sample> {
    let clients = if case.clients == CLIENTS { String::new() } else { format!("{} clients, ", case.clients) };
    Sample::take_until_idle(system, &format!("{clients}{}", S::NAME.text()), case, args.keys, args.duration).await
}
