//! The check `zones` in a cluster that is stretched over regions: the round trips, and the cost of losing each zone.

use std::collections::BTreeMap;
use std::time::Duration;

use starling_core::distance::rounded;
use starling_core::ids::NodeId;
use starling_core::layout::Layout;
use starling_core::name::{BucketName, Zone};

use crate::doctor::Problem;
use crate::doctor::probe::NodeProbe;
use crate::doctor::voters::Voters;
use crate::doctor::zones::zones_of;
use crate::units::{percent, plural};

const MAJORITY_DATA: &str = "strict keys, transactions, tables and keys with default quorums";

/// Empty if all zones are in one region.
pub fn distant_zones(probes: &[NodeProbe], layout: &Layout) -> Vec<Problem> {
    let round_trips = round_trips(probes, layout);
    if round_trips.values().all(|round_trip| rounded(*round_trip).is_zero()) {
        return Vec::new();
    }
    let pairs = round_trips.iter().map(|((one, other), took)| format!("{one} to {other} {} ms", took.as_millis()));
    let distances = Problem::remark(
        format!("the round trips between the zones are {}", pairs.collect::<Vec<_>>().join(", ")),
        "send each client to the nodes of its own zone",
    );
    let voters = Voters::now(probes, layout);
    let buckets = layout.buckets().keys().filter_map(|bucket| fragile_bucket(bucket, &voters, layout));
    let buckets: Vec<Problem> = buckets.collect();
    // The check `quorums` reports an outage that stops keys.
    if voters.share_without_majority(layout.replicas()).is_some() {
        return [distances].into_iter().chain(buckets).collect();
    }
    let mut losses = losses(probes, &voters, layout);
    if losses.is_empty() {
        let exception = if buckets.is_empty() { "" } else { "apart from the buckets named above, " };
        let finding = format!("{exception}any one zone can be lost: {MAJORITY_DATA} lose nothing, and stay available");
        losses.push(Problem::remark(finding, "take only one zone down at a time"));
    }
    [distances].into_iter().chain(buckets).chain(losses).collect()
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

/// None unless the bucket's own number of replicas keeps it from surviving the loss of a zone.
fn fragile_bucket(bucket: &BucketName, voters: &Voters, layout: &Layout) -> Option<Problem> {
    let usual = layout.replicas().at_most(layout.members().len());
    let replicas = Some(layout.replicas_of(bucket)).filter(|replicas| *replicas != usual)?;
    let loss = |zone| Some((zone, Voters::all(layout).without(zone).share_without_majority(replicas)?));
    let (zone, share) = zones_of(layout).into_iter().filter_map(loss).max_by(|one, other| one.1.total_cmp(&other.1))?;
    let cost = match voters.share_without_majority(replicas) {
        Some(share) => format!("up to {} of its keys have no majority now", percent(share)),
        None => format!("{} of its keys would have no majority without zone {zone}", percent(share)),
    };
    let finding = format!("bucket {} has {}, so {cost}", bucket.label(), plural(replicas.get(), "replica"));
    let advice = "run `starling bucket set BUCKET --replicas cluster`, and then `starling cluster commit`";
    Some(Problem::warning(finding, advice))
}

/// What is lost now, and what the loss of each remaining zone would cost. Empty if any one zone can be lost.
fn losses(probes: &[NodeProbe], voters: &Voters, layout: &Layout) -> Vec<Problem> {
    let stopped_now = voters.what_stops().map(|stopped| {
        let finding = format!("{}, so {stopped} may be unavailable now", voters.cause());
        Problem::warning(
            finding,
            "run `starling doctor` from another zone too, and repair the members or links that both runs report",
        )
    });
    let of_zone = |zone| outage_of(zone, probes, voters, layout).or_else(|| loss_of(zone, probes, voters, layout));
    stopped_now.into_iter().chain(zones_of(layout).into_iter().filter_map(of_zone)).collect()
}

/// None unless the whole zone is down or cut off, and the other zones have a majority without it.
fn outage_of(zone: &Zone, probes: &[NodeProbe], voters: &Voters, layout: &Layout) -> Option<Problem> {
    if voters.clone().without(zone).share_without_majority(layout.replicas()).is_some() {
        return None;
    }
    let mut serving = probes.iter().filter(|probe| probe.serves() && voters.is_in(zone, probe.peer.node)).peekable();
    let (state, advice) = if serving.peek().is_none() {
        ("down", "start its nodes again, or replace them if the zone will not return")
    } else if serving.all(|probe| voters.is_cut_off(zone, probe.peer.node)) {
        ("cut off", "repair its network, and meanwhile send its clients to another zone")
    } else {
        return None;
    };
    let finding = format!("zone {zone} is {state}, and {MAJORITY_DATA} are still available in the other zones");
    Some(Problem::remark(finding, advice))
}

/// None if the other zones could do without this zone now.
fn loss_of(zone: &Zone, probes: &[NodeProbe], voters: &Voters, layout: &Layout) -> Option<Problem> {
    if let Some(cost) = Voters::all(layout).without(zone).what_stops() {
        let advice =
            "use three zones and at least three replicas, and keep fewer than half of the members in each zone";
        return Some(Problem::warning(format!("the loss of zone {zone} would stop {cost}"), advice));
    }
    let left = voters.clone().without(zone);
    if let Some(cost) = left.what_stops() {
        let finding = format!("{}, so the loss of zone {zone} would stop {cost}", left.cause());
        return Some(Problem::warning(finding, "take no zone down until that is repaired"));
    }
    let mut members = probes.iter().filter(|probe| probe.serves() && voters.is_in(zone, probe.peer.node));
    let is_elsewhere = |node: &NodeId| layout.member(*node).is_some_and(|member| member.zone != *zone);
    members.any(|probe| probe.peer.hints_for.iter().any(is_elsewhere)).then(|| {
        let finding = format!("zone {zone} holds plain writes that members of other zones have missed");
        Problem::warning(finding, "before you take the zone down, wait until `starling node hints` shows none")
    })
}

#[cfg(test)]
mod tests {
    use starling_core::layout::BucketRules;
    use starling_proto::control::PeerProbe;

    use super::*;
    use crate::doctor::Examination;
    use crate::doctor::examples::{diagnose, examination, examine, layout_of, probe};
    use crate::examples::{layout, metrics};

    fn stretched(round_trip_ms: u64) -> Vec<NodeProbe> {
        let mut probes: Vec<NodeProbe> = (1..=5).map(|number| probe(number, metrics())).collect();
        probes[0].round_trips = [2, 3].map(|node| (NodeId(node), Duration::from_millis(round_trip_ms))).into();
        probes
    }

    fn missed(node: u64) -> PeerProbe {
        PeerProbe { node: NodeId(node), address: String::new(), outcome: Err(String::new()) }
    }

    fn text_with(layout: &Layout, probes: &[NodeProbe]) -> String {
        diagnose(Examination { layout: Some(layout.clone()), ..examination(probes) }).text()
    }

    #[test]
    fn only_distant_zones_are_reported() {
        assert!(!examine(&stretched(2)).text().contains("round trips"));
        let text = examine(&stretched(80)).text();
        assert!(text.contains("are z1 to z2 80 ms, z1 to z3 80 ms\n") && text.contains("any one zone can"), "{text}");
        assert!(!text.contains("pw"), "{text}");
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
    fn a_bucket_with_two_replicas_cannot_lose_a_zone_and_does_not_hide_the_state_of_strict_keys() {
        let rules = BucketRules { replicas: Some(2.try_into().unwrap()), ..BucketRules::default() };
        let layout = layout_of(layout().members(), [("sessions".parse().unwrap(), rules)].into());
        let text = |probes: &[NodeProbe]| text_with(&layout, probes);
        let mut probes = stretched(80);
        let healthy = text(&probes);
        assert!(healthy.contains("bucket sessions has 2 replicas") && !healthy.contains("zones: any one"), "{healthy}");
        assert!(healthy.contains("apart from the buckets named above, any one zone can"), "{healthy}");

        probes[2].answer = Err("connection refused".to_owned());
        let outage = text(&probes);
        assert!(outage.contains("loss of zone z2 would stop 100.0% of strict keys"), "{outage}");
        assert!(outage.contains("of its keys have no majority now") && !outage.contains("any one zone"), "{outage}");
    }

    #[test]
    fn a_present_outage_is_not_reported_as_a_possible_one() {
        let mut probes = stretched(80);
        for down in [0, 2, 3] {
            probes[down].answer = Err("connection refused".to_owned());
        }
        let text = examine(&probes).text();
        assert!(text.contains("n1, n3, n4 are unreachable, full or rebuilding, so default requests"), "{text}");
        assert!(!text.contains("would stop") && !text.contains("still available"), "{text}");
    }

    #[test]
    fn the_outage_of_half_of_the_members_is_a_warning_although_strict_keys_survive() {
        let mut probes = stretched(80);
        for down in [0, 3] {
            probes[down].answer = Err("connection refused".to_owned());
        }
        let text = text_with(&layout_of(&layout().members()[..4], BTreeMap::new()), &probes[..4]);
        assert!(
            text.contains("changes of the ring may be unavailable now") && text.contains("zone z1 is down"),
            "{text}"
        );
    }

    #[test]
    fn a_zone_that_is_cut_off_counts_as_lost() {
        let mut probes = stretched(80);
        probes[2].reached = Ok([1, 2, 4, 5].map(missed).into());
        let text = examine(&probes).text();
        assert!(text.contains("zone z3 is cut off, and strict keys") && !text.contains("loss of zone z3"), "{text}");
        assert!(text.contains("the loss of zone z1 would stop 100"), "{text}");
    }

    #[test]
    fn clients_are_not_sent_away_from_the_only_zone_with_a_majority() {
        let mut members = layout().members()[..3].to_vec();
        members[2].zone = members[0].zone.clone();
        let mut probes = stretched(80);
        probes[1].reached = Ok([1, 3].map(missed).into());
        let text = text_with(&layout_of(&members, BTreeMap::new()), &probes[..3]);
        assert!(text.contains("zone z2 is cut off") && !text.contains("zone z1 is cut off"), "{text}");
        assert!(text.contains("the loss of zone z1 would stop 100"), "{text}");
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
