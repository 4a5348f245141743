//! Notices that nodes are back, at their old address or at another one. No request waits for this.

use std::sync::Arc;
use std::time::{Duration, Instant};

use starling_core::layout::size_factor;

use super::{Router, fetch_layout};
use crate::connection::{DIAL_TIMEOUT, lock};

/// The pause between address lookups while a node does not answer, with up to 8 members.
const ADDRESS_CHECK: Duration = Duration::from_secs(5);
const MAX_ADDRESS_CHECK: Duration = Duration::from_secs(60);

impl Router {
    /// Probes the nodes in the list that have not answered for some time.
    pub(super) fn probe_in_background(self: &Arc<Self>, addresses: &[String]) {
        let due = lock(&self.nodes).take_due_probes(addresses, Instant::now());
        for address in due {
            let router = Arc::clone(self);
            tokio::spawn(async move {
                let sent = Instant::now();
                if router.is_back(&address).await {
                    router.measure_after_probe(&address, sent).await;
                    lock(&router.nodes).probed(&address, Instant::now());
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
        let (now, interval) = (Instant::now(), address_check_interval(self.layout().members().len()));
        {
            let mut checked = lock(&self.addresses_checked);
            if checked.is_some_and(|checked| now.saturating_duration_since(checked) < interval) {
                return;
            }
            *checked = Some(now);
        }
        self.refresh_map(now + DIAL_TIMEOUT).await;
    }
}

/// In a larger cluster, a lookup returns more bytes, and a stale address affects a smaller share of the requests.
fn address_check_interval(members: usize) -> Duration {
    (ADDRESS_CHECK * size_factor(members)).min(MAX_ADDRESS_CHECK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_looked_up_less_often_in_a_larger_cluster() {
        let seconds = [1, 8, 9, 30, 100, 1024].map(|members| address_check_interval(members).as_secs());
        assert_eq!(seconds, [5, 5, 10, 20, 60, 60]);
    }
}
