//! Increments of one counter, beside puts to different keys.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use anyhow::ensure;
use starling_client::Client;
use starling_client::datatype::Counters;
use starling_load::{Operation, Store, StoreError};

use super::Outcome;
use crate::aims::{Aim, Bound};
use crate::args::LoadArgs;
use crate::measure::{Case, filled};
use crate::report::{median, number};
use crate::samples::Sample;
use crate::systems::{BUCKET, Name, Setup, StarlingCluster, System, failed};

const CASE: Case = Case { operation: Operation::Put, clients: 64, rate: None };
const KEY: &str = "hot";

/// A cluster whose clients increment one counter in place of each put.
#[derive(Clone)]
struct HotCounter {
    pids: Vec<u32>,
    counters: Counters,
    sent: Arc<AtomicI64>,
}

pub async fn measure(args: &LoadArgs) -> anyhow::Result<Outcome> {
    let cluster = filled(StarlingCluster::start(Setup::default(), args.keys, args.values()).await?, args.keys).await?;
    let counters = Client::connect(cluster.addresses.clone()).await?.counters(BUCKET)?;
    let hot = HotCounter { pids: cluster.pids(), counters, sent: Arc::default() };
    let (mut puts, mut increments) = (Vec::new(), Vec::new());
    for _ in 0..args.rounds() {
        puts.push(Sample::take(&cluster, "different keys", CASE, args.keys, args.duration()).await?);
        increments.push(Sample::take(&hot, "one counter", CASE, args.keys, args.duration()).await?);
    }

    let (total, sent) = (hot.counters.get(KEY).await?.value, hot.sent.load(Ordering::Relaxed));
    let errors: u64 = increments.iter().map(|sample| sample.run.errors).sum();
    ensure!(total == sent && errors == 0, "the counter is {total} after {sent} increments, of which {errors} failed");
    let rate = |samples: &[Sample]| median(samples.iter().map(|sample| sample.run.per_second)).unwrap_or(0.0);
    let name = "increments of one key, beside puts to different keys: per second";
    let aims = vec![Aim::new(name, rate(&increments), rate(&puts), Bound::AtLeast(1.0))];
    let details = format!("None of the {} increments failed, and the total was exact.\n", number(sent as f64));
    Ok(Outcome {
        sizes: args.describe(args.keys),
        aims,
        details,
        samples: puts.into_iter().chain(increments).collect(),
    })
}

impl System for HotCounter {
    const NAME: Name = Name::Starling;
    type Client = HotCounter;

    fn pids(&self) -> Vec<u32> {
        self.pids.clone()
    }

    async fn clients(&self, count: usize) -> anyhow::Result<Vec<HotCounter>> {
        Ok(vec![self.clone(); count])
    }
}

impl Store for HotCounter {
    type ErrorKind = ();

    async fn get(&mut self, _: u64) -> Result<(), StoreError<()>> {
        self.counters.get(KEY).await.map(drop).map_err(failed)
    }

    async fn put(&mut self, _: u64) -> Result<(), StoreError<()>> {
        self.sent.fetch_add(1, Ordering::Relaxed);
        self.counters.add(KEY, 1).await.map(drop).map_err(failed)
    }
}
