//! The scenarios with ranges and secondary indexes. Each has its own systems, so that it can run alone.

mod appender;
pub mod appends;
pub mod indexed_puts;
pub mod last_keys;
pub mod queries;
pub mod ranges;
mod reads;
mod requests;

use std::path::Path;

use anyhow::anyhow;
use starling_core::name::BucketType;

use self::requests::{Access, Requests};
use crate::args::RunArgs;
use crate::dataset::Dataset;
use crate::failed_parts::FailedParts;
use crate::measure::ready;
use crate::samples::Sample;
use crate::systems::{BUCKET, DocumentSystem, MongoDb, Name, Peer as _, Setup, StarlingCluster};

const GROUP_SIZE: u64 = 1000;
/// The length of a range that starts anywhere in a group.
const NEIGHBOURS: u64 = 10;
/// The length of a range at the end of a group.
const LAST: u64 = 20;
const SMALL_GROUP: u64 = 100;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Index {
    None,
    Email,
}

fn dataset(args: &RunArgs) -> Dataset {
    Dataset::new(args.documents, GROUP_SIZE, args.load.values())
}

async fn ready_ordered(bucket_type: BucketType, data: &Dataset) -> anyhow::Result<StarlingCluster> {
    let mut cluster = StarlingCluster::start(Setup::default(), data.keys, data.values.clone()).await?;
    let client = cluster.connect().await?;
    cluster.bucket = client.bucket_named(client.bucket(BUCKET)?.name().clone().with_type(bucket_type));
    filled(cluster, Index::None, data).await
}

async fn ready_plain(nodes: usize, index: Index, data: &Dataset) -> anyhow::Result<StarlingCluster> {
    let setup = Setup { nodes, ..Setup::default() };
    filled(StarlingCluster::start(setup, data.keys, data.values.clone()).await?, index, data).await
}

/// None if MongoDB is not installed, or has failed.
async fn ready_mongodb(dir: &Path, index: Index, data: &Dataset, parts: &FailedParts) -> Option<MongoDb> {
    MongoDb::version()?;
    let started = async { filled(MongoDb::start(dir, data.values.clone()).await?, index, data).await };
    parts.check(Name::MongoDb.text(), started.await)
}

async fn filled<S: DocumentSystem>(system: S, index: Index, data: &Dataset) -> anyhow::Result<S> {
    if index == Index::Email {
        system.create_index().await?;
    }
    ready(Requests { system: &system, data, access: Access::ByEmail }, data.keys).await?;
    Ok(system)
}

fn errors_of(samples: &[Sample]) -> u64 {
    samples.iter().map(|sample| sample.run.errors).sum()
}

/// An error may be a wrong answer, so any error fails the run. The section keeps its figures.
fn expect_no_errors(errors: u64, parts: &FailedParts) {
    if errors > 0 {
        parts.check::<()>("the check of all answers", Err(anyhow!("{errors} requests failed or got a wrong answer")));
    }
}
