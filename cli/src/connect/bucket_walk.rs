//! Reads a bucket by ascending key, for `keys`, `export` and `delete-all`.
//!
//! The walk uses a scan. If the nodes are too old for scans, or the user may list the bucket but not read it, the walk continues
//! with the pages of a listing. A rolling upgrade can cause that change at any key.

use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::stream::BoxStream;
use starling_client::scan::{Entry, Scan};
use starling_client::{Bucket, ClientError, Error, ErrorKind, Keys, Listing};

use crate::args::AllowIncomplete;

pub struct BucketWalk {
    bucket: Bucket,
    prefix: Bytes,
    /// The walk continues after this key.
    after: Option<Bytes>,
    /// The time limit of each page.
    timeout: Duration,
    incomplete: AllowIncomplete,
    source: Source,
    may_be_incomplete: bool,
}

enum Source {
    Scan(BoxStream<'static, Result<Listing<Vec<Entry>>, Error>>),
    Listing,
    Ended,
}

/// The next keys. A batch can be empty.
pub enum Batch {
    Scanned(Vec<Entry>),
    Listed(Vec<Bytes>),
}

impl BucketWalk {
    /// A walk that uses only listings.
    pub fn new(
        bucket: Bucket,
        prefix: Bytes,
        after: Option<Bytes>,
        timeout: Duration,
        incomplete: AllowIncomplete,
    ) -> BucketWalk {
        BucketWalk { bucket, prefix, after, timeout, incomplete, source: Source::Listing, may_be_incomplete: false }
    }

    /// Uses a scan with these options, as long as that is possible.
    pub fn scanning(self, set_options: impl FnOnce(Scan) -> Scan) -> BucketWalk {
        let scan = set_options(self.bucket.scan().prefix(self.prefix.clone()).timeout(self.timeout));
        let scan = self.incomplete.applied_to(scan, Scan::allow_incomplete);
        BucketWalk { source: Source::Scan(scan.ordered_listing(self.after.clone())), ..self }
    }

    /// Whether unreachable members may have writes that the walk has missed so far.
    pub fn may_be_incomplete(&self) -> bool {
        self.may_be_incomplete
    }

    /// None after the last batch.
    pub async fn next(&mut self) -> Result<Option<Batch>, ClientError> {
        match &mut self.source {
            Source::Scan(batches) => match batches.try_next().await {
                Ok(None) => Ok(None),
                Ok(Some(batch)) => {
                    self.may_be_incomplete |= batch.may_be_incomplete;
                    if let Some(last) = batch.found.last() {
                        self.after = Some(last.key().clone());
                    }
                    Ok(Some(Batch::Scanned(batch.found)))
                }
                Err(error) if matches!(error.kind(), ErrorKind::Unsupported | ErrorKind::Denied) => self.list().await,
                Err(error) => Err(error.into_details()),
            },
            Source::Listing => self.list().await,
            Source::Ended => Ok(None),
        }
    }

    async fn list(&mut self) -> Result<Option<Batch>, ClientError> {
        self.source = Source::Listing;
        let keys = self.bucket.keys().prefix(self.prefix.clone()).timeout(self.timeout);
        let mut page = self.incomplete.applied_to(keys, Keys::allow_incomplete);
        if let Some(after) = self.after.clone() {
            page = page.after(after);
        }
        let Listing { found: page, may_be_incomplete, .. } = page.listing().await.map_err(Error::into_details)?;
        self.may_be_incomplete |= may_be_incomplete;
        self.after = page.next;
        if self.after.is_none() {
            self.source = Source::Ended;
        }
        Ok(Some(Batch::Listed(page.keys)))
    }
}

impl Batch {
    pub fn into_keys(self) -> Vec<Bytes> {
        match self {
            Batch::Scanned(entries) => entries.into_iter().map(Entry::into_key).collect(),
            Batch::Listed(keys) => keys,
        }
    }
}
