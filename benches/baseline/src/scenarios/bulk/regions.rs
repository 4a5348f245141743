//! Two regions with a round trip of 80 ms: what the link adds to a put, how soon a write arrives, the bytes on the link,
//! and how fast the link catches up after a cut.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use starling_chaos::links::Wan;
use starling_chaos::plan::RegionNumber;
use starling_client::{Bucket, Client};
use starling_load::Operation;
use starling_recorder::retry_until;
use tokio::time::{sleep, sleep_until};

use super::commands::{Commands, REPAIR_LIMIT};
use super::records::Records;
use super::step::{self, Meter, Step};
use super::{QUIET, STEP_LIMIT, describe, rate_aim};
use crate::aims::Aim;
use crate::aims::Bound::AtMost;
use crate::args::{LoadArgs, ScenarioArgs};
use crate::measure::{Case, write_keys};
use crate::report::{median, number};
use crate::samples::{self, P50, P99, RATE, Sample};
use crate::scenarios::Outcome;
use crate::systems::{NODES, Setup, StarlingCluster, System as _, key_name};
use crate::usage::wait_until_idle;

const ROUND_TRIP: Duration = Duration::from_millis(80);
/// A write should be readable in the other region within a round trip and this time.
const DELAY_ALLOWANCE: Duration = Duration::from_millis(100);
const CLIENTS: usize = 64;
/// The most new keys that are waiting for their turn, their put or their arrival. Further puts begin late.
const MAX_PENDING: usize = 1024;
/// The new keys have their own bucket, so that the import does not overwrite them.
const NEW_KEYS_BUCKET: &str = "new";
/// How many of the new keys of each second are awaited in the other region, and how often each of them is read there.
const PROBES_PER_SECOND: u32 = 50;
const PROBE_INTERVAL: Duration = Duration::from_millis(5);
const UNLINKED: &str = "unlinked";
const LINKED: &str = "linked";

/// Two clusters. The measured clients use `near`.
struct Pair {
    near: StarlingCluster,
    far: StarlingCluster,
}

pub async fn measure(load: &LoadArgs, args: &ScenarioArgs, data: &Path) -> anyhow::Result<Outcome> {
    let records = Records::write(data, args.records, load.value_size as usize)?;
    let pair = Pair::start(load).await?;
    let commands = Commands { cluster: &pair.near, records: &records, data };
    measure_all(&pair, &commands, load, args).await.map_err(|error| pair.far.with_logs(pair.near.with_logs(error)))
}

/// A linked pair and an unlinked pair take turns. In both pairs, each cluster stores `rate` puts a second.
async fn local_puts(load: &LoadArgs, rate: u32) -> anyhow::Result<Vec<Sample>> {
    eprintln!("starting four clusters and writing {} keys to each", load.keys);
    let (linked, unlinked) = (Pair::start(load).await?, Pair::start(load).await?);
    let wan = linked.link().await?;
    for cluster in [&linked.near, &unlinked.near, &unlinked.far] {
        write_keys(cluster, 0..load.keys).await?;
    }
    let case = Case { operation: Operation::Put, clients: CLIENTS, rate: Some(rate.into()) };
    let (keys, duration, mut samples) = (load.keys, load.duration(), Vec::new());
    let pids = [linked.pids(), unlinked.pids()].concat();
    for _ in 0..load.rounds() {
        wan.wait_until_drained(REPAIR_LIMIT).await?;
        wait_until_idle(&pids, QUIET).await?;
        let (near, _) = tokio::try_join!(
            Sample::take(&unlinked.near, UNLINKED, case, keys, duration),
            Sample::take(&unlinked.far, "unlinked, second region", case, keys, duration)
        )?;
        wait_until_idle(&pids, QUIET).await?;
        samples.extend([near, Sample::take(&linked.near, LINKED, case, keys, duration).await?]);
    }
    Ok(samples)
}

/// `pair` is empty at first. The local puts have their own clusters.
async fn measure_all(
    pair: &Pair,
    commands: &Commands<'_>,
    load: &LoadArgs,
    args: &ScenarioArgs,
) -> anyhow::Result<Outcome> {
    // Sync the import file now. Otherwise its writeback could stall the nodes' syncs during a measurement.
    rustix::fs::sync();
    let wan = pair.link().await?;
    wait_until_idle(&pair.pids(), QUIET).await?;
    let keys = ((load.duration() * load.rounds()).as_secs_f64() * f64::from(args.rate)) as u32;
    let before = wan.bytes();
    let delays = pair.write_new_keys(keys, args.rate, load.value_size as usize).await?;
    wan.wait_until_drained(REPAIR_LIMIT).await?;
    let bytes = (wan.bytes() - before) as f64 / f64::from(keys);
    // The local puts come just before the idle traffic, which disk stalls do not affect. Deleting their clusters can
    // stall syncs for seconds, while the disk discards the freed blocks.
    let samples = local_puts(load, args.rate).await?;
    let idle_before = pair.idle_traffic(&wan, keys.into(), args.idle).await?;
    let (import, catch_up) = pair.catch_up(&wan, commands).await?;
    let all_keys = u64::from(keys) + args.records;
    let idle_after = pair.idle_traffic(&wan, all_keys, args.idle).await?;

    let p99 = |name: &str| median(samples.iter().filter(|sample| sample.condition == name).map(P99.1)).unwrap_or(0.0);
    let millis = |time: &Duration| time.as_secs_f64() * 1e3;
    let delay = |percent: usize| delays.get(delays.len() * percent / 100).map_or(0.0, millis);
    let idle = format!("idle traffic with {} keys, beside {}: bytes/s", number(all_keys as f64), number(keys.into()));
    let limit = millis(&(ROUND_TRIP + DELAY_ALLOWANCE));
    let aims = vec![
        Aim::new("p99 of local puts, linked beside unlinked: µs", p99(LINKED), p99(UNLINKED), AtMost(1.2)),
        Aim::new("p99 until readable in the other region, beside its limit: ms", delay(99), limit, AtMost(1.0)),
        Aim::new(
            "traffic on the link for one put, beside its value: bytes",
            bytes,
            load.value_size.into(),
            AtMost(1.3),
        ),
        rate_aim("catching up after a cut, beside the import", &catch_up, &import, 0.5),
        Aim::new(idle, idle_after, idle_before, AtMost(1.1)),
    ];
    let details = format!(
        "{}\n{}\nHalf of {} sampled writes were readable in the other region after {} ms.\n",
        samples::table("Local puts", [P99, P50, RATE], &samples),
        step::table("An import during a cut", [&import, &catch_up]),
        delays.len(),
        number(delay(50)),
    );
    let sizes = format!(
        "A round trip of {} ms, and {} puts/s. {} The import has {} Idle traffic is counted for {} s.",
        ROUND_TRIP.as_millis(),
        number(args.rate.into()),
        load.describe(load.keys),
        describe(load, args.records),
        args.idle.as_secs(),
    );
    Ok(Outcome { sizes, aims, details, samples })
}

impl Pair {
    async fn start(load: &LoadArgs) -> anyhow::Result<Pair> {
        let start = || StarlingCluster::start(Setup::default(), load.keys, load.values());
        Ok(Pair { near: start().await?, far: start().await? })
    }

    async fn link(&self) -> anyhow::Result<Wan> {
        Ok(Wan::link(vec![self.near.addresses.clone(), self.far.addresses.clone()], ROUND_TRIP).await?)
    }

    fn pids(&self) -> Vec<u32> {
        [self.near.pids(), self.far.pids()].concat()
    }

    /// Returns the sorted times from the scheduled start of some puts until the other region has returned their keys.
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

    /// Imports the records during a cut. Returns the import, and the time from the end of the cut until the link is drained.
    async fn catch_up(&self, wan: &Wan, commands: &Commands<'_>) -> anyhow::Result<(Step, Step)> {
        wan.set_cut(RegionNumber(1), true);
        let import = commands.import_unchecked().await?;
        wait_until_idle(&self.pids(), QUIET).await?;
        let meter = Meter::of_nodes(self.pids())?;
        wan.set_cut(RegionNumber(1), false);
        wan.wait_until_drained(STEP_LIMIT).await?;
        Ok((import, meter.stop("catching up", commands.records.count)?))
    }

    /// The bytes per second on the link, once each node of both regions holds `keys` records.
    async fn idle_traffic(&self, wan: &Wan, keys: u64, window: Duration) -> anyhow::Result<f64> {
        for cluster in [&self.near, &self.far] {
            let complete = retry_until(Instant::now() + REPAIR_LIMIT, || check_records(cluster, keys));
            complete.await.context("the link is drained, but the regions are not equal")?;
        }
        wan.wait_until_drained(REPAIR_LIMIT).await?;
        eprintln!("counting the idle traffic for {window:?}");
        let before = wan.bytes();
        sleep(window).await;
        Ok((wan.bytes() - before) as f64 / window.as_secs_f64())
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
