//! This node's own change log, as the node that serves a feed reads it.

use std::time::Duration;

use starling_core::feed::{LogGap, LogPage};
use starling_proto::feed::{LogEnd, LogEndReply, MAX_FEED_KEYS, ReadLog, ReadLogs};
use starling_storage::StoreError;

use super::LocalStore;

/// The pause after the log has grown by changes that a waiting consumer does not follow. It bounds what a quiet consumer
/// costs a busy node.
const PAUSE: Duration = Duration::from_millis(10);

impl LocalStore {
    /// # Errors
    /// As for [`LocalStore::read_in`].
    pub async fn read_log(&self, read: ReadLog) -> Result<Result<LogPage, LogGap>, StoreError> {
        let ReadLog { epoch, selection, from, limit } = read;
        self.read_in(epoch, move |store| store.read_log(&selection, from, limit.min(MAX_FEED_KEYS))).await
    }

    /// # Errors
    /// As for [`LocalStore::read_in`].
    pub async fn read_logs(&self, read: ReadLogs) -> Result<Vec<Result<LogPage, LogGap>>, StoreError> {
        let ReadLogs { epoch, readers, limit } = read;
        self.read_in(epoch, move |store| store.read_log_for_all(&readers, limit.min(MAX_FEED_KEYS))).await
    }

    /// Returns when [`LocalStore::read_log`] would find an item or a gap. The caller sets the deadline.
    ///
    /// # Errors
    /// As for [`LocalStore::read_in`].
    pub async fn await_log(&self, mut read: ReadLog) -> Result<(), StoreError> {
        let mut end = self.watch_log();
        loop {
            // An error would mean that the sender is gone, but the store owns it.
            drop(end.wait_for(|end| *end != read.from).await);
            match self.read_log(read.clone()).await? {
                Ok(page) if page.items.is_empty() => read.from = page.next,
                Ok(_) | Err(_) => return Ok(()),
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Answers a peer's [`LogEnd`].
    ///
    /// # Errors
    /// The store does not serve, or cannot store the settings.
    pub async fn answer_log_end(&self, LogEnd { settings, bucket, .. }: LogEnd) -> Result<LogEndReply, StoreError> {
        if bucket.is_some() {
            self.change(move |store| store.learn_settings(&settings)).await?;
        }
        let settings = self.settings().only_of(|of| Some(of) == bucket.as_ref());
        Ok(LogEndReply { end: self.log_end().await?, settings })
    }
}
