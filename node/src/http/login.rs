//! Authenticates each request separately, so a revocation also affects open connections.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::HeaderMap;
use hyper::header::AUTHORIZATION;
use starling_core::secret::Secret;
use starling_proto::login::{Denied, Login};

use crate::http::Api;
use crate::http::transport::{Channel, Peer};
use crate::support::security::Caller;

impl Api {
    /// The header `Authorization` takes precedence over the certificate.
    pub async fn log_in(&self, peer: &Peer, headers: &HeaderMap) -> Result<Caller, Denied> {
        let (security, from) = (&self.node.security, self.origin_of(peer, headers));
        // Ignore credentials that arrive in plain text. If they worked, clients would keep sending them unencrypted.
        let Channel::Tls(certified) = &peer.channel else { return Ok(security.anonymous(from)) };
        let login = login_of(headers).map_err(|reason| security.refuse_malformed_login(from, reason))?;
        security.authenticate(&login, certified.as_ref(), from).await
    }

    /// Optional authentication, for a public resource that shows more to some users. Returns `None` without valid
    /// credentials.
    pub async fn log_in_if_offered(&self, peer: &Peer, headers: &HeaderMap) -> Option<Caller> {
        if matches!(peer.channel, Channel::Tls(None)) && !headers.contains_key(AUTHORIZATION) {
            return None;
        }
        self.log_in(peer, headers).await.ok()
    }
}

/// Parses the `Authorization` header. The error never quotes the header.
fn login_of(headers: &HeaderMap) -> Result<Login, &'static str> {
    const MALFORMED: &str = "the header Authorization is not understood: send it once, as Basic or as Bearer";
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let value = match (values.next(), values.next()) {
        (None, _) => return Ok(Login::Certificate),
        (Some(value), None) => value.to_str().map_err(|_| MALFORMED)?,
        (Some(_), Some(_)) => return Err(MALFORMED),
    };
    let (scheme, credentials) = value.split_once(' ').ok_or(MALFORMED)?;
    if scheme.eq_ignore_ascii_case("Bearer") {
        Ok(Login::Token(Secret::new(credentials.trim())))
    } else if scheme.eq_ignore_ascii_case("Basic") {
        basic(credentials.trim())
            .ok_or("Basic credentials are the base64 of USER:PASSWORD, with a valid name of a user")
    } else {
        Err(MALFORMED)
    }
}

/// RFC 7617. The password may contain colons.
fn basic(credentials: &str) -> Option<Login> {
    let text = String::from_utf8(STANDARD.decode(credentials).ok()?).ok()?;
    let (user, password) = text.split_once(':')?;
    Some(Login::Password { user: user.parse().ok()?, password: Secret::new(password) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(values: &[&str]) -> Result<Login, &'static str> {
        login_of(&values.iter().map(|value| (AUTHORIZATION, value.parse().unwrap())).collect())
    }

    #[test]
    fn a_password_may_contain_colons_and_any_letter() {
        let header = format!("basic {}", STANDARD.encode("alice:a:b:ü"));
        let Ok(Login::Password { user, password }) = login(&[&header]) else { panic!("no password") };
        assert_eq!((user.as_str(), password.expose()), ("alice", "a:b:ü"));
    }

    #[test]
    fn only_a_request_without_the_header_logs_in_by_its_certificate() {
        assert!(matches!(login(&[]), Ok(Login::Certificate)));
        assert!(matches!(login(&["BEARER  abc"]), Ok(Login::Token(token)) if token.expose() == "abc"));
        for wrong in [&[""][..], &["Bearer"], &["Digest abc"], &["Basic !"], &["Basic YQ=="], &["Bearer a", "Bearer a"]]
        {
            assert!(login(wrong).is_err(), "{wrong:?}");
        }
    }
}
