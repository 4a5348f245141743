//! A full backup beside an export, a restore beside an import, and the size of a backup of few changes.

use std::fs;
use std::path::Path;
use std::time::SystemTime;

use super::commands::Commands;
use super::records::Records;
use super::step::{Step, median};
use super::{MB, default_settings, describe, rate_aim, step};
use crate::aims::{Aim, Bound};
use crate::args::{LoadArgs, ScenarioArgs};
use crate::measure::write_keys;
use crate::scenarios::Outcome;
use crate::systems::StarlingCluster;

/// One of this many keys changes between the two backups.
const CHANGE_ONE_IN: usize = 100;
/// How many times an export and a full backup are timed. One run is too noisy: two exports can differ by a third.
const PAIRS: usize = 5;

pub async fn measure(load: &LoadArgs, args: &ScenarioArgs, data: &Path) -> anyhow::Result<Outcome> {
    let records = Records::write(data, args.records, load.value_size as usize)?;
    let target = data.join("backups");

    let cluster = StarlingCluster::start(default_settings(), records.count, load.values()).await?;
    let (commands, logs) = (Commands { cluster: &cluster, records: &records, data }, |error| cluster.with_logs(error));
    let (import, after_import) = commands.import().await.map_err(logs)?;
    // The export needs this disk space.
    fs::remove_file(&records.path)?;
    let (export, full) = export_and_back_up(&commands, &target).await.map_err(logs)?;
    let (full_bytes, before_changes) = (size_of_directory(&target)?, SystemTime::now());

    cluster.forget_contexts();
    write_keys(&cluster, (0..records.count).step_by(CHANGE_ONE_IN)).await.map_err(logs)?;
    let changed = records.count.div_ceil(CHANGE_ONE_IN as u64);
    let incremental = commands.backup("backup of the changes", &target, changed).await.map_err(logs)?;
    let added_bytes = size_of_directory(&target)?.saturating_sub(full_bytes);
    // The restore must have the machine to itself, as the import had.
    drop(cluster);

    let cluster = StarlingCluster::start(default_settings(), 0, load.values()).await?;
    let (commands, logs) = (Commands { cluster: &cluster, records: &records, data }, |error| cluster.with_logs(error));
    let (restore, after_restore) = commands.restore(&target, before_changes).await.map_err(logs)?;
    // The export checks the restored keys and values.
    commands.export().await.map_err(logs)?;

    let aims = vec![
        rate_aim("full backup, beside an export", &full, &export, 1.0),
        rate_aim("restore, beside an import", &restore, &import, 1.0),
        Aim::new(
            "backup after 1 % of the keys changed, beside the full backup: MB",
            added_bytes as f64 / MB,
            full_bytes as f64 / MB,
            Bound::AtMost(0.03),
        ),
    ];
    let details =
        step::table("Steps", [&import, &after_import, &export, &full, &incremental, &restore, &after_restore]);
    Ok(Outcome { sizes: describe(load, records.count), aims, details, samples: Vec::new() })
}

/// Runs exports and full backups in turn, and returns the median of each. The last backup stays in `target`.
async fn export_and_back_up(commands: &Commands<'_>, target: &Path) -> anyhow::Result<(Step, Step)> {
    let (mut exports, mut backups) = (Vec::new(), Vec::new());
    for pair in 1..=PAIRS {
        exports.push(commands.export().await?);
        fs::create_dir(target)?;
        backups.push(commands.backup("full backup", target, commands.records.count).await?);
        if pair < PAIRS {
            fs::remove_dir_all(target)?;
        }
    }
    Ok((median(exports), median(backups)))
}

/// The bytes of all files below `directory`.
fn size_of_directory(directory: &Path) -> anyhow::Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        bytes += if metadata.is_dir() { size_of_directory(&entry.path())? } else { metadata.len() };
    }
    Ok(bytes)
}
