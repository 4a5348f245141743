//! The checkpoint of a restore. It holds the chosen time, the seed of the request ids, and the files whose keys may have
//! only some of their siblings.
//!
//! It never lets a restore skip a file, because the keys of that file may have been deleted since.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use starling_client::Client;
use starling_core::codec;
use starling_core::wall::WallTime;

use super::plan::Plan;
use super::{PointChoice, Restore, RestoreOptions};
use crate::catalog::MAX_FILES_AT_ONCE;
use crate::checkpoint::{Checkpoint, MAX_CHECKPOINT_AGE};
use crate::data_file::checksum;
use crate::{BackupError, Target};

#[derive(Serialize, Deserialize)]
pub(super) struct Saved {
    /// See [`fingerprint`].
    restore: String,
    saved_at: WallTime,
    pub at: WallTime,
    points: Vec<String>,
    /// The files are restored in a fixed order. This many are done, and none of their values was refused.
    files_done: usize,
    /// No key of a later file was written.
    files_begun: usize,
    /// A checkpoint of release 4 has none.
    #[serde(default = "rand::random")]
    pub request_seed: u64,
}

impl Saved {
    /// The checkpoint of a recent run with the same options.
    pub fn load(options: &RestoreOptions, client: &Client, target: &Target, now: WallTime) -> Option<Saved> {
        let saved: Saved = Checkpoint(options.checkpoint.clone()).load()?;
        let is_recent = saved.saved_at.until(now) < MAX_CHECKPOINT_AGE;
        (is_recent && saved.restore == fingerprint(options, client, target)).then_some(saved)
    }

    pub fn has_points_of(&self, plan: &Plan) -> bool {
        self.points.iter().eq(plan.sources.iter().map(|source| &source.name))
    }
}

impl Restore {
    /// The numbers of the files that an interrupted run may have begun, but has not finished.
    pub(super) fn interrupted_files(&self) -> Range<usize> {
        self.resumed.as_ref().map_or(0..0, |saved| saved.files_done..saved.files_begun)
    }

    pub(super) fn save(&self, files_done: usize, files_read: usize) -> Result<(), BackupError> {
        Checkpoint(self.options.checkpoint.clone()).save(&Saved {
            restore: fingerprint(&self.options, &self.client, &self.catalog.target),
            saved_at: self.clock.now(),
            at: self.closed(),
            points: self.plan.sources.iter().map(|source| source.name.clone()).collect(),
            files_done,
            files_begun: self.interrupted_files().end.max(files_read + MAX_FILES_AT_ONCE),
            request_seed: self.request_seed,
        })
    }
}

/// A hash of the cluster, the target, and the options that decide what is written.
fn fingerprint(options: &RestoreOptions, client: &Client, target: &Target) -> String {
    let RestoreOptions {
        relative_at,
        buckets,
        prefix,
        partitions,
        into,
        replaces,
        revives_expired,
        cluster,
        choice,
        ..
    } = options;
    let options = (options.absolute_at(), buckets, prefix, partitions, into, replaces, revives_expired);
    let mut bytes = codec::encode(&(client.layout().cluster(), target.to_string(), options));
    bytes.extend(cluster.iter().flat_map(|cluster| cluster.bytes()));
    bytes.extend((*choice == PointChoice::Whole).then_some(1));
    bytes.extend(relative_at.iter().flat_map(|text| text.bytes()));
    checksum(&bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const RELEASE_4: &str = r#"{"restore":"ab","saved_at":2,"at":1,"points":["p"],"files_done":3,"files_begun":4}"#;
    const CURRENT: &str =
        r#"{"restore":"ab","saved_at":2,"at":1,"points":["p"],"files_done":3,"files_begun":4,"request_seed":5}"#;

    #[test]
    fn the_checkpoint_keeps_its_format_and_one_without_a_seed_opens() {
        let [current, older] = [CURRENT, RELEASE_4].map(|json| serde_json::from_str::<Saved>(json).unwrap());
        assert_eq!(serde_json::to_string(&current).unwrap(), CURRENT);
        assert_eq!(serde_json::to_string(&Saved { request_seed: 5, ..older }).unwrap(), CURRENT);
    }
}
