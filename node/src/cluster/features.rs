//! Tracks the features that all members have. A node uses a new feature only once all members have it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use starling_core::cut::Cut;
use starling_core::strict::retry_window;
use starling_core::transaction::NameHomes;
use starling_proto::hello::Features;

use crate::cluster::Cluster;
use crate::config::{Config, TlsMode};
use crate::runtime::lock;

const INTERVAL: Duration = Duration::from_millis(200);
/// How long a shared name can outlast its TTL. Other members learn of the last upgrade later, and a name stays in use
/// while its requests can be retried.
const SHARED_NAMES_MARGIN: Duration = Duration::from_secs(20 * 60);

impl Config {
    /// The features that this node announces. With `allow_downgrade`, it withholds the features that would keep the
    /// last release from opening the data directory.
    pub fn features(&self) -> Features {
        let withheld = if self.allow_downgrade { Features::TABLE_FENCE.0 | Features::CUTS.0 } else { 0 };
        Features(Features::ALL.0 & !withheld)
    }
}

impl Cluster {
    pub fn all_members_have(&self, features: Features) -> bool {
        self.common_features().is_some_and(|common| common.include(features))
    }

    /// Whether users still share the names of transactions, or their own request ids. A name or an id stays in use for
    /// `ttl`.
    pub(crate) fn name_homes(&self, ttl: Duration) -> NameHomes {
        let since_shared = lock(&self.upgrade.shared_names_seen).elapsed();
        // A client without a login uses the shared homes, and may repeat its transaction after it has got credentials.
        let admits_anonymous = self.config.security.mode == TlsMode::Prefer;
        if !self.all_members_have(Features::NAMES_PER_USER) {
            NameHomes::Shared
        } else if admits_anonymous || since_shared < ttl + SHARED_NAMES_MARGIN {
            NameHomes::Moving
        } else {
            NameHomes::PerUser
        }
    }

    /// The features that this node announces now.
    pub(super) fn own_features(&self) -> Features {
        Features(self.config.features().0 | self.upgrade.announced().0)
    }

    /// Whether a node with these features would serve the items of deleted tables, or could not read the marks of cuts.
    pub(crate) fn is_too_old_to_join(&self, features: Features) -> bool {
        let has_tables = self.store.catalog().table_names() > 0;
        let has_cuts = self.store.cut() != Cut::default();
        (has_tables && !features.include(Features::TABLE_FENCE)) || (has_cuts && !features.include(Features::CUTS))
    }

    /// Records the common features, and expires the hashes of requests, until the node stops.
    pub async fn follow_features(self: Arc<Self>) {
        loop {
            self.note_features().await;
            tokio::time::sleep(INTERVAL).await;
        }
    }

    async fn note_features(&self) {
        self.note_quorum_upgrade();
        if !self.all_members_have(Features::NAMES_PER_USER) {
            *lock(&self.upgrade.shared_names_seen) = Instant::now();
        }
        let has_old_proposers = self.announced_features().flatten().any(|of| !of.include(Features::REQUEST_MEMORY));
        self.store.expire_requests(retry_window(self.config.reap_after), has_old_proposers);
        let common = self.common_features().filter(|common| common.0 != self.store.recorded_features());
        if let Some(Features(common)) = common
            && let Err(error) = self.store.change(move |store| store.record_features(common)).await
        {
            tracing::debug!(%error, "cannot record the features of the members");
        }
    }

    /// The features that all members have. A member that gossip does not know is assumed to have the features that were
    /// recorded last. None without a ring.
    fn common_features(&self) -> Option<Features> {
        self.store.ring()?;
        let recorded = Features(self.store.recorded_features());
        let of_peers = self.announced_features().map(|announced| announced.unwrap_or(recorded));
        Some(of_peers.fold(self.own_features(), |common, of_peer| Features(common.0 & of_peer.0)))
    }

    /// For each other member that is not declared dead: its features, if gossip knows them.
    pub(super) fn announced_features(&self) -> impl Iterator<Item = Option<Features>> {
        let view = self.view();
        let members = self.store.ring().into_iter().flat_map(|ring| {
            ring.members().into_keys().filter(|node| *node != self.id() && !ring.is_dead(*node)).collect::<Vec<_>>()
        });
        members.map(move |node| view.peer(node).map(|peer| Features(peer.announcement.features)))
    }
}
