//! Reads a bucket by ascending key, for `keys`, `export` and `delete-all`.
//!
//! The walk uses a scan. If the nodes are too old for scans, or the user may list the bucket but not read it, the walk continues
//! with the pages of a listing. A rolling upgrade can cause that change at any key.

use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::stream::BoxStream;
use starling_client::scan::{Entry, Scan};
use starling_client::{Bucket, ClientError, Error, ErrorKind};

pub struct BucketWalk {
    bucket: Bucket,
    prefix: Bytes,
    /// The walk continues after this key.
    after: Option<Bytes>,
    /// The time limit of each page.
    timeout: Duration,
    source: Source,
}

enum Source {
    Scan(BoxStream<'static, Result<Vec<Entry>, Error>>),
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
    pub fn new(bucket: Bucket, prefix: Bytes, after: Option<Bytes>, timeout: Duration) -> BucketWalk {
        BucketWalk { bucket, prefix, after, timeout, source: Source::Listing }
    }

    /// Uses a scan with these options, as long as that is possible.
    pub fn scanning(self, set_options: impl FnOnce(Scan) -> Scan) -> BucketWalk {
        let scan = set_options(self.bucket.scan().prefix(self.prefix.clone()).timeout(self.timeout));
        BucketWalk { source: Source::Scan(scan.ordered(self.after.clone())), ..self }
    }

    /// None after the last batch.
    pub async fn next(&mut self) -> Result<Option<Batch>, ClientError> {
        match &mut self.source {
            Source::Scan(batches) => match batches.try_next().await {
                Ok(entries) => {
                    if let Some(last) = entries.as_ref().and_then(|entries| entries.last()) {
                        self.after = Some(last.key().clone());
                    }
                    Ok(entries.map(Batch::Scanned))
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
        let mut page = self.bucket.keys().prefix(self.prefix.clone()).timeout(self.timeout);
        if let Some(after) = self.after.clone() {
            page = page.after(after);
        }
        let page = page.await?;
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
