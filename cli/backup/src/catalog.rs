//! What a target holds, and which of its points can be restored. Everything is computed from the files: no index can claim
//! a point whose files are gone.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use starling_core::name::BucketName;
use starling_core::wall::WallTime;

use crate::coverage::Coverage;
use crate::data_file::{DataFile, FileReader};
use crate::dating::{CLOCK_TOLERANCE, Corrections, corrected, correction_by_store, correction_file, parse_correction};
use crate::lineage::Lineage;
use crate::manifest::{Manifest, PointName, Scope};
use crate::target::ArchiveProbe;
use crate::whole::{WholeTimes, is_whole, last_whole};
use crate::{BackupError, Identities, Progress, Target};

const MANIFESTS_AT_ONCE: usize = 32;
/// If this many of its last manifests are unreadable, the first manifest stands for a generation.
const MAX_UNREADABLE_HEADS: usize = 8;
pub(crate) const MAX_FILES_AT_ONCE: usize = 16;
/// Files below this size are read with more concurrency, because their time is the round trip.
const SMALL_FILE_BYTES: u64 = 1 << 20;

/// How thoroughly [`list`] looks at the data files.
#[derive(Clone)]
pub enum Check {
    /// Compares their names and sizes with the manifests.
    Presence,
    /// Reads them, and compares their checksums. Also decodes them, unless they are encrypted and there are no identities.
    Contents(Identities),
}

#[derive(Debug)]
pub struct TargetReport {
    /// The oldest is first.
    pub generations: Vec<GenerationReport>,
    pub clusters: Vec<ClusterReport>,
}

/// What the latest intact points of one cluster hold together.
#[derive(Debug)]
pub struct ClusterReport {
    pub id: String,
    pub former_ids: BTreeSet<String>,
    /// Of all buckets and partitions.
    pub complete_through: WallTime,
    /// The last point that is whole in all partitions.
    pub last_whole: Option<WholeTimes>,
    /// For people: why the points are no complete backup.
    pub gaps: Vec<String>,
}

#[derive(Debug)]
pub struct GenerationReport {
    pub name: String,
    /// None if no manifest can be read. Without a problem, the first point is then still being written, or was given up.
    pub scope: Option<Scope>,
    /// The times at which the first and the last point that can be restored were closed.
    pub restorable: Option<(WallTime, WallTime)>,
    /// Of the last point that can be restored.
    pub complete_through: Option<WallTime>,
    pub buckets: BTreeSet<BucketName>,
    pub has_users: bool,
    /// The points that can be restored.
    pub points: usize,
    /// How many of these points are whole, and when the last one was closed.
    pub whole_points: usize,
    pub last_whole: Option<WallTime>,
    /// The size of all files.
    pub bytes: u64,
    /// Why some points cannot be restored: the first missing or damaged file.
    pub problem: Option<BackupError>,
}

/// A listing of the target. Files outside the directories of generations are ignored.
pub(crate) struct Catalog {
    pub target: Target,
    /// Ascending by the time at which they began.
    pub generations: BTreeMap<String, Files>,
}

/// The files of one generation.
#[derive(Default)]
pub(crate) struct Files {
    pub points: BTreeSet<PointName>,
    /// The size of each file, manifests included.
    pub sizes: BTreeMap<String, u64>,
    /// When the newest file was written, by the clock of the store.
    pub modified: WallTime,
    /// The corrections that later backups have left, and those that the store's times suggest.
    redated: Corrections,
    stored_earlier: Corrections,
    probe: ArchiveProbe,
}

/// The generations in a target, and what they hold of each cluster. With the id of a `cluster`, leaves out the others.
///
/// # Errors
/// The target cannot be read, it has no backup of that cluster, or the identities do not fit. A fault of the files is in
/// the report instead.
pub async fn list(
    target: &Target,
    cluster: Option<&str>,
    check: &Check,
    progress: &Progress,
) -> Result<TargetReport, BackupError> {
    let mut catalog = Catalog::read(target).await?;
    if let Some(id) = cluster {
        catalog.retain_cluster(id).await?;
    }
    progress.begin("checking files", catalog.generations.values().flat_map(|files| files.sizes.values()).sum());
    let (mut generations, mut points) = (Vec::new(), Vec::new());
    for (name, files) in &catalog.generations {
        let (report, last) = catalog.examine(name, files, check, progress).await?;
        generations.push(report);
        points.extend(last.map(|(_, point)| point));
    }
    // The name of a generation may come from a fast clock.
    generations.sort_by_key(|report| {
        let files = &catalog.generations[&report.name];
        files.points.first().map_or(files.modified, |first| first.closed)
    });
    let mut clusters = Vec::new();
    for cluster in Lineage::of_points(points.iter(), None) {
        let own = Vec::from_iter(points.iter().filter(|point| cluster.has(&point.scope.cluster)).cloned());
        let Some(first) = own.first() else { continue };
        let coverage = Coverage::of(&own, None, first.scope.all_partitions());
        let newest = own.iter().map(|point| point.closed).max();
        let last_whole = if is_whole(&own, None) {
            WholeTimes::of(&own, None)
        } else {
            let earlier = last_whole(&catalog, &Vec::from_iter(&own), None, newest).await?;
            earlier.map(|points| points.times)
        };
        let (complete_through, gaps) = (coverage.complete_through(), coverage.gaps());
        clusters.push(ClusterReport { id: cluster.id, former_ids: cluster.former, complete_through, last_whole, gaps });
    }
    Ok(TargetReport { generations, clusters })
}

impl Catalog {
    /// A listing is no snapshot. Beside a running backup, it can have a manifest and lack files that were written earlier. So
    /// the last points come from one listing, and the files that they need from a second one.
    pub async fn read(target: &Target) -> Result<Catalog, BackupError> {
        let first = Catalog::list_once(target).await?.generations.into_iter();
        let ends: BTreeMap<String, WallTime> =
            first.filter_map(|(name, files)| Some((name, files.points.last()?.dated()))).collect();
        let mut catalog = Catalog::list_once(target).await?;
        for (name, files) in &mut catalog.generations {
            files.points.retain(|point| ends.get(name).is_some_and(|end| point.dated() <= *end));
        }
        Ok(catalog)
    }

    /// One listing, which may lack files of the points that were written meanwhile.
    pub async fn list_once(target: &Target) -> Result<Catalog, BackupError> {
        let (mut generations, mut is_store_on_time) = (BTreeMap::<String, Files>::new(), false);
        for object in target.list().await? {
            let file = object.location.as_ref();
            let Some((name, _)) = file.split_once('/') else { continue };
            let stored = WallTime(object.last_modified.timestamp_millis().try_into().unwrap_or(0));
            let files = generations.entry(name.to_owned()).or_default();
            if let Some(point) = PointName::parse(file) {
                // The store's clock is a witness only if it agrees with some point.
                is_store_on_time |= stored.until(point.closed).max(point.closed.until(stored)) <= CLOCK_TOLERANCE;
                files.stored_earlier.extend(correction_by_store(point.closed, stored));
                files.points.insert(point);
            }
            files.redated.extend(parse_correction(file));
            files.sizes.insert(file.to_owned(), object.size);
            files.modified = files.modified.max(stored);
            files.probe.add(&object);
        }
        for files in generations.values_mut() {
            let suspects = files.points.iter().filter(|point| files.stored_earlier.contains_key(&point.closed));
            if !is_store_on_time || last_readable(target, suspects).await?.is_none_or(|point| point.has_cluster_time) {
                files.stored_earlier.clear();
            }
            files.points = corrected(std::mem::take(&mut files.points), [&files.redated, &files.stored_earlier]);
        }
        Ok(Catalog { target: target.clone(), generations })
    }

    /// Leaves a correction in each generation of the cluster that another clock has dated after the cluster's time `now`.
    /// Returns whether there was any.
    pub async fn redate(&self, cluster: &Lineage, now: WallTime) -> Result<bool, BackupError> {
        let mut has_corrected = false;
        for (name, files) in &self.generations {
            let Some(wrong) = files.points.last().map(PointName::dated) else { continue };
            if wrong > now
                && !files.redated.contains_key(&wrong)
                && let Some(head) = last_readable(&self.target, files.points.iter()).await?
                && !head.has_cluster_time
                && cluster.has(&head.scope.cluster)
            {
                self.target.put(&correction_file(name, wrong, now), Vec::new().into()).await?;
                has_corrected = true;
            }
        }
        Ok(has_corrected)
    }

    /// A generation without a readable manifest stays, because it may be of this cluster.
    async fn retain_cluster(&mut self, id: &str) -> Result<(), BackupError> {
        let heads = self.heads().await?;
        let chosen = Vec::from_iter(Lineage::of_points(heads.iter(), None).into_iter().filter(|of| of.has(id)));
        if chosen.is_empty() {
            let advice = "`starling backup list` shows its clusters";
            return Err(BackupError::Invalid(format!("{} holds no backup of cluster {id}: {advice}", self.target)));
        }
        for head in heads.iter().filter(|head| !chosen.iter().any(|cluster| cluster.has(&head.scope.cluster))) {
            self.generations.remove(&head.generation.name);
        }
        Ok(())
    }

    pub fn has_all<'a>(&self, mut files: impl Iterator<Item = &'a DataFile>) -> bool {
        files.all(|file| self.find(file).is_ok())
    }

    /// The *head* of each generation, which is its last readable manifest. The latest is last.
    pub async fn heads(&self) -> Result<Vec<Manifest>, BackupError> {
        let mut heads = Vec::new();
        for files in self.generations.values() {
            heads.extend(last_readable(&self.target, files.points.iter()).await?);
        }
        heads.sort_by_key(|head| head.closed);
        Ok(heads)
    }

    /// The last point of a generation. None if the generation has any problem, so that a backup never builds on a hole or on
    /// a wrong time.
    pub async fn point_to_continue(&self, name: &str) -> Result<Option<(String, Manifest)>, BackupError> {
        let is_dated_right = |files: &&Files| files.points.last().is_some_and(|last| last.closed == last.dated());
        let Some(files) = self.generations.get(name).filter(is_dated_right) else { return Ok(None) };
        let (report, last) = self.examine(name, files, &Check::Presence, &Progress::default()).await?;
        Ok(last.filter(|_| report.problem.is_none()))
    }

    /// The manifests of these points, in the same order.
    pub fn manifests<'a>(
        &'a self,
        points: impl Iterator<Item = &'a PointName> + 'a,
    ) -> impl futures::Stream<Item = (&'a str, Result<Manifest, BackupError>)> + 'a {
        let load = async |point: &'a PointName| (point.file.as_str(), Manifest::load(&self.target, point).await);
        stream::iter(points).map(load).buffered(MANIFESTS_AT_ONCE)
    }

    /// Also returns the last point that can be restored. Two backups may have continued the same point, so a point is intact if
    /// its own parent is.
    pub async fn examine(
        &self,
        name: &str,
        files: &Files,
        check: &Check,
        progress: &Progress,
    ) -> Result<(GenerationReport, Option<(String, Manifest)>), BackupError> {
        let (mut intact, mut checked) = (BTreeSet::new(), BTreeSet::new());
        let (mut scope, mut first, mut last, mut problem) = (None, None, None, None);
        let mut whole = Vec::new();
        let mut manifests = std::pin::pin!(self.manifests(files.points.iter()));
        while let Some((file, manifest)) = manifests.next().await {
            let examined = async {
                let manifest = manifest?;
                scope.get_or_insert_with(|| manifest.scope.clone());
                if let Some(parent) = manifest.parent.as_ref().filter(|parent| !intact.contains(parent.as_str())) {
                    return Err(BackupError::Missing { file: parent.clone() });
                }
                self.check_files(&manifest, &mut checked, check, progress).await.map(|()| manifest)
            };
            match examined.await {
                Ok(manifest) => {
                    intact.insert(file);
                    first.get_or_insert(manifest.closed);
                    whole.extend(manifest.is_whole().then_some(manifest.closed));
                    last = Some((file.to_owned(), manifest));
                }
                Err(error) if error.is_in_backup() => drop(problem.get_or_insert(error)),
                Err(error) => return Err(error),
            }
        }
        match files.probe.check(&self.target).await {
            Err(error @ BackupError::Archived { .. }) => (intact, last, problem) = (BTreeSet::new(), None, Some(error)),
            Err(error) if !error.is_in_backup() => return Err(error),
            _ => {}
        }
        whole.truncate(intact.len());
        let manifest = last.as_ref().map(|(_, manifest)| manifest);
        let report = GenerationReport {
            name: name.to_owned(),
            scope,
            restorable: first.zip(manifest.map(|last| last.closed)),
            complete_through: manifest.map(Manifest::complete_through),
            buckets: manifest.iter().flat_map(|last| last.buckets.keys().cloned()).collect(),
            has_users: manifest.is_some_and(|last| last.has_users),
            points: intact.len(),
            whole_points: whole.len(),
            last_whole: whole.last().copied(),
            bytes: files.sizes.values().sum(),
            problem,
        };
        Ok((report, last))
    }

    /// `checked` has the files of definitions that have passed. Many points share one of them.
    async fn check_files(
        &self,
        manifest: &Manifest,
        checked: &mut BTreeSet<String>,
        check: &Check,
        progress: &Progress,
    ) -> Result<(), BackupError> {
        let definitions = manifest.definitions.iter().filter(|file| !checked.contains(&file.name));
        let files: Vec<DataFile> = manifest.files().chain(definitions).cloned().collect();
        files.iter().try_for_each(|file| self.find(file))?;
        if let Check::Contents(identities) = check {
            let reader = self.reader(&manifest.scope, identities);
            let can_decode = !manifest.scope.is_encrypted() || !identities.is_empty();
            let at_once = at_once(&files);
            let read = async |file: DataFile| {
                let bytes = file.bytes;
                if can_decode {
                    reader.contents(file).await.map(drop)?
                } else {
                    reader.check(file).await?
                }
                progress.advance(bytes);
                progress.pass(0, bytes as usize).await;
                Ok::<(), BackupError>(())
            };
            stream::iter(files).map(read).buffered(at_once).try_collect::<()>().await?;
        }
        checked.extend(manifest.definitions.iter().map(|file| file.name.clone()));
        Ok(())
    }

    pub fn reader(&self, scope: &Scope, identities: &Identities) -> FileReader {
        FileReader { target: self.target.clone(), identities: scope.is_encrypted().then(|| identities.clone()) }
    }

    pub fn find(&self, file: &DataFile) -> Result<(), BackupError> {
        let generation = file.name.split_once('/').and_then(|(name, _)| self.generations.get(name));
        match generation.and_then(|files| files.sizes.get(&file.name)) {
            Some(size) if *size == file.bytes => Ok(()),
            Some(size) => {
                Err(BackupError::damaged(&file.name, format!("it has {size} bytes instead of {}", file.bytes)))
            }
            None => Err(BackupError::Missing { file: file.name.clone() }),
        }
    }
}

/// How many of these files are read at once.
pub(crate) fn at_once(files: &[DataFile]) -> usize {
    if files.iter().all(|file| file.plain_bytes < SMALL_FILE_BYTES) { MAX_FILES_AT_ONCE } else { 3 }
}

/// The last of these points whose manifest can be read.
pub(crate) async fn last_readable<'a>(
    target: &Target,
    mut points: impl DoubleEndedIterator<Item = &'a PointName>,
) -> Result<Option<Manifest>, BackupError> {
    let first = points.next();
    for point in points.rev().take(MAX_UNREADABLE_HEADS).chain(first) {
        match Manifest::load(target, point).await {
            Err(error) if error.is_in_backup() => {}
            loaded => return loaded.map(Some),
        }
    }
    Ok(None)
}
