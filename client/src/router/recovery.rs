//! Notices that nodes are back, at their old address or at another one. No request waits for this.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{Router, fetch_layout};
use crate::connection::{DIAL_TIMEOUT, lock};

/// While nodes do not answer, their addresses are looked up this often.
const ADDRESS_CHECK: Duration = Duration::from_secs(5);

impl Router {
    /// Probes the nodes in the list that have not answered for some time.
    pub(super) fn probe_in_background(self: &Arc<Self>, addresses: &[String]) {
        let due = lock(&self.avoided).take_due_probes(addresses, Instant::now());
        for address in due {
            let router = Arc::clone(self);
            tokio::spawn(async move {
                if router.is_back(&address).await {
                    lock(&router.avoided).probed(&address, Instant::now());
                } else {
                    router.look_up_addresses().await;
                }
            });
        }
    }

    async fn is_back(&self, address: &str) -> bool {
        let answer = fetch_layout(&self.pool, address.to_owned(), self.cluster(), DIAL_TIMEOUT);
        matches!(tokio::time::timeout(DIAL_TIMEOUT, answer).await, Ok(Ok(_)))
    }

    /// Looks up the current addresses, because a node that does not answer may have moved.
    async fn look_up_addresses(&self) {
        let now = Instant::now();
        {
            let mut checked = lock(&self.addresses_checked);
            if checked.is_some_and(|checked| now.saturating_duration_since(checked) < ADDRESS_CHECK) {
                return;
            }
            *checked = Some(now);
        }
        self.refresh_map(now + DIAL_TIMEOUT).await;
    }
}
