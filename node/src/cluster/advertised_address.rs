//! Warns if another node answers at the address that this node advertises, as happens when a configuration is copied.
//! Peers then talk to the wrong node, and nothing else in this node's log would explain it.

use std::sync::Arc;
use std::time::Duration;

use starling_core::ids::NodeId;

use crate::cluster::Cluster;

const INTERVAL: Duration = Duration::from_secs(10);

impl Cluster {
    /// Dials the advertised address, but only while gossip shows another node at that address. Never returns.
    pub async fn watch_advertised_address(self: Arc<Self>) {
        let mut is_logged = false;
        loop {
            tokio::time::sleep(INTERVAL).await;
            let other = if self.shares_address() { self.other_node_at_own_address().await } else { None };
            if let Some(name) = other.as_ref().filter(|_| !is_logged) {
                let advertise = &self.config.advertise;
                tracing::warn!(
                    advertise,
                    %name,
                    "another node answers at the address that this node advertises, so nobody reaches this one: set \
                     `advertise` to an address of its own"
                );
            }
            // Logged once, until this node answers there itself.
            is_logged = other.is_some();
        }
    }

    fn shares_address(&self) -> bool {
        let view = self.view();
        let live = view.live().map(|peer| (peer.node, peer.announcement.address.as_str()));
        is_shared(&self.config.advertise, self.id(), live)
    }

    /// The name of the node that answers; none if it is this one, or nobody answers.
    async fn other_node_at_own_address(&self) -> Option<String> {
        let (_, hello) = self.control_and_hello_at(&self.config.advertise).await.ok()?;
        (hello.node.node != self.id()).then(|| hello.node.name.to_string())
    }
}

/// Whether one of the live nodes other than `own` advertises this address. After the loss of a disk, this node's earlier run
/// counts as another node for some seconds.
fn is_shared<'a>(address: &str, own: NodeId, mut live: impl Iterator<Item = (NodeId, &'a str)>) -> bool {
    live.any(|(node, advertised)| node != own && advertised == address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_shared_if_another_live_node_advertises_it() {
        let is_shared = |own| is_shared("a:1", NodeId(own), [(NodeId(1), "a:1"), (NodeId(2), "b:1")].into_iter());
        assert!(!is_shared(1) && is_shared(2));
    }
}
