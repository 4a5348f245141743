//! Chooses the files for a restore.
//!
//! Each partition of each bucket comes from the latest point that covers it and was closed by the chosen time. That one rule
//! serves several workers, backups of single buckets, and two backups that ran at once.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use futures::StreamExt as _;
use starling_core::name::BucketName;
use starling_core::wall::WallTime;

use crate::catalog::{Catalog, Files};
use crate::data_file::DataFile;
use crate::manifest::{Manifest, PointName, Scope, partitions_in};
use crate::{BackupError, with_each_type};

/// A point, and what is restored from it.
pub(super) struct Source {
    pub name: String,
    pub point: Manifest,
    pub buckets: BTreeMap<BucketName, BucketFiles>,
}

#[derive(Default)]
pub(super) struct BucketFiles {
    pub partitions: BTreeSet<u16>,
    /// The newest changes are first.
    pub changes: Vec<DataFile>,
    pub scan: Vec<DataFile>,
}

/// The partitions that no chosen point covers yet.
struct Uncovered {
    /// The cluster of the newest point. Points of other clusters are never mixed in.
    cluster: String,
    of_buckets: BTreeMap<BucketName, BTreeSet<u16>>,
    /// Of the buckets that no point has named yet; none if only the buckets above are restored.
    of_others: Option<BTreeSet<u16>>,
}

/// The points to restore from, the newest first.
pub(super) async fn choose(
    catalog: &Catalog,
    at: Option<WallTime>,
    buckets: Option<&BTreeSet<BucketName>>,
    partitions: Option<RangeInclusive<u16>>,
) -> Result<Vec<Source>, BackupError> {
    if at.is_none() {
        check_one_cluster(catalog).await?;
    }
    let (mut sources, mut uncovered) = (Vec::<Source>::new(), None::<Uncovered>);
    for (name, files) in candidates(catalog, at)? {
        let point = Manifest::load(&catalog.target, &name.file).await?;
        let uncovered = match &mut uncovered {
            Some(uncovered) => uncovered,
            None => uncovered.insert(Uncovered::all(&point.scope, buckets, partitions.clone())?),
        };
        if let Some(buckets) = uncovered.take(&point) {
            let mut source = Source { name: name.file.clone(), point, buckets };
            source.find_files(catalog, files, name).await?;
            sources.push(source);
        }
        if uncovered.is_empty() {
            break;
        }
    }
    let known: BTreeSet<BucketName> = sources.iter().flat_map(|source| source.point.buckets.keys()).cloned().collect();
    let is_unknown = |name: &&BucketName| !with_each_type(name).any(|bucket| known.contains(&bucket));
    if let Some(name) = buckets.into_iter().flatten().find(is_unknown) {
        return Err(BackupError::NoBucket(name.clone()));
    }
    // A type that the backup does not have stays as it is, like any other bucket that the backup does not have.
    sources.iter_mut().for_each(|source| source.buckets.retain(|bucket, _| known.contains(bucket)));
    let has_all_buckets = sources.iter().any(|source| source.point.scope.buckets.is_none());
    uncovered.map_or(Ok(()), |uncovered| uncovered.check(has_all_buckets)).map(|()| sources)
}

/// After the loss of a cluster, a timer may back up its empty successor. The latest point would then restore nothing.
async fn check_one_cluster(catalog: &Catalog) -> Result<(), BackupError> {
    let mut clusters = BTreeSet::new();
    for files in catalog.generations.values() {
        clusters.extend(catalog.scope_of(files).await?.map(|scope| scope.cluster));
    }
    if clusters.len() > 1 { Err(BackupError::SeveralClusters { target: catalog.target.to_string() }) } else { Ok(()) }
}

/// The last point of each generation that was closed by that time, the newest first.
fn candidates(catalog: &Catalog, at: Option<WallTime>) -> Result<Vec<(&PointName, &Files)>, BackupError> {
    let first = catalog.generations.values().filter_map(|files| files.points.first()).map(|point| point.closed).min();
    let first = first.ok_or_else(|| BackupError::NoBackup { target: catalog.target.to_string() })?;
    if let Some(at) = at.filter(|at| *at < first) {
        return Err(BackupError::TooEarly { at, first });
    }
    let is_closed = |point: &&PointName| at.is_none_or(|at| point.closed <= at);
    let last = catalog.generations.values().filter_map(|files| Some((files.points.iter().rfind(is_closed)?, files)));
    let mut last: Vec<(&PointName, &Files)> = last.collect();
    last.sort_by(|(one, _), (other, _)| other.cmp(one));
    Ok(last)
}

impl Uncovered {
    fn all(
        newest: &Scope,
        buckets: Option<&BTreeSet<BucketName>>,
        partitions: Option<RangeInclusive<u16>>,
    ) -> Result<Uncovered, BackupError> {
        let all: BTreeSet<u16> = partitions_in(partitions, newest.partition_count)?.collect();
        let of_buckets =
            buckets.into_iter().flatten().flat_map(with_each_type).map(|bucket| (bucket, all.clone())).collect();
        Ok(Uncovered { cluster: newest.cluster.clone(), of_buckets, of_others: buckets.is_none().then_some(all) })
    }

    /// Takes what the point covers; none if it covers nothing new. A point of all buckets also covers a bucket that it does not
    /// name, because that bucket was empty. For the same reason, a point covers all types of a name.
    fn take(&mut self, point: &Manifest) -> Option<BTreeMap<BucketName, BucketFiles>> {
        let scope = &point.scope;
        if scope.cluster != self.cluster {
            return None;
        }
        let take = |open: &mut BTreeSet<u16>| open.extract_if(scope.partitions(), |_| true).collect::<BTreeSet<u16>>();
        let mut covers_others = false;
        if let Some(others) = &mut self.of_others {
            for bucket in point.buckets.keys().flat_map(with_each_type) {
                self.of_buckets.entry(bucket).or_insert_with(|| others.clone());
            }
            covers_others = scope.buckets.is_none() && !take(others).is_empty();
        }
        let included = self.of_buckets.iter_mut().filter(|(bucket, _)| scope.includes(bucket));
        let taken = included
            .map(|(bucket, open)| (bucket.clone(), BucketFiles { partitions: take(open), ..BucketFiles::default() }));
        let taken: BTreeMap<BucketName, BucketFiles> =
            taken.filter(|(_, files)| !files.partitions.is_empty()).collect();
        (covers_others || !taken.is_empty()).then_some(taken)
    }

    fn is_empty(&self) -> bool {
        self.of_buckets.values().chain(&self.of_others).all(BTreeSet::is_empty)
    }

    fn check(&self, has_all_buckets: bool) -> Result<(), BackupError> {
        let of_others = self.of_others.iter().filter(|_| has_all_buckets);
        match self.of_buckets.values().chain(of_others).find_map(|open| Some((*open.first()?, open.len()))) {
            Some((first, count)) => Err(BackupError::Uncovered { first, count }),
            None => Ok(()),
        }
    }
}

impl Source {
    /// Follows the chain of parents back to the last scan of each bucket. A broken chain is an error: falling back to an older
    /// point would silently restore another time.
    async fn find_files(&mut self, catalog: &Catalog, generation: &Files, last: &PointName) -> Result<(), BackupError> {
        let mut open: BTreeSet<BucketName> =
            self.buckets.keys().filter(|bucket| self.point.buckets.contains_key(*bucket)).cloned().collect();
        let mut manifests = std::pin::pin!(catalog.manifests(generation.points.range(..=last).rev()));
        let mut wanted = self.name.clone();
        while !open.is_empty() {
            let (name, manifest) =
                manifests.next().await.ok_or_else(|| BackupError::Missing { file: wanted.clone() })?;
            if name != wanted {
                continue;
            }
            let manifest = manifest?;
            for (bucket, part) in manifest.buckets {
                let Some(files) = self.buckets.get_mut(&bucket).filter(|_| open.contains(&bucket)) else { continue };
                part.changes.iter().chain(part.scan.iter().flatten()).try_for_each(|file| catalog.find(file))?;
                files.changes.extend(part.changes.into_iter().rev());
                if let Some(scan) = part.scan {
                    files.scan = scan;
                    open.remove(&bucket);
                }
            }
            wanted = manifest.parent.unwrap_or_default();
        }
        Ok(())
    }
}
