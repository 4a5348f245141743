//! The whole command line: parses it, and runs the command that it names.

mod completions;
mod help;
mod man;
pub mod mistakes;
#[cfg(test)]
mod reference;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use futures::future::LocalBoxFuture;
use starling_proto::build_id;

use crate::args::Global;
use crate::commands::datatype::{counters, maps, sets};
use crate::commands::{
    access, backup, bench, bucket, buckets, certs, chaos, cluster, delete, delete_all, doctor, export, get, import,
    index, keys, local, locate, lock, node, put, range, region, repair, report, sql, strict, tombstones, transaction,
    watch,
};
use crate::output::{Failure, Out};

const EXAMPLES: &str = "\
Examples:
  starling local up                        start five nodes on this machine
  starling put carts alice '3 apples'      write a value
  starling get carts alice                 read it back
  starling counters add views home 1       count, without conflicts
  starling import packages packages.jsonl --key Package
  starling status                          show every node

The addresses come from --node, else from STARLING_NODES (separated by commas), else from the configuration file \
(~/.config/starling/config.toml: nodes = [\"host:port\"]), else from the local cluster. The options \
for logging in have variables too (STARLING_CERTS_DIR for --certs-dir), and a table [login] in that file (certs_dir = \"…\").

Exit codes: 0 done, 1 failed, 2 usage, 3 not found, 4 quorum not met, outcome unknown or incomplete, 5 unreachable, overloaded or \
too few primaries, and nothing was done, 6 condition not met or lock held, and nothing was done, 7 authentication failed or permission denied, \
8 the cursor of `watch` has expired, 9 lock lost, 10 the command of `chaos run` failed.";

const SHELL_EXAMPLES: &str = "\
Examples:
  starling shell
  starling shell <commands.txt             end at the first line that fails

Each line is a command without the word `starling`:
  put carts alice '3 apples'
  get carts alice
  set w all                                the default for every write
  set                                      show the defaults
  unset w
  use carts                                later commands leave out the bucket
  get alice
  use                                      name buckets again
  SELECT * FROM orders WHERE id = 'a1'     a statement for `sql`, as it is
  exit

Tab completes commands, buckets, keys, tables, indexes and nodes. The history, with all values in it, is in ~/.local/state/starling/history; it omits \
lines that begin with a space.";

/// Starling, a leaderless key-value database: read and write data, and manage clusters
#[derive(Debug, Parser)]
#[command(name = "starling", version = build_id(), after_help = EXAMPLES, max_term_width = help::MAX_WIDTH)]
pub struct Cli {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    Get(get::GetArgs),
    Put(put::PutArgs),
    Delete(delete::TypedDeleteArgs),
    Counters(counters::CountersArgs),
    Sets(sets::SetsArgs),
    Maps(maps::MapsArgs),
    Strict(strict::StrictArgs),
    Transact(transaction::TransactArgs),
    Snapshot(transaction::snapshot::SnapshotArgs),
    #[command(visible_alias = "locks")]
    Lock(lock::LockArgs),
    DeleteAll(delete_all::DeleteAllArgs),
    Keys(keys::KeysArgs),
    Range(range::RangeArgs),
    DeleteRange(range::delete::DeleteRangeArgs),
    Index(index::IndexArgs),
    Query(index::query::QueryArgs),
    Sql(sql::SqlArgs),
    Watch(watch::WatchArgs),
    Buckets(buckets::BucketsArgs),
    Bucket(bucket::BucketArgs),
    Import(import::ImportArgs),
    Export(export::ExportArgs),
    Backup(backup::BackupArgs),
    Restore(backup::restore::RestoreArgs),
    Locate(locate::LocateArgs),
    Repair(repair::RepairArgs),
    Tombstones(tombstones::TombstonesArgs),
    /// Show the state of every node; short for `cluster status`
    #[command(after_help = "Examples:\n  starling status\n  starling status --watch")]
    Status(cluster::StatusArgs),
    Cluster(cluster::ClusterArgs),
    Region(region::RegionArgs),
    Node(node::NodeArgs),
    Doctor(doctor::DoctorArgs),
    Report(report::ReportArgs),
    Certs(certs::CertsArgs),
    Whoami(access::WhoamiArgs),
    User(access::UserArgs),
    Role(access::RoleArgs),
    Token(access::TokenArgs),
    AccessKey(access::AccessKeyArgs),
    Local(local::LocalArgs),
    Bench(bench::BenchArgs),
    Chaos(chaos::ChaosArgs),
    /// Run commands interactively, with completion and history
    #[command(after_help = SHELL_EXAMPLES)]
    Shell,
    Completions(completions::CompletionsArgs),
    Man(man::ManArgs),
}

impl Command {
    /// Refuses what does not apply to the bucket type of `--type`. clap's conflicts cannot depend on the value of a flag.
    pub fn check_type(&self) -> Result<(), Failure> {
        match self {
            Command::Get(args) => args.check_type(),
            Command::Put(args) => args.check_type(),
            Command::Delete(args) => args.check_type(),
            Command::Range(args) => args.selection.check_type(),
            Command::DeleteRange(args) => args.check_type(),
            _ => Ok(()),
        }
    }

    /// A hint for after ctrl-C: what keeps running in the background, or how to continue.
    pub fn interrupt_hint(&self) -> Option<String> {
        match self {
            Command::Local(args) => args.interrupt_hint(),
            Command::Index(args) => args.interrupt_hint(),
            Command::Backup(args) => args.interrupt_hint(),
            Command::Restore(args) => args.interrupt_hint(),
            _ => None,
        }
    }
}

/// The subcommands that are meant for users.
pub fn visible_subcommands(command: &clap::Command) -> impl Iterator<Item = &clap::Command> {
    command.get_subcommands().filter(|below| !below.is_hide_set())
}

/// Runs any command except `shell`, which `main` starts: the shell calls this function for each line.
///
/// The compiler copies the code of a future into each module that awaits it. The box keeps all commands to one copy.
pub fn run(cli: Cli, out: &Out) -> LocalBoxFuture<'_, Result<ExitCode, Failure>> {
    Box::pin(run_command(cli, out))
}

async fn run_command(cli: Cli, out: &Out) -> Result<ExitCode, Failure> {
    let Cli { global, command } = cli;
    command.check_type()?;
    match command {
        Command::Get(args) => get::run(args, &global, out).await,
        Command::Put(args) => put::run(args, &global, out).await,
        Command::Delete(args) => delete::run(args.delete, args.bucket_type, &global, out).await,
        Command::Counters(args) => counters::run(args, &global, out).await,
        Command::Sets(args) => sets::run(args, &global, out).await,
        Command::Maps(args) => maps::run(args, &global, out).await,
        Command::Strict(args) => strict::run(args, &global, out).await,
        Command::Transact(args) => transaction::run(args, &global, out).await,
        Command::Snapshot(args) => transaction::snapshot::run(args, &global, out).await,
        Command::Lock(args) => lock::run(args, &global, out).await,
        Command::DeleteAll(args) => delete_all::run(args, &global, out).await,
        Command::Keys(args) => keys::run(args, &global, out).await,
        Command::Range(args) => range::run(args, &global, out).await,
        Command::DeleteRange(args) => range::delete::run(args, &global, out).await,
        Command::Index(args) => Box::pin(index::run(args, &global, out)).await,
        Command::Query(args) => Box::pin(index::query::run(args, &global, out)).await,
        Command::Sql(args) => sql::run(args, &global, out).await.map(|()| ExitCode::SUCCESS),
        Command::Watch(args) => watch::run(args, &global, out).await,
        Command::Buckets(args) => buckets::run(args, &global, out).await,
        Command::Bucket(args) => bucket::run(args, &global, out).await,
        Command::Repair(args) => repair::run(args, &global, out).await,
        Command::Tombstones(args) => tombstones::run(args, &global, out).await,
        Command::Import(args) => import::run(args, &global, out).await,
        Command::Export(args) => export::run(args, &global, out).await,
        // Boxed because these futures are large.
        Command::Backup(args) => Box::pin(backup::run(args, &global, out)).await,
        Command::Restore(args) => Box::pin(backup::restore::run(args, &global, out)).await,
        Command::Locate(args) => locate::run(args, &global, out).await,
        Command::Status(args) => cluster::run(args.into(), &global, out).await,
        Command::Cluster(args) => cluster::run(args, &global, out).await,
        Command::Region(args) => Box::pin(region::run(args, &global, out)).await,
        Command::Node(args) => node::run(args, &global, out).await,
        Command::Doctor(args) => doctor::run(args, &global, out).await,
        Command::Report(args) => report::run(args, &global, out).await,
        Command::Certs(args) => certs::run(args, &global, out),
        Command::Whoami(args) => access::whoami::run(args, &global, out).await,
        Command::User(args) => access::user::run(args, &global, out).await,
        Command::Role(args) => access::role::run(args, &global, out).await,
        Command::Token(args) => access::token::run(args, &global, out).await,
        Command::AccessKey(args) => access::access_key::run(args, &global, out).await,
        Command::Local(args) => local::run(args, &global, out).await,
        Command::Bench(args) => bench::run(args, &global, out).await,
        Command::Chaos(args) => chaos::run(args, &global, out).await,
        Command::Shell => Err(Failure::usage("this is already a shell")),
        Command::Completions(args) => completions::run(args, out),
        Command::Man(args) => man::run(&args),
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;
    use std::os::unix::ffi::OsStringExt;

    use bytes::Bytes;
    use clap::CommandFactory;
    use clap::error::ErrorKind;

    use super::*;
    use crate::output::Format;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_command_shows_examples() {
        fn check(command: &clap::Command, path: &str) {
            let path = format!("{path} {}", command.get_name());
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(help.starts_with("Examples:\n  "), "`{path} --help` shows no example");
            // Only prose is wrapped.
            let widest = help.lines().filter(|line| line.starts_with("  ")).map(|line| line.chars().count()).max();
            assert!(widest <= Some(80), "an example of `{path}` is wider than 80 columns");
            command.get_subcommands().filter(|sub| sub.get_name() != "help").for_each(|sub| check(sub, &path));
        }
        check(&Cli::command(), "");
    }

    #[test]
    fn every_declared_report_has_a_command() {
        for entry in starling_admin::catalog() {
            let line = format!("starling {}", entry.declaration.cli_command());
            let mistake = Cli::try_parse_from(line.split(' ')).err().map(|error| error.kind());
            assert!(matches!(mistake, None | Some(ErrorKind::MissingRequiredArgument)), "`{line}`: {mistake:?}");
        }
    }

    #[test]
    fn global_options_can_follow_the_command() {
        let cli = Cli::try_parse_from(["starling", "get", "b", "k", "-o", "json", "--node", "a:1", "--node", "b:2"]);
        let global = cli.unwrap().global;
        assert_eq!((global.output, global.nodes), (Format::Json, vec!["a:1".to_owned(), "b:2".to_owned()]));
    }

    #[test]
    fn mistakes_are_found_before_a_request_is_sent() {
        let refused = |words: &[&str]| Cli::try_parse_from(words).unwrap_err().to_string();
        assert!(refused(&["starling", "get", "b", ""]).contains("a key has 1 to 2048 bytes"));
        assert!(refused(&["starling", "get", "b", "k", "--r", "most"]).contains("`most` is not a quorum"));
        assert!(refused(&["starling", "get", "b", "k", "--node", "here"]).contains("host:port"));
        assert!(refused(&["starling", "delet", "b", "k"]).contains("'delete'"));
        assert!(refused(&["starling", "get", "b", "k", "--timeout", "banana"]).contains("such as 500ms"));
    }

    #[test]
    fn a_key_may_be_any_bytes() {
        let words = ["starling", "get", "b"].map(OsString::from).into_iter().chain([OsString::from_vec(vec![0xff, 1])]);
        let Command::Get(get) = Cli::try_parse_from(words).unwrap().command else { panic!("it is a get") };
        assert_eq!(get.place.key, Bytes::from_static(&[0xff, 1]));
    }
}
