use std::env;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use clap::{Args, Parser, Subcommand};
use starling_load::{Operation, Values};
use tempfile::TempDir;

use crate::instructions::Step;
use crate::report::number;
use crate::scenarios::Scenario;

/// Compare Starling with baselines
#[derive(Debug, Parser)]
#[command(name = "starling-baseline", version)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run one node of the bare cluster
    Bare(BareArgs),
    /// Answer each call with its value
    Echo {
        /// Address to listen on
        #[arg(long, value_name = "HOST:PORT")]
        listen: SocketAddr,
    },
    /// Start all systems, measure them in turn, and stop them
    Compare(CompareArgs),
    /// Measure one scenario, and nothing else
    Scenario {
        scenario: Scenario,
        #[command(flatten)]
        load: LoadArgs,
        #[command(flatten)]
        sizes: ScenarioArgs,
        /// Replace the tables of this scenario in this page
        #[arg(long, value_name = "PAGE")]
        write: Option<PathBuf>,
    },
    /// Measure builds of starling-node and the bare cluster in turn
    Builds {
        #[arg(value_name = "PROGRAM", required = true)]
        programs: Vec<PathBuf>,
        #[command(flatten)]
        load: LoadArgs,
    },
    /// Count the instructions of single steps of the core, with valgrind
    Instructions,
    /// Repeat one of these steps, for a profiler
    Repeat { step: Step, times: u32 },
}

#[derive(Debug, Args)]
pub struct BareArgs {
    /// Address to listen on
    #[arg(long, value_name = "HOST:PORT")]
    pub listen: SocketAddr,
    /// The other nodes, separated by commas. Reads ask the first one
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', required = true)]
    pub peers: Vec<SocketAddr>,
    /// The data directory, which is created
    #[arg(long, value_name = "DIR")]
    pub data: PathBuf,
    /// The RocksDB directory of a Starling node, whose options are used
    #[arg(long, value_name = "DIR")]
    pub like: PathBuf,
}

#[derive(Debug, Args)]
pub struct CompareArgs {
    #[command(flatten)]
    pub load: LoadArgs,
    /// Measure latencies at half of the highest rate too
    #[arg(long)]
    pub open: bool,
    /// Further measurements, separated by commas
    #[arg(long, value_name = "SCENARIO", value_delimiter = ',')]
    pub scenarios: Vec<Scenario>,
    #[command(flatten)]
    pub sizes: ScenarioArgs,
    /// Write all runs to this file, as JSON
    #[arg(long, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// Replace the tables in this page
    #[arg(long, value_name = "PAGE")]
    pub write: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct ScenarioArgs {
    /// The number of records of the scenarios bulk, tenfold, backup and regions, each of --value-size
    #[arg(long, value_name = "N", default_value_t = 2_000_000, value_parser = clap::value_parser!(u64).range(256..=20_000_000))]
    pub records: u64,
    /// Operations per second before and during the rebuild under load, in the scenario bulk; puts per second in the scenario regions
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(100..=1_000_000))]
    pub rate: u32,
    /// The length of the scenario steady, from 2s to 24h
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = steady)]
    pub steady: Duration,
    /// How long the scenario regions counts idle traffic. Use whole minutes, because regions compare trees once a minute
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = steady)]
    pub idle: Duration,
}

#[derive(Debug, Args)]
pub struct LoadArgs {
    /// How often everything is measured. The table shows medians
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Length of one run, such as 0.5, after a warm-up of half its length, at most a second
    #[arg(long, value_name = "S", default_value = "5", value_parser = seconds)]
    seconds: Duration,
    /// One round of short runs, for a look during development
    #[arg(long, conflicts_with_all = ["rounds", "seconds"])]
    quick: bool,
    /// Numbers of clients, each with one operation at a time. Scenarios have their own
    #[arg(
        long,
        value_name = "C",
        value_delimiter = ',',
        default_value = "1,16,64,256",
        value_parser = clap::value_parser!(u16).range(1..=256)
    )]
    pub clients: Vec<u16>,
    /// Operations to measure
    #[arg(long, value_name = "OPERATION", value_delimiter = ',', default_value = "get,put", value_parser = operation)]
    pub only: Vec<Operation>,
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
    pub fn rounds(&self) -> u32 {
        if self.quick { 1 } else { self.rounds }
    }

    pub fn values(&self) -> Values {
        Values::new(self.value_size as usize)
    }

    pub fn duration(&self) -> Duration {
        if self.quick { Duration::from_secs(2) } else { self.seconds }
    }

    /// The sizes of runs on this many keys, as a sentence.
    pub fn describe(&self, keys: u64) -> String {
        let (keys, bytes) = (number(keys as f64), number(self.value_size.into()));
        let (rounds, seconds) = (self.rounds(), self.duration().as_secs_f64());
        format!("{keys} keys with values of {bytes} bytes; medians of {rounds} runs of {seconds} s each.")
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

fn folder_of_this_program() -> anyhow::Result<PathBuf> {
    let program = env::current_exe()?;
    program.parent().map(Path::to_owned).context("this program is in no folder")
}

fn seconds(text: &str) -> Result<Duration, String> {
    let seconds = text.parse().ok().filter(|seconds| (0.1..=3600.0).contains(seconds));
    seconds.map(Duration::from_secs_f64).ok_or_else(|| "expected a number from 0.1 to 3600".to_owned())
}

fn steady(text: &str) -> Result<Duration, String> {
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
    fn a_quick_comparison_has_one_short_round() {
        let parsed = Cli::parse_from(["starling-baseline", "compare", "--quick", "--only", "put"]);
        let Command::Compare(CompareArgs { load: args, .. }) = parsed.command else { panic!("another command") };
        assert_eq!((args.rounds(), args.duration()), (1, Duration::from_secs(2)));
        assert_eq!((args.clients, args.only), (vec![1, 16, 64, 256], vec![Operation::Put]));
    }

    #[test]
    fn a_run_can_take_a_part_of_a_second() {
        let parsed = ["0.5", "0", "NaN", "1e9", "soon"].map(|text| seconds(text).ok());
        assert_eq!(parsed, [Some(Duration::from_millis(500)), None, None, None, None]);
    }
}
