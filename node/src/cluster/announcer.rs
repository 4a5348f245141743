//! Keeps this node's gossip announcement up to date, and tells gossip where to look for the other nodes.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use starling_gossip::{Gossip, HintTargets, ShortText, Standing};
use starling_proto::control::NodeStanding;

use crate::cluster::Cluster;
use crate::runtime::lock;

const INTERVAL: Duration = Duration::from_millis(200);
/// An exclusion is logged once it has lasted this long. A node that restarts with a new directory is excluded briefly.
const LASTING: Duration = Duration::from_secs(3);

impl Cluster {
    /// Announces this node until it stops, and then announces that it is leaving.
    pub async fn announce(self: Arc<Self>, gossip: Gossip) {
        let (mut view, mut exclusion) = (gossip.view(), ExclusionLog::new(Instant::now()));
        while !self.tasks.stopping.is_cancelled() {
            lock(&self.stalls).tick(Instant::now());
            self.update_down_since();
            self.review_settings();
            let standing = self.standing();
            if let Some(reason) = exclusion.update(&standing, Instant::now()) {
                tracing::error!(reason, "this node does not serve");
            }
            self.update_announcement(&gossip, announced(&standing));
            gossip.set_seeds(self.gossip_seeds());
            tokio::select! {
                () = self.tasks.stopping.cancelled() => break,
                Ok(()) = view.changed() => self.redial_after_news(),
                () = tokio::time::sleep(INTERVAL) => {}
            }
        }
        gossip.update(|announcement| announcement.standing = Standing::Leaving);
        if let Err(error) = gossip.shutdown().await {
            tracing::warn!(%error, "gossip did not stop cleanly");
        }
    }

    /// A large cluster has news in every round of gossip, so its dead members keep their back-off.
    fn redial_after_news(&self) {
        let (view, is_large) = (self.view(), self.is_large());
        self.links.redial_only(|node| !is_large || view.is_alive(node));
    }

    fn update_announcement(&self, gossip: &Gossip, standing: Standing) {
        let ring = self.store.ring();
        let hints: HintTargets = self.store.hints().into_keys().collect();
        let is_rebuilding = self.store.rebuilding_count() > 0;
        let settings = self.store.settings_checksum();
        gossip.update(|announcement| {
            announcement.cluster = ring.as_ref().map(|ring| ring.cluster());
            announcement.layout = ring.as_ref().map(|ring| ring.read().version());
            announcement.log = ring.as_ref().map(|ring| (ring.epoch(), ring.tip()));
            announcement.hints_for = hints;
            announcement.is_rebuilding = is_rebuilding;
            announcement.settings = settings;
            announcement.catalog = self.store.catalog().checksum();
            announcement.is_drained = self.drained.load(Ordering::Relaxed);
            announcement.standing = standing;
            announcement.features = self.own_features().0;
        });
    }
}

/// Logs each reason for an exclusion once.
struct ExclusionLog {
    /// The last time at which the node was not excluded.
    since: Instant,
    logged: Option<String>,
}

impl ExclusionLog {
    fn new(now: Instant) -> ExclusionLog {
        ExclusionLog { since: now, logged: None }
    }

    /// The reason, if it has to be logged now.
    fn update(&mut self, standing: &NodeStanding, now: Instant) -> Option<&str> {
        let NodeStanding::Excluded(reason) = standing else {
            *self = ExclusionLog::new(now);
            return None;
        };
        if now < self.since + LASTING || self.logged.as_ref() == Some(reason) {
            return None;
        }
        self.logged = Some(reason.clone());
        self.logged.as_deref()
    }
}

fn announced(standing: &NodeStanding) -> Standing {
    match standing {
        NodeStanding::Uninitialised | NodeStanding::Serving => Standing::Serving,
        NodeStanding::Left => Standing::Retired { reason: ShortText::new("it has left the cluster") },
        NodeStanding::Excluded(reason) | NodeStanding::Failed(reason) => {
            Standing::Retired { reason: ShortText::new(reason) }
        }
        NodeStanding::Stopping => Standing::Leaving,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_for_a_lasting_exclusion_is_logged_once() {
        let replaced = NodeStanding::Excluded("`n2` has another directory".to_owned());
        let removed = NodeStanding::Excluded("`n2` was removed".to_owned());
        let start = Instant::now();
        let mut log = ExclusionLog::new(start);
        assert_eq!(log.update(&replaced, start), None, "it may be about to restart");
        assert_eq!(log.update(&replaced, start + LASTING), Some("`n2` has another directory"));
        assert_eq!(log.update(&replaced, start + 2 * LASTING), None);
        assert_eq!(log.update(&removed, start + 2 * LASTING), Some("`n2` was removed"));
        assert_eq!(log.update(&NodeStanding::Serving, start + 3 * LASTING), None);
        assert_eq!(log.update(&removed, start + 3 * LASTING), None);
        assert!(log.update(&removed, start + 4 * LASTING).is_some(), "it is excluded again");
    }
}
