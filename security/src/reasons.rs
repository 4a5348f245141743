//! Says in plain words why a handshake has failed.

use std::io;
use std::time::{Duration, UNIX_EPOCH};

use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage, PeerIncompatible};

use crate::verifiers::IdentityError;

pub(crate) const NO_TLS: &str = "the other side does not speak TLS";
const OLD_TLS: &str = "the other side does not speak TLS 1.3; older versions are refused";
const WRONG_AUTHORITY: &str = "is not signed by a trusted authority";
const EXPIRED: &str = "has expired, or its authority has, or it is not valid yet: check the clocks, and renew it";

/// The TLS error inside an I/O error. `None` if the connection merely broke.
pub(crate) fn tls_error(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

/// Whether the other side has sent something that is not a TLS record.
pub(crate) fn is_not_tls(error: &Error) -> bool {
    matches!(error, Error::InvalidMessage(InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion))
}

/// Explains a failed handshake. `other` names the other side: "the node" or "the caller".
pub(crate) fn of_handshake(error: &Error, other: &str) -> String {
    match error {
        Error::InvalidCertificate(_) => format!("{other}'s certificate {}", of_certificate(error)),
        Error::AlertReceived(AlertDescription::ProtocolVersion)
        | Error::PeerIncompatible(
            PeerIncompatible::SupportedVersionsExtensionRequired
            | PeerIncompatible::Tls12NotOfferedOrEnabled
            | PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig,
        ) => OLD_TLS.to_owned(),
        Error::AlertReceived(AlertDescription::NoApplicationProtocol) | Error::NoApplicationProtocol => {
            "the other side speaks another protocol: HTTP and the native protocol each have their own port".to_owned()
        }
        Error::AlertReceived(alert) => match of_alert(*alert) {
            Some(problem) => format!("{other} has refused our certificate, which {problem}"),
            None => format!("{other} has ended the TLS handshake with the alert {alert:?}"),
        },
        error if is_not_tls(error) => NO_TLS.to_owned(),
        error => format!("the TLS handshake has failed: {error}"),
    }
}

/// Explains why a certificate was refused, as the rest of a sentence that begins "the certificate".
pub(crate) fn of_certificate(error: &Error) -> String {
    let Error::InvalidCertificate(error) = error else { return format!("cannot be used: {error}") };
    match error {
        CertificateError::UnknownIssuer => {
            format!(
                "{WRONG_AUTHORITY}: it is of another cluster, or its file lacks an intermediate certificate, or the authority was rotated"
            )
        }
        CertificateError::ExpiredContext { not_after, .. } => format!("has expired at {}: renew it", date(*not_after)),
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("is not valid before {}: check the clocks", date(*not_before))
        }
        CertificateError::Expired | CertificateError::NotValidYet => EXPIRED.to_owned(),
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "lacks an extended key usage: a node's needs serverAuth and clientAuth, a client's clientAuth".to_owned()
        }
        CertificateError::BadSignature => "does not belong to the key that has signed the handshake".to_owned(),
        CertificateError::BadEncoding => "is malformed".to_owned(),
        CertificateError::UnsupportedSignatureAlgorithmContext { .. } => {
            "is signed with an algorithm that is not accepted: use SHA-256 or stronger".to_owned()
        }
        CertificateError::Other(other) if other.0.is::<IdentityError>() => other.0.to_string(),
        CertificateError::Other(other) => format!("cannot be used: {}", other.0),
        error => format!("cannot be used: {error}"),
    }
}

fn of_alert(alert: AlertDescription) -> Option<&'static str> {
    match alert {
        AlertDescription::UnknownCA => Some("is not signed by an authority that it trusts"),
        AlertDescription::CertificateExpired => Some(EXPIRED),
        AlertDescription::UnsupportedCertificate => Some("lacks the extended key usage for this side of a connection"),
        AlertDescription::BadCertificate | AlertDescription::CertificateUnknown => {
            Some("has a name or a form that it does not accept; its log says more")
        }
        _ => None,
    }
}

fn date(time: UnixTime) -> impl std::fmt::Display {
    // Formatting cannot fail, because years have four digits in both X.509 and RFC 3339.
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(time.as_secs()))
}
