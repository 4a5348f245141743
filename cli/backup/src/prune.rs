//! Deletes old generations as a whole.
//!
//! A prune never deletes "the files that no manifest names", because those may be the uploads of a running backup.

use std::time::Duration;

use crate::catalog::{Catalog, Check, Files, GenerationReport, list};
use crate::checkpoint::MAX_CHECKPOINT_AGE;
use crate::{BackupError, Progress, Target, now};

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
    let mut pruned = Vec::new();
    for report in &reports {
        let Some(files) = catalog.generations.get(&report.name) else { continue };
        if is_obsolete(report, files, &reports, keep) {
            if !is_dry_run {
                delete(target, files).await?;
            }
            pruned.push(Pruned { generation: report.name.clone(), bytes: report.bytes });
        }
    }
    Ok(pruned)
}

fn is_obsolete(report: &GenerationReport, files: &Files, all: &[GenerationReport], keep: Duration) -> bool {
    let oldest_kept = now().before(keep);
    let Some(last) = files.points.last() else {
        // An interrupted first backup can still be resumed for some time.
        return files.modified < oldest_kept.min(now().before(MAX_CHECKPOINT_AGE));
    };
    // A restore to the oldest kept time uses the last point before that time. So a successor has to reach back that far.
    let replaces = |newer: &GenerationReport| {
        let covers = report.scope.as_ref().zip(newer.scope.as_ref()).is_some_and(|(old, new)| new.covers(old));
        covers && newer.restorable.is_some_and(|(first, end)| first <= oldest_kept && last.closed < end)
    };
    last.closed.max(files.modified) < oldest_kept && all.iter().any(replaces)
}

/// Deletes the first manifest last of all manifests, and the data after that. An interrupted prune then leaves no point that lacks
/// its files.
async fn delete(target: &Target, files: &Files) -> Result<(), BackupError> {
    target.delete(files.points.iter().skip(1).rev().map(|point| point.file.clone()).collect()).await?;
    target.delete(files.points.first().map(|point| point.file.clone()).into_iter().collect()).await?;
    target.delete(files.sizes.keys().filter(|file| !file.ends_with(".json")).cloned().collect()).await
}
