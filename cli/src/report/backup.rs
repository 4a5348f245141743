//! The results of `backup`. JSON has times in UTC, and text has them in the zone of this machine.

use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};
use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::bucket_names::NamedBucket;
use starling_admin::units::{count, moment, parse_moment, plural, size};
use starling_backup::{Behind, ClusterReport, GenerationReport, NO_CLAIM, Point, Scope, TargetReport};
use starling_core::name::BucketName;
use starling_core::wall::WallTime;

use crate::output::{Page, Report, Table, Tone};

/// One line for each restore point that was written. All times of backups are RFC 3339 in UTC, with milliseconds.
#[derive(Debug, Serialize, JsonSchema)]
pub struct PointReport {
    /// The name of the point's generation, which is a full backup with the points that build on it.
    pub generation: String,
    /// Whether the point begins its generation.
    pub full: bool,
    /// Whether the point continues an interrupted backup.
    pub resumed: bool,
    /// The buckets in the point. In all reports of backups, a type follows its name, as in `views (counters)`.
    pub buckets: Vec<String>,
    /// `buckets`, with each name and type in separate fields.
    pub bucket_refs: Vec<NamedBucket>,
    /// The buckets that had to be scanned again, because their change feeds did not have all changes.
    pub rescanned: Vec<String>,
    /// `rescanned`, with each name and type in separate fields.
    pub rescanned_refs: Vec<NamedBucket>,
    /// The buckets that the point could not bring up to date.
    pub behind: Vec<BucketBehind>,
    /// Why there may be buckets that the point does not name, or `null`.
    pub unlisted: Option<String>,
    /// Whether the point has each transaction completely or not at all. With `--partitions`, that holds only together with
    /// the other workers' points, which `backup list` checks.
    pub whole: bool,
    /// Every write that was acknowledged at the default quorums before this time is in the point. In all reports of backups,
    /// the start of 1970 means that no such time is known.
    pub complete_through: String,
    /// Nothing that was written after this time is in the point.
    pub closed: String,
    /// The keys that were scanned. An incremental point scans only new buckets, and those in `rescanned`.
    pub keys: u64,
    /// The writes and deletes from the change feed. A key can count in both `keys` and `changes`.
    pub changes: u64,
    /// The size of the point's own files.
    pub bytes: u64,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct BucketBehind {
    /// The name of the bucket.
    pub bucket: String,
    /// `bucket`, with the name and the type in separate fields.
    pub bucket_ref: NamedBucket,
    /// For people: what went wrong.
    pub reason: String,
    /// The time through which the point's generation has the bucket.
    pub complete_through: String,
}

/// `verify` exits with 1 if a generation has a problem, or a cluster has a gap.
#[derive(Debug, Serialize, JsonSchema)]
pub struct BackupListReport {
    /// The generations, the oldest first. Their fields are `null` if they are unknown.
    pub generations: Vec<ListedGeneration>,
    /// What the latest intact points of each cluster hold together.
    pub clusters: Vec<BackedUpCluster>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct BackedUpCluster {
    /// The id for `restore --cluster`.
    pub id: String,
    /// The ids that the cluster had before `force-remove`.
    pub former_ids: Vec<String>,
    /// The time through which all buckets are complete, in the partitions of all workers.
    pub complete_through: String,
    /// When the last whole point was closed, or `null`. A restore takes the strict keys and tables from that point.
    pub last_whole: Option<String>,
    /// The time through which that point is complete, or `null`.
    pub whole_through: Option<String>,
    /// For people: the partitions and buckets that are missing or behind.
    pub gaps: Vec<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct ListedGeneration {
    /// The name of the generation's directory.
    pub name: String,
    /// The id that the cluster had when it was backed up.
    pub cluster: Option<String>,
    /// When the first point that can be restored was closed.
    pub from: Option<String>,
    /// When the last point that can be restored was closed.
    pub to: Option<String>,
    /// Every write that was acknowledged at the default quorums before this time is in that last point.
    pub complete_through: Option<String>,
    /// The number of points that can be restored.
    pub points: usize,
    /// How many of these points are whole, or are one worker's part of a whole point.
    pub whole_points: usize,
    /// When the last whole point was closed.
    pub last_whole: Option<String>,
    /// The size of all files.
    pub bytes: u64,
    /// The buckets in that last point.
    pub buckets: Vec<String>,
    /// `buckets`, with each name and type in separate fields.
    pub bucket_refs: Vec<NamedBucket>,
    /// The first partition that the generation covers.
    pub first_partition: Option<u16>,
    /// The last partition that the generation covers.
    pub last_partition: Option<u16>,
    /// Whether a restore needs `--identity`.
    pub encrypted: Option<bool>,
    /// Why some points cannot be restored, or `null`.
    pub problem: Option<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct PruneReport {
    /// With `--dry-run`, nothing was deleted.
    pub dry_run: bool,
    /// The generations that were deleted, or that would be deleted.
    pub generations: Vec<PrunedGeneration>,
    /// Whether the store gives versions to its files. The deleted files may then still take space, and be readable.
    pub versioned: bool,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct PrunedGeneration {
    /// The name of the generation's directory.
    pub name: String,
    /// The size of its files.
    pub bytes: u64,
}

impl From<&Point> for PointReport {
    fn from(point: &Point) -> PointReport {
        let behind = |Behind { bucket, setback, complete_through }: &Behind| BucketBehind {
            bucket: bucket.label(),
            bucket_ref: NamedBucket::of(bucket),
            reason: setback.to_string(),
            complete_through: moment(*complete_through),
        };
        PointReport {
            generation: point.generation.clone(),
            full: point.is_full,
            resumed: point.is_resumed,
            buckets: point.buckets.iter().map(BucketName::label).collect(),
            bucket_refs: point.buckets.iter().map(NamedBucket::of).collect(),
            rescanned: point.rescanned.iter().map(BucketName::label).collect(),
            rescanned_refs: point.rescanned.iter().map(NamedBucket::of).collect(),
            behind: point.behind.iter().map(behind).collect(),
            unlisted: point.unlisted.as_ref().map(ToString::to_string),
            whole: point.not_whole.is_none(),
            complete_through: moment(point.complete_through),
            closed: moment(point.closed),
            keys: point.keys,
            changes: point.changes,
            bytes: point.bytes,
        }
    }
}

impl From<TargetReport> for BackupListReport {
    fn from(TargetReport { generations, clusters }: TargetReport) -> BackupListReport {
        let cluster = |ClusterReport { id, former_ids, complete_through, last_whole, gaps }| BackedUpCluster {
            id,
            former_ids: Vec::from_iter(former_ids),
            complete_through: moment(complete_through),
            last_whole: last_whole.map(|times| moment(times.closed)),
            whole_through: last_whole.map(|times| moment(times.complete_through)),
            gaps,
        };
        BackupListReport {
            generations: generations.into_iter().map(Into::into).collect(),
            clusters: clusters.into_iter().map(cluster).collect(),
        }
    }
}

impl From<GenerationReport> for ListedGeneration {
    fn from(generation: GenerationReport) -> ListedGeneration {
        let scope = generation.scope.as_ref();
        ListedGeneration {
            cluster: scope.map(|scope| scope.cluster.clone()),
            from: generation.restorable.map(|(from, _)| moment(from)),
            to: generation.restorable.map(|(_, to)| moment(to)),
            complete_through: generation.complete_through.map(moment),
            points: generation.points,
            whole_points: generation.whole_points,
            last_whole: generation.last_whole.map(moment),
            bytes: generation.bytes,
            buckets: generation.buckets.iter().map(BucketName::label).collect(),
            bucket_refs: generation.buckets.iter().map(NamedBucket::of).collect(),
            first_partition: scope.map(|scope| scope.first_partition),
            last_partition: scope.map(|scope| scope.last_partition),
            encrypted: scope.map(|Scope { recipients, .. }| !recipients.is_empty()),
            problem: generation.problem.as_ref().map(ToString::to_string),
            name: generation.name,
        }
    }
}

impl Report for PointReport {
    fn show(&self, page: &mut Page) {
        let (kind, buckets) = (if self.full { "full" } else { "incremental" }, plural(self.buckets.len(), "bucket"));
        let keys = (self.full || self.keys > 0).then(|| plural(self.keys, "key"));
        let changes = (!self.full || self.changes > 0).then(|| plural(self.changes, "change"));
        let contents = Vec::from_iter(keys.into_iter().chain(changes)).join(" and ");
        let resumed = if self.resumed { ", resumed" } else { "" };
        page.line(format!("{kind} backup of {buckets}{resumed}: {contents}, {}", size(self.bytes)));
        page.line(both_times(&self.complete_through, &self.closed));
        for BucketBehind { bucket, reason, complete_through, .. } in &self.behind {
            page.labelled("behind:", Tone::Bad, format!("{bucket} is {}: {reason}", claim(complete_through)));
        }
        if let Some(reason) = &self.unlisted {
            page.labelled("behind:", Tone::Bad, format!("the list of buckets may be incomplete: {reason}"));
        }
        if !self.rescanned.is_empty() {
            let reason = "the change feed did not have all changes, the sibling mode has changed, or a table is new";
            page.labelled(
                "note:",
                Tone::Warn,
                format!("scanned {} again, because {reason}", self.rescanned.join(", ")),
            );
        }
    }
}

impl Report for BackupListReport {
    fn show(&self, page: &mut Page) {
        if self.generations.is_empty() {
            page.line("the target holds no backup");
            return;
        }
        let partitions = |row: &ListedGeneration| Some(format!("{}-{}", row.first_partition?, row.last_partition?));
        Table::of(&self.generations)
            .left("generation", |row| row.name.clone())
            .left("cluster", |row| row.cluster.clone())
            .left("from", |row| row.from.as_deref().map(exact_time))
            .left("to", |row| row.to.as_deref().map(exact_time))
            .right("points", |row| count(row.points))
            .right("whole", |row| count(row.whole_points))
            .right("size", |row| size(row.bytes))
            .left("partitions", partitions)
            .left("buckets", |row| row.buckets.join(", "))
            .left("remark", |row| match (&row.problem, row.points, row.encrypted) {
                (Some(_), ..) => Tone::Bad.cell("faulty"),
                (None, 0, _) => Tone::Warn.cell("unfinished"),
                (None, _, Some(true)) => Tone::Plain.cell("encrypted"),
                (None, ..) => Tone::Plain.cell(""),
            })
            .show(page);
        for BackedUpCluster { id, former_ids, complete_through, last_whole, whole_through, gaps } in &self.clusters {
            let former =
                if former_ids.is_empty() { String::new() } else { format!(" (formerly {})", former_ids.join(", ")) };
            page.line(format!("the backup of cluster {id}{former} is {}", claim(complete_through)));
            match last_whole.as_ref().zip(whole_through.as_ref()) {
                Some((closed, through)) => {
                    page.line(format!("its last whole point is {}, closed {}", claim(through), exact_time(closed)))
                }
                None => {
                    page.labelled("note:", Tone::Warn, "it has no whole point, so a restore may need --allow-split")
                }
            };
            for gap in gaps {
                page.labelled("gap:", Tone::Bad, gap);
            }
        }
        for problem in self.generations.iter().filter_map(|generation| generation.problem.as_ref()) {
            page.labelled("problem:", Tone::Bad, problem);
        }
    }
}

impl Report for PruneReport {
    fn show(&self, page: &mut Page) {
        let verb = if self.dry_run { "would delete" } else { "deleted" };
        let bytes = size(self.generations.iter().map(|generation| generation.bytes).sum());
        let bytes =
            if self.versioned { format!("but the store may keep all {bytes} as noncurrent versions") } else { bytes };
        page.line(format!("{verb} {}, {bytes}", plural(self.generations.len(), "generation")));
        for PrunedGeneration { name, bytes } in &self.generations {
            page.line(format!("  {name}  {}", size(*bytes)));
        }
    }
}

/// The first time is rounded down, so that its claim stays true.
pub fn both_times(complete_through: &str, closed: &str) -> String {
    format!("{}, closed {}", claim(complete_through), exact_time(closed))
}

fn claim(complete_through: &str) -> String {
    match parse_moment(complete_through).unwrap_or_default() {
        NO_CLAIM => "not known to be complete".to_owned(),
        time => format!("complete through {}", in_zone(time, TimeZone::system())),
    }
}

/// The message for a time before the first restore point. The exact time in UTC is for scripts.
pub fn too_early(at: WallTime, first: WallTime) -> String {
    let (at, first) = (in_zone(at, TimeZone::system()), moment(first));
    format!("the backup has no restore point at or before {at}; its first one is at {} ({first})", exact_time(&first))
}

/// `2026-12-26 09:00:00 +01:00`, which `--at` accepts. Fractions of a second are dropped.
pub fn in_zone(at: WallTime, zone: TimeZone) -> String {
    formatted(at, zone, "%F %T")
}

/// `--at` selects the last point that was closed by its time. A rounded time could select an earlier or a later point.
pub fn exact_time(closed: &str) -> String {
    formatted(parse_moment(closed).unwrap_or_default(), TimeZone::system(), "%F %T%.3f")
}

fn formatted(at: WallTime, zone: TimeZone, format: &str) -> String {
    let timestamp = i64::try_from(at.0).ok().and_then(|at| Timestamp::from_millisecond(at).ok());
    let Some(local) = timestamp.map(|timestamp| timestamp.to_zoned_datetime(zone)) else { return moment(at) };
    let offset = if local.offset() == Offset::UTC { "UTC" } else { "%:z" };
    format!("{} {}", local.strftime(format), local.strftime(offset))
}

#[cfg(test)]
pub mod tests {
    use super::*;

    const GENERATION: &str = "20261226T080000Z-1a2b3c4d";
    const CLUSTER: &str = "5f0c1e7a9b3d2468";
    const COMPLETE: &str = "2026-12-26T08:00:03.950Z";
    const CLOSED: &str = "2026-12-26T08:00:04.020Z";

    pub fn point() -> PointReport {
        PointReport {
            generation: GENERATION.to_owned(),
            full: true,
            resumed: false,
            buckets: vec!["carts".to_owned()],
            bucket_refs: vec![NamedBucket::plain("carts")],
            rescanned: Vec::new(),
            rescanned_refs: Vec::new(),
            behind: Vec::new(),
            unlisted: None,
            whole: true,
            complete_through: COMPLETE.to_owned(),
            closed: CLOSED.to_owned(),
            keys: 42,
            changes: 0,
            bytes: 2048,
        }
    }

    pub fn listing() -> BackupListReport {
        let generation = ListedGeneration {
            name: GENERATION.to_owned(),
            cluster: Some(CLUSTER.to_owned()),
            from: Some(CLOSED.to_owned()),
            to: Some(CLOSED.to_owned()),
            complete_through: Some(COMPLETE.to_owned()),
            points: 1,
            whole_points: 1,
            last_whole: Some(CLOSED.to_owned()),
            bytes: 3072,
            buckets: vec!["carts".to_owned()],
            bucket_refs: vec![NamedBucket::plain("carts")],
            first_partition: Some(0),
            last_partition: Some(255),
            encrypted: Some(false),
            problem: None,
        };
        let cluster = BackedUpCluster {
            id: CLUSTER.to_owned(),
            former_ids: Vec::new(),
            complete_through: COMPLETE.to_owned(),
            last_whole: Some(CLOSED.to_owned()),
            whole_through: Some(COMPLETE.to_owned()),
            gaps: Vec::new(),
        };
        BackupListReport { generations: vec![generation], clusters: vec![cluster] }
    }

    pub fn pruned() -> PruneReport {
        PruneReport {
            dry_run: false,
            versioned: false,
            generations: vec![PrunedGeneration { name: GENERATION.to_owned(), bytes: 3072 }],
        }
    }

    #[test]
    fn a_closing_time_is_exact_and_a_complete_time_is_rounded_down() {
        let local = |time| in_zone(parse_moment(time).unwrap(), TimeZone::system());
        let (complete, closed) = (local("2026-12-26T08:00:03Z"), exact_time(CLOSED));
        assert!(closed.contains(":04.020 "), "{closed}");
        let expected =
            format!("full backup of 1 bucket: 42 keys, 2.0 KiB\ncomplete through {complete}, closed {closed}\n");
        assert_eq!(point().text(), expected);
        assert_eq!(listing().text().matches(&closed).count(), 3);
    }

    #[test]
    fn a_point_counts_the_changes_apart_from_the_scanned_keys() {
        assert!(PointReport { changes: 2, ..point() }.text().contains(": 42 keys and 2 changes, "));
        assert!(PointReport { full: false, keys: 0, ..point() }.text().contains(": 0 changes, "));
    }

    #[test]
    fn a_point_names_the_buckets_that_were_scanned_again() {
        let point = PointReport { rescanned: vec!["carts".to_owned()], ..point() };
        assert!(point.text().contains("note: scanned carts again"));
    }
}
