//! Operations on a whole data set: import, export, listing, and the rebuild of a wiped node.
//!
//! `records.rs` writes the data set and checks what comes back. `commands.rs` runs the CLI, `rebuild.rs` wipes a node,
//! and `baselines.rs` has what they are compared with. Each of them returns a [`Step`]. `backup.rs` and `regions.rs`
//! are scenarios of their own on the same data set.

pub mod backup;
mod baselines;
mod commands;
mod rebuild;
mod records;
pub mod regions;
mod step;

use std::fs;
use std::path::Path;
use std::time::Duration;

use self::commands::Commands;
use self::records::Records;
use self::step::Step;
use super::Outcome;
use crate::aims::Aim;
use crate::aims::Bound::{AtLeast, AtMost};
use crate::args::{LoadArgs, ScenarioArgs};
use crate::page_cache::evict_tables;
use crate::report::number;
use crate::systems::{NODES, Setup, StarlingCluster};

/// Processes that write nothing for this long have finished their compactions.
const QUIET: Duration = Duration::from_secs(2);
/// The longest time for one step.
const STEP_LIMIT: Duration = Duration::from_secs(4 * 3600);
/// The `memory_limit` of each node with ten times the data.
const MEMORY_LIMIT: u64 = 1 << 30;
const MIB: f64 = (1 << 20) as f64;
const MB: f64 = 1e6;

/// Where the nodes find their files at the start of a step.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Files {
    InPageCache,
    OnDisk,
}

/// The steps of a cluster without other requests.
struct Steps {
    import: Step,
    /// From the end of the import until the nodes are idle.
    compaction: Step,
    export: Step,
    keys: Step,
    rebuild: Step,
}

pub async fn beside_baselines(load: &LoadArgs, args: &ScenarioArgs, data: &Path) -> anyhow::Result<Outcome> {
    let records = Records::write(data, args.records, load.value_size as usize)?;
    let cluster = StarlingCluster::start(default_settings(), records.count, load.values()).await?;
    let copy = baselines::copy(&records, data).await?;
    let rocksdb = baselines::rocksdb(&records, &cluster.store_folder()?, data).await?;
    let steps = Steps::measure(&cluster, &records, data, Files::InPageCache).await?;
    let busy = rebuild::under_load(&cluster, records.count, args.rate.into(), load.duration() * load.rounds()).await;
    let busy = busy.map_err(|error| cluster.with_logs(error))?;

    let rates = [
        ("import, beside the load of one RocksDB", &steps.import, &rocksdb.load, 0.25),
        ("export, beside a scan of one RocksDB", &steps.export, &rocksdb.scan, 0.25),
        ("listing, beside a scan of one RocksDB", &steps.keys, &rocksdb.scan, 0.25),
        ("rebuild of an idle node, beside `cp` with a sync", &steps.rebuild, &copy, 0.2),
        ("rebuild under load, beside the idle rebuild", &busy.rebuild, &steps.rebuild, 0.5),
    ];
    let mut aims = Vec::from(rates.map(|(name, step, beside, least)| rate_aim(name, step, beside, least)));
    for (operation, before, during) in busy.p99_micros {
        let measure = format!("p99 of {}s during the rebuild, beside before: µs", operation.name());
        aims.push(Aim::new(measure, during, before, AtMost(2.0)));
    }
    let written = (steps.import.written_bytes + steps.compaction.written_bytes) as f64;
    let replicas = (records.bytes() * NODES as u64) as f64;
    aims.push(Aim::new(
        "written until compaction is idle, beside the replicas: MB",
        written / MB,
        replicas / MB,
        AtMost(4.5),
    ));

    let all = [&copy, &rocksdb.load, &rocksdb.compaction, &rocksdb.scan].into_iter().chain(steps.all());
    let table = step::table("Steps", all.chain([&busy.rebuild]));
    let details = format!("{table}\nDuring the rebuild under load, {} requests failed.\n", busy.errors);
    let sizes = format!("{} The load has {} ops/s.", describe(load, records.count), number(args.rate.into()));
    Ok(Outcome { sizes, aims, details, samples: Vec::new() })
}

/// Compares the standard run with a run of ten times the records, with little memory and without the page cache.
pub async fn tenfold(load: &LoadArgs, args: &ScenarioArgs, data: &Path) -> anyhow::Result<Outcome> {
    let measure = async |count: u64, setup: Setup<'_>, files: Files| {
        let records = Records::write(data, count, load.value_size as usize)?;
        Steps::measure(&StarlingCluster::start(setup, 0, load.values()).await?, &records, data, files).await
    };
    let small = measure(args.records, default_settings(), Files::InPageCache).await?;
    let limited = Setup { memory_limit: Some(MEMORY_LIMIT), ..default_settings() };
    let large = measure(10 * args.records, limited, Files::OnDisk).await?;

    let rates = [
        ("import, beside a tenth of the data", &large.import, &small.import),
        ("export, beside a tenth of the data", &large.export, &small.export),
        ("listing, beside a tenth of the data", &large.keys, &small.keys),
        ("rebuild, beside a tenth of the data", &large.rebuild, &small.rebuild),
    ];
    let mut aims = Vec::from(rates.map(|(name, step, beside)| rate_aim(name, step, beside, 0.5)));
    let peak = large.all().iter().map(|step| step.peak_bytes).max().unwrap_or(0) as f64;
    aims.push(Aim::new(
        "peak memory of a node, beside its limit: MiB",
        peak / MIB,
        MEMORY_LIMIT as f64 / MIB,
        AtMost(1.0),
    ));
    let details = [step::table("A tenth of the data", small.all()), step::table("All data", large.all())].join("\n");
    Ok(Outcome { sizes: describe(load, 10 * args.records), aims, details, samples: Vec::new() })
}

impl Steps {
    async fn measure(cluster: &StarlingCluster, records: &Records, data: &Path, files: Files) -> anyhow::Result<Steps> {
        let commands = Commands { cluster, records, data };
        let evict = || if files == Files::OnDisk { evict_tables(&cluster.folder()) } else { Ok(()) };
        let steps = async {
            let (import, compaction) = commands.import().await?;
            // The export needs this disk space.
            fs::remove_file(&records.path)?;
            evict()?;
            let export = commands.export().await?;
            evict()?;
            let keys = commands.keys().await?;
            evict()?;
            let rebuild = rebuild::idle(cluster, records.count).await?;
            Ok(Steps { import, compaction, export, keys, rebuild })
        };
        steps.await.map_err(|error| cluster.with_logs(error))
    }

    fn all(&self) -> [&Step; 5] {
        [&self.import, &self.compaction, &self.export, &self.keys, &self.rebuild]
    }
}

fn default_settings() -> Setup<'static> {
    Setup { cache_bytes: None, ..Setup::default() }
}

fn rate_aim(name: &str, step: &Step, beside: &Step, least: f64) -> Aim {
    Aim::new(format!("{name}: records/s"), step.per_second(), beside.per_second(), AtLeast(least))
}

fn describe(load: &LoadArgs, records: u64) -> String {
    format!("{} records of {} bytes.", number(records as f64), number(load.value_size.into()))
}
