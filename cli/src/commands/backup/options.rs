//! The arguments that several commands for backups share.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::num::NonZeroU64;
use std::ops::RangeInclusive;
use std::path::{self, PathBuf};

use bytesize::ByteSize;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use starling_backup::{Identities, Progress, Target};
use starling_client::Client;
use starling_core::name::BucketName;
use starling_security::{forbid_core_dumps, read_secret_bytes};
use xxhash_rust::xxh3::xxh3_128;

use crate::args::{parse_partitions, xdg_dir};
use crate::connect::login::wrong_secret_file;
use crate::output::Failure;

/// An identity file is read into memory, so a larger file is refused.
const MAX_IDENTITY_BYTES: usize = 1 << 20;

#[derive(Debug, Args)]
pub struct TargetArg {
    /// A directory, s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH
    #[arg(value_name = "TARGET", value_parser = NonEmptyStringValueParser::new())]
    pub name: String,
}

#[derive(Debug, Args)]
pub struct IdentityArg {
    /// The private key for an encrypted backup, in a file from `age-keygen`
    #[arg(long, value_name = "FILE")]
    pub identity: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct RateArg {
    /// The most bytes per second, such as 50MiB [default: no limit]
    #[arg(long, value_name = "SIZE", value_parser = parse_rate)]
    rate: Option<NonZeroU64>,
}

/// The options of `backup create` and `restore`.
#[derive(Debug, Args)]
pub struct JobArgs {
    #[command(flatten)]
    pub target: TargetArg,
    /// Only this bucket, with the buckets of other types that have its name; repeat it for several [default: all]
    #[arg(long = "bucket", value_name = "BUCKET")]
    buckets: Vec<BucketName>,
    /// Only these partitions, such as 0-127, so that several workers can share the work [default: all]
    #[arg(long, value_name = "FIRST-LAST", value_parser = parse_partitions)]
    pub partitions: Option<RangeInclusive<u16>>,
    #[command(flatten)]
    pub rate: RateArg,
    /// Where the progress is kept, so that the same command can continue [default: in ~/.local/state/starling]
    #[arg(long, value_name = "FILE")]
    checkpoint: Option<PathBuf>,
}

impl TargetArg {
    pub fn open(&self) -> Result<Target, Failure> {
        Ok(Target::open(&self.name)?)
    }
}

impl IdentityArg {
    pub fn read(&self) -> Result<Identities, Failure> {
        let Some(file) = &self.identity else { return Ok(Identities::default()) };
        forbid_core_dumps();
        // A user may pass the private key in place of its path. An error must not repeat the key.
        let name = file.display().to_string();
        let is_key = name.to_ascii_uppercase().contains("AGE-SECRET-KEY-");
        let option = if is_key { "--identity".to_owned() } else { format!("--identity {name}") };
        let text = read_secret_bytes(file, MAX_IDENTITY_BYTES).map_err(|error| wrong_secret_file(&option, error))?;
        Identities::parse(&String::from_utf8_lossy(&text)).map_err(|error| Failure::usage(format!("{option}: {error}")))
    }
}

impl RateArg {
    pub fn progress(&self) -> Progress {
        Progress::with_rate(self.rate)
    }
}

impl JobArgs {
    /// None for all buckets.
    pub fn buckets(&self) -> Option<BTreeSet<BucketName>> {
        (!self.buckets.is_empty()).then(|| self.buckets.iter().cloned().collect())
    }

    /// `others` are the further arguments that decide what the command does.
    pub fn checkpoint(&self, command: &str, client: &Client, others: impl Debug) -> Result<PathBuf, Failure> {
        if let Some(path) = &self.checkpoint {
            return Ok(path.clone());
        }
        let state = xdg_dir("XDG_STATE_HOME", ".local/state").ok_or_else(|| {
            Failure::usage("there is no directory for the checkpoint").hint("set XDG_STATE_HOME, or use --checkpoint")
        })?;
        let name = &self.target.name;
        let target = path::absolute(name).ok().filter(|_| !name.contains("://")).unwrap_or_else(|| name.into());
        let job = (client.layout().cluster().to_string(), target, self.buckets(), &self.partitions, others);
        Ok(state.join(format!("starling/{command}-{:032x}.json", xxh3_128(format!("{job:?}").as_bytes()))))
    }
}

fn parse_rate(text: &str) -> Result<NonZeroU64, String> {
    let size = text.strip_suffix("/s").unwrap_or(text).parse::<ByteSize>().ok();
    size.and_then(|ByteSize(bytes)| NonZeroU64::new(bytes))
        .ok_or_else(|| "expected a size above 0, such as 50MiB".to_owned())
}
