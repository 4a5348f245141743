//! The manifest of a restore point: JSON that names the point's files, and its parent.
//!
//! A manifest has no keys and no values, and is never encrypted. So the next backup, `list` and `prune` need no private key.
//! Its name is `GENERATION/SEQUENCE-CLOSED-CHECKSUM.json`, so a listing shows the time of each point. A point that is proven to be
//! whole has `whole-` or `cutNUMBER-` before the checksum.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use starling_core::cut::CutId;
use starling_core::name::{BucketName, BucketType};
use starling_core::token::PartitionCount;
use starling_core::wall::WallTime;
use xxhash_rust::xxh3::xxh3_64;

use crate::data_file::{DataFile, checksum};
use crate::table_history::TableHistory;
use crate::{BackupError, Target};

/// The format of generations without ordered buckets or tables, which every release reads.
pub(crate) const FIRST_FORMAT: u32 = 1;
/// The newest format of manifests and data files. It adds the ordered bucket types and tables.
pub(crate) const FORMAT: u32 = 2;
/// The time `complete_through` of a point or a bucket that is not known to be complete through any time.
pub const NO_CLAIM: WallTime = WallTime(0);
/// Enough for the files of more than 10 TB.
const MAX_MANIFEST_BYTES: u64 = 256 << 20;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub format: u32,
    pub scope: Scope,
    pub generation: Generation,
    /// The first point of a generation has the number 0.
    pub sequence: u64,
    /// The name of the previous point's manifest.
    pub parent: Option<String>,
    /// Nothing that was written after this time is in the point.
    pub closed: WallTime,
    /// A bucket that got its first key after this time may be missing.
    pub listed: Option<WallTime>,
    /// The settings of buckets, and the users. It may be a file of an earlier point.
    pub definitions: Option<DataFile>,
    /// Whether the definitions have the users and roles.
    pub has_users: bool,
    pub buckets: BTreeMap<BucketName, BucketPart>,
    /// The ids that the cluster had before members were removed by force.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub former_clusters: BTreeSet<String>,
    /// Whether the times come from the cluster's clock, and not from the machine that took the backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_cluster_time: bool,
    /// The buckets that the point could not bring up to date. The generation has no state of those that `buckets` lacks.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub behind: BTreeSet<BucketName>,
    /// Whether the list of buckets may have been incomplete. `listed` is then the time of the last complete list.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_list_partial: bool,
    /// The tables that this point lacks, but that an earlier point of any generation had.
    #[serde(default, skip_serializing_if = "TableHistory::is_empty")]
    pub earlier_tables: TableHistory,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub whole: Option<Whole>,
    /// None if the last cut could not read the names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transaction_names: Option<NamesPart>,
}

/// The names of transactions that a point has saved. Only a point with a new cut reads them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NamesPart {
    /// Where the feed of the names continues. Empty if the names were scanned without their feed.
    pub cursor: String,
    /// The names that earlier points of the generation may lack.
    pub files: Vec<DataFile>,
}

/// The proof that a point has each transaction completely or not at all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Whole {
    /// The cluster had never run a transaction.
    NoTransactions,
    /// With the files in [`BucketPart::before`], the point has exactly the transactions before this cut.
    Cut(CutId),
}

/// What a backup covers. A point continues only a generation with the same scope.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scope {
    pub cluster: String,
    pub partition_count: PartitionCount,
    pub first_partition: u16,
    pub last_partition: u16,
    /// Each name stands for its buckets of all types. None for all buckets.
    pub buckets: Option<BTreeSet<BucketName>>,
    /// The public keys for which the data files are encrypted.
    pub recipients: BTreeSet<String>,
}

/// A generation up to a point.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Generation {
    /// The name of its directory.
    pub name: String,
    pub began: WallTime,
    /// The uncompressed size of the first point, and of all later points.
    pub base_bytes: u64,
    pub later_bytes: u64,
}

/// What a point has of one bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BucketPart {
    /// Where the feed continues after `changes`.
    pub cursor: String,
    /// Every write that was acknowledged at the default quorums before this time is in the point.
    pub complete_through: WallTime,
    /// If there is a scan, the bucket needs nothing of earlier points.
    pub scan: Option<Vec<DataFile>>,
    /// The oldest changes are first.
    pub changes: Vec<DataFile>,
    /// The values that transactions after the point's cut have replaced. They belong to this point alone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub before: Vec<DataFile>,
    /// If this point has read nothing of the bucket: the manifest of the last point that has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved_in: Option<String>,
    /// Whether the bucket had last-write-wins at its last scan.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub overwrites: bool,
    /// If the bucket is a table: the id of the table that its last scan has read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table_id: Option<String>,
}

/// The two times of a bucket's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct State {
    pub closed: WallTime,
    pub complete_through: WallTime,
}

/// What the name of a manifest says. Later points of a generation are greater.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PointName {
    /// A catalog corrects this time if a fast clock has dated the point.
    pub closed: WallTime,
    pub sequence: u64,
    pub file: String,
    pub whole: Option<Whole>,
}

impl Manifest {
    /// The name and the contents of the file.
    pub fn encode(&self) -> (String, Vec<u8>) {
        let bytes = serde_json::to_vec(self).expect("a manifest has only text as keys");
        let whole = match self.whole {
            None => String::new(),
            Some(Whole::NoTransactions) => "whole-".to_owned(),
            Some(Whole::Cut(CutId(number))) => format!("cut{number}-"),
        };
        let Manifest { generation, sequence, closed, .. } = self;
        (format!("{}/{sequence:010}-{}-{whole}{}.json", generation.name, closed.0, checksum(&bytes)), bytes)
    }

    pub async fn load(target: &Target, name: &PointName) -> Result<Manifest, BackupError> {
        let mut manifest = Manifest::decode(&name.file, &target.get(&name.file, MAX_MANIFEST_BYTES).await?)?;
        if name.closed < manifest.closed {
            // Nobody knows how fast the clock was, so its claims are void.
            let claims =
                manifest.buckets.values_mut().map(|part| &mut part.complete_through).chain(&mut manifest.listed);
            claims.filter(|claim| **claim > name.closed).for_each(|claim| *claim = NO_CLAIM);
            manifest.closed = name.closed;
        }
        Ok(manifest)
    }

    fn decode(file: &str, bytes: &[u8]) -> Result<Manifest, BackupError> {
        #[derive(Deserialize)]
        struct Version {
            format: u32,
        }
        if !file.ends_with(&format!("-{}.json", checksum(bytes))) {
            return Err(BackupError::damaged(file, "its checksum does not match"));
        }
        let damaged = |error| BackupError::damaged(file, error);
        match serde_json::from_slice(bytes).map_err(damaged)? {
            Version { format: FIRST_FORMAT..=FORMAT } => serde_json::from_slice(bytes).map_err(damaged),
            Version { format } => Err(BackupError::NewerFormat { file: file.to_owned(), format }),
        }
    }

    /// The files of the buckets, and of the names of transactions.
    pub fn files(&self) -> impl Iterator<Item = &DataFile> {
        let of_names = self.transaction_names.iter().flat_map(|part| &part.files);
        self.buckets.values().flat_map(BucketPart::files).chain(of_names)
    }

    /// Whether the point by itself splits no transaction.
    pub fn is_whole(&self) -> bool {
        self.whole.is_some() || !self.names().any(|name| name.properties().uses_paxos())
    }

    pub fn complete_through(&self) -> WallTime {
        let claims = self.names().map(|name| self.buckets.get(name).map_or(NO_CLAIM, |part| part.complete_through));
        claims.chain(self.listed).min().unwrap_or(self.closed)
    }

    /// The buckets that the point has saved or tried to save. A name can occur twice.
    pub fn names(&self) -> impl Iterator<Item = &BucketName> {
        self.buckets.keys().chain(&self.behind)
    }

    pub fn is_of_cluster(&self, id: &str) -> bool {
        self.scope.cluster == id || self.former_clusters.contains(id)
    }

    /// Whether the bucket is in the scope. Here and below, `None` means the buckets that no point names.
    pub fn has_in_scope(&self, bucket: Option<&BucketName>) -> bool {
        // A point without the cluster's time comes from a release that cannot list ordered buckets. It says nothing of them.
        let could_list = self.has_cluster_time || format_for(bucket) <= self.format;
        could_list && bucket.map_or(self.scope.buckets.is_none(), |bucket| self.scope.includes(bucket))
    }

    pub fn is_behind_in(&self, bucket: Option<&BucketName>) -> bool {
        match bucket {
            Some(bucket) if self.behind.contains(bucket) => true,
            Some(bucket) if self.buckets.contains_key(bucket) => false,
            _ => self.is_list_partial,
        }
    }

    /// None if the point knows no state of the bucket. A bucket that a complete list has not named was empty.
    pub fn state_of(&self, bucket: Option<&BucketName>) -> Option<State> {
        if let Some(part) = bucket.and_then(|bucket| self.buckets.get(bucket)) {
            let closed = part.saved_in.as_deref().and_then(PointName::parse).map_or(self.closed, |name| name.closed);
            return Some(State { closed: closed.min(self.closed), complete_through: part.complete_through });
        }
        let listed = self.listed.unwrap_or_else(|| self.complete_through());
        let closed = if self.is_list_partial { listed } else { self.closed };
        let is_known =
            self.has_in_scope(bucket) && closed != NO_CLAIM && bucket.is_none_or(|of| !self.behind.contains(of));
        is_known.then_some(State { closed, complete_through: listed })
    }
}

impl BucketPart {
    pub fn files(&self) -> impl Iterator<Item = &DataFile> {
        self.scan.iter().flatten().chain(&self.changes).chain(&self.before)
    }

    pub fn has_data(&self) -> bool {
        self.scan.is_some() || !self.changes.is_empty() || !self.before.is_empty()
    }
}

impl Scope {
    pub fn partitions(&self) -> RangeInclusive<u16> {
        self.first_partition..=self.last_partition
    }

    pub(crate) fn all_partitions(&self) -> RangeInclusive<u16> {
        0..=self.partition_count.all().last().expect("a ring has partitions").0
    }

    /// Whether other workers have to back up the other partitions.
    pub(crate) fn is_of_worker(&self) -> bool {
        self.partitions() != self.all_partitions()
    }

    /// The partitions of the cluster from which this backup reads a bucket that it includes.
    pub(crate) fn partitions_to_read(&self, bucket: &BucketName) -> RangeInclusive<u16> {
        if bucket.properties().holds_items() { self.all_partitions() } else { self.partitions() }
    }

    pub(crate) fn includes(&self, bucket: &BucketName) -> bool {
        home_partition(bucket, self.partition_count).is_none_or(|home| self.partitions().contains(&home))
            && self.buckets.as_ref().is_none_or(|names| names.contains(&bucket.clone().with_type(BucketType::Default)))
    }

    /// Whether this scope has all buckets and partitions of the other one.
    pub(crate) fn covers(&self, other: &Scope) -> bool {
        let has_buckets =
            other.buckets.as_ref().map_or(self.buckets.is_none(), |of| of.iter().all(|name| self.includes(name)));
        let has_partitions =
            self.first_partition <= other.first_partition && other.last_partition <= self.last_partition;
        has_buckets && has_partitions
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        !self.recipients.is_empty()
    }
}

impl PointName {
    /// The closing time in the file's name, without any correction.
    pub fn dated(&self) -> WallTime {
        PointName::parse(&self.file).map_or(self.closed, |name| name.closed)
    }

    /// None if the file is not a manifest.
    pub fn parse(file: &str) -> Option<PointName> {
        let mut parts = file.strip_suffix(".json")?.split_once('/')?.1.split('-');
        let (sequence, closed) = (parts.next()?.parse().ok()?, WallTime(parts.next()?.parse().ok()?));
        let whole = parts.next().and_then(|part| match part.strip_prefix("cut") {
            Some(number) => number.parse().ok().map(CutId).map(Whole::Cut),
            None => (part == "whole").then_some(Whole::NoTransactions),
        });
        Some(PointName { closed, sequence, file: file.to_owned(), whole })
    }
}

/// The oldest format that can hold these buckets.
pub(crate) fn format_for<'a>(buckets: impl IntoIterator<Item = &'a BucketName>) -> u32 {
    if buckets.into_iter().any(|bucket| bucket.properties().has_ranges()) { FORMAT } else { FIRST_FORMAT }
}

/// The partition under which a backup files all items of a table. None for other buckets.
///
/// An item's key does not give its partition in the cluster. Also, workers that shared a table could save parts of two tables
/// with the same name. So one worker saves and restores a whole table.
pub(crate) fn home_partition(bucket: &BucketName, count: PartitionCount) -> Option<u16> {
    bucket.properties().holds_items().then(|| (xxh3_64(bucket.as_str().as_bytes()) % u64::from(count.get())) as u16)
}

/// The partitions that were asked for, or all of them.
pub(crate) fn partitions_in(
    asked: Option<RangeInclusive<u16>>,
    count: PartitionCount,
) -> Result<RangeInclusive<u16>, BackupError> {
    let last = count.all().last().expect("a ring has partitions").0;
    match asked {
        Some(asked) if asked.is_empty() || *asked.end() > last => Err(BackupError::Invalid(format!(
            "there are no partitions {} to {}: choose a range within 0-{last}",
            asked.start(),
            asked.end()
        ))),
        asked => Ok(asked.unwrap_or(0..=last)),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::{Path, PathBuf};

    use super::*;

    #[test]
    fn a_point_of_a_release_without_ordered_buckets_does_not_claim_that_they_were_empty() {
        let json = r#"{"format":1,"sequence":0,"closed":9,"listed":8,"has_users":false,"buckets":{},
            "scope":{"cluster":"c1","partition_count":256,"first_partition":0,"last_partition":255,"recipients":[]},
            "generation":{"name":"g","began":7,"base_bytes":0,"later_bytes":0}}"#;
        let (old, plain): (Manifest, BucketName) = (serde_json::from_str(json).unwrap(), "logs".parse().unwrap());
        let ordered = plain.clone().with_type(BucketType::Ordered);
        assert!(old.state_of(Some(&plain)).is_some() && old.state_of(Some(&ordered)).is_none());
        assert!(Manifest { has_cluster_time: true, ..old }.state_of(Some(&ordered)).is_some());
    }

    /// Backups contain this JSON. If this test fails, fix the code and not the test.
    #[test]
    fn the_part_of_a_table_is_read_and_written_unchanged() {
        let json = r#"{"tables\u0000abc":{"cursor":"c","complete_through":8,"scan":[],"changes":[],"table_id":"7"}}"#;
        let parts: BTreeMap<BucketName, BucketPart> = serde_json::from_str(json).unwrap();
        assert_eq!(serde_json::to_string(&parts).unwrap(), json);
        assert_eq!(format_for(parts.keys()), 2);
        let ring = PartitionCount::try_from(256_u32).unwrap();
        assert_eq!(home_partition(parts.keys().next().unwrap(), ring), Some(0x50));
    }

    /// Backups contain this JSON. If this test fails, fix the code and not the test.
    #[test]
    fn the_names_of_transactions_are_read_and_written_unchanged() {
        let json = r#"{"cursor":"c","files":[{"name":"g/data/1","bytes":2,"checksum":"3","plain_bytes":4,"records":5,"partitions":[0,7]}]}"#;
        let part: NamesPart = serde_json::from_str(json).unwrap();
        assert_eq!(serde_json::to_string(&part).unwrap(), json);
    }

    #[test]
    fn the_manifests_of_the_fixtures_keep_their_optional_fields() {
        let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/backup-1");
        let entries = |directory: PathBuf| fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
        let files = ["partial", "redated"].into_iter().flat_map(|name| entries(fixtures.join(name))).flat_map(entries);
        let mut all = String::new();
        for file in files.filter(|file| file.extension().is_some_and(|end| end == "json")) {
            let text = fs::read_to_string(&file).unwrap();
            let (_, written) = Manifest::decode(file.to_str().unwrap(), text.as_bytes()).unwrap().encode();
            assert_eq!(String::from_utf8(written).unwrap(), text);
            all += &text;
        }
        for field in ["former_clusters", "has_cluster_time", "behind", "is_list_partial", "saved_in", "overwrites"] {
            assert!(all.contains(field), "{field}");
        }
    }
}
