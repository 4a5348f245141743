//! Writes all keys before a measurement. A system uses batches if they are faster than its single puts.

use std::ops::Range;
use std::time::Duration;

use anyhow::ensure;
use starling_load::{Store, Values};
use tokio::task::JoinSet;

use crate::systems::System;

/// The number of clients that preload the keys before the first run.
const PRELOAD_CLIENTS: usize = 256;
/// How often a preloading write is attempted. During a long preload, a store refuses writes while its compactions catch
/// up.
const PRELOAD_ATTEMPTS: u32 = 30;
const PRELOAD_PAUSE: Duration = Duration::from_secs(1);
/// The most bytes of values in one batch. etcd refuses a request of more than 1.5 MiB.
const BATCH_BYTES: usize = 1 << 20;

/// Splits the keys into batches of at most `max_keys`.
pub fn batches(keys: u64, values: &Values, max_keys: usize) -> impl Iterator<Item = Range<u64>> {
    let size = (BATCH_BYTES / values.random().len()).clamp(1, max_keys);
    (0..keys).step_by(size).map(move |first| first..keys.min(first + size as u64))
}

pub async fn with_puts(system: &impl System, keys: u64) -> anyhow::Result<()> {
    let mut preloading = JoinSet::new();
    for (first, client) in system.clients(PRELOAD_CLIENTS).await?.into_iter().enumerate() {
        preloading.spawn(write_each(client, (0..keys).skip(first).step_by(PRELOAD_CLIENTS)));
    }
    while let Some(filled) = preloading.join_next().await {
        filled??;
    }
    Ok(())
}

pub async fn write_each<C: Store<ErrorKind = ()>>(
    mut client: C,
    keys: impl Iterator<Item = u64>,
) -> anyhow::Result<()> {
    for key in keys {
        let mut attempts = 1;
        while let Err(error) = client.put(key).await {
            ensure!(attempts < PRELOAD_ATTEMPTS, error.message);
            attempts += 1;
            tokio::time::sleep(PRELOAD_PAUSE).await;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_cover_each_key_once_within_both_limits() {
        let split = |value_bytes| Vec::from_iter(batches(5, &Values::new(value_bytes), 3));
        assert_eq!(split(1), [0..3, 3..5]);
        assert_eq!(split(BATCH_BYTES / 2), [0..2, 2..4, 4..5]);
    }
}
