//! Keeps the values from before a [cut](starling_core::cut) in memory, until a point uses that cut.

use std::collections::BTreeMap;

use bytes::Bytes;
use starling_client::proto::feed::Before;
use starling_core::cut::{Befores, CutId};
use starling_core::name::BucketName;

use crate::data_file::Record;

/// If the transactions replace more than this while a cut is open, the point is not whole.
const MAX_BYTES: usize = 256 << 20;

#[derive(Default)]
pub(super) struct Marks {
    pub befores: Befores<(BucketName, Bytes), Record>,
    bytes: usize,
}

impl Marks {
    pub fn note(&mut self, bucket: &BucketName, marks: Vec<Before>) {
        for Before { key, cut, siblings } in marks {
            let record = Record::new(key.clone(), &siblings);
            let bytes = size_of::<Record>() + record.bytes();
            if self.befores.note(cut, (bucket.clone(), key), record) {
                self.bytes = bytes + if self.befores.len() == 1 { 0 } else { self.bytes };
            }
            if self.bytes > MAX_BYTES {
                self.bytes = 0;
                self.befores.skip(cut);
            }
        }
    }

    pub fn forget(&mut self) {
        self.befores.forget();
    }

    /// The records of each bucket. None if some are missing.
    pub fn finish(&mut self, cut: CutId) -> Option<BTreeMap<BucketName, Vec<Record>>> {
        let mut by_bucket: BTreeMap<BucketName, Vec<Record>> = BTreeMap::new();
        for ((bucket, _), record) in self.befores.finish(cut)? {
            by_bucket.entry(bucket).or_default().push(record);
        }
        Some(by_bucket)
    }
}
