//! Checks a change of users, roles or tokens, and applies it.

use std::collections::BTreeSet;

use super::change::{
    AccessChange, InvalidChange, MAX_GRANTS_OF_ROLE, MAX_REMEMBERED, MAX_ROLES, MAX_ROLES_OF_USER,
    MAX_TOKEN_LABEL_BYTES, MAX_TOKENS, MAX_USERS,
};
use super::register::Register;
use super::rights::built_in_grants;
use super::{Access, ChangeId, HeldRoles, Permission, Role, TokenId, TokenRecord, User};
use crate::name::{RoleName, UserName};
use crate::secret::Secret;
use crate::wall::WallTime;

type Outcome = Result<(), InvalidChange>;

impl Access {
    /// Makes a change that supersedes everything this copy contains. `now` only decides which expired tokens are
    /// forgotten.
    ///
    /// # Errors
    /// [`InvalidChange`], with nothing changed.
    pub fn apply(&mut self, change: AccessChange, id: ChangeId, now: WallTime) -> Result<(), InvalidChange> {
        match change {
            AccessChange::AddUser { user, roles, password_hash } => self.add_user(user, &roles, password_hash, id)?,
            AccessChange::RemoveUser(user) => self.remove_user(&user)?,
            AccessChange::SetPassword { user, password_hash } => self.user(&user)?.password.write(password_hash, id),
            AccessChange::GrantRoles { user, roles } => self.set_roles(&user, &(&self.roles_of(&user) | &roles), id)?,
            AccessChange::RevokeRoles { user, roles } => self.revoke_roles(&user, &roles, id)?,
            AccessChange::SetRole { role, grants } => self.set_role(role, grants, id)?,
            AccessChange::RemoveRole(role) => self.remove_role(role)?,
            AccessChange::AddToken { id, token } => self.add_token(id, token, now)?,
            AccessChange::RevokeToken(id) => require(self.tokens.revoke(id), InvalidChange::UnknownToken(id))?,
        }
        self.tokens.sweep(now);
        Ok(())
    }

    fn add_user(&mut self, name: UserName, roles: &BTreeSet<RoleName>, hash: Option<Secret>, id: ChangeId) -> Outcome {
        require(!name.is_root(), InvalidChange::Root)?;
        require(self.users.get(&name).is_none(), InvalidChange::UserExists(name.clone()))?;
        require(self.users.names().count() < MAX_USERS, InvalidChange::TooManyUsers)?;
        let has_room = self.users.was_removed(&name) || self.users.remembered() < MAX_REMEMBERED;
        require(has_room, InvalidChange::TooManyRemembered)?;
        let roles = Register::new(self.resolve(roles)?, id);
        self.users.add(name, User { roles, password: Register::new(hash, id) });
        Ok(())
    }

    fn remove_user(&mut self, name: &UserName) -> Outcome {
        self.user(name)?;
        self.users.remove(name);
        self.drop_orphaned_tokens();
        Ok(())
    }

    /// Revoking a role that the user lacks still counts as a change, because it has to win over a concurrent grant.
    fn revoke_roles(&mut self, name: &UserName, roles: &BTreeSet<RoleName>, id: ChangeId) -> Outcome {
        self.resolve(roles)?;
        self.set_roles(name, &(&self.roles_of(name) - roles), id)
    }

    fn set_roles(&mut self, name: &UserName, roles: &BTreeSet<RoleName>, id: ChangeId) -> Outcome {
        let roles = self.resolve(roles);
        self.user(name)?.roles.write(roles?, id);
        Ok(())
    }

    fn set_role(&mut self, name: RoleName, grants: BTreeSet<Permission>, id: ChangeId) -> Outcome {
        require(built_in_grants(&name).is_none(), InvalidChange::BuiltInRole(name.clone()))?;
        require(grants.len() <= MAX_GRANTS_OF_ROLE, InvalidChange::TooManyGrants)?;
        grants.iter().try_for_each(Permission::check_known)?;
        if let Some(role) = self.roles.get_mut(&name) {
            role.grants.write(grants, id);
            return Ok(());
        }
        require(self.roles.names().count() < MAX_ROLES, InvalidChange::TooManyRoles)?;
        let has_room = self.roles.was_removed(&name) || self.roles.remembered() < MAX_REMEMBERED;
        require(has_room, InvalidChange::TooManyRemembered)?;
        self.roles.add(name, Role { grants: Register::new(grants, id) });
        Ok(())
    }

    fn remove_role(&mut self, name: RoleName) -> Outcome {
        require(built_in_grants(&name).is_none(), InvalidChange::BuiltInRole(name.clone()))?;
        require(self.roles.remove(&name), InvalidChange::UnknownRole(name))
    }

    fn add_token(&mut self, id: TokenId, token: TokenRecord, now: WallTime) -> Outcome {
        require(!token.user.is_root(), InvalidChange::Root)?;
        let incarnation = self.users.incarnation(&token.user);
        let incarnation = incarnation.ok_or_else(|| InvalidChange::UnknownUser(token.user.clone()))?;
        let is_printable = !token.label.chars().any(char::is_control);
        require(is_printable && token.label.len() <= MAX_TOKEN_LABEL_BYTES, InvalidChange::Label)?;
        require(self.tokens.ids().all(|known| known != id), InvalidChange::TokenExists(id))?;
        require(self.tokens.kept_at(now) < MAX_TOKENS, InvalidChange::TooManyTokens)?;
        self.tokens.add(id, token, incarnation);
        Ok(())
    }

    /// Returns the user for a change. Fails for root and for unknown users.
    fn user(&mut self, name: &UserName) -> Result<&mut User, InvalidChange> {
        require(!name.is_root(), InvalidChange::Root)?;
        self.users.get_mut(name).ok_or_else(|| InvalidChange::UnknownUser(name.clone()))
    }

    /// Looks up the current incarnation of each role.
    fn resolve(&self, roles: &BTreeSet<RoleName>) -> Result<HeldRoles, InvalidChange> {
        require(roles.len() <= MAX_ROLES_OF_USER, InvalidChange::TooManyRolesOfUser)?;
        let resolve = |role: &RoleName| match self.incarnation_of_role(role) {
            Some(incarnation) => Ok((role.clone(), incarnation)),
            None => Err(InvalidChange::UnknownRole(role.clone())),
        };
        roles.iter().map(resolve).collect()
    }
}

fn require(holds: bool, otherwise: InvalidChange) -> Outcome {
    if holds { Ok(()) } else { Err(otherwise) }
}
