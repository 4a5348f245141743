//! Operations on a whole data set: import, export and listing.
//!
//! `records.rs` writes the data set and checks what comes back. `commands.rs` runs the CLI, and `transfer.rs` wipes or
//! adds a node. `rebuild.rs`, `backup.rs` and `regions.rs` are scenarios of their own on the same data set.

pub mod backup;
mod commands;
pub mod rebuild;
mod records;
pub mod regions;
mod step;
mod transfer;

use std::fs;
use std::path::Path;
use std::time::Duration;

use self::commands::Commands;
use self::records::Records;
use crate::args::RunArgs;
use crate::page::Section;
use crate::report::{grouped, number};
use crate::systems::{NODES, Setup, StarlingCluster};

/// Processes that write nothing for this long have finished their compactions.
const QUIET: Duration = Duration::from_secs(2);
/// The longest time for one step.
const STEP_LIMIT: Duration = Duration::from_secs(4 * 3600);

pub async fn measure(args: &RunArgs, data: &Path) -> anyhow::Result<Section> {
    let records = Records::write(data, args.records, args.load.value_size as usize)?;
    let cluster = StarlingCluster::start(default_settings(), records.count, args.load.values()).await?;
    let commands = Commands { cluster: &cluster, records: &records, data };
    measure_steps(&commands).await.map_err(|error| cluster.with_logs(error))
}

async fn measure_steps(commands: &Commands<'_>) -> anyhow::Result<Section> {
    let records = commands.records;
    let import = commands.import().await?;
    let compaction = commands.until_idle().await?;
    let amplification =
        (import.written_bytes + compaction.written_bytes) as f64 / (records.bytes() * NODES as u64) as f64;
    // The export needs this disk space.
    fs::remove_file(&records.path)?;
    let (export, keys) = (commands.export().await?, commands.keys().await?);
    let text = format!(
        "Each step runs once on {} records, with default settings. The import had a write amplification of {}, which \
         depends on the size of the data.\n\n{}",
        grouped(records.count),
        number(amplification),
        step::table(&[import, export, keys]),
    );
    Ok(Section { text, chart: None })
}

fn default_settings() -> Setup<'static> {
    Setup { cache_bytes: None, ..Setup::default() }
}
