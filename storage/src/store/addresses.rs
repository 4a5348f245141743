//! The addresses at which the members were last reached. A node uses them if it restarts while DNS names do not
//! resolve.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use starling_core::ids::NodeId;

use super::Store;
use crate::error::StoreError;
use crate::meta;
use crate::shared::lock;

impl Store {
    pub fn last_addresses(&self) -> BTreeMap<NodeId, SocketAddr> {
        lock(&self.shared.addresses).clone()
    }

    /// Replaces the last addresses. Nothing is written if they have not changed. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError::Unknown`] if they could not be stored, [`StoreError::Refused`] if the store does not serve.
    pub fn set_last_addresses(&self, addresses: BTreeMap<NodeId, SocketAddr>) -> Result<(), StoreError> {
        let _one_at_a_time = lock(&self.shared.meta_change);
        self.check_health()?;
        // The addresses are not locked during the write, so readers do not wait for the disk.
        if self.last_addresses() != addresses {
            self.write_meta(|batch| meta::write_addresses(batch, &addresses))?;
            *lock(&self.shared.addresses) = addresses;
        }
        Ok(())
    }
}
