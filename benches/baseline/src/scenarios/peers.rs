//! Starling beside etcd, Valkey and MongoDB. Each has three processes, and syncs every write on two of them.

use std::path::Path;

use starling_core::quorum::Level;

use crate::args::LoadArgs;
use crate::failed_parts::FailedParts;
use crate::measure::{CLIENTS, Case, GETS, PUTS, ready, ready_peer};
use crate::page::Section;
use crate::samples::{self, CPU, P50, P99, RATE, Sample};
use crate::systems::{Etcd, MongoDb, Peer as _, Setup, StarlingCluster, System, Valkey};

const MANY_CLIENTS: usize = 256;

struct Systems {
    starling: StarlingCluster,
    etcd: Option<Etcd>,
    valkey: Option<Valkey>,
    mongodb: Option<MongoDb>,
}

pub async fn measure(args: &LoadArgs, data: &Path, parts: &FailedParts) -> anyhow::Result<Section> {
    let versions = notes();
    let starling = ready(StarlingCluster::start(Setup::default(), args.keys, args.values()).await?, args.keys).await?;
    let mut systems = Systems {
        starling,
        etcd: parts.check(Etcd::NAME.text(), ready_peer(data, args.keys, args.values()).await).flatten(),
        valkey: parts.check(Valkey::NAME.text(), ready_peer(data, args.keys, args.values()).await).flatten(),
        mongodb: parts.check(MongoDb::NAME.text(), ready_peer(data, args.keys, args.values()).await).flatten(),
    };

    let mut samples = Vec::new();
    for _ in 0..args.rounds {
        samples.push(systems.get_one_copy(args).await?);
        for case in [GETS, PUTS] {
            samples.extend(systems.take_turns(case, args, parts).await?);
        }
    }
    samples.extend(systems.take_turns(Case { clients: MANY_CLIENTS, ..PUTS }, args, parts).await?);
    let text = format!(
        "{CLIENTS} clients send requests as fast as they can. Each system answers a put when two of its three servers \
         have synced it. A get reads two replicas in Starling, and is linearizable in etcd. Valkey and MongoDB read \
         one copy, as Starling does at `r=one`. The rows with {MANY_CLIENTS} clients are single runs. {versions}\n\n{}",
        samples::table(&[RATE, P50, P99, CPU], &samples)
    );
    Ok(Section { text, chart: Some(samples::bars("Throughput in ops/s (higher is better)", RATE, &samples)) })
}

pub fn notes() -> String {
    [Etcd::note(), Valkey::note(), MongoDb::note()].join(" ")
}

impl Systems {
    async fn take_turns(&mut self, case: Case, args: &LoadArgs, parts: &FailedParts) -> anyhow::Result<Vec<Sample>> {
        let mut samples = vec![turn(&self.starling, case, args).await?];
        samples.extend(peer_turn(&mut self.etcd, case, args, parts).await);
        samples.extend(peer_turn(&mut self.valkey, case, args, parts).await);
        samples.extend(peer_turn(&mut self.mongodb, case, args, parts).await);
        Ok(samples)
    }

    async fn get_one_copy(&mut self, args: &LoadArgs) -> anyhow::Result<Sample> {
        self.starling.r = Level::One;
        let sample = Sample::take(&self.starling, "Starling at r=one", GETS, args.keys, args.duration).await;
        self.starling.r = Level::Default;
        sample
    }
}

/// A peer that fails is stopped, and gets no further turns.
async fn peer_turn<S: System>(
    peer: &mut Option<S>,
    case: Case,
    args: &LoadArgs,
    parts: &FailedParts,
) -> Option<Sample> {
    let sample = parts.check(S::NAME.text(), turn(peer.as_ref()?, case, args).await);
    if sample.is_none() {
        *peer = None;
    }
    sample
}

async fn turn<S: System>(system: &S, case: Case, args: &LoadArgs) -> anyhow::Result<Sample> {
    let clients = if case.clients == CLIENTS { String::new() } else { format!("{} clients, ", case.clients) };
    Sample::take_until_idle(system, &format!("{clients}{}", S::NAME.text()), case, args.keys, args.duration).await
}
