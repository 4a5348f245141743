//! Findings about single nodes, which both the status of a cluster and its diagnosis report.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use starling_core::layout::Layout;
use starling_core::name::Zone;
use starling_proto::control::{NodeMetrics, PeerView};

use crate::probe::{Answer, NodeStats};
use crate::units::{latency, millis};

/// Gossip needs at most this time to announce a node that has started. A node tries unconnected addresses every 2 s, and
/// repeats a failed DNS lookup after 5 s.
pub const NOTICED: Duration = Duration::from_secs(10);

/// Advice for two clusters that share one gossip network.
pub const SEPARATE_CLUSTERS: &str =
    "give each cluster a `cluster_name` of its own, and remove the nodes of the other one from its `seeds`";

/// The zone of a node that was started without the setting `zone`.
const DEFAULT_ZONE: &str = "default";

/// The clock skew of a node. It is positive if the node's clock is ahead of its peers' clocks.
pub fn clock_ms(metrics: &NodeMetrics) -> Option<i64> {
    let signed = |duration| i64::try_from(millis(duration)).unwrap_or(i64::MAX);
    metrics.clock.map(|skew| signed(skew.ahead) - signed(skew.behind))
}

pub fn clock_finding(node: &str, ms: i64) -> String {
    let by = latency(Duration::from_millis(ms.unsigned_abs()));
    format!("the clock of {node} is {by} {}", if ms > 0 { "ahead" } else { "behind" })
}

/// Takes the build and the name of each node. Returns None if all nodes have the same build.
pub fn mixed_builds<'a>(nodes: impl Iterator<Item = (&'a str, &'a str)>) -> Option<String> {
    let mut builds: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (build, node) in nodes {
        builds.entry(build).or_default().push(node);
    }
    let each: Vec<String> = builds.iter().map(|(build, nodes)| format!("{build} on {}", nodes.join(", "))).collect();
    (each.len() > 1).then(|| format!("builds are mixed: {}", each.join("; ")))
}

/// Whether a node belongs to a cluster, or has peers or seeds that do. A member that is down counts too: its cluster still
/// exists.
pub fn sees_cluster(peer: &PeerView, answer: &Answer) -> bool {
    let says_so = |stats: &NodeStats| stats.status.cluster.is_some() || stats.status.conditions().sees_cluster;
    peer.cluster.is_some() || answer.as_ref().is_ok_and(says_so)
}

/// The finding and the advice for a node whose place as a member was taken by another data directory.
pub fn displaced(PeerView { name, address, .. }: &PeerView) -> (String, String) {
    let advice = format!(
        "if it is the real {name}, `starling node replace-disk {address}` gives it its place back, with its data; if not, \
         stop it"
    );
    (format!("a second {name} runs at {address}, and is excluded because another directory has its place"), advice)
}

/// The zone in which a node runs. For a member that was started without a zone, only the layout knows the zone.
pub fn zone_of<'a>(peer: &'a PeerView, layout: Option<&'a Layout>) -> &'a Zone {
    let member = layout.and_then(|layout| layout.member(peer.node));
    member.filter(|_| peer.zone.as_str() == DEFAULT_ZONE).map_or(&peer.zone, |member| &member.zone)
}

/// The finding and the advice for a member whose setting `zone` differs from its zone in the layout. The layout adopts
/// the setting only when the node joins.
pub fn misplaced(peer: &PeerView, layout: &Layout) -> Option<(String, String)> {
    let (name, zone) = (&peer.name, zone_of(peer, Some(layout)));
    let placed = &layout.member(peer.node)?.zone;
    (zone != placed).then(|| {
        let advice = if spread(layout, peer, zone) < spread(layout, peer, placed) {
            format!(
                "correct its setting `zone` to {placed}; if it has really moved, the copies are in too few zones, so move it \
                 back or replace it with a node in zone {placed}"
            )
        } else {
            format!(
                "if it has moved, `starling cluster zone {name}={zone}` and a commit move the data; otherwise correct its \
                 setting `zone`"
            )
        };
        (format!("{name} was started in zone {zone}, but its copies are placed for zone {placed}"), advice)
    })
}

/// The number of zones that hold a copy of each key, if this member is in this zone.
fn spread(layout: &Layout, peer: &PeerView, zone: &Zone) -> usize {
    let others = layout.members().iter().filter(|member| member.node != peer.node);
    let zones: BTreeSet<&Zone> = others.map(|member| &member.zone).chain([zone]).collect();
    zones.len().min(layout.replicas().get())
}
