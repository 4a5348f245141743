//! Who is calling, and their current rights.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use starling_core::access::{Access, Rights, TokenId};
use starling_core::name::{NodeName, RoleName, UserName};
use starling_core::secret::Secret;
use starling_core::wall::WallTime;
use starling_proto::access::LoginMethod;

use crate::security::store::Current;

/// Names the holder of a shared certificate in the audit log.
pub(super) const ANY_NODE: &str = "*";

/// The other side of a connection, or the sender of an HTTP request. A handle; clones are cheap.
#[derive(Clone)]
pub struct Caller(Arc<Inner>);

struct Inner {
    identity: Identity,
    from: Option<SocketAddr>,
    /// The rights by one version of the users and roles; the inner `None` means that the login has ended.
    rights: ArcSwapOption<(u64, Option<Arc<Rights>>)>,
}

pub(super) enum Identity {
    /// It uses plain text.
    Anonymous,
    /// With the name in its certificate; none if the certificate is shared.
    Node(Option<NodeName>),
    User {
        name: UserName,
        credential: Credential,
        expires: Option<WallTime>,
    },
}

/// What a user has logged in with. The login ends when this no longer holds.
pub(super) enum Credential {
    Certificate,
    /// The hash that the password has matched.
    Password(Secret),
    Token(TokenId),
    /// With the roles that the issuer has named, if it is asked for them.
    #[cfg_attr(not(feature = "http"), expect(dead_code))]
    Oidc(Option<BTreeSet<RoleName>>),
}

impl Caller {
    pub(super) fn new(identity: Identity, from: Option<SocketAddr>) -> Caller {
        Caller(Arc::new(Inner { identity, from, rights: ArcSwapOption::empty() }))
    }

    pub(super) fn identity(&self) -> &Identity {
        &self.0.identity
    }

    pub fn address(&self) -> Option<SocketAddr> {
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

    /// The name in its certificate, if that is the certificate of one node.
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

    /// The rights of a user; none if the login has ended. They are worked out once after each change of users or roles.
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
        match self.identity() {
            Identity::Anonymous | Identity::Node(_) => BTreeSet::new(),
            Identity::User { credential: Credential::Oidc(Some(roles)), .. } => roles.clone(),
            Identity::User { name, .. } => access.roles_of(name),
        }
    }
}

impl Credential {
    fn rights(&self, user: &UserName, access: &Access) -> Option<Rights> {
        let holds = match self {
            Credential::Certificate | Credential::Oidc(None) => true,
            Credential::Password(hash) => access.password_hash(user) == Some(hash),
            Credential::Token(id) => access.token(*id).is_some(),
            Credential::Oidc(Some(roles)) => return (!access.was_removed(user)).then(|| access.rights_of_roles(roles)),
        };
        access.rights_of(user).filter(|_| holds)
    }
}
