//! Replicates bucket settings: any node accepts a change, and the other nodes fetch it.
//!
//! Gossip carries a checksum of each node's settings. A node that sees an unknown checksum fetches that peer's settings
//! and merges them. Merging is commutative, associative and idempotent, so all nodes end with the same settings.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use starling_core::ids::NodeId;
use starling_core::settings::{AnySetting, Registers, SettingsChecksum};
use starling_proto::control::{ControlError, NodeStanding, SettingsChange};
use starling_storage::SetError;

use crate::cluster::Cluster;

/// How often a failed fetch is tried again if gossip has no news.
const INTERVAL: Duration = Duration::from_secs(1);
/// How many checksums of its own earlier settings a node remembers. A peer that announces one of these checksums has
/// nothing new.
const MAX_OWN_CHECKSUMS: usize = 16;

/// Checksums whose settings need no fetching.
#[derive(Default)]
struct KnownChecksums {
    /// The last settings of each peer that were merged here.
    merged: BTreeMap<NodeId, SettingsChecksum>,
    /// This node's own settings, the newest last.
    own: VecDeque<SettingsChecksum>,
}

impl KnownChecksums {
    fn note_own(&mut self, own: SettingsChecksum) {
        if self.own.back() != Some(&own) {
            self.own.push_back(own);
        }
        if self.own.len() > MAX_OWN_CHECKSUMS {
            self.own.pop_front();
        }
    }

    fn is_new(&self, peer: NodeId, theirs: SettingsChecksum) -> bool {
        !self.own.contains(&theirs) && self.merged.get(&peer) != Some(&theirs)
    }
}

pub struct SettingsSync {
    cluster: Arc<Cluster>,
}

impl SettingsSync {
    pub fn new(cluster: Arc<Cluster>) -> Arc<SettingsSync> {
        Arc::new(SettingsSync { cluster })
    }

    /// Changes settings of a bucket on this node. Returns the bucket's settings after that.
    ///
    /// # Errors
    /// [`ControlError::Invalid`] if the settings are invalid or this node does not serve, [`ControlError::Internal`] if
    /// they may not be durable.
    pub async fn set(&self, SettingsChange { bucket, mut changes }: SettingsChange) -> Result<Registers, ControlError> {
        let ring = self.cluster.serving_ring().map_err(|not| ControlError::Invalid(not.reason))?;
        if changes.get(AnySetting::RESTORED).is_some_and(Option::is_some) && ring.mesh().buckets.include(&bucket) {
            let label = bucket.label();
            return Err(ControlError::Invalid(format!(
                "the bucket {label} is linked to other regions: restore into another bucket with `--into`"
            )));
        }
        let turns_feed_on = changes.get(AnySetting::FEED).is_some_and(|text| text.as_deref() == Some("on"));
        // A continuous backup records its time every minute, which would flood the log.
        let names: Vec<String> =
            changes.keys().filter(|name| !AnySetting::BACKUP_TIMES.contains(&name.as_str())).cloned().collect();
        // Otherwise the old backup would count as overdue when the feed is turned on again.
        if changes.contains_key(AnySetting::FEED) && !turns_feed_on {
            changes.extend(AnySetting::BACKUP_TIMES.map(|name| (name.to_owned(), None)));
        }
        let (named, now) = (bucket.clone(), self.cluster.store.wall());
        let settings = self.cluster.store.change(move |store| store.set(&named, &changes, now)).await;
        let settings = settings.map_err(|error| match error {
            SetError::Invalid(error) => ControlError::Invalid(error.to_string()),
            SetError::Store(error) => ControlError::Internal(error.to_string()),
        })?;
        if !names.is_empty() {
            tracing::info!(bucket = %bucket.label(), settings = ?names, "settings of a bucket were changed on this node");
        }
        Ok(settings.registers(&bucket).cloned().unwrap_or_default())
    }

    /// Merges the settings that peers announce.
    pub async fn follow_peers(self: Arc<Self>) {
        let (mut gossip, mut known) = (self.cluster.watch_gossip(), KnownChecksums::default());
        loop {
            gossip.mark_unchanged();
            for (peer, checksum, address) in self.peers_with_new_settings(&mut known) {
                // Many peers announce the same change, and the first fetch has brought it.
                if self.cluster.is_large() && checksum == self.cluster.store.settings_checksum() {
                    continue;
                }
                match self.merge_from_peer(&address).await {
                    Ok(()) => drop(known.merged.insert(peer, checksum)),
                    Err(error) => tracing::debug!(%peer, %error, "cannot fetch a peer's settings"),
                }
            }
            tokio::select! {
                Ok(()) = gossip.changed() => {}
                () = tokio::time::sleep(INTERVAL) => {}
            }
        }
    }

    fn peers_with_new_settings(&self, known: &mut KnownChecksums) -> Vec<(NodeId, SettingsChecksum, String)> {
        if self.cluster.standing() != NodeStanding::Serving {
            return Vec::new();
        }
        let (cluster, view) = (self.cluster.store.cluster(), self.cluster.view());
        known.note_own(self.cluster.store.settings_checksum());
        known.merged.retain(|peer, _| view.peer(*peer).is_some());
        let members = view.live().filter(|peer| peer.announcement.cluster == cluster);
        let checksums = members.map(|peer| (peer.node, peer.announcement.settings, peer));
        let new = checksums.filter(|(node, theirs, _)| known.is_new(*node, *theirs));
        new.map(|(node, theirs, peer)| (node, theirs, peer.announcement.address.as_str().to_owned())).collect()
    }

    async fn merge_from_peer(&self, address: &str) -> anyhow::Result<()> {
        let cluster = self.cluster.store.cluster().context("this node belongs to no cluster")?;
        self.cluster.merge_settings_from(address, cluster).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_earlier_settings_and_merged_settings_are_not_new() {
        let (peer, other) = (NodeId(1), NodeId(2));
        let mut known = KnownChecksums::default();
        (0..20).for_each(|own| known.note_own(SettingsChecksum(own)));
        known.merged.insert(peer, SettingsChecksum(100));
        assert!(!known.is_new(peer, SettingsChecksum(19)) && !known.is_new(other, SettingsChecksum(10)));
        assert!(!known.is_new(peer, SettingsChecksum(100)) && known.is_new(other, SettingsChecksum(100)));
        assert_eq!(known.own.len(), MAX_OWN_CHECKSUMS);
    }
}
