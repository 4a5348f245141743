//! The changes that an administrator can ask for, and why one is rejected.
//!
//! The limits apply to changes, never to merges. Both sides of a network partition can reach a limit, and their merged
//! state then exceeds it.

use std::collections::BTreeSet;

use super::{AccessKeyId, InvalidGrant, Permission, TokenId, TokenRecord};
use crate::name::{RoleName, UserName};
use crate::secret::Secret;

/// The maximum number of users, not counting root.
pub const MAX_USERS: usize = 1000;
/// The maximum number of roles, not counting the built-in roles.
pub const MAX_ROLES: usize = 256;
/// The maximum number of user names, including those of removed users. The same limit applies to role names.
pub const MAX_REMEMBERED: usize = 10_000;
pub const MAX_ROLES_OF_USER: usize = 32;
pub const MAX_GRANTS_OF_ROLE: usize = 64;
/// The maximum number of tokens. A revoked token counts until it is forgotten.
pub const MAX_TOKENS: usize = 10_000;
pub const MAX_TOKEN_LABEL_BYTES: usize = 128;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccessChange {
    AddUser {
        user: UserName,
        roles: BTreeSet<RoleName>,
        password_hash: Option<Secret>,
    },
    /// Removes the user and all tokens of the user.
    RemoveUser(UserName),
    /// Sets the password. A hash of `None` removes the password.
    SetPassword {
        user: UserName,
        password_hash: Option<Secret>,
    },
    GrantRoles {
        user: UserName,
        roles: BTreeSet<RoleName>,
    },
    RevokeRoles {
        user: UserName,
        roles: BTreeSet<RoleName>,
    },
    /// Adds the role, or replaces its grants.
    SetRole {
        role: RoleName,
        grants: BTreeSet<Permission>,
    },
    /// Removes the role, and takes it from all users that have it.
    RemoveRole(RoleName),
    AddToken {
        id: TokenId,
        token: TokenRecord,
    },
    RevokeToken(TokenId),
}

/// Why a change was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidChange {
    #[error("there is no user `{0}`: see `starling user list`")]
    UnknownUser(UserName),
    #[error("there is no role `{0}`: see `starling role list`")]
    UnknownRole(RoleName),
    #[error("{}", unknown_token(.0))]
    UnknownToken(TokenId),
    #[error("the user `{0}` exists already: change it with `starling user grant` or `starling user password`")]
    UserExists(UserName),
    #[error("a token with the id {0} exists already: try again")]
    TokenExists(TokenId),
    #[error("root cannot be changed, and logs in by certificate only: add another user with the role `admin`")]
    Root,
    #[error("the role `{0}` is built in and cannot be changed: choose another name")]
    BuiltInRole(RoleName),
    #[error("there are {MAX_USERS} users, which is the limit: remove one first")]
    TooManyUsers,
    #[error("there are {MAX_ROLES} roles, which is the limit: remove one first")]
    TooManyRoles,
    #[error("{MAX_REMEMBERED} names are or were in use, which is the limit: reuse a name that was removed")]
    TooManyRemembered,
    #[error("a user has at most {MAX_ROLES_OF_USER} roles: combine some into one")]
    TooManyRolesOfUser,
    #[error("a role has at most {MAX_GRANTS_OF_ROLE} grants: use prefixes such as `read:shop-*`, or a second role")]
    TooManyGrants,
    #[error(
        "there are {MAX_TOKENS} tokens, which is the limit; revoked ones count until a day after they expire: wait, or \
         remove a user that has many"
    )]
    TooManyTokens,
    #[error("a token's label has at most {MAX_TOKEN_LABEL_BYTES} bytes, and no control characters")]
    Label,
    #[error(transparent)]
    UnknownPermission(#[from] InvalidGrant),
}

impl InvalidChange {
    /// Whether the change names a user, role or token that does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, InvalidChange::UnknownUser(_) | InvalidChange::UnknownRole(_) | InvalidChange::UnknownToken(_))
    }
}

fn unknown_token(id: &TokenId) -> String {
    match AccessKeyId::of_token(*id) {
        Some(id) => format!("there is no access key {id}: see `starling access-key list`"),
        None => format!("there is no token {id}: see `starling token list`"),
    }
}
