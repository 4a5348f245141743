//! Tells the nodes that a restore may have undone transactions, so that a repetition does not report the old commit.

use starling_client::ErrorKind;
use starling_client::proto::control::call;

use super::Restore;
use crate::{BackupError, CALL_TIMEOUT};

impl Restore {
    /// Call this after the last write, because a transaction can commit during the restore and be undone by it. The
    /// nodes doubt the transactions that have committed before the last mark of their bucket.
    ///
    /// # Errors
    /// The cluster has failed.
    pub async fn renew_marks(&self) -> Result<(), BackupError> {
        let mut strict = self.buckets().into_iter().filter(|(_, into)| into.properties().uses_paxos()).peekable();
        if strict.peek().is_none() {
            return Ok(());
        }
        let control = self.control().await?;
        for (_, bucket) in strict {
            match control.try_ask(call::mark_copied(bucket), CALL_TIMEOUT).await {
                Err(error) if error.kind() != ErrorKind::Unsupported => return Err(error.into()),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(())
    }
}
