//! The side of the member that is asked to register a directory.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use starling_core::fault::{self, Fault};
use starling_core::ids::{DirectoryId, NodeId};
use starling_core::name::NodeName;
use starling_core::replacement::{Claim, Holder, NotNow};
use starling_core::ring::{LogDecree, Ring};
use starling_gossip::{Conflict, Standing};
use starling_proto::call_within;
use starling_proto::control::{NodeStanding, Registration, RegistrationError, call};
use starling_proto::hello::Class;

use super::{DiskReplacement, member_named};
use crate::cluster::standing::IF_ALL_ARE_COPIES;
use crate::runtime::lock;
use crate::support::proposer::PROPOSAL_TIMEOUT;

const VIEW_TIMEOUT: Duration = Duration::from_secs(2);

impl DiskReplacement {
    /// Registers a directory for the member with that name. `is_confirmed`: an operator has decided it.
    ///
    /// # Errors
    /// [`RegistrationError`]. If no majority answered in time, the directory may still be registered later.
    pub async fn register(&self, asked: Registration, is_confirmed: bool) -> Result<NodeId, RegistrationError> {
        let Registration { name, directory, in_place_of } = asked;
        let ring = self.cluster.serving_ring().map_err(|not| RegistrationError::Unavailable(not.reason))?;
        let node = member_named(&ring, &name).ok_or_else(|| RegistrationError::NoMember(name.clone()))?.node;
        if ring.directory_of(node) == Some(directory) {
            return Ok(node);
        }
        if ring.is_retired(directory) {
            return Err(RegistrationError::Retired(directory));
        }
        let replaces_registered = in_place_of.is_some() && in_place_of == ring.directory_of(node);
        if is_confirmed && in_place_of.is_some() && !replaces_registered {
            return Err(RegistrationError::Unavailable(format!("`{name}` has another directory by now: look again")));
        }
        let runs_with_it =
            self.cluster.view().peer(node).is_some_and(|peer| peer.announcement.run.directory == directory);
        let claim = match (is_confirmed, replaces_registered || runs_with_it) {
            (true, true) => Claim::TakenBack,
            (true, false) => Claim::Confirmed,
            (false, true) => Claim::Successor,
            (false, false) => Claim::Newcomer,
        };
        self.check_claim(claim, node, directory, replaces_registered).map_err(|not| self.explain(not, &name))?;
        let deadline = Instant::now() + PROPOSAL_TIMEOUT;
        if replaces_registered && !is_confirmed {
            lock(&self.old_copies).extend(in_place_of.map(|old| (node, old)));
            self.check_others_have_data(&ring, node).await?;
        }
        if matches!(claim, Claim::Newcomer | Claim::Confirmed) {
            self.check_majority_misses(&ring, node, &name).await?;
        }
        let chosen = self.proposer.propose(&ring, LogDecree::Register { node, directory }, deadline).await;
        if !chosen.map_err(|error| RegistrationError::Unavailable(error.to_string()))?.is_ours {
            return Err(RegistrationError::Unavailable("another change of the ring came first".to_owned()));
        }
        tracing::warn!(%node, %name, %directory, ?claim, "registered a new directory for a member");
        Ok(node)
    }

    fn check_claim(
        &self,
        claim: Claim,
        node: NodeId,
        directory: DirectoryId,
        asks_for_itself: bool,
    ) -> Result<(), NotNow> {
        let away = self.cluster.down_since.durations(Instant::now()).get(&node).copied().unwrap_or_default();
        let holder = Holder { may_be_alive: self.may_run_elsewhere(node, directory, asks_for_itself), away };
        claim.check(holder, self.cluster.config.replace_disk_after)
    }

    /// An old copy starts empty only while no other member has lost data. Several old copies may hold all replicas of a key.
    async fn check_others_have_data(&self, ring: &Ring, node: NodeId) -> Result<(), RegistrationError> {
        let others = ring.survivors(&[node].into()).into_iter();
        let asked = others.map(|other| async move { self.has_lost_data(ring, other).await.then_some(other) });
        let lacking: Vec<NodeId> = futures::future::join_all(asked).await.into_iter().flatten().collect();
        if lacking.is_empty() || fault::is_on(Fault::EmptySeveralOldCopies) {
            return Ok(());
        }
        Err(RegistrationError::Unavailable(format!(
            "other members have lost data too ({}), so this old copy keeps its data. To give that data up, start the node on \
             an empty directory",
            self.cluster.names_in(ring, &lacking).join(", ")
        )))
    }

    /// Asks the member itself, because gossip is seconds behind when nodes start together.
    async fn has_lost_data(&self, ring: &Ring, node: NodeId) -> bool {
        let (store, registered) = (&self.cluster.store, ring.directory_of(node));
        if node == self.cluster.id() {
            return store.rebuilding_count() > 0;
        }
        let ask =
            async { self.cluster.control_of(node).await?.0.ask(call_within(VIEW_TIMEOUT), &call::status()).await.ok() };
        match tokio::time::timeout(VIEW_TIMEOUT, ask).await.ok().flatten() {
            Some(status) => {
                // `restore-copies` restarts the old copies, and a node that stops does not say whether it is one.
                let is_unused = matches!(
                    status.standing,
                    NodeStanding::Excluded(_) | NodeStanding::Uninitialised | NodeStanding::Stopping
                );
                is_unused || Some(status.run.directory) != registered || status.conditions().rebuilding_partitions > 0
            }
            // The member may be restarting with the empty directory that was registered a moment ago.
            None => {
                let was_rebuilding = self.cluster.view().peer(node).is_some_and(|peer| peer.announcement.is_rebuilding);
                let is_old_copy = lock(&self.old_copies).get(&node).is_some_and(|old| Some(*old) == registered);
                is_old_copy || was_rebuilding || registered.and_then(|directory| store.last_run_of(directory)).is_none()
            }
        }
    }

    fn explain(&self, not: NotNow, name: &NodeName) -> RegistrationError {
        match not {
            NotNow::Alive => RegistrationError::Alive(name.clone()),
            NotNow::TooEarly { left } => {
                // Round up to minutes, so that the message stays the same between attempts and is not logged each time.
                let left = Duration::from_secs(left.as_secs().div_ceil(60) * 60);
                RegistrationError::Unavailable(format!(
                    "`{name}` may still come back with its data. It counts as lost after {} away \
                     (`replace_disk_after`), which is in {}. If its disk is lost for good, `starling node \
                     replace-disk {name}` replaces it now; if this node was started by mistake, or its disk is not \
                     mounted, stop it",
                    humantime::format_duration(self.cluster.config.replace_disk_after),
                    humantime::format_duration(left),
                ))
            }
        }
    }

    /// Checks that a majority considers the member down. The gossip view of a single node may be wrong.
    ///
    /// # Errors
    /// [`RegistrationError`] if no majority confirms that the member is down.
    async fn check_majority_misses(&self, ring: &Ring, node: NodeId, name: &NodeName) -> Result<(), RegistrationError> {
        let own = self.cluster.id();
        let others = ring.acceptors().into_iter().filter(|acceptor| *acceptor != own && *acceptor != node);
        let asked = others.map(|acceptor| async move {
            let (control, _) = self.cluster.control_of(acceptor).await?;
            let view = control.ask(call_within(VIEW_TIMEOUT), &call::cluster()).await.ok()?;
            Some((acceptor, view.peers.iter().any(|peer| peer.node == node && peer.alive)))
        });
        // This node does not see the member, or it would have refused already.
        let mut missed_by = BTreeSet::from([own]);
        for (acceptor, is_alive) in futures::future::join_all(asked).await.into_iter().flatten() {
            if is_alive {
                return Err(RegistrationError::Alive(name.clone()));
            }
            missed_by.insert(acceptor);
        }
        if ring.has_majority_in(&missed_by) {
            Ok(())
        } else {
            let no_majority = self.proposer.no_majority(ring, None);
            Err(RegistrationError::Unavailable(format!("{no_majority}. {IF_ALL_ARE_COPIES}")))
        }
    }

    /// Whether the member may still serve with its registered directory. A member that asks for itself, and announces
    /// that it does not serve, does not count.
    fn may_run_elsewhere(&self, node: NodeId, directory: DirectoryId, asks_for_itself: bool) -> bool {
        let view = self.cluster.view();
        let runs_twice = |conflict: &Conflict| matches!(conflict, Conflict::Runs { node: of, .. } if *of == node);
        if node == self.cluster.id() || view.conflicts.iter().any(runs_twice) {
            return true;
        }
        match view.peer(node).filter(|peer| peer.alive) {
            // The node has already restarted with this directory. This member may not know of the registration yet. The
            // registration may also be lost, if only the restarted node knew of it.
            Some(peer) if peer.announcement.run.directory == directory => false,
            Some(peer) => !(asks_for_itself && matches!(peer.announcement.standing, Standing::Retired { .. })),
            None => self.cluster.links.all(Class::Peer).iter().any(|link| link.node == node && link.is_connected()),
        }
    }
}
