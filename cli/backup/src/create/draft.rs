//! A point whose manifest is not written yet. The draft is also the checkpoint.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use starling_core::name::BucketName;
use starling_core::wall::WallTime;

use crate::data_file::DataFile;
use crate::error::utc;
use crate::manifest::{BucketPart, FIRST_FORMAT, Generation, Manifest, NO_CLAIM, Scope};
use crate::table_history::TableHistory;

#[derive(Serialize, Deserialize)]
pub(super) struct Draft {
    /// Release 4 expects another field name, and so ignores the checkpoint. Otherwise it would continue only one stretch
    /// of a scan.
    #[serde(rename = "point")]
    pub manifest: Manifest,
    pub saved_at: WallTime,
    pub scans: UnfinishedScans,
}

/// The scans that are running, or have failed halfway. No point has their files until they end.
pub(super) type UnfinishedScans = BTreeMap<BucketName, UnfinishedScan>;

#[derive(Serialize, Deserialize)]
pub(super) struct UnfinishedScan {
    pub part: BucketPart,
    /// Where each unfinished stretch continues after the files of `part`. The key is the last partition of the stretch.
    pub stretches: BTreeMap<u16, Position>,
}

/// Where a stretch of partitions continues.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    pub partition: u16,
    /// None at the start of the partition.
    pub cursor: Option<String>,
}

impl Draft {
    pub fn files(&self) -> impl Iterator<Item = &DataFile> {
        self.manifest.files().chain(self.scans.values().flat_map(|scan| scan.part.files()))
    }

    /// The part of a bucket that has a cursor, whether its scan has ended or not.
    pub fn part(&mut self, name: &BucketName) -> Option<&mut BucketPart> {
        self.manifest.buckets.get_mut(name).or_else(|| Some(&mut self.scans.get_mut(name)?.part))
    }

    /// Adds the files with the values from before a cut. A restore undoes the writes after the cut, so a bucket with
    /// these files is complete only through the time at which the cut was opened.
    pub fn note_cut(&mut self, mut befores: BTreeMap<BucketName, Vec<DataFile>>, opened: WallTime) {
        for (name, part) in self.manifest.buckets.iter_mut().filter(|(name, _)| name.properties().uses_paxos()) {
            // Otherwise a restore would take the bucket from an earlier point, with the values from before another cut.
            part.saved_in = None;
            if let Some(files) = befores.remove(name) {
                part.before = files;
                part.complete_through = part.complete_through.min(opened);
            }
        }
    }

    pub fn forget(&mut self, name: &BucketName) {
        self.manifest.buckets.remove(name);
        self.scans.remove(name);
    }
}

impl UnfinishedScan {
    pub fn new(part: BucketPart, partitions: RangeInclusive<u16>) -> UnfinishedScan {
        let start = Position { partition: *partitions.start(), cursor: None };
        UnfinishedScan { part, stretches: [(*partitions.end(), start)].into() }
    }

    pub fn has_files(&self) -> bool {
        self.part.scan.iter().flatten().next().is_some()
    }

    pub fn partitions_left(&self) -> usize {
        self.stretches.iter().map(|(last, from)| (from.partition..=*last).len()).sum()
    }

    /// Divides a single stretch into up to `count` stretches of about the same length.
    pub fn split(&mut self, count: usize) {
        let Some((last, from)) = self.stretches.first_key_value().filter(|_| self.stretches.len() == 1) else { return };
        let partitions = Vec::from_iter(from.partition..=*last);
        let mut cursor = from.cursor.clone();
        let stretch = |chunk: &[u16]| (chunk[chunk.len() - 1], Position { partition: chunk[0], cursor: cursor.take() });
        self.stretches = partitions.chunks(partitions.len().div_ceil(count)).map(stretch).collect();
    }
}

pub(super) fn first_point(scope: &Scope, began: WallTime) -> Manifest {
    let time: String =
        utc(began).chars().take_while(|letter| *letter != '.').filter(char::is_ascii_alphanumeric).collect();
    let name = format!("{time}Z-{:08x}", rand::random::<u32>());
    Manifest {
        format: FIRST_FORMAT,
        scope: scope.clone(),
        generation: Generation { name, began, base_bytes: 0, later_bytes: 0 },
        sequence: 0,
        parent: None,
        closed: WallTime(0),
        listed: Some(NO_CLAIM),
        definitions: None,
        has_users: false,
        buckets: BTreeMap::new(),
        former_clusters: BTreeSet::new(),
        has_cluster_time: false,
        behind: BTreeSet::new(),
        is_list_partial: false,
        earlier_tables: TableHistory::default(),
        whole: None,
        transaction_names: None,
    }
}

/// A point that has read nothing since its parent.
pub(super) fn point_after(name: &str, parent: &Manifest) -> Manifest {
    let mut next =
        Manifest { sequence: parent.sequence + 1, parent: Some(name.to_owned()), whole: None, ..parent.clone() };
    for part in next.buckets.values_mut() {
        part.scan = None;
        part.changes.clear();
        part.before.clear();
        part.saved_in.get_or_insert_with(|| name.to_owned());
    }
    if let Some(names) = &mut next.transaction_names {
        names.files.clear();
    }
    next
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_point_with_a_cut_takes_no_strict_bucket_from_an_earlier_point() {
        let scope = r#"{"cluster":"c","partition_count":8,"first_partition":0,"last_partition":7,"recipients":[]}"#;
        let mut parent = first_point(&serde_json::from_str(scope).unwrap(), WallTime(1));
        let plain: BucketName = "b".parse().unwrap();
        let strict = plain.clone().with_type(starling_core::name::BucketType::Strict);
        parent.buckets.extend([&plain, &strict].map(|name| (name.clone(), scan(0, "").part)));
        let mut draft = Draft { manifest: point_after("parent", &parent), saved_at: WallTime(1), scans: [].into() };
        draft.note_cut(BTreeMap::new(), WallTime(9));
        assert_eq!([plain, strict].map(|name| draft.manifest.buckets[&name].saved_in.is_some()), [true, false]);
    }

    fn scan(from: u16, cursor: &str) -> UnfinishedScan {
        let part = serde_json::from_str(r#"{"cursor":"c","complete_through":8,"scan":[],"changes":[]}"#).unwrap();
        UnfinishedScan { part, stretches: [(9, Position { partition: from, cursor: Some(cursor.to_owned()) })].into() }
    }

    #[test]
    fn the_stretches_of_a_split_scan_cover_the_rest_exactly_once() {
        for (from, count, expected) in
            [(3, 3, vec![(3, 5), (6, 8), (9, 9)]), (8, 4, vec![(8, 8), (9, 9)]), (0, 1, vec![(0, 9)])]
        {
            let mut scan = scan(from, "at");
            scan.split(count);
            assert_eq!(Vec::from_iter(scan.stretches.iter().map(|(last, from)| (from.partition, *last))), expected);
            let cursors = Vec::from_iter(scan.stretches.values().map(|from| from.cursor.as_deref()));
            assert!(cursors[0] == Some("at") && cursors[1..].iter().all(Option::is_none), "{cursors:?}");
        }
    }

    #[test]
    fn release_4_cannot_read_a_checkpoint() {
        let scope = r#"{"cluster":"c1","partition_count":8,"first_partition":0,"last_partition":7,"recipients":[]}"#;
        let manifest = first_point(&serde_json::from_str(scope).unwrap(), WallTime(1));
        let draft = serde_json::to_value(Draft { manifest, saved_at: WallTime(1), scans: BTreeMap::new() }).unwrap();
        assert!(draft.get("manifest").is_none(), "release 4 requires this field");
    }
}
