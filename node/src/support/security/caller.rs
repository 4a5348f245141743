//! Who is calling, and the caller's current permissions.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use starling_core::access::{Access, Rights, TokenId};
use starling_core::name::{NodeName, RoleName, UserName};
use starling_core::secret::Secret;
use starling_core::wall::WallTime;
use starling_proto::access::{LoginMethod, OidcLogin};

use crate::support::security::store::Current;

/// Names the holder of a shared certificate in the audit log.
pub(super) const ANY_NODE: &str = "*";

/// The other side of a connection, or the sender of an HTTP request. A handle; clones are cheap.
#[derive(Clone)]
pub struct Caller(Arc<Inner>);

struct Inner {
    identity: Identity,
    from: Origin,
    /// The cached permissions, with the version of the users and roles that they come from. The inner `None` means that
    /// the login has ended.
    rights: ArcSwapOption<(u64, Option<Arc<Rights>>)>,
}

/// Where a call comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Origin {
    /// The other side of the connection.
    pub peer: Option<SocketAddr>,
    /// The address of the client, if the peer is a trusted proxy that has named the client.
    pub forwarded_for: Option<IpAddr>,
}

pub(super) enum Identity {
    /// The caller uses plain text.
    Anonymous,
    /// A node, with the name in its certificate. None if all nodes share the certificate.
    Node(Option<NodeName>),
    User {
        name: Principal,
        credential: Credential,
        expires: Option<WallTime>,
    },
}

/// Who has logged in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Principal {
    User(UserName),
    /// A subject of the OpenID issuer that is not a valid user name. Its roles come only from its token.
    #[cfg_attr(not(feature = "http"), expect(dead_code))]
    Subject(String),
}

/// What a user has logged in with. The login ends when this credential is no longer valid.
pub(super) enum Credential {
    Certificate,
    /// The hash that the password has matched.
    Password(Secret),
    Token(TokenId),
    #[cfg_attr(not(feature = "http"), expect(dead_code))]
    Oidc(Arc<OidcCredential>),
}

/// What a verified JWT says besides the user.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct OidcCredential {
    /// The subject, before `oidc_user_map` is applied.
    pub subject: String,
    /// The roles, after `oidc_role_map` is applied. None without `oidc_roles_claim`.
    pub roles: Option<BTreeSet<RoleName>>,
    /// Why some of the token's roles are ignored.
    pub warnings: Vec<String>,
}

impl Caller {
    pub(super) fn new(identity: Identity, from: Origin) -> Caller {
        Caller(Arc::new(Inner { identity, from, rights: ArcSwapOption::empty() }))
    }

    pub(super) fn identity(&self) -> &Identity {
        &self.0.identity
    }

    pub fn origin(&self) -> Origin {
        self.0.from
    }

    /// The name of the user or node.
    pub fn name(&self) -> Option<&str> {
        match self.identity() {
            Identity::Anonymous => None,
            Identity::Node(name) => Some(name.as_ref().map_or(ANY_NODE, NodeName::as_str)),
            Identity::User { name, .. } => Some(name.as_str()),
        }
    }

    pub fn is_node(&self) -> bool {
        matches!(self.identity(), Identity::Node(_))
    }

    /// The name in the caller's certificate, if that certificate belongs to a single node.
    pub fn node_name(&self) -> Option<&NodeName> {
        match self.identity() {
            Identity::Node(name) => name.as_ref(),
            Identity::Anonymous | Identity::User { .. } => None,
        }
    }

    pub fn method(&self) -> LoginMethod {
        match self.identity() {
            Identity::Anonymous => LoginMethod::None,
            Identity::Node(_) => LoginMethod::Node,
            Identity::User { credential: Credential::Certificate, .. } => LoginMethod::Certificate,
            Identity::User { credential: Credential::Password(_), .. } => LoginMethod::Password,
            Identity::User { credential: Credential::Token(_), .. } => LoginMethod::Token,
            Identity::User { credential: Credential::Oidc(_), .. } => LoginMethod::Oidc,
        }
    }

    /// The permissions of a user, or none if the login has ended. They are computed once after each change of users or
    /// roles.
    pub(super) fn user_rights(&self, current: &Current, now: WallTime) -> Option<Arc<Rights>> {
        let Identity::User { name, credential, expires } = self.identity() else { return None };
        if expires.is_some_and(|expires| expires <= now) {
            return None;
        }
        if let Some((_, rights)) = self.0.rights.load().as_deref().filter(|(version, _)| *version == current.version) {
            return rights.clone();
        }
        let rights = credential.rights(name, &current.state.access).map(Arc::new);
        self.0.rights.store(Some(Arc::new((current.version, rights.clone()))));
        rights
    }

    pub(super) fn roles(&self, access: &Access) -> BTreeSet<RoleName> {
        match (self.oidc().and_then(|oidc| oidc.roles.as_ref()), self.identity()) {
            (Some(roles), _) => roles.iter().filter(|role| access.has_role(role)).cloned().collect(),
            (None, Identity::User { name: Principal::User(user), .. }) => access.roles_of(user),
            (None, _) => BTreeSet::new(),
        }
    }

    /// None unless the caller has logged in with a JWT.
    pub(super) fn oidc(&self) -> Option<&OidcCredential> {
        if let Identity::User { credential: Credential::Oidc(oidc), .. } = self.identity() { Some(oidc) } else { None }
    }
}

impl Origin {
    pub(super) fn client(self) -> Option<IpAddr> {
        self.forwarded_for.or(self.peer.map(|peer| peer.ip()))
    }
}

impl From<Option<SocketAddr>> for Origin {
    fn from(peer: Option<SocketAddr>) -> Origin {
        Origin { peer, forwarded_for: None }
    }
}

impl Principal {
    pub fn as_str(&self) -> &str {
        match self {
            Principal::User(user) => user.as_str(),
            Principal::Subject(subject) => subject,
        }
    }

    pub fn is_root(&self) -> bool {
        self.user().is_some_and(UserName::is_root)
    }

    fn user(&self) -> Option<&UserName> {
        match self {
            Principal::User(user) => Some(user),
            Principal::Subject(_) => None,
        }
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Credential {
    fn rights(&self, principal: &Principal, access: &Access) -> Option<Rights> {
        if let Credential::Oidc(oidc) = self
            && let Some(roles) = &oidc.roles
        {
            let was_removed = principal.user().is_some_and(|user| access.was_removed(user));
            return (!was_removed).then(|| access.rights_of_roles(roles));
        }
        let user = principal.user()?;
        let holds = match self {
            Credential::Certificate | Credential::Oidc(_) => true,
            Credential::Password(hash) => access.password_hash(user) == Some(hash),
            Credential::Token(id) => access.token(*id).is_some(),
        };
        access.rights_of(user).filter(|_| holds)
    }
}

impl OidcCredential {
    pub fn explain(&self, access: &Access) -> OidcLogin {
        let unknown = self.roles.iter().flatten().filter(|role| !access.has_role(role));
        let unknown = unknown.map(|role| format!(r#"the role "{role}" is ignored: Starling has no such role"#));
        OidcLogin::new(self.subject.clone(), self.warnings.iter().cloned().chain(unknown).collect())
    }
}
