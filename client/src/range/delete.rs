//! Deletes a range: reads its keys with their contexts, and deletes them in bulks.

use std::future::IntoFuture;

use futures::TryStreamExt as _;
use futures::future::{BoxFuture, FutureExt as _};
use starling_core::quorum::Level;

use super::{Cursor, Entry, Page, Range};
use crate::error::invalid;
use crate::{ClientError, Delete, Error, ErrorKind, Many, Stored};

impl Range {
    /// Deletes the values that the range finds. A write that the range has not seen survives, unless it
    /// has overwritten a found key in a last-write-wins bucket.
    ///
    /// If unreachable members may hold further keys, the call deletes the keys that it reaches, and then fails.
    ///
    /// This is not atomic: after [`ErrorKind::OutcomeUnknown`], some keys may be deleted, and repeating the call continues.
    /// A range with a [limit](Range::limit) is refused. Deleting needs the permissions `list`, `read` and `write`.
    pub fn delete(self) -> DeleteRange {
        let pw = self.bucket.primaries;
        DeleteRange { range: self.keys_only().contexts().complete(), w: Level::Default, pw }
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
    /// The range [may have further keys](Page::may_be_incomplete). Repeat the call when all members are reachable.
    pub may_be_incomplete: bool,
}

impl DeleteRange {
    /// How many replicas have to store each tombstone.
    pub fn w(self, w: Level) -> DeleteRange {
        DeleteRange { w, ..self }
    }

    /// See [`Put::pw`](crate::Put::pw).
    pub fn pw(self, pw: Level) -> DeleteRange {
        DeleteRange { pw, ..self }
    }

    /// Reads and deletes with [sloppy quorums](crate::Put::sloppy).
    pub fn sloppy(self) -> DeleteRange {
        DeleteRange { range: self.range.sloppy(), pw: Level::SLOPPY, ..self }
    }

    /// Succeeds with [`Deleted::may_be_incomplete`] if unreachable members may hold further keys.
    pub fn allow_incomplete(self) -> DeleteRange {
        DeleteRange { range: self.range.allow_incomplete(), ..self }
    }

    async fn send(mut self) -> Result<Deleted, Error> {
        self.check_range()?;
        let mut progress = Progress::default();
        let refusal = match self.delete_rest(&mut progress).await {
            Ok(()) => return Ok(progress.counts),
            Err(error) if error.is_incomplete() && !self.range.request.options.allow_incomplete => error,
            Err(error) => return Err(progress.failure(error)),
        };
        self.range.request.options.allow_incomplete = true;
        match self.delete_rest(&mut progress).await {
            Ok(()) if progress.counts.may_be_incomplete => Err(progress.failure(refusal)),
            // The members have come back in the meantime.
            Ok(()) => Ok(progress.counts),
            Err(error) => Err(progress.failure(error)),
        }
    }

    fn check_range(&self) -> Result<(), ClientError> {
        if self.range.request.limit != usize::MAX {
            return Err(invalid(
                "a range with a limit cannot be deleted, because a retry would delete further keys: use bounds",
            ));
        }
        let bounds = &self.range.request.range;
        let has_bare_parts = self.range.has_parts && self.range.prefix_parts.is_none();
        (if has_bare_parts { bounds.check_deletable_parts() } else { bounds.check_deletable() }).map_err(invalid)
    }

    /// After an error, another call continues with the page that has failed.
    async fn delete_rest(&mut self, progress: &mut Progress) -> Result<(), Error> {
        let mut pages = self.range.clone().pages();
        while let Some(Page { entries, next, may_be_incomplete }) = pages.try_next().await? {
            progress.counts.may_be_incomplete |= may_be_incomplete;
            let deletes: Vec<Delete> = entries.iter().map(|entry| self.delete_of(entry)).collect();
            progress.add(Many::from(deletes).await.into())?;
            self.range.request.range.after = next.map(Cursor::into_key);
        }
        Ok(())
    }

    fn delete_of(&self, entry: &Entry) -> Delete {
        let delete = self.range.bucket.delete(entry.key().clone()).context(entry.context());
        delete.w(self.w).pw(self.pw).timeout(self.range.timeout)
    }
}

impl IntoFuture for DeleteRange {
    type Output = Result<Deleted, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.send().boxed()
    }
}

#[derive(Default)]
struct Progress {
    counts: Deleted,
    may_have_deleted: bool,
}

impl Progress {
    fn add(&mut self, outcomes: Vec<Result<Stored, ClientError>>) -> Result<(), ClientError> {
        self.may_have_deleted |= outcomes.iter().any(|outcome| !outcome.as_ref().is_err_and(is_refusal));
        for outcome in outcomes {
            match outcome {
                Ok(stored) if stored.siblings() == 0 => self.counts.deleted += 1,
                Ok(_) | Err(ClientError::ConditionNotMet(_)) => self.counts.changed += 1,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn failure(&self, cause: Error) -> Error {
        if !self.may_have_deleted {
            return cause;
        }
        let reason = format!("the range may be partly deleted, and repeating the call continues: {cause}");
        ClientError::OutcomeUnknown { reason, tried: Vec::new() }.into()
    }
}

/// Whether the delete has certainly had no effect.
fn is_refusal(error: &ClientError) -> bool {
    let kind = Error::from(error.clone()).kind();
    !matches!(kind, ErrorKind::OutcomeUnknown | ErrorKind::DeadlinePassed | ErrorKind::Internal)
}
