//! Users and roles. Tokens are left out, so that a restore never brings a revoked token back.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use starling_client::proto::access::{AccessCommand, LoginMethod, WhoamiReply};
use starling_client::proto::control::call;
use starling_client::{ControlClient, ErrorKind, Secret};
use starling_core::access::{Need, Permission, Rights};
use starling_core::name::RoleName;

use super::CALL_TIMEOUT;
use crate::BackupError;

/// Root and the built-in roles are left out, because every cluster has them.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct SavedAccess {
    /// The permissions of each role, such as `read:carts`.
    roles: BTreeMap<String, BTreeSet<String>>,
    users: BTreeMap<String, SavedUser>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct SavedUser {
    roles: BTreeSet<String>,
    /// In the PHC string format. None if the user had no password.
    password_hash: Option<String>,
}

/// The command that restores one user or role, or why there is none.
type Step = Result<AccessCommand, Box<dyn Error + Send + Sync>>;

/// What a restore knows of removed users and roles before it asks the cluster.
pub(crate) struct Removals {
    /// The users and roles of the newest point, if that point is later than the restored point.
    pub newest: Option<SavedAccess>,
    pub is_own_cluster: bool,
    /// The users that are restored even if they were removed.
    pub revived_users: BTreeSet<String>,
    /// The roles that are restored even if they were removed.
    pub revived_roles: BTreeSet<String>,
}

/// What a restore of users and roles has left out.
#[derive(Default)]
pub struct RestoredUsers {
    pub notes: Vec<String>,
    /// The users and roles that the cluster has refused, such as `role shop`. The notes have the reasons.
    pub refused: Vec<String>,
}

impl SavedAccess {
    /// None if the caller may not read the users. The permission is checked first, because a refusal would be an entry in the
    /// audit log for each point.
    pub async fn read(control: &ControlClient) -> Result<Option<SavedAccess>, BackupError> {
        let caller = control.ask(call::whoami(), CALL_TIMEOUT).await?;
        if caller.method == LoginMethod::None || !Rights::of_user(caller.grants).allows(&Need::Admin) {
            return Ok(None);
        }
        SavedAccess::export(control).await.map(Some)
    }

    pub fn user_count(&self) -> usize {
        self.users.len()
    }

    fn users_missing_from(&self, other: &SavedAccess) -> BTreeSet<String> {
        self.users.keys().filter(|name| !other.users.contains_key(*name)).cloned().collect()
    }

    pub async fn restore(
        &self,
        control: &ControlClient,
        replaces: bool,
        removals: Removals,
    ) -> Result<RestoredUsers, BackupError> {
        let (own, caller) = (SavedAccess::export(control).await?, control.ask(call::whoami(), CALL_TIMEOUT).await?);
        let removed_users = self.removed_users(control, &own, &removals).await?;
        let removed_roles = self.removed_roles(&own, &removals);
        let mut steps = self.without_roles(&removed_roles).steps(&own, &removed_users, &caller, replaces);
        for name in removed_roles {
            let reason = format!(
                "it was removed; `--revive-role {name}` restores it, and with `--replace` existing users get it back"
            );
            steps.push((format!("role {name}"), Err(reason.into())));
        }
        let mut notes = vec!["access keys and tokens are not in a backup, and are not restored".to_owned()];
        let mut refused = Vec::new();
        for (subject, step) in steps {
            let reason = match step {
                Ok(command) => match control.ask_access(call::change_access(command), CALL_TIMEOUT).await {
                    Ok(_) => continue,
                    Err(error) if error.kind() == ErrorKind::Invalid => {
                        refused.push(subject.replace(starling_admin::blob::controls_display, " "));
                        error.to_string()
                    }
                    Err(error) => return Err(error.into()),
                },
                Err(reason) => reason.to_string(),
            };
            notes.push(
                format!("{subject} is not restored: {reason}").replace(starling_admin::blob::controls_display, " "),
            );
        }
        Ok(RestoredUsers { notes, refused })
    }

    async fn export(control: &ControlClient) -> Result<SavedAccess, BackupError> {
        let (accounts, hashes) = control.ask_access(call::export_accounts(), CALL_TIMEOUT).await?;
        let roles = accounts.roles.iter().filter(|role| !role.is_built_in);
        let users = accounts.users.iter().filter(|user| !user.name.is_root()).map(|user| {
            let password_hash = hashes.get(&user.name).map(|hash| hash.expose().to_owned());
            (user.name.to_string(), SavedUser { roles: texts(&user.roles), password_hash })
        });
        Ok(SavedAccess {
            roles: roles.map(|role| (role.name.to_string(), texts(&role.grants))).collect(),
            users: users.collect(),
        })
    }

    /// The users that stay removed.
    async fn removed_users(
        &self,
        control: &ControlClient,
        own: &SavedAccess,
        removals: &Removals,
    ) -> Result<BTreeSet<String>, BackupError> {
        let in_cluster = match control.ask_access(call::removed_users(), CALL_TIMEOUT).await {
            Ok(removed) => removed.iter().map(ToString::to_string).collect(),
            Err(error) if error.kind() != ErrorKind::Unsupported => return Err(error.into()),
            // An older node does not report removed users. But the backed-up cluster once had all saved users, so it
            // has removed those that it lacks.
            Err(_) if removals.is_own_cluster => self.users_missing_from(own),
            Err(_) => BTreeSet::new(),
        };
        let in_backup: BTreeSet<String> =
            removals.newest.as_ref().map(|newest| self.users_missing_from(newest)).unwrap_or_default();
        Ok(&(&in_cluster | &in_backup) - &removals.revived_users)
    }

    /// The roles that stay removed. Nodes do not report removed roles. But the backed-up cluster once had all saved
    /// roles, so it has removed those that it lacks. In another cluster, a missing role counts as removed only if the
    /// newest point lacks it too.
    fn removed_roles(&self, own: &SavedAccess, removals: &Removals) -> BTreeSet<String> {
        let mut removed: BTreeSet<String> = self.roles.keys().cloned().collect();
        removed.retain(|name| !own.roles.contains_key(name) && !removals.revived_roles.contains(name));
        if !removals.is_own_cluster {
            removed.retain(|name| removals.newest.as_ref().is_some_and(|newest| !newest.roles.contains_key(name)));
        }
        removed
    }

    /// A copy without the `removed` roles. Its users lose these roles too, because the cluster refuses a user with an
    /// unknown role.
    fn without_roles(&self, removed: &BTreeSet<String>) -> SavedAccess {
        let mut rest = self.clone();
        rest.roles.retain(|name, _| !removed.contains(name));
        for user in rest.users.values_mut() {
            user.roles.retain(|name| !removed.contains(name));
        }
        rest
    }

    /// A step for each role and user that differs from the cluster's `own`. Roles come first, because users refer to them.
    fn steps(
        &self,
        own: &SavedAccess,
        removed: &BTreeSet<String>,
        caller: &WhoamiReply,
        replaces: bool,
    ) -> Vec<(String, Step)> {
        let (mut steps, roles_of_caller) = (Vec::new(), texts(&caller.roles));
        for (name, grants) in self.roles.iter().filter(|(name, grants)| own.roles.get(*name) != Some(*grants)) {
            let kept = reason_to_keep(own.roles.contains_key(name), roles_of_caller.contains(name), replaces);
            steps.push((
                format!("role {name}"),
                kept.map_or_else(|| set_role(name, grants), |reason| Err(reason.into())),
            ));
        }
        for (name, user) in self.users.iter().filter(|(name, user)| own.users.get(*name) != Some(*user)) {
            let kept = reason_to_keep(own.users.contains_key(name), caller.user.as_ref() == Some(name), replaces);
            let step = match kept {
                Some(reason) => Err(reason.into()),
                None if removed.contains(name) => Err(format!(
                    "it was removed; `--revive-user {name}` restores it, and its password, certificates and JWTs work again"
                )
                .into()),
                None => restore_user(name, user, replaces),
            };
            steps.push((format!("user {name}"), step));
        }
        steps
    }
}

/// Resetting the caller's own password or permissions could lock the restore out when it is half done.
fn reason_to_keep(exists: bool, is_callers: bool, replaces: bool) -> Option<&'static str> {
    match (exists, replaces, is_callers) {
        (true, false, _) => Some("it exists and differs from the backup; `--replace` resets it"),
        (true, true, true) => Some("the restore itself depends on it; restore as root to reset it"),
        (true, true, false) | (false, _, _) => None,
    }
}

fn set_role(name: &str, grants: &BTreeSet<String>) -> Step {
    Ok(AccessCommand::SetRole { role: name.parse()?, grants: parsed::<Permission>(grants)? })
}

fn restore_user(name: &str, user: &SavedUser, replaces: bool) -> Step {
    let password_hash = user.password_hash.clone().map(Secret::new);
    Ok(AccessCommand::RestoreUser {
        user: name.parse()?,
        roles: parsed::<RoleName>(&user.roles)?,
        password_hash,
        replaces,
    })
}

fn texts<T: ToString>(items: &BTreeSet<T>) -> BTreeSet<String> {
    items.iter().map(T::to_string).collect()
}

fn parsed<T: FromStr + Ord>(texts: &BTreeSet<String>) -> Result<BTreeSet<T>, T::Err> {
    texts.iter().map(|text| text.parse::<T>()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Each user has the role of the same name, and each role has one permission.
    fn access(names: &[&str], grant: &str, hash: &str) -> SavedAccess {
        let roles: BTreeMap<&str, [&str; 1]> = names.iter().map(|name| (*name, [grant])).collect();
        let user = |name: &str| json!({"roles": [name], "password_hash": hash});
        let users: BTreeMap<&str, _> = names.iter().map(|name| (*name, user(name))).collect();
        serde_json::from_value(json!({"roles": roles, "users": users})).unwrap()
    }

    /// What a restore by alice changes.
    fn restored(saved: &SavedAccess, own: &SavedAccess, replaces: bool) -> Vec<String> {
        let (user, roles) = (Some("alice".to_owned()), ["alice".parse().unwrap()].into());
        let alice = WhoamiReply { user, method: LoginMethod::Password, roles, grants: Vec::new() };
        let steps = saved.steps(own, &BTreeSet::new(), &alice, replaces).into_iter();
        steps.filter(|(_, step)| step.is_ok()).map(|(subject, _)| subject).collect()
    }

    #[test]
    fn a_restore_adds_what_is_missing_and_resets_only_on_request_and_never_its_own_login() {
        let (saved, own) =
            (access(&["alice", "bob", "eve"], "metrics", "old"), access(&["alice", "bob"], "admin", "new"));
        assert_eq!(restored(&saved, &own, false), ["role eve", "user eve"]);
        assert_eq!(restored(&saved, &own, true), ["role bob", "role eve", "user bob", "user eve"]);
        assert!(restored(&saved, &saved, true).is_empty());
    }
}
