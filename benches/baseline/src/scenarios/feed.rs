//! The change feed: how soon an event arrives, and what a consumer costs the writers.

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
use starling_load::{Store, StoreError, Values};
use tokio::time::timeout;

use crate::args::LoadArgs;
use crate::measure::{CLIENTS, Case, PUTS, QUIET};
use crate::page::Section;
use crate::report::number;
use crate::samples::{self, CPU, RATE, Sample};
use crate::systems::{Name, Setup, StarlingCluster, System, failed, key_name};
use crate::usage::wait_until_idle;

const LIGHT: Case = Case { clients: 16, rate: Some(LIGHT_RATE), ..PUTS };
const LIGHT_RATE: f64 = 200.0;
/// A key counts as lost if its event has not arrived this long after the last put.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(300);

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

pub async fn measure(args: &LoadArgs) -> anyhow::Result<Section> {
    let cluster = StarlingCluster::start(Setup::default(), 0, args.values()).await?;
    measure_on(&cluster, args).await.map_err(|error| cluster.with_logs(error))
}

async fn measure_on(cluster: &StarlingCluster, args: &LoadArgs) -> anyhow::Result<Section> {
    cluster.turn_on_feed().await?;
    let (writer, duration) = (Writer::new(cluster, args), args.total_duration());
    let (_, light_deliveries) = writer.with_consumer("light load, one consumer", LIGHT, duration).await?;
    // The bucket's growth can change the throughput, so measure without a consumer both before and after.
    let before = writer.run("no consumer", PUTS, duration).await?;
    let (followed, deliveries) = writer.with_consumer("one consumer", PUTS, duration).await?;
    let peaks = [before, followed, writer.run("no consumer", PUTS, duration).await?];
    let text = format!(
        "{CLIENTS} clients write new keys for {} s. The p99 from the acknowledgement of a put to its event was {} ms \
         at this full load, and {} ms at {LIGHT_RATE} puts/s.\n\n{}",
        number(duration.as_secs_f64()),
        number(p99_delay_millis(&deliveries)),
        number(p99_delay_millis(&light_deliveries)),
        samples::table(&[RATE, CPU], &peaks),
    );
    Ok(Section { text, chart: None })
}

/// An event that arrives before the acknowledgement has no delay.
fn p99_delay_millis(deliveries: &[Delivery]) -> f64 {
    let mut delays: Vec<Duration> =
        deliveries.iter().map(|put| put.arrived.saturating_duration_since(put.acknowledged)).collect();
    delays.sort_unstable();
    delays.get(delays.len() * 99 / 100).map_or(0.0, |delay| delay.as_secs_f64() * 1e3)
}

impl Writer {
    fn new(cluster: &StarlingCluster, args: &LoadArgs) -> Writer {
        Writer {
            pids: cluster.pids(),
            bucket: cluster.bucket.clone(),
            values: args.values(),
            next_key: Arc::default(),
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
    fn delays_count_from_the_acknowledgement() {
        let start = Instant::now();
        let deliveries = [(1, 0), (2, 5), (3, 4)].map(|(acknowledged, arrived)| Delivery {
            acknowledged: start + Duration::from_secs(acknowledged),
            arrived: start + Duration::from_secs(arrived),
        });
        assert_eq!(p99_delay_millis(&deliveries[..1]), 0.0);
        assert_eq!(p99_delay_millis(&deliveries), 3000.0);
    }
}
