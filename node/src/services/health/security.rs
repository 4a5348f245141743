//! The problems of certificates and keys.

use std::time::Duration;

use starling_core::keyring::{KeyPurpose, KeyringSummary};
use starling_core::wall::WallTime;
use starling_security::{CertificateInUse, CertificateRole, Urgency, Validity};

use crate::config::TlsMode;
use crate::services::health::kinds::{Kind, Problem};
use crate::support::security::{Security, rfc3339};

pub fn problems(security: &Security, now: WallTime) -> Vec<Problem> {
    let Some(tls) = security.tls() else { return Vec::new() };
    let mut problems: Vec<Problem> = tls.certificates(now).iter().filter_map(|used| expiry(used, now)).collect();
    problems.extend(security.reload_error().map(|error| {
        let cause = format!("it cannot load its changed certificate files, and would not start with them: {error}");
        Kind::CertificateFilesUnusable.because(cause)
    }));
    if security.mode() == TlsMode::Require && !security.is_caught_up() {
        problems.push(Kind::UsersBehind.because("it has not yet learned the users from enough members"));
    }
    #[cfg(feature = "http")]
    problems.extend(security.oidc_fetch_failure().map(|cause| Kind::OidcKeysUnavailable.because(cause)));
    if let Ok(keys) = security.keyrings() {
        problems.extend(unfinished_rotation(KeyPurpose::Gossip, &keys.gossip));
        problems.extend(unfinished_rotation(KeyPurpose::Contexts, &keys.contexts));
    }
    problems
}

fn expiry(CertificateInUse { role, file, name, validity }: &CertificateInUse, now: WallTime) -> Option<Problem> {
    let invalid = match role {
        CertificateRole::Node => Kind::CertificateInvalid,
        CertificateRole::ClientsAuthority => Kind::ClientsCaInvalid,
    };
    let Validity { starts, expires } = *validity;
    let left = || format!("expires in {} ({})", roughly(now.until(expires)), rfc3339(expires));
    let (kind, when) = match validity.urgency(now) {
        Urgency::Fresh => return None,
        Urgency::Overdue => (Kind::CertificateOverdue, left()),
        Urgency::Urgent => (Kind::CertificateExpiring, left()),
        Urgency::NotYetValid => (invalid, format!("is not valid before {}", rfc3339(starts))),
        Urgency::Expired => (invalid, format!("has expired ({})", rfc3339(expires))),
    };
    let name = name.as_ref().map(|name| format!(" `{name}`")).unwrap_or_default();
    Some(kind.because(format!("the certificate{name} in {} {when}", file.display())))
}

/// Formats a duration with only its two largest units.
fn roughly(time: Duration) -> String {
    let exact = humantime::format_duration(Duration::from_secs(time.as_secs())).to_string();
    exact.split(' ').take(2).collect::<Vec<_>>().join(" ")
}

/// Reports a key that was added but is not in use yet. Older keys that are still accepted are not a problem, because
/// retiring them is the operator's choice.
fn unfinished_rotation(purpose: KeyPurpose, KeyringSummary { in_use, keys }: &KeyringSummary) -> Option<Problem> {
    let (newest, added) = keys.last_key_value().filter(|(newest, _)| *newest > in_use)?;
    let cause = format!("{purpose} {newest} was added at {}, but {purpose} {in_use} is still in use", rfc3339(*added));
    Some(Kind::KeyRotationUnfinished.because(cause))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_certificates_of_the_node_itself_take_it_down() {
        let validity = Validity { starts: WallTime(1_000), expires: WallTime(101_000) };
        let kinds = |role| {
            let used = CertificateInUse { role, file: "a.crt".into(), name: None, validity };
            [0, 50, 80, 95, 102].map(|second| expiry(&used, WallTime(second * 1000)).map(|problem| problem.kind))
        };
        let expected =
            |invalid| [invalid, None, Some(Kind::CertificateOverdue), Some(Kind::CertificateExpiring), invalid];
        assert_eq!(kinds(CertificateRole::Node), expected(Some(Kind::CertificateInvalid)));
        assert_eq!(kinds(CertificateRole::ClientsAuthority), expected(Some(Kind::ClientsCaInvalid)));
    }
}
