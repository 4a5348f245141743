//! Deletes a range: reads its keys with their contexts, and deletes them in bulks.

use std::future::IntoFuture;

use futures::TryStreamExt as _;
use futures::future::{BoxFuture, FutureExt as _};
use starling_core::quorum::Level;

use super::{Entry, Range};
use crate::error::invalid;
use crate::{ClientError, Error, ErrorKind, Many};

impl Range {
    /// Deletes the values that the range finds. A write that the range has not seen survives, unless it
    /// has overwritten a found key in a last-write-wins bucket.
    ///
    /// Check [`Deleted::may_be_incomplete`]: unreachable members may hold further keys.
    ///
    /// This is not atomic: after [`ErrorKind::OutcomeUnknown`], some keys may be deleted, and repeating the call continues.
    /// A range with a [limit](Range::limit) is refused. Deleting needs the permissions `list`, `read` and `write`.
    pub fn delete(self) -> DeleteRange {
        DeleteRange { range: self.keys_only().contexts().complete(), w: Level::Default, pw: Level::Default }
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
    /// The range [may have further keys](super::Page::may_be_incomplete). Repeat the call when all members are reachable.
    pub may_be_incomplete: bool,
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
        if range.request.limit != usize::MAX {
            let message =
                "a range with a limit cannot be deleted, because a retry would delete further keys: use bounds";
            return Err(invalid(message).into());
        }
        let bounds = &range.request.range;
        let has_bare_parts = range.has_parts && range.prefix_parts.is_none();
        (if has_bare_parts { bounds.check_deletable_parts() } else { bounds.check_deletable() }).map_err(invalid)?;
        let (bucket, timeout) = (range.bucket.clone(), range.timeout);
        let delete =
            |entry: Entry| bucket.delete(entry.key().clone()).context(entry.context()).w(w).pw(pw).timeout(timeout);
        let (mut pages, mut counts) = (range.pages(), Deleted::default());
        let mut may_have_deleted = false;
        while let Some(page) = pages.try_next().await.map_err(|error| failure(error, may_have_deleted))? {
            counts.may_be_incomplete |= page.may_be_incomplete;
            let deletes: Vec<_> = page.entries.into_iter().map(delete).collect();
            let outcomes = Many::from(deletes).await;
            may_have_deleted |= outcomes.iter().any(|outcome| !outcome.as_ref().is_err_and(is_refusal));
            for outcome in outcomes {
                match outcome {
                    Ok(stored) if stored.siblings() == 0 => counts.deleted += 1,
                    Ok(_) | Err(ClientError::ConditionNotMet(_)) => counts.changed += 1,
                    Err(error) => return Err(failure(error.into(), may_have_deleted)),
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

fn failure(cause: Error, may_have_deleted: bool) -> Error {
    if !may_have_deleted {
        return cause;
    }
    let reason = format!("the range may be partly deleted, and repeating the call continues: {cause}");
    ClientError::OutcomeUnknown { reason, tried: Vec::new() }.into()
}

/// Whether the delete has certainly had no effect.
fn is_refusal(error: &ClientError) -> bool {
    let kind = Error::from(error.clone()).kind();
    !matches!(kind, ErrorKind::OutcomeUnknown | ErrorKind::DeadlinePassed | ErrorKind::Internal)
}
