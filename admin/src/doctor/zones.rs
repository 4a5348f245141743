//! The check `zones`: whether the replicas are spread over the zones in which the nodes really run.

use starling_core::layout::Layout;

use crate::doctor::Problem;
use crate::doctor::distant_zones::distant_zones;
use crate::doctor::probe::NodeProbe;
use crate::findings::misplaced;
use crate::names::natural;

pub fn zones(probes: &[NodeProbe], layout: Option<&Layout>) -> Vec<Problem> {
    let Some(layout) = layout else { return Vec::new() };
    let misplaced = probes.iter().filter_map(|probe| misplaced(&probe.peer, layout));
    let misplaced = misplaced.map(|(finding, advice)| Problem::warning(finding, advice));
    misplaced.chain(single_zone(layout)).chain(distant_zones(probes, layout)).collect()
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
    use crate::doctor::examples::{examine, healthy};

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
