//! Chooses the cluster, the points and the files for a restore. `coverage.rs` has the rule for the points.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use futures::StreamExt as _;
use starling_core::name::{BucketName, BucketType};
use starling_core::wall::WallTime;

use crate::catalog::{Catalog, Files};
use crate::coverage::{Coverage, Shares};
use crate::data_file::DataFile;
use crate::dating::CLOCK_TOLERANCE;
use crate::error::utc;
use crate::lineage::Lineage;
use crate::manifest::{Manifest, NO_CLAIM, PointName, partitions_in};
use crate::table_history::TableHistory;
use crate::whole::{Candidate, is_whole, last_whole, may_have_transactions, proof_of};
use crate::{BackupError, with_each_type};

/// A bucket gets a note if some of its partitions were saved this long before the newest point.
const NOTABLE_AGE: Duration = Duration::from_secs(10 * 60);

pub(super) struct Wanted<'a> {
    pub at: Option<WallTime>,
    pub buckets: Option<&'a BTreeSet<BucketName>>,
    pub partitions: Option<RangeInclusive<u16>>,
    /// The id of the cluster whose backup the user has chosen.
    pub cluster: Option<&'a str>,
    /// The cluster that is restored, and its time.
    pub own: &'a Lineage,
    pub now: WallTime,
    pub replaces: bool,
    pub choice: PointChoice,
}

/// What a restore takes if the newest point may hold a part of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PointChoice {
    /// Strict keys and tables from the last whole point, and all else from the newest point. The restore fails if the
    /// whole point is older than the newest state of the strict keys by more than this duration.
    WholeWithin(Duration),
    /// Everything from the last whole point, however old that point is.
    Whole,
    /// Everything from the newest point.
    Newest,
}

pub(super) struct Plan {
    /// The newest is first.
    pub sources: Vec<Source>,
    /// The id of the cluster that was backed up.
    pub cluster: String,
    pub is_own_cluster: bool,
    pub complete_through: WallTime,
    /// For people: the buckets that come from an older state, with their times.
    pub notes: Vec<String>,
    /// The buckets that existed, but that no backup could save whole.
    pub missing: Vec<BucketName>,
    /// Whether all buckets are wanted, and the backup could not list them all.
    pub may_lack_buckets: bool,
    /// The tables that other workers restore.
    pub elsewhere: Vec<BucketName>,
    pub wholeness: Wholeness,
    /// Whether transactions may have written the restored keys.
    pub has_transactions: bool,
    /// One of the strict buckets and tables that the backup has beside the wanted buckets.
    pub unselected: Option<BucketName>,
}

/// Whether a restore has each transaction completely or not at all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wholeness {
    Whole,
    /// The strict keys and the tables come from an earlier whole point, which was closed at this time.
    EarlierStrictKeys {
        closed: WallTime,
    },
    /// `last_whole` is the time at which the last earlier whole point was closed.
    MaySplit {
        last_whole: Option<WallTime>,
    },
}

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

/// The manifests of some candidates.
struct Loaded<'a> {
    found: Vec<Candidate<'a>>,
    points: Vec<Manifest>,
    /// The newest candidate that cannot be read.
    unreadable: Option<(WallTime, BackupError)>,
}

pub(super) async fn choose(catalog: &Catalog, wanted: &Wanted<'_>) -> Result<Plan, BackupError> {
    let heads = catalog.heads().await?;
    let cluster = choose_cluster(catalog, &heads, wanted)?;
    let newest = load(catalog, &cluster, candidates(catalog, &heads, &cluster, wanted.at)?).await?;
    let needs_no_proof = wanted.choice != PointChoice::Whole && !may_have_transactions(&newest.points, wanted.buckets);
    if newest.points.is_empty() || needs_no_proof || is_whole(&newest.points, wanted.buckets) {
        return plan_of(catalog, newest, None, Wholeness::Whole, wanted).await;
    }
    let own = Vec::from_iter(heads.iter().filter(|head| cluster.has(&head.scope.cluster)));
    let earlier = last_whole(catalog, &own, wanted.buckets, wanted.at).await?;
    let closed = earlier.as_ref().map(|points| points.times.closed);
    // By the time of a whole point, one of its workers may already have closed another point.
    let choice = if closed.is_some() && closed == wanted.at { PointChoice::Whole } else { wanted.choice };
    match (choice, earlier) {
        (PointChoice::Newest, _) => {
            plan_of(catalog, newest, None, Wholeness::MaySplit { last_whole: closed }, wanted).await
        }
        (PointChoice::Whole | PointChoice::WholeWithin(_), None) => Err(BackupError::NoWholePoint),
        (PointChoice::Whole, Some(whole)) => {
            plan_of(catalog, load(catalog, &cluster, whole.candidates).await?, None, Wholeness::Whole, wanted).await
        }
        (PointChoice::WholeWithin(limit), Some(whole)) => {
            let closed = whole.times.closed;
            let gap = closed.until(last_strict_state(&newest.points, wanted));
            if gap > limit {
                return Err(BackupError::OldWholePoint { closed, gap });
            }
            let whole = load(catalog, &cluster, whole.candidates).await?;
            plan_of(catalog, newest, Some(whole), Wholeness::EarlierStrictKeys { closed }, wanted).await
        }
    }
}

/// When a wanted strict bucket or table was last saved. All partitions count, so that all workers decide alike.
fn last_strict_state(points: &[Manifest], wanted: &Wanted<'_>) -> WallTime {
    let coverage = Coverage::of(points, wanted.buckets, points[0].scope.all_partitions());
    coverage.strict().flat_map(|(_, of)| &of.shares).map(|share| share.state.closed).max().unwrap_or_default()
}

async fn load<'a>(
    catalog: &Catalog,
    cluster: &Lineage,
    candidates: Vec<Candidate<'a>>,
) -> Result<Loaded<'a>, BackupError> {
    let mut loaded = Loaded { found: Vec::new(), points: Vec::new(), unreadable: None };
    for (name, files) in candidates {
        match Manifest::load(&catalog.target, name).await {
            Ok(point) if cluster.has(&point.scope.cluster) => {
                loaded.found.push((name, files));
                loaded.points.push(Manifest { whole: proof_of(&point, (name, files)), ..point });
            }
            Ok(_) => {}
            Err(error) if error.is_in_backup() => drop(loaded.unreadable.get_or_insert((name.closed, error))),
            Err(error) => return Err(error),
        }
    }
    Ok(loaded)
}

/// With `whole`, the strict buckets and the tables come from those points.
async fn plan_of<'a>(
    catalog: &Catalog,
    Loaded { mut found, mut points, unreadable }: Loaded<'a>,
    whole: Option<Loaded<'a>>,
    wholeness: Wholeness,
    wanted: &Wanted<'_>,
) -> Result<Plan, BackupError> {
    let Some(scope) = points.first().map(|newest| newest.scope.clone()) else {
        return Err(unreadable.map_or(BackupError::NoBackup { target: catalog.target.to_string() }, |(_, error)| error));
    };
    check_order(&points, wanted)?;
    let partitions = partitions_in(wanted.partitions.clone(), scope.partition_count)?;
    let mut coverage = Coverage::of(&points, wanted.buckets, partitions.clone());
    // An unreadable point is harmless only if later points have everything. Otherwise another time would be restored silently.
    if let Some((closed, error)) = unreadable {
        let knows_all_buckets = wanted.buckets.is_some() || points.iter().any(|point| point.has_in_scope(None));
        if !knows_all_buckets || coverage.all().any(|of| !of.is_whole || of.oldest() <= Some(closed)) {
            return Err(error);
        }
    }
    let mut later = Vec::new();
    let mut later_through = None;
    let first_strict = if whole.is_some() { points.len() } else { 0 };
    if let Some(whole) = whole {
        let earlier = Coverage::of(&whole.points, wanted.buckets, partitions);
        let earlier_through = earlier.complete_through();
        later = coverage.take_strict_from(earlier, first_strict);
        later_through = (!later.is_empty()).then_some(earlier_through);
        found.extend(whole.found);
        points.extend(whole.points);
    }
    if let Some(bucket) = later.first().filter(|_| wanted.buckets.is_some()) {
        return Err(BackupError::NotInWholePoint(bucket.clone()));
    }
    let strict_points = &points[first_strict..];
    let deleted_tables =
        check_deleted_tables(catalog, &coverage, &found[first_strict..], strict_points, wanted).await?;
    let is_unknown = |name: &&BucketName| !with_each_type(name).any(|bucket| coverage.has(&bucket));
    if let Some(name) = wanted.buckets.into_iter().flatten().find(is_unknown) {
        return Err(BackupError::NoBucket(name.clone()));
    }
    if let Some((first, count)) = coverage.uncovered() {
        return Err(BackupError::Uncovered { first, count });
    }
    check_replacement(&coverage, wanted)?;
    let mut sources = sources(catalog, &coverage, &found, &points).await?;
    if !matches!(wholeness, Wholeness::MaySplit { .. }) {
        sources.iter_mut().try_for_each(|source| source.undo_later_transactions(catalog))?;
    }
    let recent = sources.first().map(|source| source.point.closed.before(NOTABLE_AGE));
    let older = coverage.buckets.iter().filter(|(_, of)| of.is_whole && (of.is_behind || of.oldest() < recent));
    let note = |(bucket, of): (&BucketName, &Shares)| format!("the bucket {} {}", bucket.label(), of.describe());
    let left_out = coverage
        .elsewhere
        .iter()
        .map(|(table, home)| format!("the table {table} is left to the worker with partition {home}"));
    let mut notes = Vec::from_iter(note_on_strict_keys(wholeness, &later));
    notes.extend(older.map(note).chain(coverage.unlisted()).chain(left_out).chain(deleted_tables));
    Ok(Plan {
        sources,
        wholeness,
        has_transactions: may_have_transactions(strict_points, wanted.buckets),
        unselected: unselected(strict_points, wanted),
        is_own_cluster: wanted.own.has(&scope.cluster),
        cluster: scope.cluster,
        complete_through: later_through.into_iter().fold(coverage.complete_through(), WallTime::min),
        notes,
        may_lack_buckets: wanted.buckets.is_none() && coverage.unlisted().is_some(),
        elsewhere: coverage.elsewhere.keys().cloned().collect(),
        missing: coverage.buckets.iter().filter(|(_, of)| !of.is_whole).map(|(bucket, _)| bucket.clone()).collect(),
    })
}

/// Says what the restore leaves out. `later` are the buckets that only the newest point has.
fn note_on_strict_keys(wholeness: Wholeness, later: &[BucketName]) -> Option<String> {
    let Wholeness::EarlierStrictKeys { closed } = wholeness else { return None };
    let buckets = if later.is_empty() { String::new() } else { format!(", and all of {}", super::labels(later)) };
    Some(format!(
        "strict keys and tables come from the last whole point, closed at {}, so that no transaction is split. That leaves \
         out their later writes{buckets}",
        utc(closed)
    ))
}

fn unselected(points: &[Manifest], wanted: &Wanted<'_>) -> Option<BucketName> {
    let names = wanted.buckets?;
    let all = Coverage::of(points, None, points.first()?.scope.all_partitions());
    let is_wanted = |bucket: &BucketName| with_each_type(bucket).any(|name| names.contains(&name));
    all.strict().map(|(bucket, _)| bucket).find(|bucket| !is_wanted(bucket)).cloned()
}

/// The restored cluster's own backup is no safe default: after the loss of a cluster, a timer may back up its empty successor.
fn choose_cluster(catalog: &Catalog, heads: &[Manifest], wanted: &Wanted<'_>) -> Result<Lineage, BackupError> {
    let all = Lineage::of_points(heads.iter(), Some(wanted.own));
    let is_own = |cluster: &Lineage| cluster.id == wanted.own.id;
    let fits = |cluster: &&Lineage| match wanted.cluster {
        Some(id) => cluster.has(id),
        None => all.len() == 1 || candidates(catalog, heads, cluster, wanted.at).is_ok(),
    };
    let describe =
        |cluster: &Lineage| format!("{}{}", cluster.id, if is_own(cluster) { " (this cluster)" } else { "" });
    let (target, clusters) = (catalog.target.to_string(), Vec::from_iter(all.iter().map(describe)).join(", "));
    match (Vec::from_iter(all.iter().filter(fits)).as_slice(), wanted.cluster) {
        _ if all.is_empty() => Ok(wanted.own.clone()),
        ([only], named) if named.is_some() || all.len() == 1 || is_own(only) => Ok((*only).clone()),
        ([], Some(id)) => {
            Err(BackupError::Invalid(format!("{target} holds no backup of cluster {id}, only of {clusters}")))
        }
        _ => Err(BackupError::SeveralClusters { target, clusters }),
    }
}

/// The last point of each generation that was closed by that time, the newest first. A generation without a head may be of any
/// cluster.
fn candidates<'a>(
    catalog: &'a Catalog,
    heads: &[Manifest],
    cluster: &Lineage,
    at: Option<WallTime>,
) -> Result<Vec<Candidate<'a>>, BackupError> {
    let is_foreign =
        |name: &str| heads.iter().any(|head| head.generation.name == name && !cluster.has(&head.scope.cluster));
    let own = Vec::from_iter(catalog.generations.iter().filter(|(name, _)| !is_foreign(name)).map(|(_, files)| files));
    let first = own.iter().filter_map(|files| files.points.first()).map(|point| point.closed).min();
    let first = first.ok_or_else(|| BackupError::NoBackup { target: catalog.target.to_string() })?;
    if let Some(at) = at.filter(|at| *at < first) {
        return Err(BackupError::TooEarly { at, first });
    }
    let is_closed = |point: &&PointName| at.is_none_or(|at| point.closed <= at);
    let mut last =
        Vec::from_iter(own.into_iter().filter_map(|files| Some((files.points.iter().rfind(is_closed)?, files))));
    last.sort_by_key(|(point, _)| Reverse(*point));
    Ok(last)
}

/// If nothing has corrected the time of a fast clock, nobody knows whether its point is the latest.
fn check_order(points: &[Manifest], wanted: &Wanted<'_>) -> Result<(), BackupError> {
    let is_ahead = |point: &&Manifest| !point.has_cluster_time && wanted.now.until(point.closed) > CLOCK_TOLERANCE;
    match points.iter().find(is_ahead).filter(|_| wanted.at.is_none() && points.len() > 1) {
        Some(point) => Err(BackupError::Invalid(format!(
            "a restore point has the future time {} from a fast clock, so the latest point is unknown: choose a time with `--at`",
            utc(point.closed)
        ))),
        None => Ok(()),
    }
}

/// Looks for deleted tables among the names in the restore's `--bucket`, or else in the newest backup's `--bucket`.
/// Returns a note for each deleted table. Fails if there is no other data to restore: under the table's name if the
/// restore has `--bucket`, and otherwise under any name. An empty bucket does not count as data unless it is a table,
/// because release 4 saves an unknown name as an empty plain bucket.
async fn check_deleted_tables(
    catalog: &Catalog,
    coverage: &Coverage,
    found: &[Candidate<'_>],
    points: &[Manifest],
    wanted: &Wanted<'_>,
) -> Result<Vec<String>, BackupError> {
    let (history, scope, mut notes) = (TableHistory::of(points), &points[0].scope, Vec::new());
    for name in wanted.buckets.or(scope.buckets.as_ref()).into_iter().flatten() {
        let table = name.clone().with_type(BucketType::Tables);
        let Some(saved) = history.last_saved(&table).filter(|_| !coverage.has(&table)) else { continue };
        let mut all = found.iter().flat_map(|(_, files)| &files.points);
        let last = all.find(|point| point.closed == saved || point.dated() == saved).map(|point| point.closed);
        let older = points.iter().find(|point| point.buckets.contains_key(&table)).map(|point| point.closed);
        let deleted = match last.or(older) {
            Some(closed) => BackupError::DeletedTable { table, closed: utc(closed) },
            None => BackupError::PrunedTable { table, closed: utc(saved) },
        };
        // All partitions count, so that all workers of a restore decide alike.
        let names = wanted.buckets.map(|_| BTreeSet::from([name.clone()]));
        let others = Coverage::of(points, names.as_ref(), scope.all_partitions());
        let has_found_data = names.is_none() && !notes.is_empty();
        if !has_found_data && !sources(catalog, &others, found, points).await?.iter().any(Source::has_data) {
            return Err(deleted);
        }
        notes.push(deleted.to_string());
    }
    Ok(notes)
}

/// A scan that has missed some members may lack keys, and `--replace` would delete these keys.
fn check_replacement(coverage: &Coverage, wanted: &Wanted<'_>) -> Result<(), BackupError> {
    let doubtful =
        coverage.buckets.iter().find(|(_, of)| of.is_whole && of.is_behind && of.complete_through() == NO_CLAIM);
    match doubtful.filter(|_| wanted.replaces && wanted.at.is_none()) {
        Some((bucket, of)) => Err(BackupError::Invalid(format!(
            "the bucket {} {}: leave out `--replace`, choose an earlier time with `--at`, or accept this state with `--at now`",
            bucket.label(),
            of.describe()
        ))),
        None => Ok(()),
    }
}

/// A bucket comes from the last point that has read it, because only that point has the bucket's definitions.
async fn sources(
    catalog: &Catalog,
    coverage: &Coverage,
    found: &[Candidate<'_>],
    points: &[Manifest],
) -> Result<Vec<Source>, BackupError> {
    let mut chosen = BTreeMap::<&PointName, (&Files, BTreeMap<BucketName, BucketFiles>)>::new();
    for (bucket, of) in &coverage.buckets {
        for share in &of.shares {
            let (last, files) = found[share.point];
            let name = match points[share.point].buckets.get(bucket).map(|part| &part.saved_in) {
                Some(Some(file)) => {
                    let name = files.points.iter().rfind(|name| name.file == *file);
                    name.ok_or_else(|| BackupError::Missing { file: file.clone() })?
                }
                // `--replace` must not empty a bucket that the backup has failed to save.
                None if !of.is_whole => continue,
                _ => last,
            };
            let part = BucketFiles { partitions: share.partitions.clone(), ..BucketFiles::default() };
            chosen.entry(name).or_insert((files, BTreeMap::new())).1.insert(bucket.clone(), part);
        }
    }
    // A point without any bucket can still have users.
    for share in coverage.others.iter().flat_map(|of| &of.shares) {
        let (name, files) = found[share.point];
        chosen.entry(name).or_insert((files, BTreeMap::new()));
    }
    let mut sources = Vec::new();
    for (name, (files, buckets)) in chosen.into_iter().rev() {
        let mut source =
            Source { name: name.file.clone(), point: Manifest::load(&catalog.target, name).await?, buckets };
        source.find_files(catalog, files, name).await?;
        sources.push(source);
    }
    Ok(sources)
}

impl Source {
    /// The values from before the point's cut take precedence over all changes.
    fn undo_later_transactions(&mut self, catalog: &Catalog) -> Result<(), BackupError> {
        for (bucket, files) in &mut self.buckets {
            let before = self.point.buckets.get(bucket).map(|part| part.before.clone()).unwrap_or_default();
            before.iter().try_for_each(|file| catalog.find(file))?;
            files.changes.splice(..0, before);
        }
        Ok(())
    }

    /// Whether the source has a record or a table.
    fn has_data(&self) -> bool {
        self.buckets.iter().any(|(bucket, files)| {
            bucket.properties().holds_items() || files.scan.iter().chain(&files.changes).any(|file| file.records > 0)
        })
    }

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
