//! Finds the restore points that have each transaction completely or not at all.
//!
//! The points of several workers are whole together only if they name the same [cut](starling_core::cut). The name of a
//! manifest has its cut, so a listing is enough to find the candidates.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use starling_core::name::BucketName;
use starling_core::wall::WallTime;

use crate::catalog::{Catalog, Files};
use crate::coverage::Coverage;
use crate::manifest::{Manifest, PointName, Whole};
use crate::{BackupError, with_each_type};

/// A point, and the files of its generation.
pub(crate) type Candidate<'a> = (&'a PointName, &'a Files);

/// Points that are whole together.
pub(crate) struct WholePoints<'a> {
    /// The newest is first.
    pub candidates: Vec<Candidate<'a>>,
    /// The generations whose points name the cut, or say that the cluster had never run a transaction.
    pub proven: Vec<&'a Files>,
    pub times: WholeTimes,
}

/// The two times of the last whole point. With several workers, these times can be far apart.
#[derive(Debug, Clone, Copy)]
pub struct WholeTimes {
    pub complete_through: WallTime,
    pub closed: WallTime,
}

impl WholeTimes {
    pub(crate) fn of(points: &[Manifest], names: Option<&BTreeSet<BucketName>>) -> Option<WholeTimes> {
        let complete_through = Coverage::of(points, names, points.first()?.scope.all_partitions()).complete_through();
        Some(WholeTimes { complete_through, closed: points.iter().map(|point| point.closed).max()? })
    }
}

/// Whether a restore of these buckets from these points splits no transaction. All partitions count, so that all workers
/// of a restore decide alike.
pub(crate) fn is_whole(points: &[Manifest], names: Option<&BTreeSet<BucketName>>) -> bool {
    let Some(first) = points.first() else { return false };
    let coverage = Coverage::of(points, names, first.scope.all_partitions());
    let proofs = proofs_of(points, &coverage);
    let has_one_proof = proofs.len() == 1 && !proofs.contains(&None);
    coverage.strict().next().is_none() || (has_one_proof && coverage.strict().all(|(_, of)| of.is_whole))
}

/// Whether transactions may have written the strict keys that these points have of these buckets.
pub(crate) fn may_have_transactions(points: &[Manifest], names: Option<&BTreeSet<BucketName>>) -> bool {
    let Some(first) = points.first() else { return false };
    let coverage = Coverage::of(points, names, first.scope.all_partitions());
    let is_free = |proof: &Option<Whole>| *proof == Some(Whole::NoTransactions);
    coverage.strict().next().is_some() && !proofs_of(points, &coverage).iter().all(is_free)
}

/// The proof of a point. A point without its own proof is free of transactions if the next proof in its generation
/// says so. A point without the cluster's time comes from a release that had no transactions.
pub(crate) fn proof_of(point: &Manifest, (name, files): Candidate<'_>) -> Option<Whole> {
    let next_proof = || files.points.range(name..).find_map(|later| later.whole);
    let is_free = || !point.has_cluster_time || next_proof() == Some(Whole::NoTransactions);
    point.whole.or_else(|| is_free().then_some(Whole::NoTransactions))
}

fn proofs_of(points: &[Manifest], coverage: &Coverage) -> BTreeSet<Option<Whole>> {
    let saving = coverage.strict().flat_map(|(_, of)| &of.shares).map(|share| &points[share.point]);
    // Only a worker's own proof shows that none of its tables is missing.
    let others = coverage.others.iter().flat_map(|of| &of.shares).map(|share| &points[share.point]);
    let workers = others.filter(|point| point.scope.is_of_worker());
    saving.chain(workers).map(|point| point.whole).collect()
}

/// The last points by the time `at` that are whole together. `heads` are those of one cluster.
///
/// # Errors
/// The target cannot be read.
pub(crate) async fn last_whole<'a>(
    catalog: &'a Catalog,
    heads: &[&Manifest],
    names: Option<&BTreeSet<BucketName>>,
    at: Option<WallTime>,
) -> Result<Option<WholePoints<'a>>, BackupError> {
    let generations = heads.iter().filter_map(|head| Some((*head, catalog.generations.get(&head.generation.name)?)));
    let generations = Vec::from_iter(generations);
    let begun =
        generations.iter().filter(|(_, files)| files.points.iter().any(|it| at.is_none_or(|at| it.closed <= at)));
    let is_wanted = |name: &&BucketName| {
        name.properties().uses_paxos() && names.is_none_or(|names| with_each_type(name).any(|it| names.contains(&it)))
    };
    let strict = BTreeSet::from_iter(begun.flat_map(|(head, _)| head.names()).filter(is_wanted));
    'proofs: for proven in proven_points(&generations, at) {
        // The other generations must not have a later state than any of the proven points.
        let first = proven.values().map(|point| point.closed).min();
        let point_of = |(index, (_, files)): (usize, &(&Manifest, &'a Files))| {
            let earlier = || files.points.iter().rfind(|point| Some(point.closed) <= first);
            Some((proven.get(&index).copied().or_else(earlier)?, *files))
        };
        let mut candidates = Vec::from_iter(generations.iter().enumerate().filter_map(point_of));
        candidates.sort_by_key(|(point, _)| Reverse(*point));
        let mut points = Vec::new();
        for (name, _) in &candidates {
            match Manifest::load(&catalog.target, name).await {
                Ok(point) => points.push(point),
                Err(error) if error.is_in_backup() => continue 'proofs,
                Err(error) => return Err(error),
            }
        }
        // Earlier points may have been limited to other buckets.
        let has_all = strict.iter().all(|name| points.iter().any(|point| point.scope.includes(name)));
        if let Some(times) = WholeTimes::of(&points, names).filter(|_| has_all && is_whole(&points, names)) {
            let proven = proven.keys().map(|index| generations[*index].1).collect();
            return Ok(Some(WholePoints { candidates, proven, times }));
        }
    }
    Ok(None)
}

/// The sets of points with the same proof, by the indexes of their generations. The latest set is first. A cut is left out
/// if some partition has no point with that cut.
fn proven_points<'a>(
    generations: &[(&Manifest, &'a Files)],
    at: Option<WallTime>,
) -> Vec<BTreeMap<usize, &'a PointName>> {
    let mut by_cut: BTreeMap<_, BTreeMap<usize, &PointName>> = BTreeMap::new();
    let mut all = Vec::new();
    for (index, (_, files)) in generations.iter().enumerate() {
        let points = || files.points.iter().filter(|point| at.is_none_or(|at| point.closed <= at));
        for point in points() {
            if let Some(Whole::Cut(cut)) = point.whole {
                by_cut.entry(cut).or_default().insert(index, point);
            }
        }
        // All earlier points are free of transactions too.
        let before_transactions = points().rfind(|point| point.whole == Some(Whole::NoTransactions));
        all.extend(before_transactions.map(|point| BTreeMap::from([(index, point)])));
    }
    let has_all_partitions = |points: &BTreeMap<usize, &PointName>| {
        let scopes = || points.keys().map(|index| &generations[*index].0.scope);
        let is_saved = |partition: u16| scopes().any(|scope| scope.partitions().contains(&partition));
        scopes().take(1).all(|scope| scope.all_partitions().all(is_saved))
    };
    all.extend(by_cut.into_values().filter(has_all_partitions));
    all.sort_by_key(|points| Reverse(points.values().map(|point| point.closed).max()));
    all
}
