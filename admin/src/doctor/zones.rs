//! The check `zones`: whether the replicas are spread over the zones in which the nodes really run.

use std::collections::BTreeSet;

use starling_core::layout::Layout;
use starling_core::name::Zone;

use crate::doctor::Problem;
use crate::doctor::distant_zones::distant_zones;
use crate::doctor::probe::NodeProbe;
use crate::findings::misplaced;
use crate::names::natural;
use crate::primaries::majority_zones;

pub fn zones(probes: &[NodeProbe], layout: Option<&Layout>) -> Vec<Problem> {
    let Some(layout) = layout else { return Vec::new() };
    let misplaced = probes.iter().filter_map(|probe| misplaced(&probe.peer, layout));
    let misplaced = misplaced.map(|(finding, advice)| Problem::warning(finding, advice));
    let distant = distant_zones(probes, layout);
    // The findings about distant zones include the cost of losing each zone.
    let losses = if distant.is_empty() { too_few_zones(layout) } else { distant };
    misplaced.chain(single_zone(layout)).chain(losses).collect()
}

pub fn zones_of(layout: &Layout) -> BTreeSet<&Zone> {
    layout.members().iter().map(|member| &member.zone).collect()
}

/// Empty for a single zone, which has a finding of its own.
fn too_few_zones(layout: &Layout) -> Vec<Problem> {
    if zones_of(layout).len() == 1 {
        return Vec::new();
    }
    let advice = "spread the members over at least three zones, and never restart a whole zone until then";
    majority_zones(layout).into_iter().map(|finding| Problem::warning(finding, advice)).collect()
}

/// If all members are in one zone, the failure of that zone loses every replica.
fn single_zone(layout: &Layout) -> Option<Problem> {
    let mut zones: Vec<&str> = layout.members().iter().map(|member| member.zone.as_str()).collect();
    zones.sort_by_key(|zone| natural(zone));
    zones.dedup();
    let copies = layout.replicas().get().min(layout.members().len());
    if copies < 2 || zones.len() > 1 {
        return None;
    }
    let finding = format!("all copies are in one zone, {}", zones.join(", "));
    let advice = "if some nodes can fail together, put them into one zone: `starling cluster zone n1=rack-1 …`";
    Some(Problem::warning(finding, advice))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use crate::doctor::examples::{diagnose, examination, examine, healthy, layout_of};
    use crate::doctor::{DoctorReport, Examination};
    use crate::examples::layout;

    fn in_zones(zones: [&str; 3]) -> DoctorReport {
        let mut members = layout().members()[..3].to_vec();
        let mut probes = healthy();
        for (index, zone) in zones.into_iter().enumerate() {
            members[index].zone = zone.parse().unwrap();
            probes[index].peer.zone = zone.parse().unwrap();
        }
        diagnose(Examination { layout: Some(layout_of(&members, BTreeMap::new())), ..examination(&probes) })
    }

    #[test]
    fn of_two_zones_the_one_with_a_majority_is_named_without_any_round_trip() {
        let report = in_zones(["a", "b", "a"]);
        let text = report.text();
        assert!(text.contains("warning: zones: zone a holds a majority of the primaries of 100.0% of the"), "{text}");
        assert!(report.healthy && !text.contains("zone b"), "{text}");
    }

    #[test]
    fn a_cluster_without_zones_gets_one_warning_and_is_healthy() {
        let report = in_zones(["default"; 3]);
        assert!(report.healthy && report.text().matches("warning:").count() == 1, "{}", report.text());
    }

    #[test]
    fn no_advice_undoes_the_spread_over_zones() {
        let mut probes = healthy();
        probes[0].peer.zone = "default".parse().unwrap();
        probes[2].peer.zone = "z1".parse().unwrap();
        let text = examine(&probes).text();
        assert!(!text.contains("n1 was started") && !text.contains("cluster zone"), "{text}");
        assert!(text.contains("next: correct its setting `zone` to z3;"), "{text}");
    }

    #[test]
    fn a_changed_zone_comes_with_the_command_that_moves_the_data() {
        let mut probes = healthy();
        probes[0].peer.zone = "rack-7".parse().unwrap();
        let text = examine(&probes).text();
        assert!(
            text.contains("warning: zones: n1 was started in zone rack-7, but its copies are placed for zone z1\n"),
            "{text}"
        );
        assert!(text.contains("`starling cluster zone n1=rack-7`"), "{text}");
    }
}
