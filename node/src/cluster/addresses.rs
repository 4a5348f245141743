//! Where the other nodes are.
//!
//! Each node stores the last address of every member. After a restart it finds the members at these addresses, even if
//! no name resolves. It also looks the names up repeatedly, because nodes move.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use starling_core::fault::{self, Fault};
use starling_core::ids::NodeId;

use crate::cluster::Cluster;
use crate::cluster::own_address::shares_family;

/// Pause before the node tries again to store addresses, for example because the disk was full.
const RETRY_AFTER: Duration = Duration::from_secs(1);

impl Cluster {
    /// Keeps the last addresses of the members, on the disk and in [`Names`](starling_proto::names::Names).
    pub async fn follow_addresses(self: Arc<Self>) {
        let (mut view, mut ring) = (self.watch_gossip(), self.watch_ring());
        loop {
            view.mark_unchanged();
            ring.mark_unchanged();
            let are_stored = self.note_addresses().await;
            tokio::select! {
                Ok(()) = view.changed() => {}
                Ok(()) = ring.changed() => {}
                () = tokio::time::sleep(RETRY_AFTER), if !are_stored => {}
                // Both channels have closed, so the node is stopping.
                else => break,
            }
        }
    }

    /// Returns false if the addresses are not on disk yet.
    async fn note_addresses(&self) -> bool {
        for peer in self.view().peers.values() {
            self.names.note_seen(peer.announcement.address.as_str(), peer.run.gossip);
        }
        let Some(last) = self.member_addresses() else { return true };
        for (node, at) in &last {
            self.addresses_of(*node).for_each(|address| self.names.note_seen(&address, *at));
        }
        self.last_addresses.store(Arc::new(last.clone()));
        if last == self.store.last_addresses() {
            return true;
        }
        if self.store.disk_is_full() {
            return false;
        }
        let stored = self.store.change(move |store| store.set_last_addresses(last)).await;
        if let Err(error) = &stored {
            tracing::debug!(%error, "cannot store the addresses of the members");
        }
        stored.is_ok()
    }

    /// The last address of each member whose address differs from the one in the layout. `None` without a layout.
    fn member_addresses(&self) -> Option<BTreeMap<NodeId, SocketAddr>> {
        let forgets = fault::is_on(Fault::ForgetAddresses);
        let (view, stored) = (self.view(), if forgets { BTreeMap::new() } else { self.store.last_addresses() });
        let last = |node| view.peer(node).map(|peer| peer.run.gossip).or_else(|| stored.get(&node).copied());
        let ring = self.store.ring()?;
        let found = ring.members().into_iter().filter_map(|(node, member)| Some((node, member, last(node)?)));
        Some(found.filter(|(_, member, at)| member.address != at.to_string()).map(|(node, _, at)| (node, at)).collect())
    }

    /// The address that clients get for a node. A name that this node cannot resolve may not resolve for clients
    /// either, so they get the last known IP address.
    pub fn current_address(&self, advertised: &str) -> String {
        self.names.current(advertised)
    }

    /// Where gossip should look for nodes: at the seeds, and at the last addresses of members that are not seen alive.
    /// A name is looked up if no live node is known at its address.
    pub fn gossip_seeds(&self) -> BTreeSet<SocketAddr> {
        let view = self.view();
        let live: BTreeSet<SocketAddr> = view.live().map(|peer| peer.run.gossip).collect();
        let members: Vec<NodeId> = self.store.ring().map_or_else(Vec::new, |ring| ring.members().into_keys().collect());
        let absent = members.into_iter().filter(|node| !view.is_alive(*node)).flat_map(|node| self.addresses_of(node));
        let find = |address: String| {
            let found = self.names.last_known(&address);
            if found.iter().all(|address| !live.contains(address)) {
                self.names.look_up(&address);
            }
            found
        };
        let found = self.config.seeds.iter().cloned().chain(absent).flat_map(find);
        found.filter(|address| shares_family(self.config.listen, *address)).collect()
    }
}
