//! Clients that read and write continuously while a test changes the cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::{Interval, MissedTickBehavior};

use crate::{Bucket, Cluster, Recorder, eventually, short_or_soak};

/// Limits the rounds of a client that runs until its test ends. Without a limit, it would take all free CPU time from other
/// tests. In `make soak`, tests run alone, and clients are hardly limited.
pub fn rate_limit() -> Interval {
    every(short_or_soak(Duration::from_millis(25), Duration::from_millis(1)))
}

fn every(period: Duration) -> Interval {
    let mut rate_limit = tokio::time::interval(period);
    rate_limit.set_missed_tick_behavior(MissedTickBehavior::Delay);
    rate_limit
}

/// Running clients.
pub struct Load {
    rounds: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    clients: Vec<tokio::task::JoinHandle<()>>,
}

impl Load {
    /// Starts four clients, each with its own connections. The test fails if a request fails in spite of the retries of its
    /// client. Requests have the default timeout, so a stall that users would see fails the test.
    pub async fn on(cluster: &Cluster, recorder: &Recorder) -> Load {
        let mut buckets = Vec::new();
        for _ in 0..4 {
            buckets.push(recorder.session(&cluster.client().await).bucket("load"));
        }
        Load::begin(buckets, |error| panic!("{error}"), rate_limit)
    }

    /// Starts a slow client for each bucket, which continues after a failed request.
    pub fn through_outages(buckets: Vec<Bucket>) -> Load {
        Load::begin(buckets, drop, || every(Duration::from_millis(100)))
    }

    fn begin(buckets: Vec<Bucket>, on_failure: fn(String), rate_limit: fn() -> Interval) -> Load {
        let (rounds, stop) = (Arc::<AtomicU64>::default(), Arc::<AtomicBool>::default());
        let client = |(number, bucket): (usize, Bucket)| {
            let (rounds, stop) = (Arc::clone(&rounds), Arc::clone(&stop));
            tokio::spawn(async move {
                let mut rate_limit = rate_limit();
                for round in 0.. {
                    rate_limit.tick().await;
                    match read_and_write(&bucket, format!("k{number}-{}", round % 50), round).await {
                        Ok(()) => _ = rounds.fetch_add(1, Ordering::Relaxed),
                        Err(error) => on_failure(error),
                    }
                    if stop.load(Ordering::Relaxed) {
                        return;
                    }
                }
            })
        };
        let clients = buckets.into_iter().enumerate().map(client).collect();
        Load { rounds, stop, clients }
    }

    /// Waits until the clients have completed `more` further rounds of a read and a write.
    pub async fn wait_for_rounds(&self, more: u64) {
        let before = self.rounds.load(Ordering::Relaxed);
        eventually("the clients complete more rounds", || {
            let completed = self.rounds.load(Ordering::Relaxed) - before;
            async move { if completed >= more { Ok(()) } else { Err(format!("{completed} of {more}")) } }
        })
        .await;
    }

    pub async fn end(self) {
        self.stop.store(true, Ordering::Relaxed);
        for client in self.clients {
            client.await.unwrap();
        }
    }
}

async fn read_and_write(bucket: &Bucket, key: String, round: u64) -> Result<(), String> {
    let read = bucket.get(key.clone()).await.map_err(|error| format!("{error:?}"))?;
    let put = bucket.put(key, format!("v{round}")).context(read.context());
    put.await.map(drop).map_err(|error| format!("{error:?}"))
}
