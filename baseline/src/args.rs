use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use starling_load::{Operation, Values};

use crate::instructions::Step;
use crate::scenarios::Scenario;

/// Measure Starling beside its lower bounds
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
    /// Folder of the data, which is created
    #[arg(long, value_name = "DIR")]
    pub data: PathBuf,
}

#[derive(Debug, Args)]
pub struct CompareArgs {
    /// How often everything is measured. The table shows medians
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Length of one run, after a warm-up of a second
    #[arg(long, value_name = "S", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// One round of short runs, for a look during development
    #[arg(long, conflicts_with_all = ["rounds", "seconds"])]
    quick: bool,
    /// Numbers of clients, each with one operation at a time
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
    /// Measure latencies at half of the highest rate too
    #[arg(long)]
    pub open: bool,
    /// Further measurements, separated by commas
    #[arg(long, value_name = "SCENARIO", value_delimiter = ',')]
    pub scenarios: Vec<Scenario>,
    /// The number of keys
    #[arg(long, value_name = "K", default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(256..=10_000_000))]
    pub keys: u64,
    /// Bytes of each value
    #[arg(long, value_name = "B", default_value_t = 1024, value_parser = clap::value_parser!(u32).range(1..=1_048_576))]
    pub value_size: u32,
    /// Folder for temporary data, on the disk to measure [default: the folder of this program]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Write all runs to this file, as JSON
    #[arg(long, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// Replace the table in this page
    #[arg(long, value_name = "PAGE")]
    pub write: Option<PathBuf>,
}

impl CompareArgs {
    pub fn rounds(&self) -> u32 {
        if self.quick { 1 } else { self.rounds }
    }

    pub fn values(&self) -> Values {
        Values::new(self.value_size as usize)
    }

    pub fn duration(&self) -> Duration {
        Duration::from_secs(if self.quick { 2 } else { self.seconds })
    }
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
        let Command::Compare(args) = parsed.command else { panic!("another command") };
        assert_eq!((args.rounds(), args.duration()), (1, Duration::from_secs(2)));
        assert_eq!((args.clients, args.only), (vec![1, 16, 64, 256], vec![Operation::Put]));
    }
}
