//! Follows the upgrade from version 0.1.5, whose quorums are sloppy by default.
//!
//! All members keep the old rules until each of them has [`Features::PRIMARY_QUORUMS`]. A write from before that moment may
//! exist only as hints. So a node that has run under the old rules withholds [`Features::NO_OLD_HINTS`] until it has handed
//! off all its hints, and paged reads assume sloppy writes until all members announce that bit.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use starling_core::completeness::QuorumUpgrade;
use starling_core::name::ObjectKey;
use starling_core::settings::BucketSettings;
use starling_proto::hello::Features;
use starling_storage::Store;

use crate::cluster::Cluster;
use crate::runtime::lock;

/// Other members may learn of the last upgrade this much later, and count fallbacks until then.
const GOSSIP_DELAY: Duration = Duration::from_secs(10);

pub(super) struct UpgradeState {
    has_old_members: AtomicBool,
    has_old_hints: AtomicBool,
    /// When this node last ran under the old rules. None once it holds no hint from that time.
    old_rules_seen: Mutex<Option<Instant>>,
    /// When a member last lacked [`Features::NAMES_PER_USER`], or else when this node started.
    pub(super) shared_names_seen: Mutex<Instant>,
}

impl UpgradeState {
    /// `recorded` are the common features that the data directory remembers.
    pub fn new(recorded: u64, holds_hints: bool) -> UpgradeState {
        let may_hold_old_hints = may_hold_old_hints(recorded, holds_hints);
        UpgradeState {
            has_old_members: lacks(known(recorded), Features::PRIMARY_QUORUMS).into(),
            has_old_hints: may_hold_old_hints.into(),
            old_rules_seen: Mutex::new(may_hold_old_hints.then(Instant::now)),
            shared_names_seen: Mutex::new(Instant::now()),
        }
    }

    /// The bits that this node adds to the features of its build.
    pub fn announced(&self) -> Features {
        bit_unless(lock(&self.old_rules_seen).is_some())
    }
}

/// The bits that a starting node adds to the features of its build.
pub fn announced_at_start(store: &Store) -> Features {
    bit_unless(may_hold_old_hints(store.recorded_features(), !store.hints().is_empty()))
}

impl Cluster {
    /// Whether quorums count primaries by default, conditional writes get verdicts, and retries are judged.
    pub fn has_primary_quorums(&self) -> bool {
        !self.upgrade.has_old_members.load(Ordering::Relaxed)
    }

    pub fn quorum_upgrade(&self) -> QuorumUpgrade {
        if !self.has_primary_quorums() {
            QuorumUpgrade::Running
        } else if self.upgrade.has_old_hints.load(Ordering::Relaxed) {
            QuorumUpgrade::HandingOff
        } else {
            QuorumUpgrade::Ended
        }
    }

    /// The settings that the requests for this key use.
    pub fn bucket_settings(&self, key: &ObjectKey) -> BucketSettings {
        let settings = self.store.bucket_settings(key);
        if self.has_primary_quorums() { settings } else { settings.sloppy_by_default() }
    }

    pub(super) fn note_quorum_upgrade(&self) {
        // A node with a new directory knows nothing of a member that is down. It must not count fallbacks for that reason.
        let recorded = known(self.store.recorded_features());
        let any_lacks = |bit| self.announced_features().any(|announced| lacks(announced.or(recorded), bit));
        let has_old_members = any_lacks(Features::PRIMARY_QUORUMS);
        let has_old_hints = any_lacks(Features::NO_OLD_HINTS);
        let mut seen = lock(&self.upgrade.old_rules_seen);
        let is_over = |seen: Instant| seen.elapsed() >= GOSSIP_DELAY + self.config.request_timeout;
        if has_old_members {
            *seen = Some(Instant::now());
        } else if seen.is_some_and(is_over) && self.store.hints().is_empty() {
            *seen = None;
        }
        self.upgrade.has_old_hints.store(has_old_hints || seen.is_some(), Ordering::Relaxed);
        self.upgrade.has_old_members.store(has_old_members, Ordering::Relaxed);
    }
}

/// The directories of the earliest releases have recorded no features, like a new directory.
fn may_hold_old_hints(recorded: u64, holds_hints: bool) -> bool {
    known(recorded).map_or(holds_hints, |recorded| !recorded.include(Features::NO_OLD_HINTS))
}

fn known(recorded: u64) -> Option<Features> {
    (recorded != 0).then_some(Features(recorded))
}

fn lacks(features: Option<Features>, bit: Features) -> bool {
    features.is_some_and(|features| !features.include(bit))
}

fn bit_unless(may_hold_old_hints: bool) -> Features {
    if may_hold_old_hints { Features::default() } else { Features::NO_OLD_HINTS }
}
