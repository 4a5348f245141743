//! Users, roles and tokens as an administrator sees them: without secrets.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::rights::{built_in_grants, built_in_roles};
use super::{Access, Grant, Permission, TokenId};
use crate::name::{RoleName, UserName};
use crate::wall::WallTime;

/// The users, roles and tokens of a cluster. `P` is [`Permission`], or its frozen view [`Grant`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accounts<P: Ord = Grant> {
    /// Root first, then the other users by name.
    pub users: Vec<UserAccount>,
    /// The built-in roles first, then the other roles by name.
    pub roles: Vec<RoleAccount<P>>,
    /// The tokens that are not revoked. Some of them may have expired.
    pub tokens: Vec<TokenAccount>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserAccount {
    pub name: UserName,
    pub roles: BTreeSet<RoleName>,
    pub has_password: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleAccount<P: Ord = Grant> {
    pub name: RoleName,
    pub grants: BTreeSet<P>,
    pub is_built_in: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenAccount {
    pub id: TokenId,
    pub user: UserName,
    pub expires: WallTime,
    pub label: String,
}

impl Access {
    pub fn accounts(&self) -> Accounts<Permission> {
        let users = std::iter::once(UserName::root()).chain(self.users.names().cloned());
        let roles = built_in_roles().chain(self.roles.names().cloned());
        Accounts {
            users: users.map(|name| self.user_account(name)).collect(),
            roles: roles.map(|name| self.role_account(name)).collect(),
            tokens: self.tokens.ids().filter_map(|id| self.token_account(id)).collect(),
        }
    }

    fn user_account(&self, name: UserName) -> UserAccount {
        UserAccount { roles: self.roles_of(&name), has_password: self.password_hash(&name).is_some(), name }
    }

    fn role_account(&self, name: RoleName) -> RoleAccount<Permission> {
        RoleAccount { grants: self.grants_of(&name), is_built_in: built_in_grants(&name).is_some(), name }
    }

    fn token_account(&self, id: TokenId) -> Option<TokenAccount> {
        let token = self.token(id)?;
        Some(TokenAccount { id, user: token.user.clone(), expires: token.expires, label: token.label.clone() })
    }
}
