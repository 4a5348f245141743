//! The command line, and the arguments that several commands share.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::{Args, Parser, Subcommand};
use starling_core::ids::RequestId;
use starling_core::name::{BucketName, InvalidName, MAX_KEY_BYTES, ObjectKey};
use starling_core::quorum::Level;
use starling_proto::BUILD;

use crate::commands::{
    access, bench, bucket, buckets, certs, chaos, cluster, completions, delete, delete_all, doctor, export, get,
    import, keys, local, locate, man, node, put, repair, shell, tombstones,
};
use crate::failure::Failure;
use crate::login::LoginOptions;
use crate::output::Format;
use crate::settings::parse_address;

const EXAMPLES: &str = "\
Examples:
  starling local up                        start five nodes on this machine
  starling put carts alice '3 apples'      write a value
  starling get carts alice                 read it back
  starling import packages packages.jsonl --key Package
  starling cluster status                  show every node

The addresses come from --node, else from STARLING_NODES (separated by commas), else from the configuration file \
(~/.config/starling/config.toml: nodes = [\"host:port\"]), else from the local cluster. The options \
for logging in have variables too (STARLING_CERTS_DIR for --certs-dir), and a table [login] in that file (certs_dir = \"…\").

Exit codes: 0 done, 1 failed, 2 usage, 3 not found, 4 quorum not met or outcome unknown, 5 unreachable or \
overloaded, and nothing was done, 6 condition not met, and nothing was done, 7 login or permission denied.";

/// Starling, a leaderless key-value database: read and write data, and manage clusters
#[derive(Debug, Parser)]
#[command(name = "starling", version = BUILD, after_help = EXAMPLES, max_term_width = 100)]
pub struct Cli {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Clone, Args)]
pub struct Global {
    /// The address of a node, as host:port; repeat it for several [default: the local cluster]
    #[arg(id = "seed", long = "node", global = true, value_name = "ADDR", value_parser = parse_address, help_heading = "Everywhere")]
    pub nodes: Vec<String>,
    /// The configuration file, instead of STARLING_CONFIG or ~/.config/starling/config.toml
    #[arg(long, global = true, value_name = "FILE", help_heading = "Everywhere")]
    pub config: Option<PathBuf>,
    /// Text for people, or one line of JSON, which docs/reference/json.md documents
    #[arg(short, long, global = true, value_enum, default_value_t, value_name = "FORM", help_heading = "Everywhere")]
    pub output: Format,
    #[command(flatten)]
    pub login: LoginOptions,
    /// No password may be asked for.
    #[arg(skip)]
    pub is_unattended: bool,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    Get(get::GetArgs),
    Put(put::PutArgs),
    Delete(delete::DeleteArgs),
    DeleteAll(delete_all::DeleteAllArgs),
    Keys(keys::KeysArgs),
    Buckets(buckets::BucketsArgs),
    Bucket(bucket::BucketArgs),
    Import(import::ImportArgs),
    Export(export::ExportArgs),
    Locate(locate::LocateArgs),
    Repair(repair::RepairArgs),
    Tombstones(tombstones::TombstonesArgs),
    Cluster(cluster::ClusterArgs),
    Node(node::NodeArgs),
    Doctor(doctor::DoctorArgs),
    Certs(certs::CertsArgs),
    Whoami(access::WhoamiArgs),
    User(access::UserArgs),
    Role(access::RoleArgs),
    Token(access::TokenArgs),
    Local(local::LocalArgs),
    Bench(bench::BenchArgs),
    Chaos(chaos::ChaosArgs),
    Shell(shell::ShellArgs),
    Completions(completions::CompletionsArgs),
    Man(man::ManArgs),
}

impl Command {
    /// For commands that change something in the background: what continues after an interrupt.
    pub fn interrupt_hint(&self) -> Option<String> {
        match self {
            Command::Local(args) => args.interrupt_hint(),
            _ => None,
        }
    }
}

#[derive(Debug, Args)]
pub struct KeyArgs {
    /// The name of the bucket
    pub bucket: BucketName,
    /// The key: 1 to 2048 bytes
    #[arg(value_parser = key_parser())]
    pub key: Bytes,
}

impl KeyArgs {
    pub fn object(&self) -> Result<ObjectKey, Failure> {
        ObjectKey::new(self.bucket.clone(), self.key.clone()).map_err(|error| Failure::usage(error.to_string()))
    }
}

#[derive(Debug, Clone, Args)]
pub struct Timeout {
    /// The longest time for the command, with retries
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    pub timeout: Duration,
}

/// The options of put and delete.
#[derive(Debug, Args)]
pub struct WriteArgs {
    /// Replicas that have to store the write: a number, one, quorum, all or default
    #[arg(long, value_name = "LEVEL", default_value_t, hide_default_value = true)]
    pub w: Level,
    /// How many of them have to be primaries
    #[arg(long, value_name = "LEVEL", default_value_t, hide_default_value = true)]
    pub pw: Level,
    #[command(flatten)]
    pub timeout: Timeout,
    /// Print the result of each replica
    #[arg(long)]
    pub explain: bool,
    /// Print the steps of the request on all nodes, with their times
    #[arg(long)]
    pub trace: bool,
    /// Repeat a write whose outcome is unknown, with the id from its error: it stays one write
    #[arg(long, value_name = "ID")]
    pub request: Option<RequestId>,
}

/// The errors of `humantime` only name positions in the text.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    humantime::parse_duration(text).map_err(|_| "expected a duration such as 500ms, 90s, 5m or 1h 30m".to_owned())
}

pub fn key_parser() -> impl TypedValueParser<Value = Bytes> {
    bytes_parser().try_map(|key| match key.len() {
        1..=MAX_KEY_BYTES => Ok(key),
        length => Err(InvalidName::KeyLength(length)),
    })
}

pub fn bytes_parser() -> impl TypedValueParser<Value = Bytes> {
    OsStringValueParser::new().map(|text: OsString| Bytes::from(text.into_vec()))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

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
