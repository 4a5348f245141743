//! Deletes old generations as a whole.
//!
//! A prune never deletes "the files that no manifest names", because those may be the uploads of a running backup.

use std::collections::BTreeMap;
use std::time::Duration;

use starling_core::wall::WallTime;

use crate::catalog::{Catalog, Check, Files, GenerationReport, list};
use crate::checkpoint::MAX_CHECKPOINT_AGE;
use crate::{BackupError, Identities, Progress, Target, now};

/// A generation that was deleted, or that would be deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pruned {
    pub generation: String,
    pub bytes: u64,
}

/// Deletes the generations that no restore to a time within `keep` needs. The last intact generation of each scope stays, however
/// old it is.
///
/// # Errors
/// The target cannot be read or changed. Running the prune again continues it.
pub async fn prune(target: &Target, keep: Duration, is_dry_run: bool) -> Result<Vec<Pruned>, BackupError> {
    let reports = list(target, &Check::Presence, &Progress::default()).await?;
    // Listed again, so that a generation which has grown meanwhile counts as recent.
    let catalog = Catalog::read(target).await?;
    let (oldest_kept, mut verified, mut pruned) = (now().before(keep), BTreeMap::new(), Vec::new());
    for report in &reports {
        let Some(files) = catalog.generations.get(&report.name) else { continue };
        let is_obsolete = match files.points.last() {
            // An interrupted first backup can still be resumed for some time.
            None => files.modified < oldest_kept.min(now().before(MAX_CHECKPOINT_AGE)),
            Some(last) if last.closed.max(files.modified) >= oldest_kept => false,
            Some(last) => {
                let replaces = |newer: &GenerationReport| replaces(newer, report, last.closed, oldest_kept);
                has_intact_successor(&catalog, &reports, &mut verified, replaces).await?
            }
        };
        if is_obsolete {
            if !is_dry_run {
                delete(target, files).await?;
            }
            pruned.push(Pruned { generation: report.name.clone(), bytes: report.bytes });
        }
    }
    Ok(pruned)
}

/// A restore to the oldest kept time uses the last point before that time. So a successor has to reach back that far.
fn replaces(newer: &GenerationReport, old: &GenerationReport, old_end: WallTime, oldest_kept: WallTime) -> bool {
    let covers = newer.scope.as_ref().zip(old.scope.as_ref()).is_some_and(|(newer, old)| newer.covers(old));
    let has_users = newer.has_users || !old.has_users;
    covers && has_users && newer.restorable.is_some_and(|(first, end)| first <= oldest_kept && old_end < end)
}

/// Reads the files of a successor first, so that a damaged generation never replaces an intact one. `verified` keeps the results.
async fn has_intact_successor(
    catalog: &Catalog,
    reports: &[GenerationReport],
    verified: &mut BTreeMap<String, GenerationReport>,
    replaces: impl Fn(&GenerationReport) -> bool,
) -> Result<bool, BackupError> {
    for GenerationReport { name, .. } in reports.iter().rev().filter(|newer| replaces(newer)) {
        let Some(files) = catalog.generations.get(name) else { continue };
        if !verified.contains_key(name) {
            let (report, _) =
                catalog.examine(name, files, &Check::Contents(Identities::default()), &Progress::default()).await?;
            verified.insert(name.clone(), report);
        }
        if replaces(&verified[name]) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Deletes the first manifest last of all manifests, and the data after that. An interrupted prune then leaves no point that lacks
/// its files.
async fn delete(target: &Target, files: &Files) -> Result<(), BackupError> {
    target.delete(files.points.iter().skip(1).rev().map(|point| point.file.clone()).collect()).await?;
    target.delete(files.points.first().map(|point| point.file.clone()).into_iter().collect()).await?;
    target.delete(files.sizes.keys().filter(|file| !file.ends_with(".json")).cloned().collect()).await
}
