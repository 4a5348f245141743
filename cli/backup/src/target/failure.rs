//! What a failed request to the target means, and whether to repeat the request.

use std::error::Error;
use std::time::Duration;
use std::{io, iter};

use object_store::client::HttpError;

use crate::BackupError;

/// How long a request is repeated after its first failure. The command then fails.
const LONGEST_OUTAGE: Duration = Duration::from_secs(5 * 60);
const SHORTEST_PAUSE: Duration = Duration::from_millis(500);
const LONGEST_PAUSE: Duration = Duration::from_secs(15);

/// A sign in the text of an error, and what to do about that error.
const ADVICE: [(&str, &str); 3] = [
    (
        "scheme is not allowed",
        "for a store without TLS, set AWS_ALLOW_HTTP, GOOGLE_ALLOW_HTTP or AZURE_ALLOW_HTTP to true",
    ),
    ("UnknownIssuer", "name the CA of the store in AWS_CA_BUNDLE for S3, or else in SSL_CERT_FILE"),
    (
        "expected `service_account` or `authorized_user`",
        "this type of Google credentials is not supported: name a key file or an external account in \
         GOOGLE_APPLICATION_CREDENTIALS, or use the role of the machine or pod, or an access token in GOOGLE_BEARER_TOKEN",
    ),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    Full,
    Archived,
    Denied,
    /// The store has answered that it is overloaded, or has failed.
    Busy,
    /// No complete answer has arrived.
    Network,
    /// The store does not accept a part of the request.
    BadRequest,
    Other,
}

impl Cause {
    /// `object_store` has no kinds for most of these causes. Only its text has the status and the body of the answer.
    pub fn of(error: &object_store::Error) -> Cause {
        let text = error.to_string();
        let status = text.split_once("status code: ").and_then(|(_, rest)| rest.get(..3)?.parse::<u16>().ok());
        // The second form is for one file of a bulk delete.
        let has_code = |code: &str| text.contains(&format!(">{code}<")) || text.contains(&format!("code: {code}"));
        let is_full = |kind| matches!(kind, io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
        let is_disk_full =
            sources(error).filter_map(|source| source.downcast_ref::<io::Error>()).any(|source| is_full(source.kind()));
        let is_denied =
            matches!(error, object_store::Error::PermissionDenied { .. } | object_store::Error::Unauthenticated { .. });
        match status {
            _ if is_disk_full || text.contains("QuotaExceeded") => Cause::Full,
            _ if ["InvalidObjectState", "BlobArchived", "BlobBeingRehydrated"].into_iter().any(has_code) => {
                Cause::Archived
            }
            _ if ["RequestTimeout", "SlowDown", "InternalError", "IncompleteBody"].into_iter().any(has_code) => {
                Cause::Busy
            }
            // S3 answers these with 400.
            _ if ["ExpiredToken", "InvalidToken"].into_iter().any(has_code) => Cause::Denied,
            _ if is_denied => Cause::Denied,
            Some(507) => Cause::Full,
            Some(401 | 403) => Cause::Denied,
            Some(400 | 501) => Cause::BadRequest,
            Some(408 | 429 | 500 | 502..=504) => Cause::Busy,
            None if sources(error).any(|source| source.is::<HttpError>()) => Cause::Network,
            Some(_) | None => Cause::Other,
        }
    }

    /// The pause before the next attempt, or None to give up. A store that has never answered is most likely set up wrongly.
    pub fn pause(self, outage: Duration, has_worked: bool) -> Option<Duration> {
        let is_temporary = self == Cause::Busy || (self == Cause::Network && has_worked);
        (is_temporary && outage < LONGEST_OUTAGE).then(|| (outage / 2).clamp(SHORTEST_PAUSE, LONGEST_PAUSE))
    }
}

pub(super) fn failure(target: &str, error: object_store::Error) -> BackupError {
    let (cause, target, source) = (Cause::of(&error), target.to_owned(), Box::new(error));
    match cause {
        Cause::Full => BackupError::Full { target, source },
        Cause::Denied => BackupError::Denied { target, source },
        Cause::Archived | Cause::Busy | Cause::Network | Cause::BadRequest | Cause::Other => {
            BackupError::Target { target, source }
        }
    }
}

pub(super) fn read_failure(target: &str, file: &str, error: object_store::Error) -> BackupError {
    match error {
        object_store::Error::NotFound { .. } => BackupError::Missing { file: file.to_owned() },
        error if Cause::of(&error) == Cause::Archived => BackupError::Archived { file: file.to_owned() },
        error => failure(target, error),
    }
}

/// The error with its root cause and with advice. By itself, each failure of the network reads "error sending request".
pub(crate) fn explain(error: &object_store::Error) -> String {
    let mut text = error.to_string();
    if let Some(root) = sources(error).last().map(ToString::to_string).filter(|root| !text.contains(root.as_str())) {
        text = format!("{text}: {root}");
    }
    match ADVICE.into_iter().find(|(sign, _)| text.contains(*sign)) {
        Some((_, advice)) => format!("{text}; {advice}"),
        None => text,
    }
}

fn sources(error: &object_store::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    iter::successors(Some(error as &(dyn Error + 'static)), |error| (*error).source())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_waited_out_for_a_limited_time() {
        assert_eq!(Cause::Busy.pause(Duration::ZERO, false), Some(SHORTEST_PAUSE));
        assert_eq!(Cause::Network.pause(LONGEST_OUTAGE / 2, true), Some(LONGEST_PAUSE));
        assert_eq!(Cause::Busy.pause(LONGEST_OUTAGE, true), None);
    }

    #[test]
    fn a_mistake_of_the_setup_is_not_waited_out() {
        assert_eq!(Cause::Network.pause(Duration::ZERO, false), None);
        assert_eq!(Cause::Denied.pause(Duration::ZERO, true), None);
    }
}
