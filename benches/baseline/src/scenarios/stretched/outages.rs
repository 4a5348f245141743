//! The longest wait in the other two regions after the first region is lost.

use std::path::Path;
use std::time::Duration;

use futures::future::try_join_all;
use rustix::process::Signal;
use starling_proto::zone_delays::ZoneDelays;
use tokio::time::{Instant, sleep_until};

use super::workers::Request::{self, PutItem, Transfer, Write};
use super::workers::{Sender, warm_cluster, workers};
use crate::process::send_signal;
use crate::report::{markdown, number};
use crate::scenarios::strict::pause::{BEFORE_FAULT, PAUSE_LIMIT, longest_pause_after};
use crate::systems::{NODES, StretchedEtcd, System as _};

/// None cuts the region off.
const LOSSES: [(&str, Option<Signal>); 3] =
    [("killed", Some(Signal::KILL)), ("frozen", Some(Signal::STOP)), ("cut off", None)];
/// Each request, and how long a client waits before it repeats the request. Starling's client fails over by itself.
const OURS: [(Request, Duration); 3] = [(Write, PAUSE_LIMIT), (PutItem, PAUSE_LIMIT), (Transfer, PAUSE_LIMIT)];
/// These are one trip of 80 ms longer than the requests take through a follower.
const ETCDS: [(Request, Duration); 2] = [(Write, Duration::from_millis(240)), (Transfer, Duration::from_millis(400))];

pub async fn measure(data: &Path, all_delays: &[ZoneDelays]) -> anyhow::Result<String> {
    let titles = ["z1 is".to_owned()].into_iter().chain(OURS.map(|(request, _)| request.text().to_owned()));
    let mut rows = vec![titles.chain(ETCDS.map(|(request, _)| format!("etcd {}", request.text()))).collect()];
    for &delays in all_delays {
        for (loss, signal) in LOSSES {
            let mut pauses = starling_trial(delays, signal).await?;
            // etcd's followers cannot tell a leader that is cut off from a frozen one.
            pauses
                .extend(etcd_trial(delays, signal.unwrap_or(Signal::STOP), tempfile::tempdir_in(data)?.path()).await?);
            let row: Vec<String> =
                [format!("{loss}, {delays}")].into_iter().chain(pauses.into_iter().map(number)).collect();
            eprintln!("{}", row.join(" | "));
            rows.push(row);
        }
    }
    Ok(format!(
        "The next table has the longest wait in ms of any client in z2 or z3, after z1 is lost. Each row is one trial. \
         etcd has an election timeout of 800 ms. Its leader is frozen instead of cut off, because its followers \
         cannot tell the difference.\n\n{}",
        markdown(&rows)
    ))
}

async fn starling_trial(delays: ZoneDelays, signal: Option<Signal>) -> anyhow::Result<Vec<f64>> {
    let starling = warm_cluster(delays).await?;
    let fault = async {
        match signal {
            Some(signal) => send_signal(starling.cluster.pids()[0], signal),
            None => starling.keep_first_cut_from(NODES - 1).await,
        }
    };
    pauses(&starling.clients, &OURS, fault).await
}

async fn etcd_trial(delays: ZoneDelays, signal: Signal, dir: &Path) -> anyhow::Result<Vec<f64>> {
    let stretched = StretchedEtcd::start(dir, delays).await?;
    pauses(&stretched.clients, &ETCDS, async { send_signal(stretched.etcd.leader_pid(), signal) }).await
}

/// The longest pause of each request.
async fn pauses(
    senders: &[impl Sender],
    requests: &[(Request, Duration)],
    fault: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<Vec<f64>> {
    let mut groups = Vec::new();
    for &(request, patience) in requests {
        let regions = try_join_all((1..NODES).map(|region| workers(&senders[region], region, request))).await?;
        groups.push((regions.into_iter().flatten().collect(), patience));
    }
    let fault_at = Instant::now() + BEFORE_FAULT;
    let pauses = groups.into_iter().map(|(workers, patience)| longest_pause_after(fault_at, workers, patience));
    let fault = async {
        sleep_until(fault_at).await;
        fault.await
    };
    tokio::select! {
        pauses = try_join_all(pauses) => pauses,
        Err(error) = fault => Err(error),
    }
}
