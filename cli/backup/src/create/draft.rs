//! A point whose manifest is not written yet. The draft is also the checkpoint.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use starling_core::name::BucketName;
use starling_core::wall::WallTime;

use crate::data_file::DataFile;
use crate::error::utc;
use crate::manifest::{BucketPart, FIRST_FORMAT, Generation, Manifest, NO_CLAIM, Scope};
use crate::table_history::TableHistory;

#[derive(Serialize, Deserialize)]
pub(super) struct Draft {
    pub manifest: Manifest,
    pub saved_at: WallTime,
    /// The bucket whose scan is under way, and where the scan continues after the files in the manifest.
    pub scanning: Option<(BucketName, Option<String>)>,
    #[serde(default)]
    pub suspended: SuspendedScans,
}

/// The scans that have failed halfway, and where they continue. No point has their files until they end.
pub(super) type SuspendedScans = BTreeMap<BucketName, (BucketPart, Option<String>)>;

impl Draft {
    pub fn files(&self) -> impl Iterator<Item = &DataFile> {
        self.manifest.files().chain(self.suspended.values().flat_map(|(part, _)| part.scan.iter().flatten()))
    }

    /// The part of the bucket whose scan is under way.
    pub fn scanned_part(&mut self) -> &mut BucketPart {
        let part = self.scanning.as_ref().and_then(|(name, _)| self.manifest.buckets.get_mut(name));
        part.expect("the scan has begun")
    }

    /// Takes the scan that is under way out of the point.
    pub fn suspend_scan(&mut self) {
        if let Some((name, next)) = self.scanning.take()
            && let Some(part) = self.manifest.buckets.remove(&name)
            && next.is_some()
        {
            self.suspended.insert(name, (part, next));
        }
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
    }
}

/// A point that has read nothing since its parent.
pub(super) fn point_after(name: &str, parent: &Manifest) -> Manifest {
    let mut next = Manifest { sequence: parent.sequence + 1, parent: Some(name.to_owned()), ..parent.clone() };
    for part in next.buckets.values_mut() {
        (part.scan, part.changes) = (None, Vec::new());
        part.saved_in.get_or_insert_with(|| name.to_owned());
    }
    next
}
