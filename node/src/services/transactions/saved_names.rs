//! Restores the [names of transactions](SavedName) from the backup of another cluster.

use futures::future::try_join_all;
use starling_core::transaction::{Reply, SavedName};
use starling_proto::data::RequestError;

use super::Transactions;
use crate::services::coordinator::{Request, invalid, key_busy};

impl Transactions {
    /// A name that has a verdict in this cluster keeps it, so the call can be repeated.
    pub(crate) async fn restore_names(&self, request: &Request, names: &[SavedName]) -> Result<(), RequestError> {
        if names.len() > SavedName::MAX_PER_CALL {
            return Err(invalid(format!("a call restores at most {} names", SavedName::MAX_PER_CALL)));
        }
        try_join_all(names.iter().map(|name| self.restore_name(request, name))).await.map(drop)
    }

    async fn restore_name(&self, request: &Request, name: &SavedName) -> Result<(), RequestError> {
        let call = name.restoring_call(self.cluster.expiry_time().now, rand::random()).map_err(invalid)?;
        let reply = self.coordinator.take_step(request, call).await?;
        let has_verdict = matches!(reply, Reply::Decided(Ok(_)) | Reply::NameInUse(_) | Reply::CommittedAfter(_));
        if has_verdict { Ok(()) } else { Err(key_busy()) }
    }
}
