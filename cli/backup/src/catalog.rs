//! What a target holds, and which of its points can be restored. Everything is computed from the files: no index can claim
//! a point whose files are gone.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use starling_core::name::BucketName;
use starling_core::wall::WallTime;

use crate::data_file::{DataFile, FileReader};
use crate::manifest::{Manifest, PointName, Scope};
use crate::{BackupError, Identities, Progress, Target};

const MANIFESTS_AT_ONCE: usize = 32;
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
}

/// The generations in a target, the oldest first.
///
/// # Errors
/// The target cannot be read, or the identities do not fit. A fault of the files is in the report instead.
pub async fn list(target: &Target, check: &Check, progress: &Progress) -> Result<Vec<GenerationReport>, BackupError> {
    let catalog = Catalog::read(target).await?;
    progress.begin("checking files", catalog.generations.values().flat_map(|files| files.sizes.values()).sum());
    let mut reports = Vec::new();
    for (name, files) in &catalog.generations {
        reports.push(catalog.examine(name, files, check, progress).await?.0);
    }
    Ok(reports)
}

impl Catalog {
    pub async fn read(target: &Target) -> Result<Catalog, BackupError> {
        let mut generations = BTreeMap::<String, Files>::new();
        for object in target.list().await? {
            let file = object.location.as_ref();
            let Some((name, _)) = file.split_once('/').filter(|(name, _)| is_generation(name)) else { continue };
            let files = generations.entry(name.to_owned()).or_default();
            files.points.extend(PointName::parse(file));
            files.sizes.insert(file.to_owned(), object.size);
            files.modified =
                files.modified.max(WallTime(object.last_modified.timestamp_millis().try_into().unwrap_or(0)));
        }
        Ok(Catalog { target: target.clone(), generations })
    }

    pub fn has_all<'a>(&self, mut files: impl Iterator<Item = &'a DataFile>) -> bool {
        files.all(|file| self.find(file).is_ok())
    }

    /// The point that a backup with this scope continues. None if the newest generation of the scope has any problem, so that
    /// a backup never builds on a hole.
    pub async fn last_intact_point(&self, scope: &Scope) -> Result<Option<(String, Manifest)>, BackupError> {
        for (name, files) in self.generations.iter().rev() {
            if self.scope_of(files).await?.as_ref() == Some(scope) {
                let (report, last) = self.examine(name, files, &Check::Presence, &Progress::default()).await?;
                return Ok(last.filter(|_| report.problem.is_none()));
            }
        }
        Ok(None)
    }

    /// Whether the newest generation is encrypted.
    pub async fn is_encrypted(&self) -> Result<bool, BackupError> {
        let Some(newest) = self.generations.values().rfind(|files| !files.points.is_empty()) else { return Ok(false) };
        Ok(self.scope_of(newest).await?.is_some_and(|scope| scope.is_encrypted()))
    }

    /// None if the last manifest of the generation is missing or unreadable.
    pub async fn scope_of(&self, files: &Files) -> Result<Option<Scope>, BackupError> {
        let Some(last) = files.points.last() else { return Ok(None) };
        match Manifest::load(&self.target, &last.file).await {
            Ok(manifest) => Ok(Some(manifest.scope)),
            Err(error) if error.is_in_backup() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The manifests of these points, in the same order.
    pub fn manifests<'a>(
        &'a self,
        points: impl Iterator<Item = &'a PointName> + 'a,
    ) -> impl futures::Stream<Item = (&'a str, Result<Manifest, BackupError>)> + 'a {
        let load = async |point: &'a PointName| (point.file.as_str(), Manifest::load(&self.target, &point.file).await);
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
                    last = Some((file.to_owned(), manifest));
                }
                Err(error) if error.is_in_backup() => drop(problem.get_or_insert(error)),
                Err(error) => return Err(error),
            }
        }
        let manifest = last.as_ref().map(|(_, manifest)| manifest);
        let report = GenerationReport {
            name: name.to_owned(),
            scope,
            restorable: first.zip(manifest.map(|last| last.closed)),
            complete_through: manifest.map(Manifest::complete_through),
            buckets: manifest.iter().flat_map(|last| last.buckets.keys().cloned()).collect(),
            has_users: manifest.is_some_and(|last| last.has_users),
            points: intact.len(),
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

/// Whether a directory has a name like `20261226T090000Z-1a2b3c4d`.
fn is_generation(name: &str) -> bool {
    let fits = |(letter, form): (u8, u8)| if form == b'0' { letter.is_ascii_hexdigit() } else { letter == form };
    const FORM: &str = "00000000T000000Z-00000000";
    name.len() == FORM.len() && name.bytes().zip(FORM.bytes()).all(fits)
}
