//! Registers another directory for a member (R3, R15).
//!
//! The cluster knows a member by its name, and its directory by an id. There are three ways to a new directory:
//!
//! - The disk was lost. A node with an empty directory finds its name in a cluster's layout log, and asks a member to
//!   register the directory. A majority has to agree. The node could also be a stranger with a copied configuration, or
//!   its disk could be unmounted. So the node waits until the member has been down for `replace_disk_after`
//!   ([`starling_core::replacement`]).
//! - The directory turns out to be an old copy (R3). The node asks a member to register a new id, and starts empty. It waits
//!   while other members have lost data too.
//! - A read finds damage on the disk. The node proposes the new directory itself, and copies the readable data into it.
//!
//! The node then restarts under the registered identity. A registration is refused while the member may be running
//! elsewhere, because two nodes with one name would count each other's acknowledgements as their own.
//!
//! `register.rs` is the side of the member that is asked, and `take_place.rs` carries out what an operator decides.

mod register;
mod take_place;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use starling_core::ids::{DirectoryId, NodeId};
use starling_core::layout::Member;
use starling_core::name::NodeName;
use starling_core::replacement::difference;
use starling_core::ring::{Epoch, LogDecree, Ring};
use starling_gossip::{Peer, Standing};
use starling_proto::call_within;
use starling_proto::control::{Call, Registration, RegistrationError, call};
use starling_storage::{Health, Identity, StoreError};
use tokio::sync::watch;

use crate::cluster::Cluster;
use crate::cluster::standing::IF_ALL_ARE_COPIES;
use crate::support::proposer::{LayoutProposer, PROPOSAL_TIMEOUT, ProposalError};

/// Pause between two attempts.
const INTERVAL: Duration = Duration::from_secs(1);

/// The identity and the directory that the node has to restart with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RestartAs {
    /// The same directory, which now belongs to this member.
    SameDirectory(Identity),
    /// An empty directory. Nothing of the old one may be used.
    EmptyDirectory(Identity),
    /// A new directory that takes over what is readable in the old one.
    SalvagedDirectory(Identity),
    /// An empty directory, for a node that has left and handed off all its data.
    NewNode(Identity),
}

/// Why the directory cannot be replaced yet.
#[derive(Debug, thiserror::Error)]
pub(super) enum NotYet {
    #[error("this node belongs to no cluster")]
    NoCluster,
    #[error("no other member is alive")]
    Alone,
    #[error("there is no other member that could have the damaged data")]
    OnlyMember,
    #[error("readable data is copied first, for which {needed} bytes have to be free")]
    NoSpace { needed: u64 },
    #[error("another ring change came first")]
    Overtaken,
    #[error("no other member has learned of the new directory yet")]
    NotKnownElsewhere,
    #[error("no member answers that knows which deletions this directory has missed")]
    NoWitness,
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Proposal(#[from] ProposalError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

pub struct DiskReplacement {
    cluster: Arc<Cluster>,
    proposer: Arc<LayoutProposer>,
    restart: watch::Sender<Option<RestartAs>>,
    /// The last directory of each member that has asked this node to start empty.
    old_copies: Mutex<BTreeMap<NodeId, DirectoryId>>,
}

impl DiskReplacement {
    pub fn new(cluster: Arc<Cluster>, proposer: Arc<LayoutProposer>) -> Arc<DiskReplacement> {
        Arc::new(DiskReplacement { cluster, proposer, restart: watch::Sender::new(None), old_copies: Mutex::default() })
    }

    /// Restarts the node with another identity or directory.
    pub fn restart_as(&self, restart: RestartAs) {
        self.restart.send_replace(Some(restart));
    }

    pub fn restart_is_due(&self) -> bool {
        self.restart.borrow().is_some()
    }

    /// Returns when the node has to restart with another identity or directory.
    pub async fn restart_due(&self) -> RestartAs {
        let mut restart = self.restart.subscribe();
        loop {
            if let Some(restart) = &*restart.borrow_and_update() {
                return restart.clone();
            }
            if restart.changed().await.is_err() {
                // This cannot happen, because `self` holds the sender.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Asks a member to register this node's empty directory, because the cluster knows this node's name with another
    /// directory.
    pub async fn ask_to_replace(&self, ring: &Ring, member: &Member, address: &str) {
        let (own, cluster) = (self.cluster.store.identity().clone(), ring.cluster());
        let asked = Registration { name: own.name.clone(), directory: own.directory, in_place_of: None };
        match self.ask_to_register(address, call::register(asked)).await {
            // The answering member knows a newer log, which names this directory.
            Ok(node) if node == own.node => {}
            Ok(node) => {
                if let Err(error) = self.restart_as_member(node).await {
                    tracing::error!(%error, "cannot take the identity of the member with the lost directory");
                }
            }
            Err(refused) => {
                let config = &self.cluster.config;
                let difference = difference(member, &config.zone, &config.advertise);
                let difference = difference.map(|other| format!(". It also has {other}")).unwrap_or_default();
                self.cluster.exclude(format!(
                    "in cluster {cluster}, `{}` has directory {}, and this is directory {}, which is new{difference}. It \
                     cannot replace the other one yet: {refused}",
                    own.name,
                    ring.directory_of(member.node).unwrap_or(member.directory),
                    own.directory
                ));
            }
        }
    }

    /// Restarts as the member for which this new directory was registered.
    async fn restart_as_member(&self, node: NodeId) -> Result<(), StoreError> {
        self.cluster.store.change(move |store| store.replace_directory_of(node)).await?;
        tracing::warn!(%node, "this new directory replaces that of a member");
        let own = self.cluster.store.identity().clone();
        self.restart_as(RestartAs::SameDirectory(Identity { node, ..own }));
        Ok(())
    }

    /// Waits until this directory turns out to be an old copy, and replaces it with an empty one.
    pub async fn replace_old_copy(self: Arc<Self>) {
        let mut health = self.cluster.store.health();
        // The wait cannot fail, because this task holds the store, which holds the sender.
        drop(health.wait_for(|health| matches!(health, Health::Retired { .. })).await);
        self.repeat(|| self.try_to_start_empty()).await;
    }

    /// Waits until a read finds damage on the disk, and replaces the directory with one that takes over what is
    /// readable. Until a majority agrees, the node continues to serve what it can.
    pub async fn replace_damaged(self: Arc<Self>) {
        let mut damage = self.cluster.store.damage();
        let found = async {
            // The wait cannot fail, because this task holds the store, which holds the sender.
            let reason = damage.wait_for(Option::is_some).await.ok()?.clone()?;
            tracing::error!(reason, "the disk is damaged");
            Some(())
        };
        tokio::select! {
            Some(()) = found => {}
            () = self.successor_registered() => {}
        }
        self.repeat(|| self.try_to_salvage()).await;
    }

    /// Repeats an attempt until it succeeds, and logs each reason for a failure once.
    async fn repeat<F: Future<Output = Result<(), NotYet>>>(&self, attempt: impl Fn() -> F) {
        let mut logged = None;
        while let Err(reason) = attempt().await {
            let reason = reason.to_string();
            if logged.as_ref() != Some(&reason) {
                tracing::warn!(reason, "this directory cannot be replaced yet");
                logged = Some(reason);
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// # Errors
    /// The refusal of the last member that was asked.
    async fn try_to_start_empty(&self) -> Result<(), NotYet> {
        let ring = self.cluster.store.ring().ok_or(NotYet::NoCluster)?;
        let own = self.cluster.store.identity().clone();
        let directory = self.cluster.store.change(|store| store.replacement()).await?;
        let mut last = Err(NotYet::Alone);
        // The layout in this old copy is outdated, so the members that it lists may have left.
        let may_be_member =
            |peer: &Peer| peer.announcement.cluster == Some(ring.cluster()) || ring.is_member(peer.node);
        // Serving members are asked last, so that the log has their reason, and not that of another old copy.
        let serves = |peer: &Peer| peer.announcement.standing == Standing::Serving;
        let addresses =
            [false, true].map(|wanted| self.live_peers(|peer| may_be_member(peer) && serves(peer) == wanted));
        for address in addresses.concat() {
            let (name, in_place_of) = (own.name.clone(), Some(own.directory));
            match self.ask_to_register(&address, call::register(Registration { name, directory, in_place_of })).await {
                Ok(node) => {
                    tracing::warn!(%directory, "an empty directory replaces this one");
                    let identity = Identity { node, directory, ..own };
                    self.restart_as(RestartAs::EmptyDirectory(identity));
                    return Ok(());
                }
                Err(reason) => last = Err(NotYet::Refused(format!("{reason}. {IF_ALL_ARE_COPIES}"))),
            }
        }
        last
    }

    /// Returns when the layout log registers the successor id that this directory has chosen. The id may have been
    /// chosen before this process started.
    async fn successor_registered(&self) {
        let mut rings = self.cluster.watch_ring();
        loop {
            let ring = rings.borrow_and_update().clone();
            let registered = ring.and_then(|ring| ring.directory_of(self.cluster.id()));
            let drawn = self.cluster.store.read(|store| store.drawn_replacement()).await.ok().flatten();
            let is_serving = self.cluster.store.current_health() == Health::Serving;
            if drawn.is_some() && drawn == registered && is_serving {
                return;
            }
            if rings.changed().await.is_err() {
                // This cannot happen, because the borrowed cluster holds the sender.
                std::future::pending::<()>().await;
            }
        }
    }

    async fn try_to_salvage(&self) -> Result<(), NotYet> {
        let store = &self.cluster.store;
        let mut ring = store.ring().ok_or(NotYet::NoCluster)?;
        let own = store.identity().clone();
        if ring.members().len() < 2 {
            return Err(NotYet::OnlyMember);
        }
        self.check_space()?;
        let directory = store.change(|store| store.replacement()).await?;
        if ring.directory_of(own.node) != Some(directory) {
            self.cluster.serving_ring().map_err(|not| NotYet::Refused(not.reason))?;
            let decree = LogDecree::Register { node: own.node, directory };
            if !self.proposer.propose(&ring, decree, Instant::now() + PROPOSAL_TIMEOUT).await?.is_ours {
                return Err(NotYet::Overtaken);
            }
            ring = store.ring().ok_or(NotYet::NoCluster)?;
        }
        if !self.is_known_elsewhere(&ring).await {
            return Err(NotYet::NotKnownElsewhere);
        }
        self.leave_out_collected(directory).await?;
        tracing::warn!(%directory, "a new directory replaces this one and takes over what is readable");
        self.restart_as(RestartAs::SalvagedDirectory(Identity { directory, ..own }));
        Ok(())
    }

    /// # Errors
    /// [`NotYet::NoSpace`] if the disk has no room for a second copy of the readable data.
    pub(super) fn check_space(&self) -> Result<(), NotYet> {
        let needed = self.cluster.store.used_bytes() + self.cluster.config.store.disk_reserve;
        let is_enough = self.cluster.store.free_bytes().is_none_or(|free| free >= needed);
        if is_enough { Ok(()) } else { Err(NotYet::NoSpace { needed }) }
    }

    /// Whether another member has the newest entry of the layout log. The new directory starts without a log and has to
    /// learn the entry from somebody.
    async fn is_known_elsewhere(&self, ring: &Ring) -> bool {
        let before = Epoch(ring.epoch().0 - 1);
        for address in self.live_peers(|peer| ring.is_member(peer.node)) {
            if self.cluster.fetch_log(&address, before).await.is_ok_and(|log| !log.is_empty()) {
                return true;
            }
        }
        false
    }

    /// The addresses of other live nodes.
    fn live_peers(&self, is_wanted: impl Fn(&Peer) -> bool) -> Vec<String> {
        let view = self.cluster.view();
        let others = view.live().filter(|peer| peer.node != self.cluster.id() && is_wanted(peer));
        others.map(|peer| peer.announcement.address.as_str().to_owned()).collect()
    }

    async fn ask_to_register(
        &self,
        address: &str,
        register: Call<Result<NodeId, RegistrationError>>,
    ) -> Result<NodeId, String> {
        let control = self.cluster.control_at(address).await.map_err(|error| error.to_string())?;
        // Wait longer than the member waits for a majority, so that its answer always arrives in time.
        let answer = control.ask(call_within(PROPOSAL_TIMEOUT + INTERVAL), &register).await;
        answer.map_err(|error| error.to_string())?.map_err(|refused| refused.to_string())
    }
}

/// The member with that name in any layout in effect, unless it is declared dead. If two members have had the name,
/// returns the newer member.
pub fn member_named<'a>(ring: &'a Ring, name: &NodeName) -> Option<&'a Member> {
    let newest = ring.newest().member_named(name);
    let any = || ring.members().into_values().find(|member| member.name == *name);
    newest.or_else(any).filter(|member| !ring.is_dead(member.node))
}
