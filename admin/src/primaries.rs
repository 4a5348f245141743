//! Which zones and members hold so many primaries of a partition that their loss stops its keys.

use std::collections::BTreeSet;

use starling_core::ids::NodeId;
use starling_core::layout::Layout;
use starling_core::name::Zone;
use starling_proto::control::{NodeStanding, NodeStatus};

use crate::units::percent;

/// A sentence for each zone that holds a majority of the primaries of some partition.
///
/// Empty with fewer than three replicas, because the loss of any primary stops such a key.
pub fn majority_zones(layout: &Layout) -> Vec<String> {
    let copies = layout.replicas().at_most(layout.members().len());
    if copies.get() < 3 {
        return Vec::new();
    }
    let describe = |zone: &Zone| {
        let is_in_zone = |node: &NodeId| layout.member(*node).is_some_and(|member| member.zone == *zone);
        let in_zone = |partition| layout.primaries(partition, copies).filter(is_in_zone).count();
        let held = layout.partitions().all().filter(|at| in_zone(*at) >= usize::from(copies.majority())).count();
        let share = percent(held as f64 / f64::from(layout.partitions().get()));
        (held > 0).then(|| {
            format!(
                "zone {zone} holds a majority of the primaries of {share} of the keys, so its loss stops these keys"
            )
        })
    };
    let zones: BTreeSet<&Zone> = layout.members().iter().map(|member| &member.zone).collect();
    zones.into_iter().filter_map(describe).collect()
}

/// The members that have to return before `node` stops, because a partition would otherwise lose its majority.
///
/// A member counts as absent unless its status says that it serves in full. That includes a drained member, because
/// that member may stop at any moment.
pub fn awaited_before_stop(node: NodeId, layout: &Layout, statuses: &[NodeStatus]) -> BTreeSet<NodeId> {
    let present: BTreeSet<NodeId> = statuses.iter().filter(|it| serves_in_full(it)).map(|it| it.node).collect();
    let mut counts = BTreeSet::from([layout.replicas().at_most(layout.members().len())]);
    counts.extend(layout.buckets().keys().map(|bucket| layout.replicas_of(bucket)));
    let mut awaited = BTreeSet::new();
    for copies in counts {
        for partition in layout.partitions().all() {
            let others: Vec<NodeId> = layout.primaries(partition, copies).filter(|other| *other != node).collect();
            let is_primary = others.len() < copies.get();
            let left = others.iter().filter(|other| present.contains(other)).count();
            if is_primary && left < usize::from(copies.majority()) {
                awaited.extend(others.into_iter().filter(|other| !present.contains(other)));
            }
        }
    }
    awaited
}

fn serves_in_full(status: &NodeStatus) -> bool {
    let conditions = status.conditions();
    let is_impaired = conditions.is_drained || conditions.is_disk_full || conditions.rebuilding_partitions > 0;
    status.standing == NodeStanding::Serving && !is_impaired
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::examples::{layout, status};

    fn serving(numbers: &[u64]) -> Vec<NodeStatus> {
        numbers.iter().map(|number| status(*number, NodeStanding::Serving)).collect()
    }

    #[test]
    fn a_member_may_stop_beside_an_absent_member_only_if_they_share_no_partition() {
        let without_n4 = serving(&[1, 2, 3, 5]);
        assert_eq!(awaited_before_stop(NodeId(1), &layout(), &without_n4), BTreeSet::new(), "both are in one zone");
        assert_eq!(awaited_before_stop(NodeId(3), &layout(), &without_n4), [NodeId(4)].into());
    }

    #[test]
    fn a_member_that_is_full_or_rebuilds_counts_as_absent() {
        for counter in ["filling_partitions", "disk_full"] {
            let mut statuses = serving(&[1, 2, 3, 4, 5]);
            statuses[2].counters.insert(counter.to_owned(), 1);
            assert_eq!(awaited_before_stop(NodeId(1), &layout(), &statuses), [NodeId(3)].into(), "{counter}");
        }
    }
}
