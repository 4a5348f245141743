//! Turns a login into a [`Caller`].

use starling_core::name::UserName;
use starling_core::secret::Secret;
use starling_core::wall::WallTime;
use starling_proto::access::{LoginMethod, OidcLogin, WhoamiReply};
use starling_proto::login::{Denied, DeniedKind, Login};
use starling_security::{Certified, Subject};

use crate::support::security::audit::{Outcome, Record};
use crate::support::security::authorize::{not_ready, unauthenticated};
use crate::support::security::caller::{ANY_NODE, Caller, Credential, Identity, Origin, Principal};
use crate::support::security::{Security, TlsState, tokens};

impl Security {
    /// A caller that uses plain text.
    pub fn anonymous(&self, from: impl Into<Origin>) -> Caller {
        Caller::new(Identity::Anonymous, from.into())
    }

    /// Checks a login over TLS. `certified` is the identity in the other side's certificate, if it has shown a
    /// certificate.
    ///
    /// # Errors
    /// [`Denied`]. The error is the same for a wrong password and an unknown user.
    pub async fn authenticate(
        &self,
        login: &Login,
        certified: Option<&Certified>,
        from: Origin,
    ) -> Result<Caller, Denied> {
        let Some(tls_state) = &self.tls_state else { return Ok(self.anonymous(from)) };
        let identity = tls_state.identify(login, certified, from).await.inspect_err(|denied| {
            let (user, method) = tls_state.claim_of(login, certified);
            let (user, outcome) = (user.as_deref(), Outcome::Refused(&denied.message));
            self.refuse(denied.kind.into(), &Record { user, subject: None, method, from, action: "log in", outcome });
        })?;
        let caller = Caller::new(identity, from);
        let denied = match self.present_rights(&caller) {
            Ok(_) => return Ok(caller),
            Err(Denied { kind: DeniedKind::Unauthenticated, .. }) => {
                unauthenticated(format!("there is no user {}", caller.name().unwrap_or_default()))
            }
            Err(denied) => denied,
        };
        self.refuse(denied.kind.into(), &Record::of(&caller, "log in", Outcome::Refused(&denied.message)));
        Err(denied)
    }

    /// Records a login that cannot be parsed, and returns its answer.
    #[cfg(feature = "http")]
    pub fn refuse_malformed_login(&self, from: Origin, reason: &str) -> Denied {
        let denied = Denied::new(DeniedKind::Unauthenticated, reason);
        self.refuse(denied.kind.into(), &Record::of(&self.anonymous(from), "log in", Outcome::Refused(reason)));
        denied
    }

    pub fn whoami(&self, caller: &Caller) -> WhoamiReply {
        let roles =
            self.tls_state.as_ref().map(|tls_state| caller.roles(&tls_state.parts.store.current().state.access));
        WhoamiReply {
            user: caller.name().map(str::to_owned),
            method: caller.method(),
            roles: roles.unwrap_or_default(),
            grants: self.rights(caller).permissions(),
        }
    }

    /// None unless the caller has logged in with a JWT.
    pub fn oidc_login(&self, caller: &Caller) -> Option<OidcLogin> {
        Some(caller.oidc()?.explain(&self.tls_state.as_ref()?.parts.store.current().state.access))
    }
}

impl TlsState {
    async fn identify(&self, login: &Login, certified: Option<&Certified>, from: Origin) -> Result<Identity, Denied> {
        match login {
            Login::Certificate => by_certificate(certified, self.parts.store.now()),
            // A node that is behind would refuse a new password or token.
            Login::Password { .. } | Login::Token(_) if !self.sync.is_caught_up() => Err(not_ready()),
            Login::Password { user, password } => self.by_password(user, password, from).await,
            Login::Token(token) if tokens::is_ours(token) => self.by_token(token),
            Login::Token(token) => self.by_issuer(token).await,
        }
    }

    async fn by_password(&self, user: &UserName, password: &Secret, from: Origin) -> Result<Identity, Denied> {
        let hash = self.parts.store.current().state.access.password_hash(user).cloned();
        let is_right = self.parts.passwords.verify(user, password, hash.as_ref(), from.client()).await?;
        let hash = hash.filter(|_| is_right).ok_or_else(|| unauthenticated("wrong user name or password"))?;
        Ok(Identity::User {
            name: Principal::User(user.clone()),
            credential: Credential::Password(hash),
            expires: None,
        })
    }

    fn by_token(&self, token: &Secret) -> Result<Identity, Denied> {
        let current = self.parts.store.current();
        let found = tokens::find(token, &current.state.access);
        let (id, record) = found.ok_or_else(|| unauthenticated("the token is unknown or revoked"))?;
        if record.expires <= self.parts.store.now() {
            return Err(unauthenticated("the token has expired"));
        }
        Ok(Identity::User {
            name: Principal::User(record.user.clone()),
            credential: Credential::Token(id),
            expires: Some(record.expires),
        })
    }

    #[cfg_attr(not(feature = "http"), expect(unused_variables))]
    async fn by_issuer(&self, token: &Secret) -> Result<Identity, Denied> {
        #[cfg(feature = "http")]
        if let Some(verifier) = &self.parts.oidc {
            let user = verifier.verify(token.expose(), self.parts.store.now()).await?;
            return Ok(Identity::User {
                name: user.name,
                credential: Credential::Oidc(user.credential),
                expires: Some(user.expires),
            });
        }
        Err(unauthenticated("this is not a Starling token, and OpenID Connect is not set up"))
    }

    /// The user that a failed login has named. An unknown user name is left out, because it may be a password in the
    /// wrong field.
    fn claim_of(&self, login: &Login, certified: Option<&Certified>) -> (Option<String>, LoginMethod) {
        match (login, certified.map(|certified| &certified.subject)) {
            (Login::Certificate, None) => (None, LoginMethod::None),
            (Login::Certificate, Some(Subject::Node(name))) => (Some(name.to_string()), LoginMethod::Node),
            (Login::Certificate, Some(Subject::AnyNode)) => (Some(ANY_NODE.to_owned()), LoginMethod::Node),
            (Login::Certificate, Some(Subject::User(name))) => (Some(name.to_string()), LoginMethod::Certificate),
            (Login::Password { user, .. }, _) => {
                let exists = self.parts.store.current().state.access.rights_of(user).is_some();
                (exists.then(|| user.to_string()), LoginMethod::Password)
            }
            (Login::Token(token), _) if tokens::is_ours(token) => (None, LoginMethod::Token),
            (Login::Token(_), _) => (None, LoginMethod::Oidc),
        }
    }
}

fn by_certificate(certified: Option<&Certified>, now: WallTime) -> Result<Identity, Denied> {
    let missing = || unauthenticated("log in with a client certificate, a password or a token");
    let Certified { subject, expires } = certified.ok_or_else(missing)?.clone();
    Ok(match subject {
        Subject::Node(name) => Identity::Node(Some(name)),
        Subject::AnyNode => Identity::Node(None),
        // Check the expiry again, because each HTTP request is authenticated, possibly long after the handshake.
        Subject::User(_) if expires <= now => return Err(unauthenticated("the certificate has expired: renew it")),
        Subject::User(name) => {
            Identity::User { name: Principal::User(name), credential: Credential::Certificate, expires: Some(expires) }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_that_expires_on_an_open_connection_is_named_as_the_reason() {
        let alice = Certified { subject: Subject::User("alice".parse().unwrap()), expires: WallTime(5) };
        assert!(by_certificate(Some(&alice), WallTime(4)).is_ok());
        let refusal = by_certificate(Some(&alice), WallTime(5)).err().unwrap();
        assert!(refusal.message.contains("the certificate has expired"), "{refusal}");
    }
}
