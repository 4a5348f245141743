//! The links to other regions. The nodes' answers are combined first, so that a broken link is reported only once.

use std::time::Duration;

use starling_core::layout::Layout;
use starling_core::region::LinkGaps;
use starling_core::wall::WallTime;
use starling_proto::conditions::EXPIRY_WARNING;

use crate::SilentNode;
use crate::doctor::probe::NodeProbe;
use crate::doctor::{Finding, Problem, findings};
use crate::findings::clock_finding;
use crate::regions::{LinkProblem, LinkState, LinkSummary, RegionsReport, describe_left_out};
use crate::security::describe_expiry;
use crate::units::{age, plural};

/// The alerts `StarlingLinkLagging` and `StarlingLinkClockSkew` have the same limits.
const MAX_LAG: Duration = Duration::from_secs(60);
const MAX_CLOCK_OFFSET_MS: u64 = 500;

/// A cluster without links has no findings.
pub fn link_findings(probes: &[NodeProbe], layout: Option<&Layout>, gaps: &LinkGaps, now: WallTime) -> Vec<Finding> {
    let RegionsReport { links, left_out, different_settings, silent, .. } = report_of(probes, layout, gaps);
    if links.is_empty() {
        return Vec::new();
    }
    let unreported = silent.into_iter().map(|SilentNode { node, reason }| {
        Problem::warning(
            format!("{node} did not report its links: {reason}"),
            "look at its load and its log, and try again",
        )
    });
    let expiring = links.iter().filter_map(|link| expiring_certificate(&link.region, probes, now));
    let left_out = describe_left_out(&left_out)
        .map(|finding| Problem::warning(finding, "protect tables and strict buckets with backups"));
    let differences = different_settings.into_iter().map(|finding| {
        Problem::warning(finding, "make the regions equal with `starling bucket set` and `starling index create`")
    });
    let gaps = left_out.into_iter().chain(differences);
    let problems = links.iter().flat_map(link_problems).chain(expiring).chain(unreported).chain(gaps).collect();
    let names: Vec<&str> = links.iter().map(|link| link.region.as_str()).collect();
    findings("regions", problems, format!("writes reach {}", names.join(", ")))
}

/// Leaves out the members that do not serve, because other checks report them.
fn report_of(probes: &[NodeProbe], layout: Option<&Layout>, gaps: &LinkGaps) -> RegionsReport {
    let is_member = |probe: &&NodeProbe| layout.is_some_and(|layout| layout.member(probe.peer.node).is_some());
    let (mut answers, mut silent) = (Vec::new(), Vec::new());
    for probe in probes.iter().filter(is_member).filter(|probe| probe.serves()) {
        let node = probe.peer.name.to_string();
        match probe.regions.clone() {
            Ok(status) => answers.push((node, status)),
            Err(reason) => silent.push(SilentNode { node, reason }),
        }
    }
    RegionsReport::new(&answers, silent, gaps.clone())
}

/// Names only the node whose certificate expires first, because the nodes usually share one certificate.
fn expiring_certificate(region: &str, probes: &[NodeProbe], now: WallTime) -> Option<Problem> {
    let expiries = probes.iter().filter_map(|probe| {
        let link = probe.regions.as_ref().ok()?.links.iter().find(|link| link.name.as_str() == region)?;
        Some((link.certificate_expires?, probe.peer.name.as_str()))
    });
    let (expires, node) = expiries.min()?;
    (now.until(expires) <= EXPIRY_WARNING).then(|| {
        Problem::warning(
            format!("the certificate of {node} for the link to {region} {}", describe_expiry(expires, now)),
            format!("renew it with `starling certs renew` in {region}, and copy the files to all nodes of this region"),
        )
    })
}

fn link_problems(link: &LinkSummary) -> Vec<Problem> {
    let mismatches = link.mismatches.iter().map(|mismatch| {
        Problem::failed(format!("{}: {mismatch}", link.region), "compare `starling region status` in all regions")
    });
    let problems =
        [outage(link), lag(link), set_aside(link), filling(link), uncompared(link), clock(link), waiting_gc(link)];
    problems.into_iter().flatten().chain(mismatches).collect()
}

fn outage(LinkSummary { region, state, problems, addresses, .. }: &LinkSummary) -> Option<Problem> {
    let describe = |LinkProblem { nodes, reason }: &LinkProblem| format!("{}: {reason}", nodes.join(", "));
    let reasons: Vec<String> = problems.iter().map(describe).collect();
    let finding = format!("the link to {region} is {}: {}", state.word(), reasons.join("; "));
    let advice = format!(
        "run the command in the message, if there is one; otherwise check {region} and the network to {}. After an \
         outage, the link catches up by itself",
        addresses.join(", ")
    );
    match state {
        LinkState::Up => None,
        LinkState::Degraded => Some(Problem::warning(finding, advice)),
        LinkState::Down => Some(Problem::failed(finding, advice)),
        LinkState::Paused => Some(Problem::warning(
            format!("the link to {region} is paused"),
            format!("run `starling region resume {region}`"),
        )),
        LinkState::PausedRemotely => Some(Problem::warning(
            format!("the link to {region} is {}", state.word()),
            format!("run `starling region resume` in {region}"),
        )),
    }
}

fn lag(LinkSummary { region, lag_ms, unshipped, .. }: &LinkSummary) -> Option<Problem> {
    let lag = Duration::from_millis(*lag_ms);
    (lag > MAX_LAG).then(|| {
        Problem::warning(
            format!("{region} is {} behind, with {}", age(lag), plural(*unshipped, "unshipped write")),
            "if the link is up, check its bandwidth (`starling region limit`) and the load of that region",
        )
    })
}

fn set_aside(LinkSummary { region, set_aside, set_aside_because, .. }: &LinkSummary) -> Option<Problem> {
    let reason = set_aside_because.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    (*set_aside > 0).then(|| {
        Problem::warning(
            format!("the link to {region} has set aside {}{reason}", plural(*set_aside, "key")),
            "run `starling doctor` in that region too; if a key is too large or has too many siblings, rewrite it",
        )
    })
}

fn filling(link: &LinkSummary) -> Option<Problem> {
    Some(Problem::warning(
        format!("{} is {}", link.region, link.filling.as_ref()?.describe()),
        "this region refuses these buckets until they are filled: wait with `starling region status --wait`",
    ))
}

fn uncompared(LinkSummary { region, uncompared, .. }: &LinkSummary) -> Option<Problem> {
    (*uncompared > 0).then(|| {
        Problem::remark(
            format!("{region} may lack older writes: the nodes have {} left", plural(*uncompared, "comparison")),
            "this is normal after a start, a new link or a long outage: `starling region status` shows the progress",
        )
    })
}

fn clock(link: &LinkSummary) -> Option<Problem> {
    let offset = link.clock_offset_ms.filter(|offset| offset.unsigned_abs() > MAX_CLOCK_OFFSET_MS)?;
    Some(Problem::warning(
        clock_finding(&format!("region {}", link.region), offset),
        "synchronise the clocks of both regions: expiry and last-write-wins depend on them",
    ))
}

fn waiting_gc(LinkSummary { region, state, .. }: &LinkSummary) -> Option<Problem> {
    matches!(state, LinkState::Down | LinkState::Paused | LinkState::PausedRemotely).then(|| {
        Problem::remark(
            format!("tombstone GC of the linked buckets waits for {region}, which costs only disk space"),
            format!("only if that region is lost for good, run `starling region unlink {region}` in all other regions"),
        )
    })
}

#[cfg(test)]
mod tests {
    use starling_proto::region::LinkStatus;

    use super::*;
    use crate::doctor::examples::{NOW, examine, healthy};
    use crate::examples::regions;

    /// The findings for three linked nodes, of which the first `nodes` have the change.
    fn text(nodes: usize, change: fn(&mut LinkStatus)) -> String {
        let mut probes = healthy();
        for (index, probe) in probes.iter_mut().enumerate() {
            probe.regions = Ok(if index < nodes { regions(change) } else { regions(|_| ()) });
        }
        examine(&probes).text()
    }

    #[test]
    fn the_regions_check_runs_only_in_a_cluster_with_links() {
        assert!(!examine(&healthy()).text().contains("regions"));
        assert!(text(0, |_| ()).ends_with("ok: regions: writes reach us\n"));
    }

    #[test]
    fn each_problem_of_a_link_is_reported_once() {
        let cut: fn(&mut LinkStatus) = |link| link.problem = Some("timed out".to_owned());
        for (text, expected) in [
            (text(3, cut), "wrong: regions: the link to us is down: n1, n2, n3: timed out"),
            (text(3, cut), "tombstone GC of the linked buckets waits for us"),
            (text(1, cut), "warning: regions: the link to us is degraded: n1: timed out"),
            (text(3, |part| part.link.is_paused = true), "`starling region resume us`"),
            (text(3, |link| link.is_paused_remotely = true), "warning: regions: the link to us is paused by the other"),
            (text(3, |link| link.is_paused_remotely = true), "tombstone GC of the linked buckets waits for us"),
            (text(3, |link| link.certificate_expires = Some(NOW)), "of n1 for the link to us has expired"),
            (text(3, |link| link.certificate_expires = Some(NOW.after(EXPIRY_WARNING))), "link to us expires in"),
            (text(3, |link| link.certificate_expires = Some(NOW.after(2 * EXPIRY_WARNING))), "writes reach us"),
            (text(3, |link| link.lag = 2 * MAX_LAG), "us is 2m 0s behind"),
            (text(2, |link| link.set_aside = 1), "has set aside 2 keys"),
            (text(3, |link| link.uncompared = 2), "6 comparisons left"),
            (text(3, |link| link.mismatches = vec!["they differ".to_owned()]), "wrong: regions: us: they differ"),
            (text(3, |part| part.link.filling = ["carts".parse().unwrap()].into()), "us is filling carts"),
            (text(2, |link| link.clock_offset_millis = Some(-2000)), "the clock of region us is 2.00 s behind"),
            (text(1, |link| link.clock_offset_millis = Some(-2000)), "writes reach us"),
        ] {
            assert_eq!(text.matches(expected).count(), 1, "{expected}: {text}");
        }
    }
}
