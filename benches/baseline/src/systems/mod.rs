//! The systems that are measured. Each has its own processes, which are killed when the system is dropped.

mod etcd;
mod grpc;
mod resp;
mod starling;
mod valkey;

use std::fmt::Display;

use bytes::Bytes;
use starling_load::{Store, StoreError};

pub use etcd::{Client as EtcdClient, Etcd};
pub use starling::{BUCKET, CACHE_BYTES, Client as StarlingClient, Fault, SLOW_SYNC, Setup, StarlingCluster};
pub use valkey::Valkey;

use crate::process::version_line;

/// The number of nodes in each cluster. Every node holds all keys.
pub const NODES: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Name {
    Starling,
    Etcd,
    Valkey,
}

impl Name {
    pub fn text(self) -> &'static str {
        match self {
            Name::Starling => "Starling",
            Name::Etcd => "etcd",
            Name::Valkey => "Valkey",
        }
    }
}

pub trait System {
    const NAME: Name;
    type Client: Store<ErrorKind = ()>;

    /// The processes whose CPU time and memory count.
    fn pids(&self) -> Vec<u32>;

    async fn clients(&self, count: usize) -> anyhow::Result<Vec<Self::Client>>;
}

pub fn key_name(key: u64) -> Bytes {
    format!("user{key:012}").into()
}

/// The version number of a program on the PATH. None if the program is missing.
fn version_of(program: &str) -> Option<String> {
    let line = version_line(program.as_ref())?;
    let number = line.split([' ', '=']).find(|word| word.starts_with(|first: char| first.is_ascii_digit()));
    Some(number.unwrap_or(&line).to_owned())
}

pub fn failed(error: impl Display) -> StoreError<()> {
    StoreError { kind: (), message: error.to_string() }
}

/// All keys exist, so a read that finds nothing has failed.
fn found<T>(key: u64, value: Option<T>) -> Result<(), StoreError<()>> {
    value.map(drop).ok_or_else(|| failed(format_args!("key {key} is missing")))
}
