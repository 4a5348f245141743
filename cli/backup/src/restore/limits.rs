//! Lifts the limits of a bucket while a restore writes keys that exceed them.
//!
//! A bucket holds such keys after a merge, or after its limits were lowered. The operator cannot raise the limits for the
//! restore, because `--replace` sets them back before it writes. Limits that differ from the backup are a later decision of the
//! operator, and stay in force.

use futures::lock::Mutex;
use starling_client::ErrorKind;
use starling_client::proto::control::SettingsChange;
use starling_core::coordinate::MAX_OBJECT_BYTES;
use starling_core::name::BucketName;
use starling_core::settings::{Changes, MAX_SIBLINGS, Setting};

use super::Restore;
use crate::definitions::{SavedBucket, wait_for_members};
use crate::{BackupError, CALL_TIMEOUT};

pub(super) struct Limits<'a> {
    restore: &'a Restore,
    bucket: BucketName,
    saved: Option<&'a SavedBucket>,
    /// The changes that put the limits back. None until a value is refused.
    undo: Mutex<Option<Changes>>,
}

impl<'a> Limits<'a> {
    pub fn new(restore: &'a Restore, bucket: BucketName, saved: Option<&'a SavedBucket>) -> Limits<'a> {
        Limits { restore, bucket, saved, undo: Mutex::new(None) }
    }

    /// Does nothing the second time, or if the user may not change settings.
    pub async fn lift(&self) -> Result<(), BackupError> {
        let mut undo = self.undo.lock().await;
        let (None, Some(saved)) = (&*undo, self.saved) else { return Ok(()) };
        let settings = self.restore.control().await?.settings(CALL_TIMEOUT).await?;
        let (undo, mut lifted) = (undo.insert(Changes::new()), Changes::new());
        let of_siblings = (!self.bucket.is_typed()).then_some((Setting::MaxSiblings, MAX_SIBLINGS));
        for (setting, most) in of_siblings.into_iter().chain([(Setting::MaxObjectSize, MAX_OBJECT_BYTES)]) {
            let own = settings.registers(&self.bucket).and_then(|own| own.get(setting.name())?.text.as_ref());
            if own == saved.setting(setting.name()) {
                undo.insert(setting.name().to_owned(), own.cloned());
                lifted.insert(setting.name().to_owned(), Some(most.to_string()));
            }
        }
        match self.change(lifted).await {
            Err(BackupError::Cluster(error)) if error.kind() == ErrorKind::Denied => undo.clear(),
            changed => changed?,
        }
        Ok(())
    }

    pub async fn put_back(&self) -> Result<(), BackupError> {
        let undo = self.undo.lock().await.take();
        self.change(undo.unwrap_or_default()).await
    }

    async fn change(&self, changes: Changes) -> Result<(), BackupError> {
        if changes.is_empty() {
            return Ok(());
        }
        let (control, bucket) = (self.restore.control().await?, self.bucket.clone());
        let registers = control.change_settings(SettingsChange { bucket, changes }, CALL_TIMEOUT).await?;
        wait_for_members(&control, &self.bucket, &registers).await.map(drop)
    }
}
