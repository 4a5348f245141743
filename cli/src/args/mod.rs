//! The arguments that several commands share.
//!
//! The addresses of the nodes (`seeds.rs`) and the authentication options (`login.rs`) can also come from environment variables and from the
//! configuration file (`config_file.rs`).

mod config_file;
pub mod login;
pub mod ordered;
mod seeds;
pub mod time;

use std::ffi::OsString;
use std::ops::RangeInclusive;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use clap::builder::{OsStringValueParser, PossibleValuesParser, TypedValueParser};
use starling_core::bucket_type::TypeProperties;
use starling_core::duration_text::DurationText;
use starling_core::ids::RequestId;
use starling_core::name::{BucketName, BucketType, InvalidName, MAX_KEY_BYTES, ObjectKey};
use starling_core::quorum::Level;
use starling_core::region::MAX_REGIONS;

pub use self::config_file::xdg_dir;
pub use self::login::LoginOptions;
use self::seeds::parse_address;
pub use self::seeds::{Seeds, Source};
use crate::output::{Failure, Format, Kind};

#[derive(Debug, Clone, Args)]
pub struct Global {
    /// The address of a node, as host:port; repeat it for several [default: the local cluster]
    #[arg(id = "seed", long = "node", global = true, value_name = "ADDR", value_parser = parse_address, help_heading = "Everywhere")]
    pub nodes: Vec<String>,
    /// The configuration file, instead of STARLING_CONFIG or ~/.config/starling/config.toml
    #[arg(long, global = true, value_name = "FILE", help_heading = "Everywhere")]
    pub config: Option<PathBuf>,
    /// Text for people, or one line of JSON (see docs/reference/json.md)
    #[arg(short, long, global = true, value_enum, default_value_t, value_name = "FORM", help_heading = "Everywhere")]
    pub output: Format,
    #[command(flatten)]
    pub login: LoginOptions,
    /// Never prompt for a password.
    #[arg(skip)]
    pub is_unattended: bool,
}

#[derive(Debug, Args)]
pub struct TypeArg {
    /// The bucket type
    #[arg(long = "type", value_name = "TYPE", default_value_t, value_parser = type_parser())]
    pub bucket_type: BucketType,
}

#[derive(Debug, Args)]
pub struct BucketArg {
    /// The bucket's name
    bucket: BucketName,
    /// The bucket type [default: default]
    #[arg(long = "type", value_name = "TYPE", value_parser = type_parser())]
    pub bucket_type: Option<BucketType>,
}

impl From<BucketName> for BucketArg {
    fn from(bucket: BucketName) -> BucketArg {
        BucketArg { bucket_type: Some(bucket.bucket_type()), bucket }
    }
}

impl BucketArg {
    pub fn name(&self) -> BucketName {
        self.bucket.clone().with_type(self.bucket_type.unwrap_or_default())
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
    pub fn object(&self, bucket_type: BucketType) -> Result<ObjectKey, Failure> {
        let bucket = self.bucket.clone().with_type(bucket_type);
        ObjectKey::new(bucket, self.key.clone()).map_err(|error| Failure::usage(error.to_string()))
    }
}

#[derive(Debug, Clone, Args)]
pub struct Timeout {
    /// The longest time for the command, with retries
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    pub timeout: Duration,
}

#[derive(Debug, Default, Clone, Args)]
pub struct ReadQuorum {
    /// Replicas that have to answer a read: a number, one, quorum, all or default
    #[arg(long, value_name = "LEVEL", default_value_t, hide_default_value = true)]
    pub r: Level,
    /// How many of the replicas of --r have to be primaries [default: the bucket's setting, or all of them]
    #[arg(
        long,
        value_name = "LEVEL",
        default_value_t,
        hide_default_value = true,
        default_value_if("sloppy", "true", "0"),
        conflicts_with = "sloppy"
    )]
    pub pr: Level,
    #[command(flatten)]
    pub sloppy: Sloppy,
}

/// A command with these options also needs [`Sloppy`], or [`ReadQuorum`], which has it.
#[derive(Debug, Default, Clone, Args)]
pub struct WriteQuorum {
    /// Replicas that have to store a write: a number, one, quorum, all or default
    #[arg(long, value_name = "LEVEL", default_value_t, hide_default_value = true)]
    pub w: Level,
    /// How many of the replicas of --w have to be primaries [default: the bucket's setting, or all of them]
    #[arg(
        long,
        value_name = "LEVEL",
        default_value_t,
        hide_default_value = true,
        default_value_if("sloppy", "true", "0"),
        conflicts_with = "sloppy"
    )]
    pub pw: Level,
}

/// The parser applies this flag: it sets the command's `pr` and `pw` to 0.
#[derive(Debug, Default, Clone, Args)]
pub struct Sloppy {
    /// Let fallbacks count in place of primaries; this survives more failures, but reads may miss acknowledged writes
    #[arg(long = "sloppy", id = "sloppy")]
    pub is_set: bool,
}

#[derive(Debug, Default, Clone, Copy, Args)]
pub struct AllowIncomplete {
    /// Only warn, and do not fail, if unreachable members may hold writes that the result lacks
    #[arg(long = "allow-incomplete", id = "allow_incomplete")]
    pub is_set: bool,
}

impl AllowIncomplete {
    /// Calls `allow` on the request if the flag is set.
    pub fn applied_to<R>(self, request: R, allow: fn(R) -> R) -> R {
        if self.is_set { allow(request) } else { request }
    }

    /// Offers the flag after a refused page.
    pub fn offered_in(self, failure: Failure) -> Failure {
        if self.is_set {
            return failure;
        }
        failure.hint_for(
            Kind::Incomplete,
            "`starling cluster status` shows which nodes are down; try again when they are up. While each partition has a \
             majority, --allow-incomplete accepts a result that may lack writes",
        )
    }
}

#[derive(Debug, Clone, Args)]
pub struct RegionQuorum {
    /// Regions that have to store a write, including this region
    #[arg(long = "regions", id = "regions", value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=MAX_REGIONS as i64))]
    pub count: u8,
}

/// The options of put and delete.
#[derive(Debug, Args)]
pub struct WriteArgs {
    #[command(flatten)]
    pub quorum: WriteQuorum,
    #[command(flatten)]
    pub sloppy: Sloppy,
    #[command(flatten)]
    pub regions: RegionQuorum,
    #[command(flatten)]
    pub timeout: Timeout,
    /// Print the result of each replica
    #[arg(long)]
    pub explain: bool,
    /// Print the steps of the request on all nodes, with their times
    #[arg(long)]
    pub trace: bool,
    /// Retry a write whose outcome is unknown, with the id from its error; the write is applied at most once
    #[arg(long, value_name = "ID")]
    pub request: Option<RequestId>,
}

#[derive(Debug, Clone, Copy)]
pub enum Ttl {
    Never,
    After(Duration),
}

pub fn parse_ttl(text: &str) -> Result<Ttl, String> {
    if text == "never" { Ok(Ttl::Never) } else { parse_duration(text).map(Ttl::After) }
}

pub fn parse_duration(text: &str) -> Result<Duration, String> {
    text.parse::<DurationText>().map(Duration::from).map_err(|error| error.to_string())
}

pub fn parse_limit(text: &str) -> Result<usize, String> {
    let limit = text.parse::<usize>().ok().filter(|limit| *limit > 0);
    limit.ok_or_else(|| "expected a number from 1; leave out --limit to get all results".to_owned())
}

/// A single number is a range of one partition.
pub fn parse_partitions(text: &str) -> Result<RangeInclusive<u16>, String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse::<u16>(), last.parse::<u16>()) {
        (Ok(first), Ok(last)) if first <= last => Ok(first..=last),
        _ => Err("expected a first and a last partition, such as 0-31".to_owned()),
    }
}

pub fn type_parser() -> impl TypedValueParser<Value = BucketType> {
    type_parser_where(|_| true)
}

pub fn type_parser_where(has_property: fn(&TypeProperties) -> bool) -> impl TypedValueParser<Value = BucketType> {
    PossibleValuesParser::new(BucketType::names(has_property)).try_map(BucketType::try_from)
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
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        read: ReadQuorum,
        #[command(flatten)]
        write: WriteQuorum,
    }

    #[test]
    fn sloppy_sets_both_numbers_of_primaries_to_zero() {
        let primaries =
            |line: &str| Line::try_parse_from(line.split(' ')).map(|line| [line.read.pr, line.write.pw]).ok();
        assert_eq!(primaries("bench"), Some([Level::Default; 2]));
        assert_eq!(primaries("bench --sloppy --w all"), Some([Level::SLOPPY; 2]));
        assert_eq!(primaries("bench --pw 0"), Some([Level::Default, Level::SLOPPY]));
        assert_eq!(primaries("bench --sloppy --pr 1"), None);
        assert_eq!(primaries("bench --sloppy --pw 1"), None);
    }

    #[test]
    fn partitions_are_an_ascending_range_or_one_number() {
        assert_eq!((parse_partitions("0-31"), parse_partitions("7")), (Ok(0..=31), Ok(7..=7)));
        for wrong in ["", "-", "3-", "-3", "9-3", "0-65536", "1-2-3", "all"] {
            assert!(parse_partitions(wrong).is_err(), "{wrong}");
        }
    }
}
