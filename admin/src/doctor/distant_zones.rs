//! The check `zones` in a cluster that is stretched over regions: the round trips, and the cost of losing each zone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use starling_core::distance::rounded;
use starling_core::ids::NodeId;
use starling_core::layout::Layout;
use starling_core::name::Zone;

use crate::doctor::Problem;
use crate::doctor::probe::NodeProbe;
use crate::units::percent;

/// Empty if all zones are in one region.
pub fn distant_zones(probes: &[NodeProbe], layout: &Layout) -> Vec<Problem> {
    let round_trips = round_trips(probes, layout);
    if round_trips.values().all(|round_trip| rounded(*round_trip).is_zero()) {
        return Vec::new();
    }
    let pairs = round_trips.iter().map(|((one, other), took)| format!("{one} to {other} {} ms", took.as_millis()));
    let distances = Problem::remark(
        format!(
            "the round trips between the zones are {}. One zone alone can acknowledge a write to a plain bucket, so the \
             loss of a zone can lose its latest plain writes",
            pairs.collect::<Vec<_>>().join(", ")
        ),
        "for plain writes that must survive the loss of a zone, run `starling bucket set BUCKET --pw quorum`",
    );
    let zones = BTreeSet::from_iter(layout.members().iter().map(|member| &member.zone));
    let outage = zones.iter().find_map(|zone| survived_outage(zone, probes, layout));
    let losses: Vec<Problem> = zones.into_iter().filter_map(|zone| loss_of(zone, probes, layout)).collect();
    let is_safe = losses.is_empty().then(|| {
        Problem::remark(
            "any one zone can be lost: strict keys, transactions and tables lose nothing, and stay available"
                .to_owned(),
            "send each client to the nodes of its own zone",
        )
    });
    [distances].into_iter().chain(outage).chain(losses).chain(is_safe).collect()
}

/// The lowest round trip between the members of each two zones.
fn round_trips<'a>(probes: &[NodeProbe], layout: &'a Layout) -> BTreeMap<(&'a Zone, &'a Zone), Duration> {
    let zone_of = |node: NodeId| layout.member(node).map(|member| &member.zone);
    let mut lowest = BTreeMap::new();
    for probe in probes {
        for (peer, took) in &probe.round_trips {
            if let Some((one, other)) = zone_of(probe.peer.node).zip(zone_of(*peer)).filter(|(one, other)| one != other)
            {
                let known = lowest.entry((one.min(other), one.max(other))).or_insert(*took);
                *known = (*known).min(*took);
            }
        }
    }
    lowest
}

/// None unless the whole zone is down, and the other zones do without it.
fn survived_outage(zone: &Zone, probes: &[NodeProbe], layout: &Layout) -> Option<Problem> {
    let is_inside = |probe: &NodeProbe| layout.member(probe.peer.node).is_some_and(|member| member.zone == *zone);
    let is_down = !probes.iter().any(|probe| is_inside(probe) && probe.serves());
    (is_down && loss_of(zone, probes, layout).is_none()).then(|| {
        let finding = format!("zone {zone} is down, and strict keys, transactions and tables are still available");
        Problem::remark(finding, "start its nodes again, or replace them if the zone will not return")
    })
}

/// None if the other zones could do without this zone now.
fn loss_of(zone: &Zone, probes: &[NodeProbe], layout: &Layout) -> Option<Problem> {
    let is_elsewhere = |node: NodeId| layout.member(node).is_some_and(|member| member.zone != *zone);
    if let Some(cost) = cost(layout, is_elsewhere) {
        let advice =
            "use three zones and at least three replicas, and keep fewer than half of the members in each zone";
        return Some(Problem::warning(format!("the loss of zone {zone} would stop {cost}"), advice));
    }
    let left: Vec<&NodeProbe> =
        probes.iter().filter(|probe| can_vote(probe) && is_elsewhere(probe.peer.node)).collect();
    let is_usable = |node: NodeId| left.iter().any(|probe| probe.peer.node == node && reaches_all(probe, &left));
    if let Some(cost) = cost(layout, is_usable) {
        let finding = format!(
            "while other members are down, cut off, full or rebuilding, the loss of zone {zone} would stop {cost}"
        );
        return Some(Problem::warning(finding, "wait until those members work again"));
    }
    let mut members = probes.iter().filter(|probe| probe.serves() && !is_elsewhere(probe.peer.node));
    members.any(|probe| probe.peer.hints_for.iter().any(|node| is_elsewhere(*node))).then(|| {
        let finding = format!("zone {zone} holds plain writes that members of other zones have missed");
        Problem::warning(finding, "before you take the zone down, wait until `starling node hints` shows none")
    })
}

fn can_vote(probe: &NodeProbe) -> bool {
    let mut conditions = probe.answer.iter().map(|stats| stats.status.conditions());
    probe.serves() && conditions.all(|node| !node.is_disk_full && node.rebuilding_partitions == 0)
}

fn reaches_all(probe: &NodeProbe, others: &[&NodeProbe]) -> bool {
    let mut missed = probe.reached.iter().flatten().filter(|peer| peer.outcome.is_err());
    !missed.any(|peer| others.iter().any(|other| other.peer.node == peer.node))
}

/// What stops if only these members are left.
fn cost(layout: &Layout, is_left: impl Fn(NodeId) -> bool) -> Option<String> {
    let has_majority = |nodes: Vec<NodeId>| 2 * nodes.iter().filter(|node| is_left(**node)).count() > nodes.len();
    let buckets = layout.buckets().keys();
    let own_rules = buckets.map(|bucket| (format!("the keys of {}", bucket.label()), layout.replicas_of(bucket)));
    for (keys, replicas) in [("strict keys".to_owned(), layout.replicas())].into_iter().chain(own_rules) {
        let partitions = layout.partitions().all();
        let stopped = partitions.filter(|at| !has_majority(layout.primaries(*at, replicas).collect())).count();
        if stopped > 0 {
            return Some(format!("{} of {keys}", percent(stopped as f64 / f64::from(layout.partitions().get()))));
        }
    }
    let members = layout.members().iter().map(|member| member.node).collect();
    (!has_majority(members)).then(|| "changes of the ring".to_owned())
}

#[cfg(test)]
mod tests {
    use starling_core::layout::{BucketRules, FirstLayout};

    use super::*;
    use crate::doctor::Examination;
    use crate::doctor::examples::{diagnose, examination, examine, probe};
    use crate::examples::{layout, metrics};

    fn stretched(round_trip_ms: u64) -> Vec<NodeProbe> {
        let mut probes: Vec<NodeProbe> = (1..=5).map(|number| probe(number, metrics())).collect();
        probes[0].round_trips = [2, 3].map(|node| (NodeId(node), Duration::from_millis(round_trip_ms))).into();
        probes
    }

    #[test]
    fn only_distant_zones_are_reported() {
        assert!(!examine(&stretched(2)).text().contains("round trips"));
        let text = examine(&stretched(80)).text();
        assert!(text.contains("are z1 to z2 80 ms, z1 to z3 80 ms.") && text.contains("any one zone can"), "{text}");
    }

    #[test]
    fn the_third_zone_is_needed_while_two_zones_cannot_reach_each_other() {
        let mut probes = stretched(80);
        probes[0].reached.as_mut().unwrap()[0].outcome = Err("timed out".to_owned());
        let text = examine(&probes).text();
        assert!(text.contains("the loss of zone z3 would stop") && !text.contains("loss of zone z2"), "{text}");
    }

    #[test]
    fn a_member_that_rebuilds_or_is_full_does_not_replace_a_zone() {
        for counter in ["filling_partitions", "disk_full"] {
            let mut probes = stretched(80);
            probes[2].answer.as_mut().unwrap().status.counters.insert(counter.to_owned(), 1);
            let text = examine(&probes).text();
            assert!(text.contains("the loss of zone z2 would stop") && !text.contains("any one zone can"), "{text}");
        }
    }

    #[test]
    fn a_bucket_with_two_replicas_cannot_lose_a_zone() {
        let rules = BucketRules { replicas: Some(2.try_into().unwrap()), ..BucketRules::default() };
        let layout = Layout::first(FirstLayout {
            cluster: layout().cluster(),
            partitions: layout().partitions(),
            replicas: layout().replicas(),
            members: layout().members().to_vec(),
            buckets: [("sessions".parse().unwrap(), rules)].into(),
        });
        let text = diagnose(Examination { layout: layout.ok(), ..examination(&stretched(80)) }).text();
        assert!(text.contains("of the keys of sessions") && !text.contains("any one zone can"), "{text}");
    }

    #[test]
    fn another_zone_can_be_lost_only_after_the_first_is_back_and_has_its_hints() {
        let mut probes = stretched(80);
        probes[0].peer.hints_for = vec![NodeId(3)];
        let text = examine(&probes).text();
        assert!(text.contains("zone z1 holds plain writes") && !text.contains("any one zone can"), "{text}");
        probes[2].answer = Err("connection refused".to_owned());
        let text = examine(&probes).text();
        assert!(text.contains("the loss of zone z2 would stop 100") && !text.contains("loss of zone z3"), "{text}");
        assert!(text.contains("zone z3 is down, and strict keys"), "{text}");
    }
}
