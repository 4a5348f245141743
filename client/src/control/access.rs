//! Users, roles, tokens and keys of a secure cluster.

use std::time::Duration;

use starling_core::access::Accounts;
use starling_proto::access::{AccessError, AccessReply, AccessRequest, KeySummaries, OidcLogin, Whoami};
use starling_proto::control::{Call, call};

use super::ControlClient;
use crate::denial::NoAnswer;
use crate::error::{ClientError, Error};

impl ControlClient {
    /// The user of this connection, and that user's permissions. Any user may ask.
    pub async fn whoami(&self, within: Duration) -> Result<Whoami, ClientError> {
        Ok(self.call(call::whoami(), within).await?.view())
    }

    /// How the node has read the JWT of this connection. None for other logins, and if the node is too old to say.
    pub async fn oidc_login(&self, within: Duration) -> Result<Option<OidcLogin>, ClientError> {
        self.call(call::oidc_login(), within).await
    }

    /// All users, roles and tokens, without their secrets. Needs the permission `admin`.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the cluster is open.
    pub async fn accounts(&self, within: Duration) -> Result<Accounts, ClientError> {
        self.ask_access(call::accounts(), within).await.map(Accounts::view).map_err(Error::into_details)
    }

    /// Changes users, roles, tokens or keys, and returns when a majority of the members has the change. Needs the permission
    /// `admin`.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the change is not possible. [`ClientError::Incomplete`] if too few members have
    /// confirmed the change. The change is not undone then, and reaches the other members when they return.
    pub async fn change_access(&self, request: AccessRequest, within: Duration) -> Result<AccessReply, ClientError> {
        self.ask_access(call::change_access(request.into()), within).await.map_err(Error::into_details)
    }

    /// The generations of the gossip and context keys that this node has. Needs the permission `metrics`.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the cluster is open.
    pub async fn keyrings(&self, within: Duration) -> Result<KeySummaries, ClientError> {
        self.ask_access(call::keyrings(), within).await.map_err(Error::into_details)
    }

    /// Like [`ControlClient::ask`], for a call whose reply may be an [`AccessError`].
    pub async fn ask_access<T>(&self, call: Call<Result<T, AccessError>>, within: Duration) -> Result<T, Error> {
        Ok(self.ask(call, within).await?.map_err(|error| match error {
            AccessError::Invalid(_) | AccessError::NotFound(_) => ClientError::Invalid(error.to_string()),
            AccessError::NoMajority(_) => ClientError::Incomplete(error.to_string()),
            AccessError::Unavailable(reason) => NoAnswer::Failed(reason).into_error(self.address()),
        })?)
    }
}
