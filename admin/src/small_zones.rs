//! Zones with too few members. Replicas are spread over zones, so such a zone can get a copy of every key, however few its
//! members are.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use schemars::JsonSchema;
use serde::Serialize;
use starling_core::layout::{Layout, Member};
use starling_core::name::{NodeName, Zone};

use crate::units::{percent, plural};

/// A zone that gets a copy of every key, and whose members hold more than others.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct SmallZone {
    #[schemars(with = "String")]
    pub zone: Zone,
    /// The members in the zone.
    #[schemars(with = "Vec<String>")]
    pub members: Vec<NodeName>,
    /// The share of all keys that each of these members holds, on average.
    pub share_of_keys: f64,
    /// False if the whole cluster runs on one machine, where further members would add no capacity.
    #[serde(skip)]
    is_bottleneck: bool,
}

/// The total weight and the partition replicas of a group of members.
#[derive(Debug, Clone, Copy)]
struct Load {
    weight: u64,
    replicas: u32,
}

impl Load {
    /// Whether its members hold more than 4/3 of what other members of the same weight hold. Smaller differences are normal.
    fn exceeds(self, others: Load) -> bool {
        let product = |replicas: u32, weight: u64| u64::from(replicas) * weight;
        product(self.replicas, others.weight) * 3 > product(others.replicas, self.weight) * 4
    }
}

pub fn small_zones(layout: &Layout) -> Vec<SmallZone> {
    let mut zones: BTreeMap<&Zone, Vec<(&Member, u32)>> = BTreeMap::new();
    for (member, held) in layout.members().iter().zip(layout.shares()) {
        zones.entry(&member.zone).or_default().push((member, held));
    }
    let small_zone = |(zone, members): (&Zone, Vec<(&Member, u32)>)| {
        let weight = |members: &mut dyn Iterator<Item = &Member>| members.map(|member| u64::from(member.weight)).sum();
        let own = Load {
            weight: weight(&mut members.iter().map(|(member, _)| *member)),
            replicas: members.iter().map(|(_, held)| held).sum(),
        };
        let all = Load { weight: weight(&mut layout.members().iter()), replicas: layout.shares().iter().sum() };
        let others = Load { weight: all.weight - own.weight, replicas: all.replicas - own.replicas };
        let of_each = f64::from(own.replicas) / members.len() as f64 / f64::from(layout.partitions().get());
        (own.exceeds(others) && has_every_key(zone, layout)).then(|| SmallZone {
            zone: zone.clone(),
            members: members.iter().map(|(member, _)| member.name.clone()).collect(),
            share_of_keys: (of_each * 1e4).round() / 1e4,
            is_bottleneck: !layout.members().iter().all(is_on_loopback),
        })
    };
    zones.into_iter().filter_map(small_zone).collect()
}

fn has_every_key(zone: &Zone, layout: &Layout) -> bool {
    let is_in_zone = |node| layout.member(node).is_some_and(|member| member.zone == *zone);
    layout.partitions().all().all(|partition| layout.primaries(partition, layout.replicas()).any(is_in_zone))
}

fn is_on_loopback(member: &Member) -> bool {
    member.address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
}

impl SmallZone {
    /// The consequence and the remedy, for people.
    pub fn describe(&self) -> String {
        let SmallZone { zone, members, share_of_keys, is_bottleneck } = self;
        match members.as_slice() {
            [member] if !is_bottleneck => {
                format!("{member} is the only member in zone {zone} and gets a copy of every key")
            }
            _ if !is_bottleneck => format!("zone {zone} has fewer members than others and gets a copy of every key"),
            [member] => format!(
                "{member} is the only member in zone {zone} and gets a copy of every key, so it has to store and serve the \
                 whole data set, and is the bottleneck of the cluster: add members to zone {zone}"
            ),
            members => format!(
                "zone {zone} has fewer members than others and gets a copy of every key, so each of its {} has to store and \
                 serve {} of the data set, and they are the bottleneck of the cluster: add members to zone {zone}",
                plural(members.len(), "member"),
                percent(*share_of_keys)
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use starling_core::ids::{ClusterId, DirectoryId, NodeId};
    use starling_core::layout::FirstLayout;
    use starling_core::quorum::ReplicaCount;
    use starling_core::token::PartitionCount;

    use super::*;

    /// The small zones of a cluster with a member in the zone of each letter. A capital letter stands for the weight 2.
    fn small_at(network: &str, zones: &str) -> Vec<SmallZone> {
        let member = |(number, zone): (u64, char)| Member {
            node: NodeId(number),
            directory: DirectoryId(number),
            name: format!("n{number}").parse().unwrap(),
            zone: zone.to_ascii_lowercase().to_string().parse().unwrap(),
            weight: 1 + u32::from(zone.is_ascii_uppercase()),
            address: format!("{network}.{number}:7401"),
        };
        let layout = Layout::first(FirstLayout {
            cluster: ClusterId(1),
            partitions: PartitionCount::try_from(256).unwrap(),
            replicas: ReplicaCount::DEFAULT,
            members: (1..).zip(zones.chars()).map(member).collect(),
            buckets: BTreeMap::new(),
        });
        small_zones(&layout.unwrap())
    }

    fn small(zones: &str) -> Vec<(String, Vec<String>, f64)> {
        let summary = |SmallZone { zone, members, share_of_keys, .. }: SmallZone| {
            (zone.to_string(), members.iter().map(ToString::to_string).collect(), share_of_keys)
        };
        small_at("10.0.0", zones).into_iter().map(summary).collect()
    }

    #[test]
    fn a_zone_with_too_few_members_for_a_copy_of_every_key_is_found() {
        assert_eq!(small("abcab"), [("c".to_owned(), vec!["n3".to_owned()], 1.0)]);
        let two_of_eight = small("abcabcab");
        assert_eq!(two_of_eight, [("c".to_owned(), vec!["n3".to_owned(), "n6".to_owned()], 0.5)]);
    }

    #[test]
    fn zones_of_similar_size_are_fine_and_so_is_a_cluster_in_which_each_member_has_every_key() {
        // The fifth cluster has 4, 4 and 3 members in its zones. In the last cluster, one member has more keys only
        // because of its weight.
        for zones in ["abc", "aab", "aaaaa", "abcabc", "abcabcabcab", "Abcd"] {
            assert!(small(zones).is_empty(), "{zones}");
        }
    }

    #[test]
    fn a_small_zone_is_a_bottleneck_unless_the_cluster_runs_on_one_machine() {
        for zones in ["abcab", "abcabcab"] {
            let warns = |network| small_at(network, zones)[0].describe().contains("bottleneck");
            assert!(warns("10.0.0") && !warns("127.0.0"), "{zones}");
        }
    }

    #[test]
    fn the_sentence_names_the_consequence_and_the_way_out() {
        let zone = |members: &[&str], share_of_keys| SmallZone {
            zone: "c".parse().unwrap(),
            members: members.iter().map(|name| name.parse().unwrap()).collect(),
            share_of_keys,
            is_bottleneck: true,
        };
        let lone = "n3 is the only member in zone c and gets a copy of every key, so it has to store and serve the whole data \
                    set, and is the bottleneck of the cluster: add members to zone c";
        assert_eq!(zone(&["n3"], 1.0).describe(), lone);
        let pair = zone(&["n3", "n6"], 0.5).describe();
        assert!(pair.contains("so each of its 2 members has to store and serve 50.0% of the data set"), "{pair}");
    }
}
