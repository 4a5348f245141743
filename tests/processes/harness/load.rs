//! Clients that read and write continuously while a test changes the cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::{Bucket, Cluster, Recorder, eventually};

/// Long enough for any request that can succeed.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Running clients. The test fails if a request fails in spite of the retries of its client.
pub struct Load {
    rounds: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    clients: Vec<tokio::task::JoinHandle<()>>,
}

impl Load {
    /// Starts four clients, each with its own connections.
    pub async fn on(cluster: &Cluster, recorder: &Recorder) -> Load {
        let mut buckets = Vec::new();
        for _ in 0..4 {
            buckets.push(recorder.session(&cluster.client().await).bucket("load"));
        }
        Load::begin(buckets)
    }

    fn begin(buckets: Vec<Bucket>) -> Load {
        let (rounds, stop) = (Arc::<AtomicU64>::default(), Arc::<AtomicBool>::default());
        let client = |(number, bucket): (usize, Bucket)| {
            let (rounds, stop) = (Arc::clone(&rounds), Arc::clone(&stop));
            tokio::spawn(async move {
                for round in 0.. {
                    let key = format!("k{number}-{}", round % 50);
                    let read = bucket.get(key.clone()).timeout(TIMEOUT).await.unwrap();
                    let put = bucket.put(key, format!("v{round}")).context(read.context());
                    put.timeout(TIMEOUT).await.unwrap();
                    rounds.fetch_add(1, Ordering::Relaxed);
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
