//! The check `indexes`, which appears only while a secondary index is being built.

use starling_proto::control::INDEX_BUILDS;

use crate::doctor::probe::{NodeProbe, answers};
use crate::doctor::{Finding, Verdict};

/// A build is normal. If it cannot continue, the node reports a problem of its own.
pub fn running_builds(probes: &[NodeProbe]) -> Option<Finding> {
    let builds = answers(probes).filter_map(|stats| {
        stats.status.counters.get(INDEX_BUILDS).map(|builds| format!("{builds} on {}", stats.status.name))
    });
    let builds: Vec<String> = builds.collect();
    (!builds.is_empty()).then(|| Finding {
        check: "indexes",
        verdict: Verdict::Ok,
        finding: format!("indexes are being built: {}", builds.join(", ")),
        advice: Some("`starling index list` shows the progress, and which indexes are ready for queries".to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::examples::{examine, healthy};

    #[test]
    fn a_running_build_is_mentioned_and_is_healthy() {
        let mut probes = healthy();
        assert_eq!(running_builds(&probes), None);
        probes[1].answer.as_mut().unwrap().status.counters.insert(INDEX_BUILDS.to_owned(), 3);
        let report = examine(&probes);
        let expected = "ok: indexes: indexes are being built: 3 on n2\nnext: `starling index list`";
        assert!(report.healthy && report.text().contains(expected), "{}", report.text());
    }
}
