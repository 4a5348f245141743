//! Strict buckets and locks. The simulator and `starling chaos` check whole histories for linearizability.

mod commands;
mod failures;
mod lock_jobs;
mod locks;
mod recovery;
mod scans;

use starling_client::Bucket;
use starling_tests::{eventually, texts};

/// Waits until the key can be read, and returns its values.
async fn read(bucket: &Bucket, key: &str) -> Vec<String> {
    let get = || async { bucket.get(key.to_owned()).await.map_err(|error| error.to_string()) };
    texts(&eventually("the key can be read", get).await)
}
