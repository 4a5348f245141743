//! Waits until the members use the restored rules and settings. Any member may coordinate a restored write, and applies the
//! sibling mode and the limits that it knows.

use std::time::Duration;

use starling_client::proto::control::call;
use starling_client::{ControlClient, ErrorKind};
use starling_core::name::BucketName;

use crate::{BackupError, CALL_TIMEOUT};

/// How long the restore waits for members that have not confirmed a change. Gossip needs less time.
const USUAL_SPREAD: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Spread {
    needs_gossip: bool,
}

impl Spread {
    /// Returns a note for each running member that has not confirmed the bucket's rules and settings.
    pub async fn sync(&mut self, control: &ControlClient, bucket: &BucketName) -> Result<Vec<String>, BackupError> {
        match control.try_ask(call::sync_bucket(bucket.clone()), CALL_TIMEOUT).await {
            Ok(silent) => {
                self.needs_gossip |= !silent.is_empty();
                Ok(silent.iter().map(|name| format!("{name} has not confirmed its rules and settings")).collect())
            }
            Err(error) if error.kind() == ErrorKind::Unsupported => {
                self.needs_gossip = true;
                Ok(Vec::new())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Waits for gossip, once for all buckets.
    pub async fn finish(self) {
        if self.needs_gossip {
            tokio::time::sleep(USUAL_SPREAD).await;
        }
    }
}
