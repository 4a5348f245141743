//! An operator decides which of two directories a member continues with.
//!
//! - A node with a new directory waits while the member may come back. The operator says that the member's disk is lost.
//! - A stranger was registered in place of a member, for example because it had a copy of the member's configuration.
//!   The member is excluded when it returns, until the operator reinstates it. The member then continues under a new
//!   directory id with all its data, and the stranger is excluded.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use starling_core::ids::{DirectoryId, NodeId};
use starling_core::replacement::{replaced_in, witnesses_since};
use starling_core::ring::{Epoch, Membership};
use starling_core::token::Partition;
use starling_gossip::{Peer, View};
use starling_proto::call_within;
use starling_proto::control::{ControlError, Registration, call};
use starling_storage::{Health, Identity};

use super::{DiskReplacement, NotYet};
use crate::cluster::standing::old_copy;
use crate::services::{internal, invalid};

const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const GOSSIP_TIMEOUT: Duration = Duration::from_secs(3);

impl DiskReplacement {
    /// Takes the place of the member whose name this node has. Returns the directory with which the node continues. The
    /// node restarts soon afterwards.
    ///
    /// # Errors
    /// [`ControlError::Invalid`] if the member is alive, or this node is the member.
    pub async fn take_place(&self) -> Result<DirectoryId, ControlError> {
        let own = self.cluster.store.identity().clone();
        let Some(ring) = self.cluster.store.ring() else { return self.replace_lost_directory(own).await };
        if let Some(reason) = unusable(&self.cluster.store.health().borrow()) {
            return Err(ControlError::Invalid(format!("the data of this node cannot be used as it is: {reason}")));
        }
        match ring.membership_of(own.node, own.directory) {
            Membership::OtherDirectory(registered) => self.take_back_place(own, registered).await,
            Membership::Member => {
                Err(ControlError::Invalid(format!("this is the registered directory of `{}` already", own.name)))
            }
            Membership::Left | Membership::Removed | Membership::Stranger => Err(ControlError::Invalid(format!(
                "`{}` is no member of cluster {}: start it on an empty data directory, and let it join",
                own.name,
                ring.cluster()
            ))),
        }
    }

    async fn replace_lost_directory(&self, own: Identity) -> Result<DirectoryId, ControlError> {
        let asked = Registration { name: own.name.clone(), directory: own.directory, in_place_of: None };
        let node = self.register_anywhere(&asked, |peer| peer.announcement.cluster.is_some()).await?;
        let directory = own.directory;
        self.restart_as_member(node).await.map_err(internal)?;
        Ok(directory)
    }

    /// Registers the successor of this directory. As soon as the registration appears in this node's log, the node
    /// restarts with the successor ([`DiskReplacement::replace_damaged`]).
    async fn take_back_place(&self, own: Identity, registered: DirectoryId) -> Result<DirectoryId, ControlError> {
        self.check_space().map_err(invalid)?;
        let directory = self.cluster.store.change(|store| store.replacement()).await.map_err(internal)?;
        let asked = Registration { name: own.name, directory, in_place_of: Some(registered) };
        self.register_anywhere(&asked, |peer| peer.announcement.cluster == self.cluster.store.cluster()).await?;
        tracing::warn!(%directory, given_up = %registered, "an operator has given this node its place back");
        Ok(directory)
    }

    /// Asks live members in turn to register the directory.
    ///
    /// # Errors
    /// The refusal of the last member that was asked.
    async fn register_anywhere(
        &self,
        asked: &Registration,
        is_wanted: impl Fn(&Peer) -> bool,
    ) -> Result<NodeId, ControlError> {
        // A node that has just started has not heard of the others yet.
        let (own, mut gossip) = (self.cluster.id(), self.cluster.watch_gossip());
        let sees_one = |view: &Arc<View>| view.live().any(|peer| peer.node != own && is_wanted(peer));
        drop(tokio::time::timeout(GOSSIP_TIMEOUT, gossip.wait_for(sees_one)).await);
        let mut last = NotYet::Alone.to_string();
        for address in self.live_peers(is_wanted) {
            match self.ask_to_register(&address, call::register_confirmed(asked.clone())).await {
                Ok(node) => return Ok(node),
                Err(reason) => last = reason,
            }
        }
        Err(ControlError::Invalid(last))
    }

    /// Records which partitions the successor of this directory must not take over. While another directory was
    /// registered for the member, tombstone GC ran without this directory. Its data in those partitions could bring
    /// deleted values back (R11). The other replicas have every acknowledged write of these partitions.
    pub(super) async fn leave_out_collected(&self, successor: DirectoryId) -> Result<(), NotYet> {
        let own = self.cluster.store.identity().clone();
        let log = self.cluster.store.read(|store| store.entries(Epoch(0), usize::MAX)).await?;
        let collected = match replaced_in(&log, own.node, own.directory, successor) {
            Some(since) => self.collected_since(witnesses_since(&log, since, own.node), since).await?,
            None => BTreeSet::new(),
        };
        if !collected.is_empty() {
            tracing::warn!(
                partitions = collected.len(),
                "tombstones are gone there, so other replicas provide the data"
            );
        }
        Ok(self.cluster.store.change(move |store| store.leave_out(&collected)).await?)
    }

    /// Asks the witnesses in which partitions tombstone GC has run since `epoch`. If the disks of all witnesses are
    /// lost too, this directory may have the only copy of some data, so no partition is left out.
    async fn collected_since(&self, witnesses: BTreeSet<NodeId>, epoch: Epoch) -> Result<BTreeSet<Partition>, NotYet> {
        if witnesses.is_empty() {
            tracing::warn!("no other member was there all the time, so deleted values may come back");
            return Ok(BTreeSet::new());
        }
        let asked = witnesses.into_iter().map(|node| async move {
            let (control, _) = self.cluster.control_of(node).await?;
            control.ask(call_within(CALL_TIMEOUT), &call::collected_since(epoch)).await.ok()?.ok()
        });
        let answers: Vec<BTreeSet<Partition>> = futures::future::join_all(asked).await.into_iter().flatten().collect();
        if answers.is_empty() { Err(NotYet::NoWitness) } else { Ok(answers.into_iter().flatten().collect()) }
    }
}

/// Why a node cannot continue with its data.
fn unusable(health: &Health) -> Option<String> {
    match health {
        Health::Retired { reason } => Some(old_copy(reason)),
        Health::Failed { reason } | Health::OutOfSpace { reason } => Some(reason.clone()),
        Health::Serving => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_copy_names_the_command_that_continues_with_its_data() {
        let reason = unusable(&Health::Retired { reason: "this directory is an old copy".to_owned() }).unwrap();
        assert!(reason.contains("`starling cluster restore-copies`") && reason.contains("`--without`"), "{reason}");
        assert_eq!(unusable(&Health::Serving), None);
    }
}
