//! Changes of users, roles and keys. This node applies a change, and answers when a majority of the members has stored
//! it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use starling_core::access::{Access, AccessChange, AccessKeyId, ChangeId, InvalidChange, TokenRecord};
use starling_core::expiry::ExpiryTime;
use starling_core::keyring::{Generation, KeyPurpose, Keyring, SecretKey};
use starling_core::name::{NodeName, RoleName, UserName};
use starling_core::ring::Ring;
use starling_core::secret::Secret;
use starling_core::wall::WallTime;
use starling_proto::access::{AccessCommand, AccessError, AccessReply, NewToken, SecurityOffer};

use crate::support::security::{Caller, Security, TlsState, access_keys, passwords, tokens};

const MAX_TOKEN_LIFETIME: Duration = Duration::from_secs(10 * 366 * 24 * 60 * 60);

impl Security {
    /// The caller needs the permission `admin`.
    ///
    /// # Errors
    /// [`AccessError`]. After [`AccessError::NoMajority`] the change is in effect on this node, and still spreads.
    pub async fn change_access(&self, caller: &Caller, request: AccessCommand) -> Result<AccessReply, AccessError> {
        let mut act = request.to_string();
        let applied = self.apply(request).await;
        if let Ok((_, AccessReply { token: Some(token), .. })) = &applied {
            act = format!("{act}, with the id {}", token.id);
        }
        self.audit_and_spread(caller, &act, applied).await
    }

    /// Like [`Security::change_access`] for a new token, but the reply has the id and the secret of an access key.
    ///
    /// # Errors
    /// As for [`Security::change_access`].
    pub async fn create_access_key(
        &self,
        caller: &Caller,
        user: UserName,
        lifetime: Duration,
        label: String,
    ) -> Result<AccessReply, AccessError> {
        let (id, seed) = (AccessKeyId::new(rand::random()), rand::random::<[u8; 32]>());
        let act = format!("create the access key {id} for {user} that lasts {} s", lifetime.as_secs());
        let applied = self.wait_until_changeable().await.and_then(|(tls_state, ring)| {
            let time = self.cluster.expiry_time();
            let (id, expires) = (id.token(), token_expiry(time.now, lifetime)?);
            let record = TokenRecord { user, hash: seed, expires, label };
            tls_state.change(AccessChange::AddToken { id, token: record }, time)?;
            let token = Some(NewToken { id, token: access_keys::secret_of(&seed), expires });
            Ok((ring, AccessReply { token, ..AccessReply::default() }))
        });
        self.audit_and_spread(caller, &act, applied).await
    }

    /// The caller needs the permission `admin`.
    ///
    /// # Errors
    /// TLS is off, or this node may have missed changes of users.
    pub async fn removed_users(&self) -> Result<Vec<UserName>, AccessError> {
        let (tls_state, _) = self.wait_until_changeable().await?;
        Ok(tls_state.parts.store.current().state.access.removed_users().cloned().collect())
    }

    async fn audit_and_spread(
        &self,
        caller: &Caller,
        act: &str,
        applied: Result<(Arc<Ring>, AccessReply), AccessError>,
    ) -> Result<AccessReply, AccessError> {
        // The record is written before the wait for the peers, during which the caller may disconnect.
        self.audit(caller, act, applied.as_ref().map(drop).map_err(ToString::to_string));
        let (ring, reply) = applied?;
        let missing = self.tls_state()?.spread(&ring).await;
        let missing =
            missing.inspect_err(|error| self.audit(caller, &format!("replicate: {act}"), Err(error.to_string())))?;
        Ok(AccessReply { missing, ..reply })
    }

    /// The answer to a peer's offer.
    ///
    /// # Errors
    /// The peer belongs to another cluster, or its state cannot be stored.
    pub async fn exchange(&self, offer: SecurityOffer) -> Result<SecurityOffer, AccessError> {
        self.tls_state()?.sync.answer(offer).await
    }

    async fn apply(&self, request: AccessCommand) -> Result<(Arc<Ring>, AccessReply), AccessError> {
        let (tls_state, ring) = self.wait_until_changeable().await?;
        Ok((ring, tls_state.apply(request, self.cluster.expiry_time()).await?))
    }

    async fn wait_until_changeable(&self) -> Result<(&TlsState, Arc<Ring>), AccessError> {
        let tls_state = self.tls_state()?;
        let not_serving = |reason| AccessError::Unavailable(format!("this node does not serve: {reason}"));
        let ring = self.cluster.serving_ring().map_err(|not| not_serving(not.reason))?;
        if !tls_state.sync.wait_until_caught_up().await {
            return Err(not_serving(
                "it has synced users and roles with too few members; start those that are down, or remove them"
                    .to_owned(),
            ));
        }
        Ok((tls_state, ring))
    }
}

impl TlsState {
    async fn apply(&self, request: AccessCommand, time: ExpiryTime) -> Result<AccessReply, AccessError> {
        let mut reply = AccessReply::default();
        let change = |change| self.change(change, time);
        match request {
            AccessCommand::AddUser { user, roles, password } => {
                let password_hash = self.hash(password).await?;
                self.check_not_removed(&user)?;
                change(AccessChange::AddUser { user, roles, password_hash })?;
            }
            AccessCommand::AddUserReusingName { user, roles, password } => {
                change(AccessChange::AddUser { user, roles, password_hash: self.hash(password).await? })?;
            }
            AccessCommand::SetPassword { user, password } => {
                change(AccessChange::SetPassword { user, password_hash: self.hash(password).await? })?;
            }
            AccessCommand::RemoveUser(user) => change(AccessChange::RemoveUser(user))?,
            AccessCommand::GrantRoles { user, roles } => change(AccessChange::GrantRoles { user, roles })?,
            AccessCommand::RevokeRoles { user, roles } => change(AccessChange::RevokeRoles { user, roles })?,
            AccessCommand::SetRole { role, grants } => change(AccessChange::SetRole { role, grants })?,
            AccessCommand::RemoveRole(role) => change(AccessChange::RemoveRole(role))?,
            AccessCommand::CreateToken { user, lifetime, label } => {
                reply.token = Some(self.create_token(user, lifetime, label, time)?)
            }
            AccessCommand::RevokeToken(id) => change(AccessChange::RevokeToken(id))?,
            AccessCommand::AddKey(purpose) => {
                reply.generation = Some(self.add_key(purpose, time.now)?);
            }
            AccessCommand::SwitchKey(purpose, generation) => {
                let switched = self.change_keys(purpose, |keys| keys.switch_to(generation));
                switched.map_err(|unknown| AccessError::NotFound(unknown.to_string()))?;
            }
            AccessCommand::RetireKeys(purpose) => self.change_keys(purpose, Keyring::retire_older),
            AccessCommand::RestoreUser { user, roles, password_hash, replaces } => {
                password_hash.as_ref().map_or(Ok(()), passwords::check_hash)?;
                self.parts
                    .store
                    .update(|file| restore_user(&mut file.state.access, user, roles, password_hash, replaces))?;
            }
        }
        Ok(reply)
    }

    async fn hash(&self, password: Option<Secret>) -> Result<Option<Secret>, AccessError> {
        match password {
            Some(password) => self.parts.passwords.hash(password).await.map(Some),
            None => Ok(None),
        }
    }

    /// A certificate or a JWT has only the name of its user, so it is valid for any later user of that name.
    fn check_not_removed(&self, user: &UserName) -> Result<(), AccessError> {
        if !self.parts.store.current().state.access.was_removed(user) {
            return Ok(());
        }
        Err(AccessError::Invalid(format!(
            "a user `{user}` was removed, and its certificates and JWTs would work again: choose another name. If they have \
             expired or may work again, pass --reuse-name, or `\"reuse_name\": true` over HTTP"
        )))
    }

    fn create_token(
        &self,
        user: UserName,
        lifetime: Duration,
        label: String,
        time: ExpiryTime,
    ) -> Result<NewToken, AccessError> {
        let ((id, token), expires) = (tokens::generate(), token_expiry(time.now, lifetime)?);
        self.change(
            AccessChange::AddToken { id, token: TokenRecord { user, hash: tokens::hash_of(&token), expires, label } },
            time,
        )?;
        Ok(NewToken { id, token, expires })
    }

    /// Applies a change. A change also removes expired tokens on all nodes, so it removes none unless this node's time
    /// is confirmed (R12).
    fn change(&self, change: AccessChange, time: ExpiryTime) -> Result<(), AccessError> {
        let now = if time.is_confirmed() { time.now } else { WallTime(0) };
        Ok(self.parts.store.update(|file| file.state.access.apply(change, ChangeId(rand::random()), now))?)
    }

    fn add_key(&self, purpose: KeyPurpose, now: WallTime) -> Result<Generation, AccessError> {
        let (added, in_use) =
            self.change_keys(purpose, |keys| (keys.add(SecretKey(rand::random()), now), keys.in_use().0));
        let exhausted =
            || format!("the {purpose} has the last possible generation: its state was damaged or tampered with");
        if added > in_use { Ok(added) } else { Err(AccessError::Invalid(exhausted())) }
    }

    fn change_keys<T>(&self, purpose: KeyPurpose, change: impl FnOnce(&mut Keyring) -> T) -> T {
        self.parts.store.update(|file| match purpose {
            KeyPurpose::Gossip => change(&mut file.state.gossip_keys),
            KeyPurpose::Contexts => change(&mut file.state.context_keys),
        })
    }

    /// Returns the members that have not stored the state.
    async fn spread(&self, ring: &Ring) -> Result<Vec<NodeName>, AccessError> {
        let stored = self.sync.spread().await;
        let missing = ring.members().into_iter().filter(|(node, _)| !stored.contains(node) && !ring.is_dead(*node));
        let mut missing: Vec<NodeName> = missing.map(|(_, member)| member.name.clone()).collect();
        missing.sort();
        if ring.has_majority_in(&stored) {
            return Ok(missing);
        }
        let names: Vec<&str> = missing.iter().map(NodeName::as_str).collect();
        Err(AccessError::NoMajority(format!(
            "no majority has stored the change, because {} did not confirm it; it is in effect on the others, and spreads when these \
             are back",
            names.join(", ")
        )))
    }
}

fn token_expiry(now: WallTime, lifetime: Duration) -> Result<WallTime, AccessError> {
    if !(Duration::from_secs(1)..=MAX_TOKEN_LIFETIME).contains(&lifetime) {
        return Err(AccessError::Invalid("an access key or a token lasts from 1 second to 10 years".to_owned()));
    }
    Ok(now.after(lifetime))
}

/// Adds the user, or with `replaces` gives an existing user exactly these roles and this password. An error changes nothing.
fn restore_user(
    access: &mut Access,
    user: UserName,
    roles: BTreeSet<RoleName>,
    password_hash: Option<Secret>,
    replaces: bool,
) -> Result<(), InvalidChange> {
    let changes = match access.incarnation_of(&user) {
        None => vec![AccessChange::AddUser { user, roles, password_hash }],
        Some(_) if replaces => vec![
            AccessChange::RevokeRoles { user: user.clone(), roles: access.roles_of(&user) },
            AccessChange::GrantRoles { user: user.clone(), roles },
            AccessChange::SetPassword { user, password_hash },
        ],
        Some(_) => return Ok(()),
    };
    let mut restored = access.clone();
    for change in changes {
        restored.apply(change, ChangeId(rand::random()), WallTime(0))?;
    }
    *access = restored;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_existing_user_is_reset_only_on_request_and_never_in_part() {
        let (mut access, alice) = (Access::default(), "alice".parse::<UserName>().unwrap());
        let state = |role: &str| (BTreeSet::from([role.parse::<RoleName>().unwrap()]), Some(Secret::new(role)));
        for (role, replaces, is_ok, expected) in [
            ("writer", false, true, "writer"),
            ("reader", false, true, "writer"),
            ("missing", true, false, "writer"),
            ("reader", true, true, "reader"),
        ] {
            let (roles, hash) = state(role);
            assert_eq!(restore_user(&mut access, alice.clone(), roles, hash, replaces).is_ok(), is_ok);
            assert_eq!((access.roles_of(&alice), access.password_hash(&alice).cloned()), state(expected));
        }
    }
}
