//! Deletes old generations as a whole.
//!
//! A prune never deletes "the files that no manifest names", because those may be the uploads of a running backup.
//!
//! It decides by one listing and a few manifests of each generation. It reads more only when it is about to delete.

use std::collections::BTreeMap;
use std::time::Duration;

use starling_admin::units::wall_time;
use starling_core::wall::WallTime;

use crate::catalog::{Catalog, Check, Files, last_readable};
use crate::checkpoint::MAX_CHECKPOINT_AGE;
use crate::dating::CLOCK_TOLERANCE;
use crate::lineage::Lineage;
use crate::manifest::{Manifest, NO_CLAIM};
use crate::whole::{is_whole, last_whole};
use crate::{BackupError, Identities, Progress, Target};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PruneOutcome {
    pub generations: Vec<Pruned>,
    /// Whether the store may keep the deleted files as old versions.
    pub is_versioned: bool,
    /// The time from which `keep` counts back, if that is not the time of this machine.
    pub counted_from: Option<WallTime>,
}

/// A generation that was deleted, or that would be deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pruned {
    pub generation: String,
    pub bytes: u64,
}

/// Deletes the generations that no restore to a time within `keep` needs. The last complete copy of each bucket and the
/// last whole point stay, however old they are.
///
/// # Errors
/// The target cannot be read or changed. Running the prune again continues it.
pub async fn prune(target: &Target, keep: Duration, is_dry_run: bool) -> Result<PruneOutcome, BackupError> {
    let catalog = Catalog::list_once(target).await?;
    let (heads, local) = (catalog.heads().await?, wall_time());
    // The clock of this machine may be fast, and there is no cluster to ask.
    let now = local.min(latest_time(&catalog, &heads).after(CLOCK_TOLERANCE));
    let oldest_kept = now.before(keep);
    // A restore to the oldest kept time uses these points, so only they can replace a generation.
    let mut successors = Vec::new();
    for files in catalog.generations.values().rev() {
        successors
            .extend(last_readable(target, files.points.iter().filter(|point| point.closed <= oldest_kept)).await?);
    }
    let with_last_whole_point = with_last_whole_point(&catalog, &heads).await?;
    let mut verified = BTreeMap::new();
    let mut generations = Vec::new();
    for (name, files) in &catalog.generations {
        let is_obsolete = match (files.points.last(), heads.iter().find(|head| head.generation.name == *name)) {
            _ if with_last_whole_point.iter().any(|kept| std::ptr::eq(*kept, files)) => false,
            // An interrupted first backup can still be resumed for some time.
            (None, _) => files.modified < oldest_kept.min(now.before(MAX_CHECKPOINT_AGE)),
            (Some(last), Some(head)) if last.closed.max(files.modified) < oldest_kept => {
                // The backup's user may have lost the permission to read the users.
                let first = last_readable(target, files.points.iter().take(1)).await?;
                let has_users = head.has_users || first.is_some_and(|first| first.has_users);
                let old = Manifest { has_users, closed: last.closed, ..head.clone() };
                let keeps_whole_point = |newer: &Manifest| {
                    let own = catalog.generations.get(&newer.generation.name);
                    !files.has_whole_point() || newer.is_whole() || own.is_some_and(Files::has_whole_point)
                };
                let successors = successors.iter().filter(|newer| replaces(newer, &old) && keeps_whole_point(newer));
                is_any_intact(&catalog, successors, &mut verified).await?
            }
            _ => false,
        };
        if is_obsolete {
            generations.push(Pruned { generation: name.clone(), bytes: files.sizes.values().sum() });
        }
    }
    let is_versioned = !generations.is_empty() && is_versioned(&catalog, &generations).await?;
    for pruned in generations.iter().filter(|_| !is_dry_run) {
        delete(target, &catalog.generations[&pruned.generation]).await?;
        target.remove_leftovers(&pruned.generation)?;
    }
    Ok(PruneOutcome { generations, is_versioned, counted_from: (now < local && !heads.is_empty()).then_some(now) })
}

/// The generations that a restore needs if the newest points are not whole together. That can be so although each
/// worker's later points name cuts, because the workers may have no cut in common.
async fn with_last_whole_point<'a>(catalog: &'a Catalog, heads: &[Manifest]) -> Result<Vec<&'a Files>, BackupError> {
    let mut needed = Vec::new();
    for cluster in Lineage::of_points(heads.iter(), None) {
        let own = Vec::from_iter(heads.iter().filter(|head| cluster.has(&head.scope.cluster)).cloned());
        if !is_whole(&own, None) {
            let whole = last_whole(catalog, &Vec::from_iter(&own), None, None).await?;
            needed.extend(whole.into_iter().flat_map(|points| points.proven));
        }
    }
    Ok(needed)
}

impl Files {
    fn has_whole_point(&self) -> bool {
        self.points.iter().any(|point| point.whole.is_some())
    }
}

/// The latest time that is known to have passed, by the most reliable clock that has left a trace in the target.
fn latest_time(catalog: &Catalog, heads: &[Manifest]) -> WallTime {
    let of_point = heads.iter().rfind(|head| head.has_cluster_time).or(heads.last()).map(|head| head.closed);
    of_point.or(catalog.generations.values().map(|files| files.modified).max()).unwrap_or_default()
}

/// Whether a point has a later and complete state of everything in the last point of an old generation. A backup of a new
/// cluster never replaces that of a lost cluster.
fn replaces(newer: &Manifest, old: &Manifest) -> bool {
    let has_states = old.buckets.keys().all(|bucket| {
        newer.state_of(Some(bucket)).zip(old.state_of(Some(bucket))).is_some_and(|(newer, old)| {
            newer.closed > old.closed
                && newer.complete_through != NO_CLAIM
                && newer.complete_through >= old.complete_through
        })
    });
    let covers = newer.is_of_cluster(&old.scope.cluster) && newer.scope.covers(&old.scope);
    covers && has_states && newer.closed > old.closed && (newer.has_users || !old.has_users)
}

/// Reads the files of a successor first, so that a damaged generation never replaces an intact one. `verified` keeps the results.
async fn is_any_intact<'a>(
    catalog: &Catalog,
    successors: impl Iterator<Item = &'a Manifest>,
    verified: &mut BTreeMap<String, bool>,
) -> Result<bool, BackupError> {
    for successor in successors {
        let name = &successor.generation.name;
        let Some(files) = catalog.generations.get(name) else { continue };
        if !verified.contains_key(name) {
            let (report, _) =
                catalog.examine(name, files, &Check::Contents(Identities::default()), &Progress::default()).await?;
            verified.insert(name.clone(), report.restorable.is_some_and(|(_, end)| end >= successor.closed));
        }
        if verified[name] {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Versioning may have been turned on or suspended since the old generations were written, so both old and new files count.
async fn is_versioned(catalog: &Catalog, pruned: &[Pruned]) -> Result<bool, BackupError> {
    let newest = catalog.generations.values().filter_map(|files| files.points.last()).max().map(|point| &point.file);
    let old = pruned.iter().filter_map(|pruned| catalog.generations[&pruned.generation].sizes.keys().next());
    for file in newest.into_iter().chain(old) {
        if catalog.target.has_version(file).await? {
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
