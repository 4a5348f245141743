use std::env;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use clap::{Args, Parser, Subcommand};
use starling_load::{Operation, Values};
use tempfile::TempDir;

use crate::measure::CLIENTS;
use crate::scenarios::{Protocol, Scenario};
use crate::systems::Fault;

/// Measure Starling on this machine
#[derive(Debug, Parser)]
#[command(name = "starling-baseline", version)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Measure the binaries in the directory of this binary, and print the results
    Run(RunArgs),
    /// Measure several builds of starling-node in turn
    Builds(BuildsArgs),
}

#[derive(Debug, Args)]
pub struct RunArgs {
    /// The scenarios to measure [default: all]
    #[arg(value_name = "SCENARIO")]
    pub scenarios: Vec<Scenario>,
    #[command(flatten)]
    pub load: LoadArgs,
    /// The number of records of the scenarios bulk, rebuild, backup and regions, each of --value-size
    #[arg(long, value_name = "N", default_value_t = 200_000, value_parser = clap::value_parser!(u64).range(256..=20_000_000))]
    pub records: u64,
    /// Operations per second in the scenarios faults, hedging, rebuild and regions. The scenario clients has a fifth
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(100..=1_000_000))]
    pub rate: u32,
    /// The length of the scenario steady, from 2s to 24h
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = long_time)]
    pub steady: Duration,
    /// The length of the scenario steady for each peer, but no more than --steady
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = long_time)]
    pub steady_peers: Duration,
    /// The number of documents of the scenarios ranges, last-keys, queries and indexed-puts, each of --value-size
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(256..=10_000_000))]
    pub documents: u64,
    /// Puts per second during the reads of the scenarios ranges, last-keys and queries
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub write_rate: u32,
    /// The length of the scenario appends, from 2s to 24h
    #[arg(long, value_name = "DURATION", default_value = "20m", value_parser = long_time)]
    pub appends: Duration,
    /// The length of the scenario steady-transfers, from 2s to 24h
    #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = long_time)]
    pub steady_transfers: Duration,
    /// A scenario fails if it runs longer than this. For steady, steady-transfers and appends, their length is added
    #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = long_time)]
    pub time_limit: Duration,
    /// The cluster sizes of the scenarios faults and clients
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "3,5", value_parser = clap::value_parser!(u8).range(3..=15))]
    pub nodes: Vec<u8>,
    /// The faults of the scenario faults. The trials none and slow-disk use only the first cluster size
    #[arg(
        long,
        value_name = "FAULT",
        value_delimiter = ',',
        default_value = "none,frozen,cut-off,hanging-disk,slow-disk"
    )]
    pub faults: Vec<Fault>,
    /// The protocols of the scenario faults
    #[arg(long, value_name = "PROTOCOL", value_delimiter = ',', default_value = "native,http")]
    pub protocols: Vec<Protocol>,
    /// Replace the sections of these scenarios in a Markdown page, and their charts beside it
    #[arg(long, value_name = "PAGE")]
    pub write: Option<PathBuf>,
    /// Afterwards, replace the section "Results" of this Markdown page with the main figures of the page of --write
    #[arg(long, value_name = "PAGE", requires = "write")]
    pub summary: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct BuildsArgs {
    #[arg(value_name = "BINARY", required = true)]
    pub binaries: Vec<PathBuf>,
    #[command(flatten)]
    pub load: LoadArgs,
    /// The number of clients, each with one operation at a time
    #[arg(long, value_name = "C", default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=4096))]
    pub clients: u16,
    /// Operations to measure
    #[arg(long, value_name = "OPERATION", value_delimiter = ',', default_value = "get,put", value_parser = operation)]
    pub only: Vec<Operation>,
    /// Use a strict bucket: gets are linearizable, and puts are compare-and-set
    #[arg(long)]
    pub strict: bool,
}

#[derive(Debug, Args)]
pub struct LoadArgs {
    /// How often each short run and each trial with a fault is repeated. The tables show medians
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// Length of one run, such as 0.5, after a warm-up of half its length, at most a second
    #[arg(long = "seconds", value_name = "S", default_value = "3", value_parser = seconds)]
    pub duration: Duration,
    /// The number of keys
    #[arg(long, value_name = "K", default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(256..=10_000_000))]
    pub keys: u64,
    /// Bytes of each value
    #[arg(long, value_name = "B", default_value_t = 1024, value_parser = clap::value_parser!(u32).range(1..=1_048_576))]
    pub value_size: u32,
    /// Directory for temporary data, on the disk to measure [default: the directory of this binary]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

impl LoadArgs {
    pub fn values(&self) -> Values {
        Values::new(self.value_size as usize)
    }

    /// A tenth of the keys, for scenarios in which the size of the data matters little. Each client still has a key.
    pub fn few_keys(&self) -> u64 {
        (self.keys / 10).max(CLIENTS as u64)
    }

    /// The length of a measurement that is not split into rounds.
    pub fn total_duration(&self) -> Duration {
        self.duration * self.rounds
    }

    /// Creates a temporary data directory, and makes its parent the place for all temporary files, including the nodes'
    /// data. `/tmp` would not do, because it is often in memory, where a sync costs nothing. Call this only once.
    pub fn data_folder(&self) -> anyhow::Result<TempDir> {
        let folder = self.dir.clone().map_or_else(folder_of_this_program, Ok)?;
        let is_set = |other: PathBuf| anyhow!("temporary files are already in {}", other.display());
        tempfile::env::override_temp_dir(&folder).map_err(is_set)?;
        Ok(tempfile::Builder::new().prefix("starling-baseline-").tempdir()?)
    }
}

pub fn folder_of_this_program() -> anyhow::Result<PathBuf> {
    let program = env::current_exe()?;
    program.parent().map(Path::to_owned).context("this program is in no folder")
}

fn seconds(text: &str) -> Result<Duration, String> {
    let seconds = text.parse().ok().filter(|seconds| (0.1..=3600.0).contains(seconds));
    seconds.map(Duration::from_secs_f64).ok_or_else(|| "expected a number from 0.1 to 3600".to_owned())
}

fn long_time(text: &str) -> Result<Duration, String> {
    let duration = humantime::parse_duration(text).ok().filter(|duration| (2..=86_400).contains(&duration.as_secs()));
    duration.ok_or_else(|| "expected a time from 2s to 24h, such as 10m".to_owned())
}

fn operation(name: &str) -> Result<Operation, String> {
    let known = [Operation::Get, Operation::Put].into_iter().find(|operation| operation.name() == name);
    known.ok_or_else(|| "expected get or put".to_owned())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn a_run_can_take_a_part_of_a_second() {
        let parsed = ["0.5", "0", "NaN", "1e9", "soon"].map(|text| seconds(text).ok());
        assert_eq!(parsed, [Some(Duration::from_millis(500)), None, None, None, None]);
    }
}
