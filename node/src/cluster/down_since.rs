//! Records since when each member is down, whether it was ever up, and its last epoch. Gossip cannot tell, because it
//! forgets a dead node after 15 minutes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use starling_core::ids::NodeId;
use starling_core::ring::Epoch;

use crate::cluster::Cluster;
use crate::runtime::lock;

#[derive(Debug, Default)]
pub struct DownSince(Mutex<Seen>);

#[derive(Debug, Default)]
struct Seen {
    /// Members that were up at some time since the start of this node.
    up: BTreeSet<NodeId>,
    /// Members that are down.
    down: BTreeMap<NodeId, Instant>,
    /// The last epoch that each member has announced since the start of this node.
    epochs: BTreeMap<NodeId, Epoch>,
}

impl DownSince {
    /// Updates the records. `members` lists all other members, whether each is up now, and its epoch in gossip.
    fn update(&self, members: impl Iterator<Item = (NodeId, bool, Option<Epoch>)>, now: Instant) {
        let mut seen = lock(&self.0);
        let before = std::mem::take(&mut *seen);
        for (member, is_up, epoch) in members {
            seen.epochs.extend(epoch.or(before.epochs.get(&member).copied()).map(|epoch| (member, epoch)));
            if is_up || before.up.contains(&member) {
                seen.up.insert(member);
            }
            if !is_up {
                seen.down.insert(member, before.down.get(&member).copied().unwrap_or(now));
            }
        }
    }

    /// Whether a member was up at some time since the start of this node.
    pub fn was_seen(&self, member: NodeId) -> bool {
        lock(&self.0).up.contains(&member)
    }

    pub fn last_epoch(&self, member: NodeId) -> Option<Epoch> {
        lock(&self.0).epochs.get(&member).copied()
    }

    /// For each member that is down: how long it has been down.
    pub fn durations(&self, now: Instant) -> BTreeMap<NodeId, Duration> {
        let down = |(node, since): (&NodeId, &Instant)| (*node, now.saturating_duration_since(*since));
        lock(&self.0).down.iter().map(down).collect()
    }
}

impl Cluster {
    /// Records which members gossip calls dead or does not know.
    pub fn update_down_since(&self) {
        let (Some(ring), view) = (self.store.ring(), self.view()) else { return };
        let others = ring.members().into_keys().filter(|member| *member != self.id() && !ring.is_dead(*member));
        let epoch = |member| view.peer(member)?.announcement.log.map(|(epoch, _)| epoch);
        self.down_since.update(others.map(|member| (member, view.is_alive(member), epoch(member))), Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_epoch_of_a_member_is_kept_when_gossip_forgets_the_member() {
        let down_since = DownSince::default();
        for epoch in [Some(Epoch(4)), Some(Epoch(5)), None] {
            down_since.update([(NodeId(2), epoch.is_some(), epoch)].into_iter(), Instant::now());
        }
        assert_eq!(down_since.last_epoch(NodeId(2)), Some(Epoch(5)));
    }

    #[test]
    fn a_downtime_lasts_from_its_discovery_until_the_node_is_back() {
        let (down_since, begun) = (DownSince::default(), Instant::now());
        let at = |seconds| begun + Duration::from_secs(seconds);
        let update = |up: &[u64], seconds| {
            down_since.update([2, 3].map(|node| (NodeId(node), up.contains(&node), None)).into_iter(), at(seconds));
        };
        update(&[3], 0);
        update(&[], 5);
        let durations = [(NodeId(2), Duration::from_secs(8)), (NodeId(3), Duration::from_secs(3))];
        assert_eq!(down_since.durations(at(8)), durations.into());
        assert!(down_since.was_seen(NodeId(3)) && !down_since.was_seen(NodeId(2)));
        update(&[2], 9);
        update(&[], 10);
        assert_eq!(down_since.durations(at(10))[&NodeId(2)], Duration::ZERO, "it was back in between");
        assert!(down_since.was_seen(NodeId(2)));
    }
}
