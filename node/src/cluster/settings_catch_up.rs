//! Fetches the bucket settings that this node may have missed while it was down, frozen or cut off, before it uses any
//! setting. [`CatchUp`] decides when to fetch. A node that is current sends nothing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use starling_core::ids::NodeId;
use starling_core::settings::{CatchUp, Fetch, Progress};
use starling_proto::hello::Class;

use crate::cluster::Cluster;

/// The pause after a failed fetch. The retries end when the node is current, or the peer stops answering.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long a report of settings waits for a majority. Members that have just started need a moment to connect.
const REPORT_PATIENCE: Duration = Duration::from_secs(2);

/// A report would show settings that may be out of date.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0} reaches no majority of the members, so it may have missed a change of settings. To see the settings that it \
     has, pass --allow-minority, or add ?allow_minority=true"
)]
pub struct MayBeStale(String);

impl Cluster {
    /// Whether this node knows every acknowledged change of settings.
    pub fn has_current_settings(&self) -> bool {
        self.settings_catch_up.borrow().is_current(self.store.wall())
    }

    /// Waits until this node has the settings of a majority, or of all peers that answer. Returns the peers that may
    /// still have newer settings than this node.
    pub async fn catch_up_on_settings(self: &Arc<Self>, patience: Option<Duration>) -> BTreeSet<NodeId> {
        self.review_settings();
        let has_ended = |catch_up: &CatchUp| catch_up.is_current(self.store.wall()) || !catch_up.is_fetching();
        if let Some(patience) = patience {
            drop(tokio::time::timeout(patience, self.wait_for_settings(has_ended)).await);
            // This process may have been paused during the wait.
            self.review_settings();
        }
        self.peers_that_may_know_more()
    }

    /// Call this before a report shows settings.
    ///
    /// # Errors
    /// This node has not become current after a short wait.
    pub async fn require_current_settings(self: &Arc<Self>) -> Result<(), MayBeStale> {
        if self.has_current_settings() {
            return Ok(());
        }
        self.links.redial();
        self.review_settings();
        let current = self.wait_for_settings(|catch_up| catch_up.is_current(self.store.wall()));
        tokio::time::timeout(REPORT_PATIENCE, current)
            .await
            .map_err(|_elapsed| MayBeStale(self.config.name.to_string()))
    }

    /// Notes which peers answer, and begins the fetches that are due. A starting node asks all peers, because a
    /// minority may have changed a setting.
    pub(super) fn review_settings(self: &Arc<Self>) {
        let ring = self.store.ring();
        let is_majority = |peers: &BTreeSet<NodeId>| {
            let nodes = peers.iter().copied().chain([self.id()]).collect();
            ring.as_ref().is_some_and(|ring| ring.has_majority_in(&nodes))
        };
        let is_starting = !*self.introduced.borrow();
        let mut due = Vec::new();
        // The links and the clock are read under the lock, so that an older review cannot overwrite a newer one.
        self.settings_catch_up.send_modify(|catch_up| {
            let links = self.links.all(Class::Peer);
            let answering = links.iter().filter(|link| link.problem().is_none()).map(|link| link.node).collect();
            let now = self.store.wall();
            catch_up.review(now, &answering, is_majority);
            if is_starting || !catch_up.is_current(now) {
                due.extend(answering.into_iter().filter_map(|peer| catch_up.begin_fetch(peer)));
            }
        });
        for fetch in due {
            self.spawn_fetch(fetch);
        }
    }

    pub(super) async fn wait_for_settings(&self, is_reached: impl FnMut(&CatchUp) -> bool) {
        // The wait cannot fail, because `self` holds the sender.
        drop(self.settings_catch_up.subscribe().wait_for(is_reached).await);
    }

    fn spawn_fetch(self: &Arc<Self>, fetch: Fetch) {
        let cluster = Arc::clone(self);
        self.tasks.spawn_until_stopped(async move {
            loop {
                let progress = cluster.fetch_settings(fetch.peer).await;
                let counts = cluster.settings_catch_up.send_if_modified(|catch_up| catch_up.note(fetch, progress));
                cluster.review_settings();
                if !counts || progress == Progress::Merged || cluster.has_current_settings() {
                    return;
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        });
    }

    async fn fetch_settings(&self, peer: NodeId) -> Progress {
        let Some(cluster) = self.store.cluster() else { return Progress::Failed };
        for address in self.addresses_of(peer) {
            let Err(error) = self.merge_settings_from(&address, cluster).await else { return Progress::Merged };
            tracing::debug!(%peer, %error, "cannot fetch a peer's settings");
        }
        Progress::Failed
    }

    fn peers_that_may_know_more(&self) -> BTreeSet<NodeId> {
        let view = self.view();
        let own = self.store.settings_checksum();
        let announces_same = |node| view.peer(node).is_some_and(|peer| peer.alive && peer.announcement.settings == own);
        let links = self.links.all(Class::Peer);
        let catch_up = self.settings_catch_up.borrow();
        if catch_up.is_current(self.store.wall()) {
            return BTreeSet::new();
        }
        links.iter().map(|link| link.node).filter(|node| catch_up.may_know_more(*node, announces_same(*node))).collect()
    }
}
