//! Guards against incomplete backups by the CLI of c5a66c9. That CLI cannot see ordered buckets or indexes, and would
//! report success without them. The node refuses such a backup of the whole cluster.
//!
//! No single call can be refused: only the change of `last_backup` is unique to a backup, and the CLI ignores its failure.
//! So the node recognises the sequence of control calls with which the CLI reads the definitions of a restore point.
//! The CLI writes the manifest afterwards, so a refused backup leaves no restore point.
//!
//! A backup with `--bucket` saves no users, so it lacks the final `whoami`, and its calls resemble those of a restore.
//! It stores its restore point and exits with 0. The node can only refuse the change of `last_backup`, so that `doctor`
//! does not count the backup. The CLI prints that refusal.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Instant;

use starling_core::name::BucketName;
use starling_core::settings::{AnySetting, BucketSettings};
use starling_proto::ServerError;
use starling_proto::control::{ControlError, SettingsChange};
use starling_proto::login::{Denied, DeniedKind};
use starling_proto::trace::Trace;

use crate::node::Node;
use crate::server::compat::bucket_types::KnownTypes;

/// How far a control connection is in the sequence `layout`, `settings`, `whoami`.
#[derive(Clone, Copy, Default)]
pub enum RecentCalls {
    Layout,
    LayoutThenSettings,
    #[default]
    Other,
}

impl RecentCalls {
    /// Returns whether the call completes the sequence.
    pub fn record(&mut self, name: &str) -> bool {
        match (std::mem::take(self), name) {
            (_, "ControlService.layout") => *self = RecentCalls::Layout,
            (RecentCalls::Layout, "ControlService.settings") => *self = RecentCalls::LayoutThenSettings,
            (RecentCalls::LayoutThenSettings, "ControlService.whoami") => return true,
            _ => {}
        }
        false
    }
}

/// # Errors
/// The backup would be incomplete, or this node cannot tell. The CLI retries only the latter, on another node.
pub async fn check_backup(node: &Node, types: KnownTypes) -> Result<(), ServerError> {
    let refusal = "this CLI is too old to back up a cluster that has ordered buckets or indexes: upgrade the CLI";
    match has_hidden_data(node, types, None).await {
        Ok(false) => Ok(()),
        // The CLI would report any other error as a timeout, or advise an upgrade of the node.
        Ok(true) => Err(Denied::new(DeniedKind::Forbidden, refusal).into()),
        Err(reason) => {
            Err(ServerError::new(ErrorKind::Other, format!("cannot check for ordered buckets and indexes: {reason}")))
        }
    }
}

/// # Errors
/// The change would record an incomplete backup, or this node cannot tell.
pub async fn check_last_backup(node: &Node, types: KnownTypes, change: &SettingsChange) -> Result<(), ControlError> {
    let records_backup = change.changes.get(AnySetting::LAST_BACKUP).is_some_and(Option::is_some);
    if !records_backup || !types.is_client_without_ordered_types() {
        return Ok(());
    }
    let name = change.bucket.as_str();
    match Box::pin(has_hidden_data(node, types, Some(name))).await {
        Ok(false) => Ok(()),
        Ok(true) => {
            tracing::warn!(bucket = %name, "refused to record a backup that lacks ordered buckets or indexes: upgrade the CLI");
            Err(ControlError::Invalid(format!(
                "the backup of {name} is incomplete, because this CLI is too old to save the indexes of {name} or an \
                 ordered bucket of that name: upgrade the CLI, and back up again"
            )))
        }
        // The CLI treats this variant as temporary. After a permanent error, `--follow` never records again.
        Err(reason) => Err(ControlError::Incomplete(format!("cannot check for ordered buckets and indexes: {reason}"))),
    }
}

/// Checks the buckets of all types that have this name, or all buckets if `name` is None.
async fn has_hidden_data(node: &Node, types: KnownTypes, name: Option<&str>) -> Result<bool, String> {
    let is_selected = |bucket: &BucketName| name.is_none_or(|name| bucket.as_str() == name);
    let is_hidden = |bucket: &BucketName| is_selected(bucket) && !types.include(bucket);
    let hidden = node.cluster.store.settings().only_of(is_hidden);
    if hidden.buckets().any(|(bucket, _)| hidden.of(bucket) != BucketSettings::default()) {
        return Ok(true);
    }
    let indexes = node.indexes.definitions().await.map_err(|error| error.to_string())?;
    if indexes.iter().any(|(bucket, _)| is_selected(bucket)) {
        return Ok(true);
    }
    let deadline = Instant::now() + node.cluster.config.request_timeout;
    let request = node.coordinator.request(Trace::random(), deadline).map_err(|not_serving| not_serving.reason)?;
    // An empty table has no records, so only the catalog shows it.
    let tables = node.coordinator.table_buckets(&request).await.map_err(|error| error.to_string())?;
    let buckets = Arc::clone(&node.coordinator).list_buckets(request).await.map_err(|error| error.to_string())?;
    Ok(buckets.iter().chain(&tables).any(is_hidden))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_backup(calls: &str) -> bool {
        let mut recent = RecentCalls::default();
        calls.split(' ').any(|call| recent.record(&format!("ControlService.{call}")))
    }

    #[test]
    fn only_a_backup_of_the_whole_cluster_is_recognised() {
        assert!(is_backup("settings settings change_settings layout settings whoami"));
        assert!(!is_backup("whoami settings settings layout settings change_settings"), "--bucket");
        assert!(!is_backup("layout settings change_settings settings settings layout settings"), "restore");
        assert!(!is_backup("layout settings export_accounts whoami"), "restore --users");
        assert!(!is_backup("settings settings settings settings whoami"), "a program that polls");
    }
}
