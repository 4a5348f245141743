//! Controls whether data files are in the kernel's page cache, so that all systems read under the same conditions.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::Duration;

use rustix::fs::{Advice, fadvise};
use tokio::task::spawn_blocking;

/// The kernel caches each page again when it is read, so a single eviction would not last.
pub const EVICTION_INTERVAL: Duration = Duration::from_millis(250);
/// The data files of RocksDB and of WiredTiger.
const EXTENSIONS: [&str; 3] = ["sst", "blob", "wt"];

#[derive(Clone, Copy)]
pub enum PageCache {
    Warm,
    /// Reads go to the disk, even on a machine with enough memory.
    Evicted,
}

impl PageCache {
    pub fn text(self) -> &'static str {
        match self {
            PageCache::Warm => "warm",
            PageCache::Evicted => "evicted",
        }
    }

    /// Keeps the data files below `dir` in this state during a run.
    pub async fn during<T>(self, dir: &Path, run: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
        self.apply(dir)?;
        match self {
            PageCache::Warm => run.await,
            PageCache::Evicted => tokio::select! {
                Err(error) = keep_evicting(dir) => Err(error),
                result = run => result,
            },
        }
    }

    fn apply(self, dir: &Path) -> io::Result<()> {
        for entry in fs::read_dir(dir)? {
            let path = entry?.path();
            if path.is_dir() {
                self.apply(&path)?;
            } else if path.extension().is_some_and(|extension| EXTENSIONS.iter().any(|known| extension == *known)) {
                // A compaction may have deleted the file meanwhile.
                let Ok(mut file) = File::open(&path) else { continue };
                match self {
                    PageCache::Warm => io::copy(&mut file, &mut io::sink()).map(drop)?,
                    PageCache::Evicted => fadvise(file, 0, None, Advice::DontNeed)?,
                }
            }
        }
        Ok(())
    }
}

async fn keep_evicting(dir: &Path) -> anyhow::Result<()> {
    loop {
        tokio::time::sleep(EVICTION_INTERVAL).await;
        let dir = dir.to_owned();
        spawn_blocking(move || PageCache::Evicted.apply(&dir)).await??;
    }
}
