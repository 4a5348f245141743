//! The median latencies of each region in a healthy cluster, and the requests that distance wastes.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use futures::future::try_join_all;
use starling_load::Store;
use starling_proto::zone_delays::ZoneDelays;

use super::workers::Request::{self, NamedTransfer, PutItem, Read, Transfer, Write};
use super::workers::{ACCOUNTS, Sender, WORKERS, warm_cluster, workers};
use crate::args::LoadArgs;
use crate::report::{markdown, median, number};
use crate::scenarios::hedging::sum;
use crate::systems::{NODES, StretchedCluster, StretchedEtcd, round_trip, zone_name};

const OURS: [Request; 5] = [Read, Write, PutItem, Transfer, NamedTransfer];
const ETCDS: [Request; 3] = [Read, Write, Transfer];

/// The latencies of one request in milliseconds, for each region.
type ByRegion = Vec<Vec<f64>>;

/// What the nodes have counted since their start.
struct Counts {
    /// The requests of clients, and the further replicas that coordinators have asked.
    requests: f64,
    late_peers: f64,
}

pub async fn measure(args: &LoadArgs, data: &Path, all_delays: &[ZoneDelays]) -> anyhow::Result<String> {
    let titles = ["region and trip".to_owned()].into_iter().chain(OURS.map(|request| request.text().to_owned()));
    let mut rows = vec![titles.chain(ETCDS.map(|request| format!("etcd {}", request.text()))).collect()];
    let (mut sent, mut received, mut late_peers) = (0.0, 0.0, 0.0);
    for &delays in all_delays {
        let starling = warm_cluster(delays).await?;
        let before = Counts::of(&starling).await?;
        let mut columns = Vec::new();
        for request in OURS {
            let latencies = latencies(&starling.clients, request, args.duration).await?;
            sent += latencies.iter().map(|region| (ACCOUNTS + region.len() as u64) as f64).sum::<f64>();
            columns.push(latencies);
        }
        let after = Counts::of(&starling).await?;
        received += after.requests - before.requests;
        late_peers += after.late_peers - before.late_peers;
        drop(starling);

        let dir = tempfile::tempdir_in(data)?;
        let etcd = StretchedEtcd::start(dir.path(), delays).await?;
        for request in ETCDS {
            columns.push(latencies(&etcd.clients, request, args.duration).await?);
        }
        rows.extend((0..NODES).map(|region| row(delays, region, &columns)));
    }
    Ok(format!(
        "Each region has one node, and {WORKERS} clients that use their own keys. The round trips from z1 to z2, from z1 to \
         z3 and from z2 to z3 are first all 80 ms, and then 10, 70 and 80 ms. A *trip* is the round trip to the nearest \
         other region. Each cell has the p50 in ms, and in trips. etcd's leader is in z1.\n\n{}\nStarling's nodes took a \
         peer for late {late_peers} times. Hedges and retries added {} % to the requests.\n",
        markdown(&rows),
        number((received - sent) / sent * 100.0),
    ))
}

async fn latencies(senders: &[impl Sender], request: Request, duration: Duration) -> anyhow::Result<ByRegion> {
    let region = async |(region, sender)| {
        let workers = workers(sender, region, request).await?;
        anyhow::Ok(try_join_all(workers.into_iter().map(|worker| time_requests(worker, duration))).await?.concat())
    };
    try_join_all(senders.iter().enumerate().map(region)).await
}

async fn time_requests(mut worker: impl Store, duration: Duration) -> anyhow::Result<Vec<f64>> {
    let (end, mut latencies) = (Instant::now() + duration, Vec::new());
    while Instant::now() < end {
        let began = Instant::now();
        worker.put(0).await.map_err(|error| anyhow!(error.message))?;
        latencies.push(began.elapsed().as_secs_f64() * 1e3);
    }
    Ok(latencies)
}

fn row(delays: ZoneDelays, region: usize, columns: &[ByRegion]) -> Vec<String> {
    let others = (0..NODES).filter(|other| *other != region);
    let trip = others.map(|other| round_trip(delays, region, other)).min().unwrap_or_default().as_secs_f64() * 1e3;
    let cell = |column: &ByRegion| {
        let p50 = median(column[region].iter().copied());
        p50.map(|p50| format!("{} ({:.2})", number(p50), p50 / trip)).unwrap_or_default()
    };
    [format!("{}, {trip:.0} ms", zone_name(region))].into_iter().chain(columns.iter().map(cell)).collect()
}

impl Counts {
    async fn of(stretched: &StretchedCluster) -> anyhow::Result<Counts> {
        let metrics = stretched.cluster.metrics().await?;
        let total = |name| sum(&metrics, name, "");
        Ok(Counts {
            requests: total("starling_requests_total")? + total("starling_hedges_total")?,
            late_peers: total("starling_strict_peers_late_total")?,
        })
    }
}
