//! The messages of the control service about users, roles, tokens and keys.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use starling_core::access::{Access, AccessKeyId, Accounts, InvalidChange, Permission, TokenId};
use starling_core::ids::ClusterId;
use starling_core::keyring::{Generation, KeyPurpose, Keyring, KeyringSummary};
use starling_core::name::{NodeName, RoleName, UserName};
use starling_core::secret::Secret;
use starling_core::wall::WallTime;

pub use crate::compat::access::{AccessRequest, Whoami};

/// The caller, as a node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WhoamiReply {
    /// The name of a user or a node; none if the caller is anonymous.
    pub user: Option<String>,
    pub method: LoginMethod,
    pub roles: BTreeSet<RoleName>,
    pub grants: Vec<Permission>,
}

/// How a node interpreted the JWT that the caller authenticated with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OidcLogin {
    /// The issuer's name for the user, before the node's `oidc_user_map`.
    pub subject: String,
    /// One sentence for each role of the token that grants nothing, and for a missing roles claim.
    pub warnings: Vec<String>,
}

impl OidcLogin {
    pub fn new(subject: String, warnings: Vec<String>) -> OidcLogin {
        OidcLogin { subject, warnings }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LoginMethod {
    /// A connection without TLS.
    None,
    /// The certificate of a node.
    Node,
    /// The certificate of a client.
    Certificate,
    Password,
    Token,
    Oidc,
}

impl LoginMethod {
    pub fn as_str(self) -> &'static str {
        match self {
            LoginMethod::None => "none",
            LoginMethod::Node => "node",
            LoginMethod::Certificate => "certificate",
            LoginMethod::Password => "password",
            LoginMethod::Token => "token",
            LoginMethod::Oidc => "oidc",
        }
    }
}

/// The accounts of a cluster, and the hash of each user's password.
pub type ExportedAccounts = (Accounts<Permission>, BTreeMap<UserName, Secret>);

/// A change that an administrator asks for. The node hashes the passwords, and makes the tokens and keys.
///
/// `RestoreUser` adds a user with a hash from a backup. If the user exists, the command changes nothing, unless `replaces` is set.
///
/// `AddUser` refuses the name of a removed user, whose certificates and JWTs would work again. `AddUserReusingName`
/// accepts it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessCommand {
    AddUser { user: UserName, roles: BTreeSet<RoleName>, password: Option<Secret> },
    RemoveUser(UserName),
    SetPassword { user: UserName, password: Option<Secret> },
    GrantRoles { user: UserName, roles: BTreeSet<RoleName> },
    RevokeRoles { user: UserName, roles: BTreeSet<RoleName> },
    SetRole { role: RoleName, grants: BTreeSet<Permission> },
    RemoveRole(RoleName),
    CreateToken { user: UserName, lifetime: Duration, label: String },
    RevokeToken(TokenId),
    AddKey(KeyPurpose),
    SwitchKey(KeyPurpose, Generation),
    RetireKeys(KeyPurpose),
    RestoreUser { user: UserName, roles: BTreeSet<RoleName>, password_hash: Option<Secret>, replaces: bool },
    AddUserReusingName { user: UserName, roles: BTreeSet<RoleName>, password: Option<Secret> },
}

impl AccessCommand {
    pub fn add_user(user: UserName, roles: BTreeSet<RoleName>, password: Option<Secret>, reuses_name: bool) -> Self {
        if reuses_name {
            AccessCommand::AddUserReusingName { user, roles, password }
        } else {
            AccessCommand::AddUser { user, roles, password }
        }
    }
}

/// Describes the command for the audit log, without secrets.
impl fmt::Display for AccessCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AccessCommand::AddUser { user, roles, password } => {
                let password = if password.is_some() { " and a password" } else { "" };
                write!(f, "add user {user} with {}{password}", listed("roles", roles))
            }
            AccessCommand::AddUserReusingName { user, roles, password } => {
                let password = if password.is_some() { " and a password" } else { "" };
                write!(f, "add user {user} with {}{password}, even if it was removed", listed("roles", roles))
            }
            AccessCommand::RemoveUser(user) => write!(f, "remove user {user}"),
            AccessCommand::SetPassword { user, password: Some(_) } => write!(f, "set the password of {user}"),
            AccessCommand::SetPassword { user, password: None } => write!(f, "remove the password of {user}"),
            AccessCommand::GrantRoles { user, roles } => write!(f, "grant {} to {user}", listed("roles", roles)),
            AccessCommand::RevokeRoles { user, roles } => write!(f, "revoke {} from {user}", listed("roles", roles)),
            AccessCommand::SetRole { role, grants } => write!(f, "set role {role} to {}", listed("grants", grants)),
            AccessCommand::RemoveRole(role) => write!(f, "remove role {role}"),
            AccessCommand::CreateToken { user, lifetime, label: _ } => {
                write!(f, "create a token for {user} that lasts {} s", lifetime.as_secs())
            }
            AccessCommand::RevokeToken(id) => match AccessKeyId::of_token(*id) {
                Some(id) => write!(f, "revoke access key {id}"),
                None => write!(f, "revoke token {id}"),
            },
            AccessCommand::AddKey(purpose) => write!(f, "add a {purpose}"),
            AccessCommand::SwitchKey(purpose, generation) => write!(f, "switch to {purpose} {generation}"),
            AccessCommand::RetireKeys(purpose) => write!(f, "retire the older {purpose}s"),
            AccessCommand::RestoreUser { user, roles, password_hash, replaces } => {
                let password = if password_hash.is_some() { " and a password" } else { "" };
                let condition = if *replaces { "" } else { ", unless the user exists" };
                write!(f, "restore user {user} with {}{password}{condition}", listed("roles", roles))
            }
        }
    }
}

/// "the roles reader, writer", or "no roles".
fn listed<T: ToString>(noun: &str, items: &BTreeSet<T>) -> String {
    let items: Vec<String> = items.iter().map(T::to_string).collect();
    if items.is_empty() { format!("no {noun}") } else { format!("the {noun} {}", items.join(", ")) }
}

/// A change that a majority of the members has stored.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AccessReply {
    /// For [`AccessCommand::CreateToken`], and for a new access key.
    pub token: Option<NewToken>,
    /// For [`AccessCommand::AddKey`].
    pub generation: Option<Generation>,
    /// Members that have not confirmed the change yet.
    pub missing: Vec<NodeName>,
}

/// This reply is the only place where a token's secret appears. The nodes keep only its hash.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewToken {
    pub id: TokenId,
    pub token: Secret,
    pub expires: WallTime,
}

/// Why a call about users or keys has failed. Each variant holds the whole message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum AccessError {
    #[error("{0}")]
    Invalid(String),
    /// The user, role or token does not exist.
    #[error("{0}")]
    NotFound(String),
    /// Too few members have stored the change. The change still spreads.
    #[error("{0}")]
    NoMajority(String),
    /// This node cannot serve the request at present.
    #[error("{0}")]
    Unavailable(String),
}

impl From<InvalidChange> for AccessError {
    fn from(invalid: InvalidChange) -> AccessError {
        let message = invalid.to_string();
        if invalid.is_not_found() { AccessError::NotFound(message) } else { AccessError::Invalid(message) }
    }
}

/// The users and keys that every node of a cluster has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecurityState {
    pub access: Access,
    pub gossip_keys: Keyring,
    pub context_keys: Keyring,
}

/// One side of an exchange between two nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecurityOffer {
    pub cluster_name: String,
    /// None until the sender belongs to a cluster.
    pub cluster: Option<ClusterId>,
    /// The checksum of the sender's state.
    pub checksum: [u8; 32],
    /// None if the sender only compares checksums.
    pub state: Option<SecurityState>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySummaries {
    pub gossip: KeyringSummary,
    pub contexts: KeyringSummary,
}
