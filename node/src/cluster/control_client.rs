//! Short control connections to other nodes, and the addresses to dial them at.

use std::net::SocketAddr;
use std::time::Duration;

use starling_core::ids::{ClusterId, NodeId};
use starling_core::name::NodeName;
use starling_proto::call_within;
use starling_proto::control::{ControlChannel, call};
use starling_proto::hello::{Class, Hello, HelloError, NodeIdentity, ServerHello};
use starling_proto::network::{Network, dial};

use crate::cluster::Cluster;

const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(2);

impl Cluster {
    /// A control connection for a few calls.
    ///
    /// # Errors
    /// [`HelloError`] if the node cannot be reached.
    pub async fn control_at(&self, address: &str) -> Result<ControlChannel, HelloError> {
        Ok(self.control_and_hello_at(address).await?.0)
    }

    /// As [`Cluster::control_at`], with the [`ServerHello`] in which the node introduces itself.
    ///
    /// # Errors
    /// As for [`Cluster::control_at`].
    pub async fn control_and_hello_at(&self, address: &str) -> Result<(ControlChannel, ServerHello), HelloError> {
        self.dial_control(&*self.network, address).await
    }

    /// As [`Cluster::control_and_hello_at`], over another network than the node's usual one.
    pub(crate) async fn dial_control(
        &self,
        network: &dyn Network,
        address: &str,
    ) -> Result<(ControlChannel, ServerHello), HelloError> {
        let hello = Hello::of_node(Class::Control, None, self.node_identity());
        let (stream, answer) = dial(network, address, &hello, DIAL_TIMEOUT).await?;
        Ok((ControlChannel::spawn(stream, &answer), answer))
    }

    /// Fetches and merges the settings of the node at this address, which has to belong to `cluster`.
    ///
    /// # Errors
    /// The node cannot be reached, or belongs to another cluster. The check matters because merged settings cannot be
    /// removed again.
    pub async fn merge_settings_from(&self, address: &str, cluster: ClusterId) -> anyhow::Result<()> {
        let (control, hello) = self.control_and_hello_at(address).await?;
        anyhow::ensure!(hello.cluster == Some(cluster), "a node of another cluster answers at {address}");
        let theirs = control.ask(call_within(SETTINGS_TIMEOUT), &call::settings()).await?;
        // Equal settings need no write, so the fetch succeeds even if this node's disk is full or slow.
        if theirs == *self.store.settings() {
            return Ok(());
        }
        Ok(self.store.change(move |store| store.learn_settings(&theirs)).await?)
    }

    /// A control connection to the node with this name, at the address that it advertises.
    ///
    /// # Errors
    /// The node cannot be reached, or another node answers at the address because a configuration was copied. That
    /// node's answers must not be mistaken for those of the named node.
    pub async fn control_of_named(&self, name: &NodeName, address: &str) -> Result<ControlChannel, String> {
        let (control, hello) = self.control_and_hello_at(address).await.map_err(|error| error.to_string())?;
        if hello.node.name == *name {
            return Ok(control);
        }
        Err(format!(
            "{} answers at {address}, which {name} advertises: set `advertise` of {name} to an address of its own, and \
             start it again",
            hello.node.name
        ))
    }

    /// A control connection to a node at any of its known addresses; none if it cannot be reached.
    pub async fn control_of(&self, node: NodeId) -> Option<(ControlChannel, ServerHello)> {
        self.control_over(&*self.network, node).await
    }

    /// As [`Cluster::control_of`], over another network than the node's usual one.
    pub(crate) async fn control_over(
        &self,
        network: &dyn Network,
        node: NodeId,
    ) -> Option<(ControlChannel, ServerHello)> {
        self.control_if(network, node, |found| !self.is_impostor(found)).await
    }

    /// As [`Cluster::control_of`], whatever name the node has. The caller has to check the name.
    pub(super) async fn control_under_any_name(&self, node: NodeId) -> Option<(ControlChannel, ServerHello)> {
        self.control_if(&*self.network, node, |_| true).await
    }

    async fn control_if(
        &self,
        network: &dyn Network,
        node: NodeId,
        is_accepted: impl Fn(&NodeIdentity) -> bool,
    ) -> Option<(ControlChannel, ServerHello)> {
        for address in self.addresses_of(node) {
            match self.dial_control(network, &address).await {
                Ok((control, hello)) if hello.node.node == node && is_accepted(&hello.node) => {
                    return Some((control, hello));
                }
                Ok(_) => tracing::debug!(%node, address, "another node answers there"),
                Err(error) => tracing::debug!(%node, address, %error, "cannot connect"),
            }
        }
        None
    }

    /// The addresses to try, in order. The address from gossip comes first. The address in the layout follows, because
    /// gossip may be forged in a cluster without TLS. A node that gossip does not know may have moved, so its last IP
    /// address comes last. For DNS names, [`Names`] remembers the last addresses.
    ///
    /// [`Names`]: starling_proto::names::Names
    pub(super) fn addresses_of(&self, node: NodeId) -> impl Iterator<Item = String> + use<> {
        let gossiped = self.view().peer(node).map(|peer| peer.announcement.address.as_str().to_owned());
        let in_layout = self.store.ring().and_then(|ring| Some(ring.members().get(&node)?.address.clone()));
        let in_layout = in_layout.filter(|address| gossiped.as_ref() != Some(address));
        let has_name = in_layout.as_ref().is_some_and(|address| address.parse::<SocketAddr>().is_err());
        let may_have_moved = gossiped.is_none() && !has_name;
        let last = self.last_addresses.load().get(&node).filter(|_| may_have_moved).map(ToString::to_string);
        gossiped.into_iter().chain(in_layout).chain(last)
    }
}
