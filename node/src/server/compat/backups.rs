//! Refuses a backup of the whole cluster by the CLI of c5a66c9 if the cluster has ordered buckets or indexes. That CLI
//! cannot see them, and would report success without them.
//!
//! No single call can be refused: only the change of `last_backup` is unique to a backup, and the CLI ignores its failure.
//! So the node recognises the sequence of control calls with which the CLI reads the definitions of a restore point.
//! The CLI writes the manifest afterwards, so a refused backup leaves no restore point. A backup with `--bucket`
//! saves no users, so it lacks the final `whoami` and keeps working.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Instant;

use starling_core::settings::BucketSettings;
use starling_proto::ServerError;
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
    match has_hidden_data(node, types).await {
        Ok(false) => Ok(()),
        // The CLI would report any other error as a timeout, or advise an upgrade of the node.
        Ok(true) => Err(Denied::new(DeniedKind::Forbidden, refusal).into()),
        Err(reason) => {
            Err(ServerError::new(ErrorKind::Other, format!("cannot check for ordered buckets and indexes: {reason}")))
        }
    }
}

async fn has_hidden_data(node: &Node, types: KnownTypes) -> Result<bool, String> {
    let hidden = node.cluster.store.settings().only_of(|bucket| !types.include(bucket));
    let has_settings = hidden.buckets().any(|(bucket, _)| hidden.of(bucket) != BucketSettings::default());
    if has_settings || !node.indexes.definitions().await.map_err(|error| error.to_string())?.is_empty() {
        return Ok(true);
    }
    let deadline = Instant::now() + node.cluster.config.request_timeout;
    let request = node.coordinator.request(Trace::random(), deadline).map_err(|not_serving| not_serving.reason)?;
    let buckets = Arc::clone(&node.coordinator).list_buckets(request).await.map_err(|error| error.to_string())?;
    Ok(buckets.iter().any(|bucket| !types.include(bucket)))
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
