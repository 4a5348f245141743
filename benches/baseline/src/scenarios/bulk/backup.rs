//! A full backup, and its restore into a new cluster.

use std::fs;
use std::path::Path;

use super::commands::Commands;
use super::default_settings;
use super::records::Records;
use crate::args::RunArgs;
use crate::page::Section;
use crate::report::{grouped, number};
use crate::systems::StarlingCluster;

pub async fn measure(args: &RunArgs, data: &Path) -> anyhow::Result<Section> {
    let records = Records::write(data, args.records, args.load.value_size as usize)?;
    let target = data.join("backups");
    fs::create_dir(&target)?;

    let cluster = StarlingCluster::start(default_settings(), 0, args.load.values()).await?;
    let (commands, logs) = (Commands { cluster: &cluster, records: &records, data }, |error| cluster.with_logs(error));
    commands.import().await.map_err(logs)?;
    commands.until_idle().await.map_err(logs)?;
    // The backup needs this disk space.
    fs::remove_file(&records.path)?;
    let backup = commands.backup(&target).await.map_err(logs)?;
    // The restore must have the machine to itself.
    drop(cluster);

    let cluster = StarlingCluster::start(default_settings(), 0, args.load.values()).await?;
    let (commands, logs) = (Commands { cluster: &cluster, records: &records, data }, |error| cluster.with_logs(error));
    let restore = commands.restore(&target).await.map_err(logs)?;
    commands.until_idle().await.map_err(logs)?;
    // The export checks the restored keys and values.
    commands.export().await.map_err(logs)?;

    let text = format!(
        "With default settings, a full backup of {} records to a local directory ran at {} records/s. Its restore into \
         a new cluster ran at {} records/s.",
        grouped(records.count),
        number(backup.per_second()),
        number(restore.per_second()),
    );
    Ok(Section { text, chart: None })
}
