//! Restores users and roles. A user who was removed after the restore point stays removed, because the user's password,
//! certificates and JWTs would work again.

use std::collections::BTreeSet;

use starling_core::name::UserName;

use super::Restore;
use crate::definitions::{Removals, SavedAccess};
use crate::manifest::Manifest;
use crate::{BackupError, Definitions, RestoredUsers};

impl Restore {
    /// Adds the users and roles that the cluster lacks. Adds a removed user only if `revived` has the name. A restore
    /// that replaces also resets the existing users and roles, except the caller's own. Never removes any. Several
    /// workers may call this at once.
    ///
    /// # Errors
    /// The cluster has failed or has no authentication, or the user lacks the permission `admin`.
    pub async fn restore_users(&self, revived: &[UserName]) -> Result<RestoredUsers, BackupError> {
        let mut sources = self.plan.sources.iter().zip(&self.definitions);
        let newest = sources.find_map(|(source, definitions)| Some((&source.point, definitions.as_ref()?.access()?)));
        let Some((point, saved)) = newest else { return Ok(RestoredUsers::default()) };
        let removals = Removals {
            in_backup: self.removed_after(point, saved).await?,
            is_own_cluster: self.plan.is_own_cluster,
            revived: revived.iter().map(ToString::to_string).collect(),
        };
        saved.restore(&self.control().await?, self.options.replaces, removals).await
    }

    /// The saved users that are missing from the newest point that has users. A new cluster knows nothing of these
    /// removals. Skips unreadable points, because damage to them may be the reason for restoring an earlier point.
    async fn removed_after(&self, point: &Manifest, saved: &SavedAccess) -> Result<BTreeSet<String>, BackupError> {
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
                return Ok(saved.users_missing_from(newest));
            }
        }
        Ok(BTreeSet::new())
    }
}
