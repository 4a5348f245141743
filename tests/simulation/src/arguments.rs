//! The command line of `starling-simulate`.

use std::path::PathBuf;

use clap::builder::RangedU64ValueParser;
use clap::{Args, Parser, Subcommand, ValueEnum};
use starling_core::fault::Fault;

use crate::scenario::{MAX_LARGE, MIN_LARGE};

#[derive(Parser)]
#[command(name = "starling-simulate", about = "Simulate whole Starling clusters in one process, from one seed")]
pub struct Arguments {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Subcommand)]
pub enum Command {
    /// Run one seed
    Run(SingleRun),
    /// Run many seeds in parallel. With --log, an interrupted campaign can be continued
    Campaign(Campaign),
    /// Run each seed twice and compare both runs byte for byte
    Twice(Twice),
    /// Check that the simulator finds every deliberate fault, and after how many seeds
    Trial(Trial),
    /// Run large clusters, count what each node sends, and check how that grows
    Scale(Scale),
}

#[derive(Args, Clone)]
pub struct SingleRun {
    #[arg(long)]
    pub seed: u64,
    /// Print a transcript of the run. `all` includes handshakes and other details
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "1")]
    pub trace: Option<Trace>,
    /// Leave other keys out of the transcript
    #[arg(long, value_name = "BUCKET/KEY")]
    pub key: Option<String>,
    /// Switch on a deliberate fault of the product
    #[arg(long, value_name = "FAULT")]
    pub fault: Option<Fault>,
    /// Whether the clients also use counters, sets or maps [default: if the deliberate fault needs them; without a fault, in
    /// half of the seeds]
    #[arg(long, value_name = "BOOL")]
    pub data_types: Option<bool>,
    /// Whether the clients mainly use strict keys and locks [default: if the deliberate fault needs them; without a fault, in
    /// one seed of eight]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub strict: Option<bool>,
    /// Run two or three linked regions, without strict keys [default: if the deliberate fault needs regions]
    #[arg(long)]
    pub regions: bool,
    /// Keep the plain and the strict keys in ordered buckets, and read ranges [default: if the deliberate fault needs ranges]
    #[arg(long)]
    pub ordered: bool,
    /// Create, drop and query secondary indexes [default: if the deliberate fault needs indexes]
    #[arg(long)]
    pub indexes: bool,
    /// Run transactions on strict keys, often with ranges and indexes [default: if the deliberate fault needs transactions]
    #[arg(long, conflicts_with = "regions")]
    pub transactions: bool,
    /// Run transactions, and a bank whose backup makes whole points [default: if the deliberate fault needs cuts]
    #[arg(long, conflicts_with_all = ["regions", "tables"])]
    pub backups: bool,
    /// Use only tables, through DynamoDB's API [default: if the deliberate fault needs tables]
    #[arg(long, conflicts_with_all = ["regions", "ordered", "indexes", "transactions"])]
    pub tables: bool,
    /// Put the zones in three regions, with round trips of 80 ms, or of 10, 70 and 80 ms
    #[arg(long, conflicts_with = "regions")]
    pub stretched: bool,
    /// Use sloppy quorums for half of the requests, and in most seeds as the default of the buckets [default: if the
    /// deliberate fault needs them]
    #[arg(long, conflicts_with_all = ["tables", "transactions", "backups"])]
    pub sloppy: bool,
    /// Whether an operator rolls back, links, unlinks and changes sibling modes [default: if the deliberate fault needs that;
    /// without a fault, in one seed of five that has no strict keys]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub operator: Option<bool>,
    #[command(flatten)]
    pub reduction: Reduction,
    /// Print a summary as one line of JSON
    #[arg(long, hide = true)]
    pub json: bool,
    /// Exit at the first violation of an invariant. The summary then names only that invariant
    #[arg(long, hide = true, requires = "json")]
    pub until_violation: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Trace {
    #[value(name = "1")]
    Main,
    All,
}

/// Options that leave out parts of a run. The remaining parts stay unchanged.
#[derive(Args, Clone, Default, PartialEq, Eq)]
pub struct Reduction {
    /// Inject only the faults with these numbers
    #[arg(long = "only-faults", alias = "only-troubles", value_name = "NUMBERS", value_delimiter = ',', num_args = 0..)]
    pub only_faults: Option<Vec<usize>>,
    /// Start only this number of clients
    #[arg(long)]
    pub clients: Option<usize>,
    /// Run at most this number of operations for each client
    #[arg(long)]
    pub operations: Option<usize>,
}

#[derive(Args, Clone)]
pub struct Campaign {
    /// Number of seeds
    #[arg(long, default_value_t = 200)]
    pub seeds: u64,
    /// The first seed
    #[arg(long, default_value_t = 1)]
    pub first: u64,
    /// Switch on a deliberate fault of the product
    #[arg(long, value_name = "FAULT")]
    pub fault: Option<Fault>,
    /// Use strict keys and locks in every seed
    #[arg(long)]
    pub strict: bool,
    /// Run two or three linked regions in every seed
    #[arg(long, conflicts_with = "strict")]
    pub regions: bool,
    /// Use ordered buckets and ranges in every seed
    #[arg(long)]
    pub ordered: bool,
    /// Use secondary indexes in every seed
    #[arg(long)]
    pub indexes: bool,
    /// Run transactions in every seed
    #[arg(long, conflicts_with_all = ["regions", "operator"])]
    pub transactions: bool,
    /// Run transactions and backups with whole points in every seed
    #[arg(long, conflicts_with_all = ["regions", "tables"])]
    pub backups: bool,
    /// Use only tables in every seed
    #[arg(long, conflicts_with_all = ["strict", "operator", "regions", "ordered", "indexes", "transactions"])]
    pub tables: bool,
    /// Put the zones in three regions in every seed
    #[arg(long, conflicts_with = "regions")]
    pub stretched: bool,
    /// Use sloppy quorums in every seed, for requests and for buckets
    #[arg(long, conflicts_with_all = ["tables", "transactions", "backups"])]
    pub sloppy: bool,
    /// Let the operator roll back, link, unlink and change sibling modes in every seed
    #[arg(long, conflicts_with = "strict")]
    pub operator: bool,
    /// Number of parallel runs [default: number of cores]
    #[arg(long)]
    pub jobs: Option<usize>,
    /// Append results to this file, and skip seeds that have passed according to it
    #[arg(long, value_name = "FILE")]
    pub log: Option<PathBuf>,
}

#[derive(Args, Clone)]
pub struct Twice {
    /// Number of seeds
    #[arg(long, default_value_t = 20)]
    pub seeds: u64,
    /// The first seed
    #[arg(long, default_value_t = 1)]
    pub first: u64,
    /// Run two or three linked regions in every seed
    #[arg(long)]
    pub regions: bool,
    /// Run transactions in every seed
    #[arg(long, conflicts_with = "regions")]
    pub transactions: bool,
    /// Run transactions and backups with whole points in every seed
    #[arg(long, conflicts_with_all = ["regions", "tables"])]
    pub backups: bool,
    /// Use only tables in every seed
    #[arg(long, conflicts_with_all = ["regions", "transactions"])]
    pub tables: bool,
}

#[derive(Args, Clone)]
pub struct Trial {
    /// Search for this fault only
    #[arg(long, value_name = "FAULT")]
    pub fault: Option<Fault>,
    /// Give up a search after this number of seeds
    #[arg(long, default_value_t = 200)]
    pub seeds: u64,
    /// The first seed of the first search
    #[arg(long, default_value_t = 1)]
    pub first: u64,
    /// Leave out faults that take dozens of seeds to find, begin the other searches at known seeds, and end each run at its
    /// first violation
    #[arg(long)]
    pub quick: bool,
    /// Number of searches for each fault, each from another first seed
    #[arg(long, default_value_t = 3)]
    pub searches: u64,
    /// Number of parallel runs [default: number of cores]
    #[arg(long)]
    pub jobs: Option<usize>,
}

#[derive(Args, Clone)]
pub struct Scale {
    /// The sizes of the cluster, before a tenth more nodes join
    #[arg(long, value_delimiter = ',', default_value = "10,30,100")]
    #[arg(value_parser = RangedU64ValueParser::<usize>::new().range(MIN_LARGE as u64..=MAX_LARGE as u64))]
    pub nodes: Vec<usize>,
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Print a transcript of the run
    #[arg(long)]
    pub trace: bool,
    /// Print the counts as one line of JSON, without checking them
    #[arg(long, hide = true)]
    pub json: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_former_name_of_a_flag_still_works() {
        for flag in ["--only-faults=2,5", "--only-troubles=2,5"] {
            let Command::Run(run) = Arguments::parse_from(["simulate", "run", "--seed=1", flag]).command else {
                panic!("another command was parsed");
            };
            assert_eq!(run.reduction.only_faults, Some(vec![2, 5]), "{flag}");
        }
    }
}
