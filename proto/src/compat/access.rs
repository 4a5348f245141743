//! Frozen views of the messages about permissions, for protocol 1 and for the signatures of the released client.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use starling_core::access::{Grant, Permission, TokenId};
use starling_core::keyring::{Generation, KeyPurpose};
use starling_core::name::{RoleName, UserName};
use starling_core::secret::Secret;

use crate::access::{AccessCommand, LoginMethod, WhoamiReply};

/// The caller, as a node sees it. A frozen view of a [`WhoamiReply`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Whoami {
    /// The name of a user or a node; none if the caller is anonymous.
    pub user: Option<String>,
    pub method: LoginMethod,
    pub roles: BTreeSet<RoleName>,
    pub grants: Vec<Grant>,
}

impl WhoamiReply {
    /// The reply without the permissions that [`Grant`] lacks.
    pub fn view(self) -> Whoami {
        let WhoamiReply { user, method, roles, grants } = self;
        Whoami { user, method, roles, grants: grants.into_iter().filter_map(Permission::view).collect() }
    }
}

/// A change that an administrator asks for. A frozen view of an [`AccessCommand`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessRequest {
    AddUser { user: UserName, roles: BTreeSet<RoleName>, password: Option<Secret> },
    RemoveUser(UserName),
    SetPassword { user: UserName, password: Option<Secret> },
    GrantRoles { user: UserName, roles: BTreeSet<RoleName> },
    RevokeRoles { user: UserName, roles: BTreeSet<RoleName> },
    SetRole { role: RoleName, grants: BTreeSet<Grant> },
    RemoveRole(RoleName),
    CreateToken { user: UserName, lifetime: Duration, label: String },
    RevokeToken(TokenId),
    AddKey(KeyPurpose),
    SwitchKey(KeyPurpose, Generation),
    RetireKeys(KeyPurpose),
}

impl From<AccessRequest> for AccessCommand {
    fn from(request: AccessRequest) -> AccessCommand {
        match request {
            AccessRequest::AddUser { user, roles, password } => Self::AddUser { user, roles, password },
            AccessRequest::RemoveUser(user) => Self::RemoveUser(user),
            AccessRequest::SetPassword { user, password } => Self::SetPassword { user, password },
            AccessRequest::GrantRoles { user, roles } => Self::GrantRoles { user, roles },
            AccessRequest::RevokeRoles { user, roles } => Self::RevokeRoles { user, roles },
            AccessRequest::SetRole { role, grants } => {
                Self::SetRole { role, grants: grants.into_iter().map(Permission::from).collect() }
            }
            AccessRequest::RemoveRole(role) => Self::RemoveRole(role),
            AccessRequest::CreateToken { user, lifetime, label } => Self::CreateToken { user, lifetime, label },
            AccessRequest::RevokeToken(id) => Self::RevokeToken(id),
            AccessRequest::AddKey(purpose) => Self::AddKey(purpose),
            AccessRequest::SwitchKey(purpose, generation) => Self::SwitchKey(purpose, generation),
            AccessRequest::RetireKeys(purpose) => Self::RetireKeys(purpose),
        }
    }
}

impl fmt::Display for AccessRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        AccessCommand::from(self.clone()).fmt(f)
    }
}
