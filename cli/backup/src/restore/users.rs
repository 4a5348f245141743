//! Restores users and roles. A user who was removed after the restore point stays removed, because the user's password,
//! certificates and JWTs would work again. A removed role stays removed too, because its users would get its
//! permissions back.

use starling_core::name::{RoleName, UserName};

use super::Restore;
use crate::definitions::{Removals, SavedAccess};
use crate::manifest::Manifest;
use crate::{BackupError, Definitions, RestoredUsers};

impl Restore {
    /// Adds the users and roles that the cluster lacks. Adds a removed user or role only if `revived_users` or
    /// `revived_roles` has the name. A restore that replaces also resets the existing users and roles, except the
    /// caller's own. Never removes any. Several workers may call this at once.
    ///
    /// # Errors
    /// The cluster has failed or has no authentication, or the user lacks the permission `admin`.
    pub async fn restore_users(
        &self,
        revived_users: &[UserName],
        revived_roles: &[RoleName],
    ) -> Result<RestoredUsers, BackupError> {
        let mut sources = self.plan.sources.iter().zip(&self.definitions);
        let newest = sources.find_map(|(source, definitions)| Some((&source.point, definitions.as_ref()?.access()?)));
        let Some((point, saved)) = newest else { return Ok(RestoredUsers::default()) };
        let removals = Removals {
            newest: self.newest_access_after(point).await?,
            is_own_cluster: self.plan.is_own_cluster,
            revived_users: revived_users.iter().map(ToString::to_string).collect(),
            revived_roles: revived_roles.iter().map(ToString::to_string).collect(),
        };
        saved.restore(&self.control().await?, self.options.replaces, removals).await
    }

    /// The users and roles of the newest point that has users, if that point is later than `point`. A user or role that
    /// is missing there was removed, which a new cluster cannot know. Skips unreadable points, because damage to them
    /// may be the reason for restoring an earlier point.
    async fn newest_access_after(&self, point: &Manifest) -> Result<Option<SavedAccess>, BackupError> {
        let mut later = self.catalog.heads().await?;
        later.retain(|head| head.has_users && head.closed > point.closed && head.is_of_cluster(&point.scope.cluster));
        for head in later.into_iter().rev() {
            let Some(file) = head.definitions else { continue };
            let contents = match self.catalog.reader(&head.scope, &self.options.identities).contents(file).await {
                Err(error) if error.is_in_backup() || matches!(error, BackupError::NoIdentity) => continue,
                contents => contents?,
            };
            let definitions = serde_json::from_slice::<Definitions>(&contents).ok();
            if let Some(newest) = definitions.as_ref().and_then(Definitions::access) {
                return Ok(Some(newest.clone()));
            }
        }
        Ok(None)
    }
}
