//! The check `security`: nodes without TLS, nodes that refuse the credentials, and certificates.

use starling_core::wall::WallTime;
use starling_proto::conditions::{Protection, SecurityConditions};
use starling_proto::control::NodeStatus;

use crate::doctor::Problem;
use crate::doctor::probe::NodeProbe;
use crate::probe::is_denial;
use crate::security::{expiry, failed_reload, open_nodes};
use crate::units::day;

const ADVICE: &str = "docs/guide/security.md has the steps, and none of them needs a stop";

pub fn security_problems(probes: &[NodeProbe], now: WallTime) -> Vec<Problem> {
    let denied = probes.iter().filter_map(|probe| {
        let reason = probe.answer.as_ref().err().filter(|reason| is_denial(reason))?;
        Some(Problem::failed(
            format!("{} runs, but cannot be checked: {reason}", probe.peer.name),
            "renew its certificate if that has expired (`starling certs renew`). Otherwise use a login that all nodes accept, and \
             compare its settings `tls` and `certs_dir` with those of the others",
        ))
    });
    let statuses = statuses(probes);
    let open = open_nodes(&statuses).into_iter().map(|finding| Problem::warning(finding, ADVICE));
    // Check only the nodes that do not report their own problems. The others report certificate problems themselves.
    let unreported = statuses.iter().filter(|status| status.problems().is_none());
    let certificates = unreported.flat_map(|status| {
        let unusable = failed_reload(status).map(|finding| Problem::failed(finding, ADVICE));
        unusable.into_iter().chain(expiry(status, now).map(|finding| Problem::warning(finding, ADVICE)))
    });
    denied.chain(open).chain(certificates).collect()
}

/// The finding if there is no problem.
pub fn protection(probes: &[NodeProbe]) -> String {
    let known: Vec<SecurityConditions> = statuses(probes).into_iter().filter_map(NodeStatus::security).collect();
    let is_required = known.iter().all(|node| node.protection == Protection::Require);
    match known.iter().filter_map(|node| node.certificate_expires).min() {
        _ if known.is_empty() => "no node reports its protection".to_owned(),
        Some(expires) if is_required => {
            format!("the nodes require TLS and a login, and their certificates are valid until {}", day(expires))
        }
        _ => "nodes without TLS listen only on loopback".to_owned(),
    }
}

fn statuses(probes: &[NodeProbe]) -> Vec<&NodeStatus> {
    probes.iter().filter_map(|probe| Some(&probe.answer.as_ref().ok()?.status)).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::doctor::examples::{NOW, examine, healthy};

    fn findings(protection: Protection, days_left: Option<u64>) -> String {
        let mut probes = healthy();
        let expires = days_left.map(|days| NOW.after(Duration::from_secs(days * 86_400)));
        let conditions = SecurityConditions { protection, certificate_expires: expires, ..Default::default() };
        probes[0].answer.as_mut().unwrap().status.counters = conditions.counters();
        examine(&probes).text()
    }

    #[test]
    fn an_exposed_node_plain_text_and_an_expiring_certificate_get_warnings() {
        for (protection, days_left, expected) in [
            (Protection::Exposed, None, "warning: security: listening beyond loopback without TLS"),
            (Protection::Prefer, Some(300), "warning: security: still accepting plain text"),
            (Protection::Require, Some(29), "warning: security: the certificate of n1"),
            (Protection::Require, Some(31), "ok: security: the nodes require TLS and a login"),
            (Protection::Loopback, None, "ok: security: nodes without TLS listen only on loopback"),
        ] {
            assert!(findings(protection, days_left).contains(expected), "{}", findings(protection, days_left));
        }
    }

    #[test]
    fn a_node_that_refuses_the_login_is_not_taken_for_a_dead_one() {
        let mut probes = healthy();
        probes[1].answer = Err("permission denied: the token has expired".to_owned());
        let text = examine(&probes).text();
        assert!(text.contains("wrong: security: n2 runs, but cannot be checked: permission denied"), "{text}");
        assert!(!text.contains("cluster remove"), "{text}");
    }
}
