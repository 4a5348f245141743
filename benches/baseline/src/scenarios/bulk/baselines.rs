//! What the same records cost without a cluster: `cp`, and one RocksDB in this process.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::ensure;
use rocksdb::{ReadOptions, WriteBatch};

use super::records::{self, KEY, Records};
use super::step::{Meter, Step, median};
use super::{QUIET, STEP_LIMIT};
use crate::database::Database;
use crate::local_store::CACHE_BYTES;
use crate::process::Process;
use crate::usage::wait_until_idle;

const BATCH_RECORDS: usize = 1000;
/// A copy or a scan is short enough for a single run to be noisy, so the median of this many runs counts.
const RUNS: usize = 3;

pub struct RocksDb {
    pub load: Step,
    pub compaction: Step,
    pub scan: Step,
}

/// Copies the file of the records, and syncs the copy.
pub async fn copy(records: &Records, data: &Path) -> anyhow::Result<Step> {
    let (copy, mut runs) = (data.join("copy"), Vec::new());
    for _ in 0..RUNS {
        let meter = Meter::of_baseline()?;
        let mut command = Command::new("cp");
        // Some file systems would otherwise share the blocks, and copy nothing.
        command.arg("--reflink=never").arg(&records.path).arg(&copy);
        Process::run(&mut command, Stdio::null(), STEP_LIMIT).await?;
        File::open(&copy)?.sync_all()?;
        runs.push(meter.stop("`cp` with a sync", records.count)?);
        fs::remove_file(&copy)?;
    }
    Ok(median(runs))
}

/// Loads and scans a RocksDB with the options of the node's store in `like`.
pub async fn rocksdb(records: &Records, like: &Path, data: &Path) -> anyhow::Result<RocksDb> {
    let folder = tempfile::tempdir_in(data)?;
    let database = Database::open(&folder.path().join("db"), like, CACHE_BYTES)?;
    let load = load(&database, records)?;
    let meter = Meter::of_baseline()?;
    wait_until_idle(&[std::process::id()], QUIET).await?;
    let compaction = meter.stop("one RocksDB: until idle", records.count)?;
    let scans = (0..RUNS).map(|_| scan(&database, records)).collect::<anyhow::Result<_>>()?;
    Ok(RocksDb { load, compaction, scan: median(scans) })
}

fn load(database: &Database, records: &Records) -> anyhow::Result<Step> {
    let meter = Meter::of_baseline()?;
    let (mut file, mut line) = (records::read(&records.path)?, vec![0; records.size + 1]);
    for first in (0..records.count).step_by(BATCH_RECORDS) {
        let (mut batch, family) = (WriteBatch::default(), database.family());
        for _ in (first..records.count).take(BATCH_RECORDS) {
            file.read_exact(&mut line)?;
            batch.put_cf(family, &line[KEY], &line[..records.size]);
        }
        database.commit(batch)?;
    }
    meter.stop("one RocksDB: load", records.count)
}

fn scan(database: &Database, records: &Records) -> anyhow::Result<Step> {
    let meter = Meter::of_baseline()?;
    let mut options = ReadOptions::default();
    // The scans of a node do not fill the block cache either.
    options.fill_cache(false);
    let (mut entries, mut bytes) = (database.db.raw_iterator_cf_opt(database.family(), options), 0);
    entries.seek_to_first();
    while let Some(value) = entries.value() {
        bytes += value.len() as u64;
        entries.next();
    }
    entries.status()?;
    ensure!(bytes == records.bytes(), "the scan of RocksDB has found {bytes} of {} bytes", records.bytes());
    meter.stop("one RocksDB: scan", records.count)
}
