//! Writes all keys with single puts.

use std::time::Duration;

use anyhow::ensure;
use starling_load::Store;
use tokio::task::JoinSet;

use crate::systems::System;

/// The number of clients that preload the keys before the first run.
const PRELOAD_CLIENTS: usize = 256;
/// How often a preloading write is attempted. During a long preload, a store refuses writes while its compactions catch
/// up.
const PRELOAD_ATTEMPTS: u32 = 30;
const PRELOAD_PAUSE: Duration = Duration::from_secs(1);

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

async fn write_each<C: Store<ErrorKind = ()>>(mut client: C, keys: impl Iterator<Item = u64>) -> anyhow::Result<()> {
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
