//! Two regions: how soon a write arrives, the bytes on the link, and how fast the link catches up after a cut.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use starling_chaos::links::Wan;
use starling_chaos::plan::RegionNumber;
use starling_client::{Bucket, Client};
use starling_recorder::retry_until;
use tokio::time::{sleep, sleep_until};

use super::commands::{Commands, REPAIR_LIMIT};
use super::records::Records;
use super::step::{Meter, Step};
use super::{QUIET, STEP_LIMIT};
use crate::args::{LoadArgs, RunArgs};
use crate::page::Section;
use crate::report::{grouped, number};
use crate::systems::{NODES, Setup, StarlingCluster, System as _, key_name};
use crate::usage::wait_until_idle;

const ROUND_TRIP: Duration = Duration::from_millis(80);
/// The most new keys that are waiting for their turn, their put or their arrival. Further puts begin late.
const MAX_PENDING: usize = 1024;
/// The new keys have their own bucket, so that the import does not overwrite them.
const NEW_KEYS_BUCKET: &str = "new";
/// How many of the new keys of each second are awaited in the other region, and how often each of them is read there.
const PROBES_PER_SECOND: u32 = 50;
const PROBE_INTERVAL: Duration = Duration::from_millis(5);

/// Two clusters. The measured clients use `near`.
struct Pair {
    near: StarlingCluster,
    far: StarlingCluster,
}

pub async fn measure(args: &RunArgs, data: &Path) -> anyhow::Result<Section> {
    let records = Records::write(data, args.records, args.load.value_size as usize)?;
    let pair = Pair::start(&args.load).await?;
    let commands = Commands { cluster: &pair.near, records: &records, data };
    measure_link(&pair, &commands, args).await.map_err(|error| pair.far.with_logs(pair.near.with_logs(error)))
}

async fn measure_link(pair: &Pair, commands: &Commands<'_>, args: &RunArgs) -> anyhow::Result<Section> {
    let wan = pair.link().await?;
    wait_until_idle(&pair.pids(), QUIET).await?;
    let keys = (args.load.total_duration().as_secs_f64() * f64::from(args.rate)) as u32;
    let before = wan.bytes();
    let delays = pair.write_new_keys(keys, args.rate, args.load.value_size as usize).await?;
    wan.wait_until_drained(REPAIR_LIMIT).await?;
    let bytes = (wan.bytes() - before) as f64 / f64::from(keys);
    let catch_up = pair.catch_up(&wan, commands).await?;
    let all_keys = u64::from(keys) + args.records;
    for cluster in [&pair.near, &pair.far] {
        let complete = retry_until(Instant::now() + REPAIR_LIMIT, || check_records(cluster, all_keys));
        complete.await.context("the link is drained, but the regions are not equal")?;
    }

    let delay = |percent: usize| delays.get(delays.len() * percent / 100).map_or(0.0, Duration::as_secs_f64) * 1e3;
    let text = format!(
        "Two regions have a round trip of {} ms. At {} puts/s, half of {} sampled writes were readable in the other \
         region after {} ms, and 99 % after {} ms. The link carried {} bytes for each put. After a cut, it caught up \
         with {} records at {} records/s.",
        ROUND_TRIP.as_millis(),
        grouped(args.rate.into()),
        grouped(delays.len() as u64),
        number(delay(50)),
        number(delay(99)),
        number(bytes),
        grouped(args.records),
        number(catch_up.per_second()),
    );
    Ok(Section { text, chart: None })
}

impl Pair {
    async fn start(load: &LoadArgs) -> anyhow::Result<Pair> {
        let start = || StarlingCluster::start(Setup::default(), 0, load.values());
        Ok(Pair { near: start().await?, far: start().await? })
    }

    async fn link(&self) -> anyhow::Result<Wan> {
        Ok(Wan::link(vec![self.near.addresses.clone(), self.far.addresses.clone()], ROUND_TRIP).await?)
    }

    fn pids(&self) -> Vec<u32> {
        [self.near.pids(), self.far.pids()].concat()
    }

    /// Returns the sorted delays of sampled puts, from the scheduled start until the key is readable in the other
    /// region.
    async fn write_new_keys(&self, keys: u32, rate: u32, size: usize) -> anyhow::Result<Vec<Duration>> {
        eprintln!("writing {keys} new keys");
        let near = &Client::connect(self.near.addresses.clone()).await?.bucket(NEW_KEYS_BUCKET)?;
        let far = &Client::connect(self.far.addresses.clone()).await?.bucket(NEW_KEYS_BUCKET)?;
        let began = Instant::now();
        let puts = stream::iter(0..keys).map(|index| async move {
            let (key, due) = (key_name(index.into()), began + Duration::from_secs(1) * index / rate);
            sleep_until(due.into()).await;
            // The usual values are parts of one buffer, so a batch of them could be compressed.
            let mut value = vec![0_u8; size];
            rand::fill(value.as_mut_slice());
            near.put(key.clone(), Bytes::from(value)).await?;
            if !index.is_multiple_of(rate / PROBES_PER_SECOND) {
                return anyhow::Ok(None);
            }
            wait_until_readable(far, key).await?;
            Ok(Some(due.elapsed()))
        });
        let delays: Vec<Option<Duration>> = puts.buffer_unordered(MAX_PENDING).try_collect().await?;
        let mut delays: Vec<Duration> = delays.into_iter().flatten().collect();
        delays.sort_unstable();
        Ok(delays)
    }

    /// Imports the records during a cut. Returns the time from the end of the cut until the link is drained.
    async fn catch_up(&self, wan: &Wan, commands: &Commands<'_>) -> anyhow::Result<Step> {
        wan.set_cut(RegionNumber(1), true);
        commands.import().await?;
        wait_until_idle(&self.pids(), QUIET).await?;
        let meter = Meter::of_nodes(self.pids())?;
        wan.set_cut(RegionNumber(1), false);
        wan.wait_until_drained(STEP_LIMIT).await?;
        meter.stop("catching up", commands.records.count)
    }
}

async fn wait_until_readable(bucket: &Bucket, key: Bytes) -> anyhow::Result<()> {
    let deadline = Instant::now() + REPAIR_LIMIT;
    while !bucket.get(key.clone()).await?.is_found() {
        ensure!(Instant::now() < deadline, "{key:?} is not in the other region after {REPAIR_LIMIT:?}");
        sleep(PROBE_INTERVAL).await;
    }
    Ok(())
}

async fn check_records(cluster: &StarlingCluster, keys: u64) -> anyhow::Result<()> {
    wait_until_idle(&cluster.pids(), QUIET).await?;
    let stored = try_join_all((1..=NODES).map(|node| cluster.count_records(node))).await?;
    ensure!(stored.iter().all(|stored| *stored == keys), "the nodes hold {stored:?} of {keys} records");
    Ok(())
}
