//! The change feed: what it adds to a put, how soon an event arrives, and whether a consumer keeps up.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use futures::TryStreamExt as _;
use starling_client::Bucket;
use starling_client::watch::{Event, Page};
use starling_load::{Operation, Store, StoreError, Values};
use tokio::time::timeout;

use super::Outcome;
use super::peers::{QUIET, ready, take_until_idle};
use crate::aims::Aim;
use crate::aims::Bound::{AtLeast, AtMost};
use crate::args::LoadArgs;
use crate::measure::Case;
use crate::report::{median, number};
use crate::samples::{self, CPU, P99, RATE, Sample};
use crate::systems::{BUCKET, Name, Setup, StarlingCluster, System, failed, key_name};
use crate::usage::wait_until_idle;

const PEAK: Case = Case { operation: Operation::Put, clients: 64, rate: None };
const LIGHT: Case = Case { operation: Operation::Put, clients: 16, rate: Some(LIGHT_RATE) };
const LIGHT_RATE: f64 = 200.0;
const DELAY_LIMIT_MILLIS: f64 = 50.0;
/// A key counts as lost if its event has not arrived this long after the last put.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(300);

const OTHER_BUCKET: &str = "other";
const OFF: &str = "no feed";
const ELSEWHERE: &str = "feed of another bucket";
const ON: &str = "feed on";

/// Writes a new key with each put, so that a consumer cannot save work by skipping states of a key.
#[derive(Clone)]
struct Writer {
    pids: Vec<u32>,
    bucket: Bucket,
    values: Values,
    next_key: Arc<AtomicU64>,
    acknowledged: Arc<Mutex<Vec<(Bytes, Instant)>>>,
}

/// When a put was acknowledged, and when the first event of its key arrived.
struct Delivery {
    acknowledged: Instant,
    arrived: Instant,
}

pub async fn measure(args: &LoadArgs) -> anyhow::Result<Outcome> {
    eprintln!("starting the nodes and writing {} keys", args.keys);
    let cluster = ready(StarlingCluster::start(Setup::default(), args.keys, args.values()).await?, args).await?;
    measure_on(&cluster, args).await.map_err(|error| cluster.with_logs(error))
}

async fn measure_on(cluster: &StarlingCluster, args: &LoadArgs) -> anyhow::Result<Outcome> {
    let costs = alternate_feeds(cluster, args).await?;
    cluster.set_feed(BUCKET, true).await?;
    let (writer, duration) = (Writer::new(cluster, args), args.duration() * args.rounds());
    let (light, light_deliveries) = writer.with_consumer("light load, one consumer", LIGHT, duration).await?;
    // The bucket grows, so the run with a consumer lies between two runs without a consumer.
    let before = writer.run("no consumer", PEAK, duration).await?;
    let (followed, deliveries) = writer.with_consumer("one consumer", PEAK, duration).await?;
    let peaks = vec![before, followed, writer.run("no consumer", PEAK, duration).await?];

    let cpu =
        |condition: &str| median(costs.iter().filter(|sample| sample.condition == condition).map(CPU.1)).unwrap_or(0.0);
    let delay = p99_delay_millis(&light_deliveries);
    let (writing, reading) = spans(&deliveries).context("no put was acknowledged")?;
    let rate = |span: Duration| deliveries.len() as f64 / span.as_secs_f64();
    let aims = vec![
        Aim::new("puts with the feed on, beside no feed: CPU, µs", cpu(ON), cpu(OFF), AtMost(1.05)),
        Aim::new(
            "puts while another bucket has a feed, beside no feed: CPU, µs",
            cpu(ELSEWHERE),
            cpu(OFF),
            AtMost(1.02),
        ),
        Aim::new("p99 from acknowledgement to event, beside its limit: ms", delay, DELAY_LIMIT_MILLIS, AtMost(1.0)),
        Aim::new("a consumer at full load, beside the puts: keys/s", rate(reading), rate(writing), AtLeast(0.95)),
    ];
    let details = format!(
        "{}\n{}\nAt full load, the consumer received all {} keys, and had caught up {} ms after the last put. The p99 \
         from acknowledgement to event was {} ms in that run.\n",
        samples::table("Puts without a consumer", [CPU, RATE, P99], &costs),
        samples::table("Puts of new keys, with the feed on", [RATE, CPU, P99], &peaks),
        number(deliveries.len() as f64),
        number(reading.saturating_sub(writing).as_secs_f64() * 1e3),
        number(p99_delay_millis(&deliveries)),
    );
    let (seconds, light_rate) = (duration.as_secs_f64(), number(LIGHT_RATE));
    let sizes = format!(
        "{} Runs with new keys take {seconds} s. The light load has {light_rate} puts/s.",
        args.describe(args.keys)
    );
    Ok(Outcome { sizes, aims, details, samples: [costs, peaks, vec![light]].concat() })
}

/// Each round begins with another condition, so that periodic compactions do not always hit the same condition.
async fn alternate_feeds(cluster: &StarlingCluster, args: &LoadArgs) -> anyhow::Result<Vec<Sample>> {
    let (mut samples, mut conditions) = (Vec::new(), [OFF, ELSEWHERE, ON]);
    for _ in 0..args.rounds() {
        for condition in conditions {
            cluster.set_feed(BUCKET, condition == ON).await?;
            cluster.set_feed(OTHER_BUCKET, condition == ELSEWHERE).await?;
            samples.push(take_until_idle(cluster, condition, PEAK, args).await?);
        }
        conditions.rotate_left(1);
    }
    Ok(samples)
}

/// An event that arrives before the acknowledgement has no delay.
fn p99_delay_millis(deliveries: &[Delivery]) -> f64 {
    let mut delays: Vec<Duration> =
        deliveries.iter().map(|put| put.arrived.saturating_duration_since(put.acknowledged)).collect();
    delays.sort_unstable();
    delays.get(delays.len() * 99 / 100).map_or(0.0, |delay| delay.as_secs_f64() * 1e3)
}

/// The times from the first acknowledgement to the last acknowledgement, and to the last event.
fn spans(deliveries: &[Delivery]) -> Option<(Duration, Duration)> {
    let first = deliveries.iter().map(|put| put.acknowledged).min()?;
    let last_put = deliveries.iter().map(|put| put.acknowledged).max()?;
    let last_event = deliveries.iter().map(|put| put.arrived).max()?;
    Some((last_put - first, last_event.saturating_duration_since(first)))
}

impl Writer {
    fn new(cluster: &StarlingCluster, args: &LoadArgs) -> Writer {
        Writer {
            pids: cluster.pids(),
            bucket: cluster.bucket.clone(),
            values: args.values(),
            next_key: Arc::new(AtomicU64::new(args.keys)),
            acknowledged: Arc::default(),
        }
    }

    async fn run(&self, condition: &str, case: Case, duration: Duration) -> anyhow::Result<Sample> {
        wait_until_idle(&self.pids, QUIET).await?;
        Sample::take(self, condition, case, case.clients as u64, duration).await
    }

    /// Makes a run while one consumer follows the bucket. Fails unless each acknowledged put gets its event.
    async fn with_consumer(
        &self,
        condition: &str,
        case: Case,
        duration: Duration,
    ) -> anyhow::Result<(Sample, Vec<Delivery>)> {
        let (writer, mut arrivals) = (Writer { acknowledged: Arc::default(), ..self.clone() }, HashMap::new());
        let mut pages = self.bucket.watch().pages();
        // The first page takes the cursor, which must be older than the first put.
        pages.try_next().await?;
        let mut run = pin!(writer.run(condition, case, duration));
        let sample = loop {
            tokio::select! {
                sample = &mut run => break sample?,
                page = pages.try_next() => note_arrivals(page?, &mut arrivals)?,
            }
        };

        let puts = std::mem::take(&mut *writer.acknowledged.lock().unwrap_or_else(PoisonError::into_inner));
        let (mut deliveries, deadline) = (Vec::new(), Instant::now() + CATCH_UP_LIMIT);
        for (key, acknowledged) in puts {
            while !arrivals.contains_key(&key) {
                let page = timeout(deadline.saturating_duration_since(Instant::now()), pages.try_next()).await;
                let page =
                    page.with_context(|| format!("{key:?} has no event {CATCH_UP_LIMIT:?} after the last put"))?;
                note_arrivals(page?, &mut arrivals)?;
            }
            deliveries.push(Delivery { acknowledged, arrived: arrivals[&key] });
        }
        Ok((sample, deliveries))
    }
}

fn note_arrivals(page: Option<Page>, arrivals: &mut HashMap<Bytes, Instant>) -> anyhow::Result<()> {
    let now = Instant::now();
    for event in page.context("the feed has ended")?.events {
        if let Event::Change(entry) = event {
            // Copy the key, because it may share its buffer with the values of the page.
            arrivals.entry(Bytes::copy_from_slice(entry.key())).or_insert(now);
        }
    }
    Ok(())
}

impl System for Writer {
    const NAME: Name = Name::Starling;
    type Client = Writer;

    fn pids(&self) -> Vec<u32> {
        self.pids.clone()
    }

    async fn clients(&self, count: usize) -> anyhow::Result<Vec<Writer>> {
        Ok(vec![self.clone(); count])
    }
}

impl Store for Writer {
    type ErrorKind = ();

    async fn get(&mut self, _: u64) -> Result<(), StoreError<()>> {
        Err(failed("this client only writes"))
    }

    async fn put(&mut self, _: u64) -> Result<(), StoreError<()>> {
        let key = key_name(self.next_key.fetch_add(1, Ordering::Relaxed));
        self.bucket.put(key.clone(), self.values.random()).await.map_err(failed)?;
        let now = Instant::now();
        self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner).push((key, now));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_count_from_the_acknowledgement_and_spans_from_the_first_put() {
        let start = Instant::now();
        let deliveries = [(1, 0), (2, 5), (3, 4)].map(|(acknowledged, arrived)| Delivery {
            acknowledged: start + Duration::from_secs(acknowledged),
            arrived: start + Duration::from_secs(arrived),
        });
        assert_eq!(p99_delay_millis(&deliveries[..1]), 0.0);
        assert_eq!(p99_delay_millis(&deliveries), 3000.0);
        assert_eq!(spans(&deliveries), Some((Duration::from_secs(2), Duration::from_secs(4))));
    }
}
