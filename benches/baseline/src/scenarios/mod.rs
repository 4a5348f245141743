//! Scenarios beyond the standard case of single requests to three healthy nodes with all data in their caches.

mod bulk;
mod conditions;
mod counter;
mod feed;
mod peers;
mod steady;
mod strict;

use std::path::Path;

use clap::ValueEnum;

use crate::aims::{self, Aim};
use crate::args::{LoadArgs, ScenarioArgs};
use crate::machine::Machine;
use crate::page;
use crate::samples::Sample;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// Import, export, listing and rebuild of --records, beside one RocksDB and cp
    Bulk,
    /// Import, export, listing and rebuild of --records, and of ten times as many with 1 GiB for each node
    Tenfold,
    /// Synced puts and gets, beside etcd and Valkey
    Peers,
    /// Puts at half of the peak rate, for the time of --steady
    Steady,
    /// The cost of the change feed, the delay of its events, and a consumer at the peak rate of puts
    Feed,
    /// Backups and a restore of --records, beside an export and an import
    Backup,
    /// Increments of one counter, beside puts to different keys
    Counter,
    /// Compare-and-set, reads and adds in a strict bucket, and the pause after a node fails, beside etcd
    Strict,
    /// Two linked regions: local puts, the delay and the bytes of the link, and catching up with --records after a cut
    Regions,
    /// Clusters of 3, 5, 9 and 15 nodes
    Growth,
    /// One of three nodes is paused, or has a slow disk
    Faults,
    /// Ten times the keys, read from the disk
    Large,
    /// A hundred times the keys, read from the disk
    Huge,
}

/// What a scenario has measured.
pub struct Outcome {
    /// The sizes of the run, as sentences.
    sizes: String,
    pub aims: Vec<Aim>,
    /// The measurements behind the aims, in Markdown.
    details: String,
    pub samples: Vec<Sample>,
}

impl Scenario {
    /// The name on the command line, and of the scenario's section in a page.
    pub fn name(self) -> String {
        self.to_possible_value().expect("no scenario is hidden").get_name().to_owned()
    }

    /// Runs the scenario, prints its tables, and writes them into `page`. The scenario's files are created in `data`.
    pub async fn run(
        self,
        load: &LoadArgs,
        args: &ScenarioArgs,
        data: &Path,
        page: Option<&Path>,
    ) -> anyhow::Result<Outcome> {
        let machine = Machine::this()?;
        let outcome = self.measure(load, args, tempfile::tempdir_in(data)?.path()).await?;
        let aims = if outcome.aims.is_empty() { String::new() } else { aims::table(&outcome.aims) + "\n" };
        let text = format!("{machine}. {}\n\n{aims}{}", outcome.sizes, outcome.details);
        println!("{text}");
        if let Some(page) = page {
            page::write(page, &self.name(), &text)?;
        }
        Ok(outcome)
    }

    async fn measure(self, load: &LoadArgs, args: &ScenarioArgs, data: &Path) -> anyhow::Result<Outcome> {
        match self {
            Scenario::Bulk => bulk::beside_baselines(load, args, data).await,
            Scenario::Tenfold => bulk::tenfold(load, args, data).await,
            Scenario::Peers => peers::measure(load, data).await,
            Scenario::Steady => steady::measure(load, args.steady).await,
            Scenario::Feed => feed::measure(load).await,
            Scenario::Backup => bulk::backup::measure(load, args, data).await,
            Scenario::Counter => counter::measure(load).await,
            Scenario::Strict => strict::measure(load, data).await,
            Scenario::Regions => bulk::regions::measure(load, args, data).await,
            Scenario::Growth => conditions::growth(load).await,
            Scenario::Faults => conditions::faults(load).await,
            Scenario::Large => conditions::large(load, data).await,
            Scenario::Huge => conditions::huge(load, data).await,
        }
    }
}
