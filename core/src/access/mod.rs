//! Who may do what: users, their roles, and their tokens.
//!
//! Every node has a copy of [`Access`]. Any node can change its copy without asking other nodes ([`Access::apply`]),
//! and nodes merge each other's copies ([`Access::merge`]). The merge is commutative, associative and idempotent, so
//! all copies become equal.
//!
//! 1. A change supersedes the changes that its node had seen. Wall clocks play no part.
//! 2. Concurrent changes are all kept, and their intersection applies: a user has only the roles that every change
//!    gives, and a role has only the permissions that every change gives. If two different passwords are set
//!    concurrently, neither works. The next change settles the conflict.
//! 3. A removal beats every concurrent change. A name that is added again starts a new [`Incarnation`], so a new user
//!    does not get the removed user's tokens, and a new role does not get the removed role's users. A removal applies
//!    only to the incarnation that its node has seen.
//!
//! `register.rs` implements the first two rules, and `roster.rs` implements the third. [`Rights`] answers whether a
//! request is allowed.

mod access_key;
mod accounts;
mod apply;
mod change;
mod permission;
mod register;
mod rights;
mod roster;
mod tokens;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Deserializer, Serialize, de};

pub use self::access_key::{AccessKeyId, InvalidAccessKeyId};
pub use self::accounts::{Accounts, RoleAccount, TokenAccount, UserAccount};
pub use self::change::{
    AccessChange, InvalidChange, MAX_GRANTS_OF_ROLE, MAX_REMEMBERED, MAX_ROLES, MAX_ROLES_OF_USER,
    MAX_TOKEN_LABEL_BYTES, MAX_TOKENS, MAX_USERS,
};
pub use self::permission::{BucketPattern, InvalidGrant, InvalidPattern, Permission};
pub use self::register::MAX_HISTORY;
use self::register::Register;
pub use self::rights::{Need, Rights};
use self::rights::{admin_role, built_in_grants};
pub use self::roster::Incarnation;
use self::roster::{Merge, Roster};
use self::tokens::Tokens;
pub use self::tokens::{KEEP_EXPIRED, TokenRecord};
pub use crate::compat::Grant;
pub use crate::ids::{ChangeId, TokenId};
use crate::name::{RoleName, UserName};
use crate::secret::Secret;

/// The users, roles and tokens of a cluster. Root and the built-in roles are not stored.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Access {
    users: Roster<UserName, User>,
    roles: Roster<RoleName, Role>,
    tokens: Tokens,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct User {
    roles: Register<HeldRoles>,
    /// The hash of the password.
    password: Register<Option<Secret>>,
}

type HeldRoles = BTreeMap<RoleName, Incarnation>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Role {
    #[serde(deserialize_with = "known_grants")]
    grants: Register<BTreeSet<Permission>>,
}

/// A node cannot enforce a permission that its build lacks, so it refuses a file or a peer's copy that contains one.
fn known_grants<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Register<BTreeSet<Permission>>, D::Error> {
    let grants = Register::<BTreeSet<Permission>>::deserialize(deserializer)?;
    grants.values().flatten().try_for_each(Permission::check_known).map_err(de::Error::custom)?;
    Ok(grants)
}

impl Access {
    /// Returns whether this copy has changed.
    pub fn merge(&mut self, other: &Access) -> bool {
        let before = self.clone();
        self.users.merge(&other.users);
        self.roles.merge(&other.roles);
        self.tokens.merge(&other.tokens);
        self.drop_orphaned_tokens();
        *self != before
    }

    /// None if there is no such user.
    pub fn rights_of(&self, user: &UserName) -> Option<Rights> {
        self.incarnation_of(user).map(|_| self.rights_of_roles(&self.roles_of(user)))
    }

    /// Empty if there is no such user.
    pub fn roles_of(&self, user: &UserName) -> BTreeSet<RoleName> {
        if user.is_root() {
            return BTreeSet::from([admin_role()]);
        }
        let concurrent = || self.users.get(user).into_iter().flat_map(|user| user.roles.values());
        let is_held = |role: &&RoleName| {
            let present = self.incarnation_of_role(role);
            present.is_some() && concurrent().all(|held| held.get(*role).copied() == present)
        };
        concurrent().flat_map(HeldRoles::keys).filter(is_held).cloned().collect()
    }

    /// The permissions of a user with these roles. Unknown roles grant nothing.
    pub fn rights_of_roles<'a>(&self, roles: impl IntoIterator<Item = &'a RoleName>) -> Rights {
        Rights::of_user(roles.into_iter().flat_map(|role| self.grants_of(role)))
    }

    /// Whether the role is built in, or was set and not removed.
    pub fn has_role(&self, role: &RoleName) -> bool {
        self.incarnation_of_role(role).is_some()
    }

    /// The incarnation distinguishes a user from an earlier user of the same name. None if there is no such user.
    pub fn incarnation_of(&self, user: &UserName) -> Option<Incarnation> {
        if user.is_root() { Some(Incarnation::BUILT_IN) } else { self.users.incarnation(user) }
    }

    /// Whether the user was removed, and not added again.
    pub fn was_removed(&self, user: &UserName) -> bool {
        self.users.was_removed(user)
    }

    /// The users that were removed, and not added again.
    pub fn removed_users(&self) -> impl Iterator<Item = &UserName> {
        self.users.removed()
    }

    /// None if the user has no password, or if different passwords were set concurrently.
    pub fn password_hash(&self, user: &UserName) -> Option<&Secret> {
        let mut concurrent = self.users.get(user)?.password.values();
        let first = concurrent.next()?;
        first.as_ref().filter(|_| concurrent.all(|other| other == first))
    }

    /// None if the token was revoked, or its user removed. The caller checks whether it has expired.
    pub fn token(&self, id: TokenId) -> Option<&TokenRecord> {
        self.tokens.get(id)
    }

    fn grants_of(&self, role: &RoleName) -> BTreeSet<Permission> {
        if let Some(grants) = built_in_grants(role) {
            return grants.iter().cloned().collect();
        }
        let concurrent = self.roles.get(role).into_iter().flat_map(|role| role.grants.values());
        concurrent.cloned().reduce(|one, other| permission::intersection(&one, &other)).unwrap_or_default()
    }

    fn incarnation_of_role(&self, role: &RoleName) -> Option<Incarnation> {
        if built_in_grants(role).is_some() { Some(Incarnation::BUILT_IN) } else { self.roles.incarnation(role) }
    }

    fn drop_orphaned_tokens(&mut self) {
        self.tokens.drop_orphans(|user| self.users.incarnation(user));
    }
}

impl Merge for User {
    fn merge(&mut self, other: &User) {
        self.roles.merge(&other.roles);
        self.password.merge(&other.password);
    }
}

impl Merge for Role {
    fn merge(&mut self, other: &Role) {
        self.grants.merge(&other.grants);
    }
}
