//! Refusals by a secure node: of a TLS handshake, of a login, or of a call.
//!
//! A new variant of [`ClientError`] would break existing programs. So a denial is reported as [`ClientError::Invalid`],
//! which is never retried, with a text that begins with one of two fixed phrases. Only this module knows the phrases.

use starling_proto::RpcError;
use starling_proto::hello::HelloError;
use starling_proto::login::{Denied, DeniedKind};

use crate::error::{Attempt, ClientError};

const PERMISSION_DENIED: &str = "permission denied: ";
const NO_SECURE_CONNECTION: &str = "no secure connection to ";

impl ClientError {
    /// Whether a secure cluster refused the client because of its login, its certificate, a connection without TLS, or
    /// a missing permission. Also true if the client does not trust the certificate of a node. Nothing was done, and
    /// repeating the request fails again.
    ///
    /// ```no_run
    /// # async fn example(carts: starling_client::Bucket) {
    /// match carts.put("alice", "figs").await {
    ///     // permission denied: alice may not write `carts`
    ///     Err(error) if error.is_denied() => eprintln!("{error}"),
    ///     other => println!("{other:?}"),
    /// }
    /// # }
    /// ```
    pub fn is_denied(&self) -> bool {
        let ClientError::Invalid(text) = self else { return false };
        text.starts_with(PERMISSION_DENIED) || text.starts_with(NO_SECURE_CONNECTION)
    }
}

/// Why a node gave no answer, for calls that do not go through `retry.rs`.
#[derive(Debug)]
pub(crate) enum NoAnswer {
    /// The node is down, slow, or does not serve.
    Failed(String),
    /// The node throttles logins, or does not know the users yet. Ask it again soon.
    NotYet(String),
    Denied(ClientError),
}

impl NoAnswer {
    pub fn of_dial(error: &HelloError, address: &str) -> NoAnswer {
        match error {
            HelloError::Denied(denied) => NoAnswer::of_denied(denied),
            _ if error.is_denied() => NoAnswer::Denied(no_secure_connection(error, address)),
            _ => NoAnswer::Failed(error.to_string()),
        }
    }

    pub fn of_call(error: &RpcError) -> NoAnswer {
        denial_of(error).map_or_else(|| NoAnswer::Failed(error.to_string()), |denied| NoAnswer::of_denied(&denied))
    }

    pub fn of_denied(denied: &Denied) -> NoAnswer {
        match denied.kind {
            DeniedKind::Unauthenticated | DeniedKind::Forbidden => NoAnswer::Denied(permission_denied(denied)),
            DeniedKind::Throttled | DeniedKind::NotReady => NoAnswer::NotYet(denied.to_string()),
        }
    }

    /// The error for a caller that wants this node and no other.
    pub fn into_error(self, address: &str) -> ClientError {
        match self {
            NoAnswer::Failed(reason) | NoAnswer::NotYet(reason) => {
                ClientError::Unavailable { tried: vec![Attempt { address: address.to_owned(), reason }] }
            }
            NoAnswer::Denied(error) => error,
        }
    }
}

/// None if the call failed for another reason.
pub(crate) fn denial_of(error: &RpcError) -> Option<Denied> {
    match error {
        RpcError::Server(error) => Denied::of(error),
        RpcError::Shutdown | RpcError::Send(_) | RpcError::Channel(_) | RpcError::DeadlineExceeded => None,
    }
}

/// Whether the login of the call's connection is no longer valid. A new connection may have a newer certificate.
pub(crate) fn has_login_ended(error: &RpcError) -> bool {
    denial_of(error).is_some_and(|denied| denied.kind == DeniedKind::Unauthenticated)
}

pub(crate) fn permission_denied(denied: &Denied) -> ClientError {
    let reason = denied.message.strip_prefix(PERMISSION_DENIED).unwrap_or(&denied.message);
    ClientError::Invalid(format!("{PERMISSION_DENIED}{reason}"))
}

pub(crate) fn no_secure_connection(error: &HelloError, address: &str) -> ClientError {
    ClientError::Invalid(format!("{NO_SECURE_CONNECTION}{address}: {error}"))
}

#[cfg(test)]
mod tests {
    use starling_proto::hello::HelloRefused;

    use super::*;

    fn at_dial(error: HelloError) -> ClientError {
        NoAnswer::of_dial(&error, "a:1").into_error("a:1")
    }

    fn denied(kind: DeniedKind, message: &str) -> HelloError {
        HelloError::Denied(Denied { kind, message: message.to_owned() })
    }

    #[test]
    fn a_denial_has_the_words_of_the_node() {
        let forbidden = at_dial(denied(DeniedKind::Forbidden, "permission denied: alice may not write `carts`"));
        assert_eq!(forbidden.to_string(), "permission denied: alice may not write `carts`");
        let unknown = at_dial(denied(DeniedKind::Unauthenticated, "the token has expired"));
        assert_eq!(unknown.to_string(), "permission denied: the token has expired");
        assert!(forbidden.is_denied() && unknown.is_denied());
    }

    #[test]
    fn a_failed_handshake_and_a_refusal_of_plain_text_are_denials() {
        assert!(at_dial(HelloError::Tls("its certificate has expired".to_owned())).is_denied());
        assert!(at_dial(HelloError::NotWelcome(HelloRefused::NeedsTls)).is_denied());
    }

    #[test]
    fn a_refusal_that_passes_is_no_denial() {
        assert!(!at_dial(denied(DeniedKind::Throttled, "too many failed logins")).is_denied());
        assert!(!at_dial(denied(DeniedKind::NotReady, "it does not know the users yet")).is_denied());
        assert!(!at_dial(HelloError::TimedOut).is_denied());
        assert!(!ClientError::Invalid("too many siblings".to_owned()).is_denied());
    }
}
