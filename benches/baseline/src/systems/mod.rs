//! The systems that are measured. Each has its own processes, which are killed when the system is dropped.

mod bank;
mod bson;
mod documents;
mod etcd;
mod grpc;
mod mongodb;
mod op_msg;
mod preload;
mod resp;
mod starling;
mod valkey;

use std::fmt::Display;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use starling_load::{Store, StoreError, Values};
use starling_proto::zone_delays::ZoneDelays;

pub use bank::{Bank, OPENING_BALANCE, PAGE_ACCOUNTS, Teller};
pub use documents::{DocumentClient, DocumentSystem, Outcome};
pub use etcd::{Client as EtcdClient, Etcd, StretchedEtcd};
pub use mongodb::MongoDb;
pub use preload::write_each;
pub use starling::{
    BUCKET, CACHE_BYTES, Client as StarlingClient, Fault, HttpEndpoint, OverHttp, SLOW_SYNC, Setup, StarlingBank,
    StarlingCluster, StretchedCluster, TransferMethod, found_in,
};
pub use valkey::Valkey;

use crate::process::version_line;

/// The number of nodes in each cluster. Every node holds all keys.
pub const NODES: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Name {
    Starling,
    Etcd,
    Valkey,
    MongoDb,
}

impl Name {
    pub fn text(self) -> &'static str {
        match self {
            Name::Starling => "Starling",
            Name::Etcd => "etcd",
            Name::Valkey => "Valkey",
            Name::MongoDb => "MongoDB",
        }
    }
}

pub trait System: Sized {
    const NAME: Name;
    type Client: Store<ErrorKind = ()>;

    /// The processes whose CPU time and memory count.
    fn pids(&self) -> Vec<u32>;

    async fn clients(&self, count: usize) -> anyhow::Result<Vec<Self::Client>>;

    /// Writes the keys from 0 up to this number.
    async fn preload(&self, keys: u64) -> anyhow::Result<()> {
        preload::with_puts(self, keys).await
    }
}

/// A system with which Starling is compared, if its binary is on the PATH.
pub trait Peer: System {
    const PROGRAM: &str;

    /// Starts the servers. The caller removes `dir`.
    async fn start(dir: &Path, values: Values) -> anyhow::Result<Self>;

    /// The version that is installed, if any.
    fn version() -> Option<String> {
        let line = version_line(Self::PROGRAM.as_ref())?;
        let number = line.split([' ', '=', 'v']).find(|word| word.starts_with(|first: char| first.is_ascii_digit()));
        Some(number.unwrap_or(&line).to_owned())
    }

    /// A sentence for the page.
    fn note() -> String {
        match Self::version() {
            Some(version) => format!("{} is version {version}.", Self::NAME.text()),
            None => format!("{} was not found on the PATH, so this comparison is missing.", Self::NAME.text()),
        }
    }
}

pub fn key_name(key: u64) -> Bytes {
    format!("user{key:012}").into()
}

/// Regions are numbered from 0.
pub fn round_trip(delays: ZoneDelays, one: usize, other: usize) -> Duration {
    delays.round_trip(&zone_name(one), &zone_name(other))
}

pub fn zone_name(region: usize) -> String {
    format!("z{}", region + 1)
}

pub fn failed(error: impl Display) -> StoreError<()> {
    StoreError { kind: (), message: error.to_string() }
}

/// All keys exist, so a read that finds nothing has failed.
fn found<T>(key: u64, value: Option<T>) -> Result<(), StoreError<()>> {
    value.map(drop).ok_or_else(|| failed(format_args!("key {key} is missing")))
}
