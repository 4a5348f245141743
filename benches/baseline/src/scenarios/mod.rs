//! The scenarios. Each starts its own systems, and returns one section of the page.

mod bulk;
mod faults;
mod feed;
mod growth;
mod large;
mod peers;
mod steady;
mod strict;

use std::path::Path;

use clap::ValueEnum;

use crate::args::RunArgs;
use crate::page::Section;

/// The page has its sections in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Scenario {
    /// Gets and synced puts, beside etcd and Valkey
    Peers,
    /// Puts at half of the peak rate, for the time of --steady
    Steady,
    /// One of three nodes is frozen, or has a slow disk
    Faults,
    /// Ten times the keys, with a small cache
    Large,
    /// Clusters of 3, 9 and 15 nodes
    Growth,
    /// Requests to a strict bucket, and the pause after a node fails, beside etcd
    Strict,
    /// Import, export, listing and rebuild of --records
    Bulk,
    /// The delay and the traffic of a link, and catching up with --records after a cut
    Regions,
    /// The delay of the change feed, and the cost of a consumer
    Feed,
    /// A full backup and a restore of --records
    Backup,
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
            Scenario::Large => "Reading from disk",
            Scenario::Growth => "More nodes",
            Scenario::Strict => "Strict buckets",
            Scenario::Bulk => "Bulk operations",
            Scenario::Regions => "Regions",
            Scenario::Feed => "The change feed",
            Scenario::Backup => "Backup and restore",
        }
    }

    /// The scenario's files are created below `data`, and removed at its end.
    pub async fn measure(self, args: &RunArgs, data: &Path) -> anyhow::Result<Section> {
        // Removing the files of the previous scenario can stall syncs, while the disk discards the freed blocks.
        rustix::fs::sync();
        let directory = tempfile::tempdir_in(data)?;
        let (load, data) = (&args.load, directory.path());
        match self {
            Scenario::Peers => peers::measure(load, data).await,
            Scenario::Steady => steady::measure(load, args.steady).await,
            Scenario::Faults => faults::measure(load, args.rate).await,
            Scenario::Large => large::measure(load).await,
            Scenario::Growth => growth::measure(load).await,
            Scenario::Strict => strict::measure(load, data).await,
            Scenario::Bulk => bulk::measure(args, data).await,
            Scenario::Regions => bulk::regions::measure(args, data).await,
            Scenario::Feed => feed::measure(load).await,
            Scenario::Backup => bulk::backup::measure(args, data).await,
        }
    }
}
