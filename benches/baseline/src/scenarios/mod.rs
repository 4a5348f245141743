//! The scenarios. Each starts its own systems, and returns one section of the page.

mod bulk;
mod documents;
mod faults;
mod feed;
mod growth;
mod hedging;
mod intervals;
mod large;
mod peers;
mod steady;
mod stretched;
mod strict;
mod tables;
mod transfers;

use std::path::Path;
use std::time::Duration;

use clap::ValueEnum;

pub use self::faults::Protocol;
use crate::args::RunArgs;
use crate::failed_parts::FailedParts;
use crate::page::Section;

/// The page has its sections in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Scenario {
    /// Gets and synced puts, beside etcd, Valkey and MongoDB
    Peers,
    /// Puts at half of the peak rate, for the time of --steady, and the peers at the same rate
    Steady,
    /// One node is frozen, is cut off, or has a hanging or slow disk, beside etcd with a frozen leader
    Faults,
    /// The Python and JavaScript clients while one node is frozen
    Clients,
    /// Extra requests from hedging, and the throughput under overload
    Hedging,
    /// Four times more data than cache, beside MongoDB
    Large,
    /// Clusters of 3, 9 and 15 nodes
    Growth,
    /// Requests to a strict bucket, and the pause after a node fails, beside etcd
    Strict,
    /// Transactions between two of --keys accounts and two of ten accounts, beside MongoDB and etcd
    Transfers,
    /// The wait for a key after the coordinator of its transaction fails, beside etcd without a leader
    TransferFaults,
    /// Stored decisions, disk usage and memory under transactions, for the time of --steady-transfers
    SteadyTransfers,
    /// Ten neighbouring keys out of --documents, in both directions, beside MongoDB
    Ranges,
    /// The last 20 keys of a group of --documents, beside a group of 100
    LastKeys,
    /// One key by a secondary index on 3 and 9 nodes, beside MongoDB
    Queries,
    /// The CPU time of a put with and without an index
    IndexedPuts,
    /// Disk usage, memory and read latency under appends with a short TTL, for the time of --appends
    Appends,
    /// DynamoDB's API beside the same strict requests over Starling's own HTTP, and updates of one item
    Tables,
    /// Import, export and listing of --records
    Bulk,
    /// A rebuild, a join and a replacement with --records, idle and under load
    Rebuild,
    /// The delay and the traffic of a link, and catching up with --records after a cut
    Regions,
    /// Strict requests in one cluster over three regions, and the pause after a region fails, beside etcd
    Stretched,
    /// The delay of the change feed, and the cost of a consumer
    Feed,
    /// A full backup and a restore of --records
    Backup,
}

/// Says which peers and clients are missing, so that nobody learns it at the end of a long run.
pub async fn print_prerequisites(scenarios: &[Scenario]) {
    eprintln!("{}", peers::notes());
    if scenarios.contains(&Scenario::Clients) {
        eprintln!("{}", faults::clients::usable_drivers().await.1.trim());
    }
}

impl Scenario {
    /// The name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().expect("no scenario is hidden").get_name().to_owned()
    }

    /// Other pages link to these headings.
    pub fn heading(self) -> &'static str {
        match self {
            Scenario::Peers => "Single requests",
            Scenario::Steady => "Sustained writes",
            Scenario::Faults => "A faulty node",
            Scenario::Clients => "Python and JavaScript with a frozen node",
            Scenario::Hedging => "Hedging and overload",
            Scenario::Large => "Reading from disk",
            Scenario::Growth => "More nodes",
            Scenario::Strict => "Strict buckets",
            Scenario::Transfers => "Transactions",
            Scenario::TransferFaults => "Transactions with a failed coordinator",
            Scenario::SteadyTransfers => "Sustained transactions",
            Scenario::Ranges => "Ranges",
            Scenario::LastKeys => "The last keys of a group",
            Scenario::Queries => "Index queries",
            Scenario::IndexedPuts => "Puts with an index",
            Scenario::Appends => "Appends with a TTL",
            Scenario::Tables => "DynamoDB's API",
            Scenario::Bulk => "Bulk operations",
            Scenario::Rebuild => "Rebuild and join",
            Scenario::Regions => "Regions",
            Scenario::Stretched => "A stretched cluster",
            Scenario::Feed => "The change feed",
            Scenario::Backup => "Backup and restore",
        }
    }

    pub fn time_limit(self, args: &RunArgs) -> Duration {
        let steady_loads = args.steady + args.steady_peers * steady::PEERS as u32;
        let appends = if self == Scenario::Appends { args.appends } else { Duration::ZERO };
        let transfers = if self == Scenario::SteadyTransfers { args.steady_transfers } else { Duration::ZERO };
        args.time_limit + appends + transfers + if self == Scenario::Steady { steady_loads } else { Duration::ZERO }
    }

    /// The scenario's files are created below `data`, and removed at its end.
    pub async fn measure(self, args: &RunArgs, data: &Path, parts: &FailedParts) -> anyhow::Result<Section> {
        // Removing the files of the previous scenario can stall syncs, while the disk discards the freed blocks.
        rustix::fs::sync();
        let directory = tempfile::tempdir_in(data)?;
        let (load, data) = (&args.load, directory.path());
        match self {
            Scenario::Peers => peers::measure(load, data, parts).await,
            Scenario::Steady => steady::measure(args, data, parts).await,
            Scenario::Faults => faults::measure(args, data, parts).await,
            Scenario::Clients => faults::clients::measure(args, data, parts).await,
            Scenario::Hedging => hedging::measure(load, args.rate, parts).await,
            Scenario::Large => large::measure(load, data, parts).await,
            Scenario::Growth => growth::measure(load).await,
            Scenario::Strict => strict::measure(load, data).await,
            Scenario::Transfers => Box::pin(transfers::rates::measure(load, data, parts)).await,
            Scenario::TransferFaults => Box::pin(transfers::faults::measure(load, data, parts)).await,
            Scenario::SteadyTransfers => Box::pin(transfers::steady::measure(args, parts)).await,
            Scenario::Ranges => documents::ranges::measure(args, data, parts).await,
            Scenario::LastKeys => documents::last_keys::measure(args, parts).await,
            Scenario::Queries => documents::queries::measure(args, data, parts).await,
            Scenario::IndexedPuts => documents::indexed_puts::measure(args, parts).await,
            Scenario::Appends => documents::appends::measure(args, parts).await,
            Scenario::Tables => Box::pin(tables::measure(load, parts)).await,
            Scenario::Bulk => bulk::measure(args, data).await,
            Scenario::Rebuild => bulk::rebuild::measure(args, data).await,
            Scenario::Regions => bulk::regions::measure(args, data).await,
            Scenario::Stretched => Box::pin(stretched::measure(load, data)).await,
            Scenario::Feed => feed::measure(load).await,
            Scenario::Backup => bulk::backup::measure(args, data).await,
        }
    }
}
