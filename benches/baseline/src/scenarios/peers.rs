//! Starling beside etcd, Valkey and MongoDB. Each has three processes, and syncs every write on two of them.

use std::path::Path;

use starling_core::quorum::Level;

use crate::args::LoadArgs;
use crate::measure::{CLIENTS, Case, GETS, PUTS, ready, ready_peer};
use crate::page::Section;
use crate::samples::{self, CPU, P50, P99, RATE, Sample};
use crate::systems::{Etcd, MongoDb, Peer as _, Setup, StarlingCluster, System, Valkey};

const CASES: [Case; 3] = [GETS, PUTS, Case { clients: 256, ..PUTS }];

struct Systems {
    starling: StarlingCluster,
    etcd: Option<Etcd>,
    valkey: Option<Valkey>,
    mongodb: Option<MongoDb>,
}

pub async fn measure(args: &LoadArgs, data: &Path) -> anyhow::Result<Section> {
    let versions = notes();
    eprintln!("{versions}");
    let starling = ready(StarlingCluster::start(Setup::default(), args.keys, args.values()).await?, args.keys).await?;
    let mut systems = Systems {
        starling,
        etcd: ready_peer(data, args.keys, args.values()).await?,
        valkey: ready_peer(data, args.keys, args.values()).await?,
        mongodb: ready_peer(data, args.keys, args.values()).await?,
    };

    let mut samples = Vec::new();
    for _ in 0..args.rounds {
        samples.push(systems.get_one_copy(args).await?);
        for case in CASES {
            samples.extend(systems.take_turns(case, args).await?);
        }
    }
    let text = format!(
        "{CLIENTS} clients send requests as fast as they can. Each system answers a put when two of its three servers \
         have synced it. A get reads two replicas in Starling, and is linearizable in etcd. Valkey and MongoDB read \
         one copy, as Starling does at `r=one`. {versions}\n\n{}",
        samples::table(&[RATE, P50, P99, CPU], &samples)
    );
    Ok(Section { text, chart: Some(samples::bars("Throughput in ops/s (higher is better)", RATE, &samples)) })
}

pub fn notes() -> String {
    [Etcd::note(), Valkey::note(), MongoDb::note()].join(" ")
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
        if let Some(mongodb) = &self.mongodb {
            samples.push(turn(mongodb, case, args).await?);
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
