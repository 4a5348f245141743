//! The extra requests that hedging causes in a cluster without a faulty node, from a light load to overload.
//!
//! The counts come from the nodes' metrics, so they do not depend on what a client reports about itself.

use std::time::{Duration, Instant};

use anyhow::ensure;
use starling_load::{Distribution, Load, Pace, Workload};

use crate::args::LoadArgs;
use crate::failed_parts::FailedParts;
use crate::measure::{CLIENTS, QUIET, failures, ready};
use crate::page::Section;
use crate::report::{grouped, markdown, number};
use crate::systems::{Setup, StarlingCluster, System as _};
use crate::usage::wait_until_idle;

/// The first number keeps the nodes busy, and the second builds long queues. The third exceeds the default
/// `max_requests` of three nodes.
const CLOSED_LOOPS: [u64; 3] = [CLIENTS as u64, 1024, 4096];
const TITLES: [&str; 7] = ["load", "ops/s", "failed, %", "refused, %", "client, %", "nodes, %", "extra, %"];

/// Requests since the start of the cluster.
struct Counts {
    /// Calls of the client library.
    issued: f64,
    /// Requests of clients that the nodes have received, and the part that they have refused for overload.
    received: f64,
    refused: f64,
    /// Further replicas that coordinators have asked.
    hedges: f64,
}

pub async fn measure(args: &LoadArgs, rate: u32, parts: &FailedParts) -> anyhow::Result<Section> {
    let cluster = ready(StarlingCluster::start(Setup::default(), args.keys, args.values()).await?, args.keys).await?;
    let (label, pace) = (format!("{} ops/s", grouped(rate.into())), Pace::Open { per_second: rate.into() });
    let mut rows = vec![TITLES.map(str::to_owned).to_vec(), row(&cluster, args, &label, pace, CLIENTS).await?];
    // Each client needs a key of its own.
    for clients in CLOSED_LOOPS.into_iter().filter(|clients| *clients <= args.keys) {
        let label = format!("{} clients", grouped(clients));
        rows.extend(parts.check(&label, row(&cluster, args, &label, Pace::Closed, clients as usize).await));
    }
    let text = format!(
        "No node is faulty here, and each load of gets and puts lasts {} s. The first load has a fixed rate. In the \
         others, clients send as fast as they can, up to overload. *Client* counts the requests that nodes admitted \
         beyond one for each success: hedges, and attempts that timed out. *Nodes* counts the extra replicas that \
         coordinators asked, and *extra* is the sum. All are percentages of the load's requests. If requests fail, \
         *extra* is only an upper bound on hedging.\n\n{}",
        number(args.total_duration().as_secs_f64()),
        markdown(&rows),
    );
    Ok(Section { text, chart: None })
}

/// There is no warm-up, because the counts agree only while no request is in flight.
async fn row(
    cluster: &StarlingCluster,
    args: &LoadArgs,
    label: &str,
    pace: Pace,
    clients: usize,
) -> anyhow::Result<Vec<String>> {
    let (workload, warm_up, duration) = (Workload::MIXED, Duration::ZERO, args.total_duration());
    let load = Load { workload, distribution: Distribution::Uniform, keys: args.keys, pace, warm_up, duration };
    let (before, began) = (Counts::of(cluster).await?, Instant::now());
    let measured = load.start(cluster.clients(clients).await?).finish().await?;
    let elapsed = began.elapsed();
    wait_until_idle(&cluster.pids(), QUIET).await?;
    let counts = Counts::of(cluster).await?.since(&before);

    let succeeded: u64 = measured.operations.values().map(|operation| operation.micros.len()).sum();
    let failed = failures(&measured) as f64;
    let by_client = counts.hedges_of_client(failed - measured.unstarted as f64);
    let shares = [failed, counts.refused, by_client, counts.hedges, by_client + counts.hedges];
    let mut cells = vec![label.to_owned(), number(succeeded as f64 / elapsed.as_secs_f64())];
    cells.extend(shares.map(|count| number(count / counts.issued * 100.0)));
    let named: Vec<String> = TITLES.iter().zip(&cells).map(|(title, cell)| format!("{title}: {cell}")).collect();
    eprintln!("{}  ({} issued, {} received)", named.join(";  "), counts.issued, counts.received);
    Ok(cells)
}

impl Counts {
    async fn of(cluster: &StarlingCluster) -> anyhow::Result<Counts> {
        let metrics = cluster.metrics().await?;
        Ok(Counts {
            issued: cluster.issued_requests() as f64,
            received: sum(&metrics, "starling_requests_total", "")?,
            refused: sum(&metrics, "starling_requests_total", r#"outcome="overloaded""#)?,
            hedges: sum(&metrics, "starling_hedges_total", "")?,
        })
    }

    fn since(&self, before: &Counts) -> Counts {
        Counts {
            issued: self.issued - before.issued,
            received: self.received - before.received,
            refused: self.refused - before.refused,
            hedges: self.hedges - before.hedges,
        }
    }

    /// The requests that nodes have admitted, beyond one for each success. Failed requests are not subtracted, because
    /// those that never reached a node would hide as many hedges. So this is an upper bound if requests time out.
    fn hedges_of_client(&self, failed: f64) -> f64 {
        (self.received - self.refused - (self.issued - failed)).max(0.0)
    }
}

/// Adds up those series of a metric whose labels contain `label`.
pub fn sum(metrics: &str, name: &str, label: &str) -> anyhow::Result<f64> {
    ensure!(metrics.contains(name), "the nodes lack the metric {name}");
    let series = metrics.lines().filter_map(|line| line.strip_prefix(name)?.rsplit_once(' '));
    series.filter(|(labels, _)| labels.contains(label)).map(|(_, count)| Ok(count.parse::<f64>()?)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_retry_of_a_refused_request_is_no_hedge() {
        let counts = Counts { issued: 100.0, received: 122.0, refused: 30.0, hedges: 0.0 };
        assert_eq!(counts.hedges_of_client(10.0), 2.0);
    }

    #[test]
    fn a_missing_metric_does_not_count_as_zero() {
        let metrics = "# TYPE calls counter\ncalls{a=\"x\"} 2\ncalls{a=\"y\"} 3\n";
        assert_eq!(["", "y"].map(|label| sum(metrics, "calls", label).unwrap()), [5.0, 3.0]);
        assert!(sum(metrics, "hedges", "").is_err());
    }
}
