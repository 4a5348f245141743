//! Deletes a range: reads its keys with their contexts, and deletes them in bulks.

use std::future::IntoFuture;

use futures::TryStreamExt as _;
use futures::future::{BoxFuture, FutureExt as _};
use starling_core::quorum::Level;

use super::{Entry, Range};
use crate::{ClientError, Error, Many};

impl Range {
    /// Deletes the values that the range finds, up to its limit. A write that the range has not seen survives, unless it
    /// has overwritten a found key in a last-write-wins bucket.
    ///
    /// This is not atomic: after an error, some keys may be deleted. It needs the permissions `list`, `read` and `write`.
    pub fn delete(self) -> DeleteRange {
        DeleteRange { range: self.keys_only().contexts(), w: Level::Default, pw: Level::Default }
    }
}

/// The deletion of a range. Set its options, and send it with `.await`.
#[must_use = "a request is sent when it is awaited"]
pub struct DeleteRange {
    range: Range,
    w: Level,
    pw: Level,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Deleted {
    pub deleted: u64,
    /// The keys that another client has changed between the read and the delete. These changes stay.
    pub changed: u64,
}

impl DeleteRange {
    /// How many replicas have to store each tombstone.
    pub fn w(self, w: Level) -> DeleteRange {
        DeleteRange { w, ..self }
    }

    /// How many of these replicas have to be primaries.
    pub fn pw(self, pw: Level) -> DeleteRange {
        DeleteRange { pw, ..self }
    }

    async fn send(self) -> Result<Deleted, Error> {
        let DeleteRange { range, w, pw } = self;
        let (bucket, timeout) = (range.bucket.clone(), range.timeout);
        let delete =
            |entry: Entry| bucket.delete(entry.key().clone()).context(entry.context()).w(w).pw(pw).timeout(timeout);
        let (mut pages, mut counts) = (range.pages(), Deleted::default());
        while let Some(page) = pages.try_next().await? {
            let deletes: Vec<_> = page.entries.into_iter().map(delete).collect();
            for outcome in Many::from(deletes).await {
                match outcome {
                    Ok(stored) if stored.siblings() == 0 => counts.deleted += 1,
                    Ok(_) | Err(ClientError::ConditionNotMet(_)) => counts.changed += 1,
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(counts)
    }
}

impl IntoFuture for DeleteRange {
    type Output = Result<Deleted, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.send().boxed()
    }
}
