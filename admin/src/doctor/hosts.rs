//! The checks of each node's host: `clocks`, `disks`, `limits` and `versions`.

use crate::doctor::Problem;
use crate::doctor::probe::{NodeProbe, answers};
use crate::findings::{clock_finding, clock_ms, mixed_builds};
use crate::probe::NodeStats;
use crate::units::{count, size};

/// Expiry and last-write-wins depend on clocks: a larger skew gets a warning.
const CLOCK_WARNING_MS: u64 = 500;
/// With a larger skew a node refuses writes that depend on clocks (the default of `max_clock_drift`).
const CLOCK_FAILURE_MS: u64 = 10_000;

pub fn clocks(probes: &[NodeProbe]) -> Vec<Problem> {
    let problem = |NodeStats { status, metrics }: &NodeStats| {
        let ms = clock_ms(metrics.as_ref().ok()?)?;
        let finding = clock_finding(status.name.as_str(), ms);
        let advice = "synchronise it (chrony, or systemd-timesyncd)";
        match ms.unsigned_abs() {
            0..=CLOCK_WARNING_MS => None,
            ms if ms <= CLOCK_FAILURE_MS => Some(Problem::warning(finding, advice)),
            _ => Some(Problem::failed(
                finding,
                format!(
                    "{advice}: until then it refuses writes that expire, and those of last-write-wins buckets and of maps"
                ),
            )),
        }
    };
    // Skip nodes that report their own clock skew. Their finding is better, because only they know their
    // `max_clock_drift`.
    let others = probes.iter().filter(|probe| !probe.reports("clock_skew"));
    others.filter_map(|probe| problem(probe.answer.as_ref().ok()?)).collect()
}

pub fn disks(probes: &[NodeProbe]) -> Vec<Problem> {
    let problem = |stats: &NodeStats| {
        let (name, used, free) = (&stats.status.name, stats.status.disk_used_bytes, stats.status.disk_free_bytes?);
        (free < used).then(|| {
            Problem::warning(
                format!("{name} holds {}, and {} are free", size(used), size(free)),
                "add nodes or disk space: compactions, and the recovery of a damaged store, can need as much again as the \
                 node holds",
            )
        })
    };
    answers(probes).filter_map(problem).collect()
}

pub fn limits(probes: &[NodeProbe]) -> Vec<Problem> {
    let problem = |NodeStats { status, metrics }: &NodeStats| {
        let metrics = metrics.as_ref().ok()?;
        let (accepted, wanted) = (metrics.accepted_connections, metrics.max_connections);
        (accepted < wanted).then(|| {
            Problem::warning(
                format!(
                    "{} accepts {} clients instead of {}, because its limit of open files is too low",
                    status.name,
                    count(accepted),
                    count(wanted)
                ),
                "raise the limit (`ulimit -n`, or LimitNOFILE= of its systemd unit), and start it again",
            )
        })
    };
    answers(probes).filter_map(problem).collect()
}

pub fn versions(probes: &[NodeProbe]) -> Vec<Problem> {
    // `peer_too_old` has its own advice. The advice below would continue an upgrade that must stop.
    if probes.iter().any(|probe| probe.reports("peer_too_old")) {
        return Vec::new();
    }
    let advice = "adjacent versions run together: go on with the upgrade, one node after another";
    let mixed =
        mixed_builds(answers(probes).map(|NodeStats { status, .. }| (status.build.as_str(), status.name.as_str())));
    mixed.map(|finding| Problem::warning(finding, advice)).into_iter().collect()
}
