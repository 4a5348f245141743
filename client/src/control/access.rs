//! Users, roles, tokens and keys of a secure cluster.

use std::time::Duration;

use starling_core::access::Accounts;
use starling_proto::access::{AccessError, AccessReply, AccessRequest, KeySummaries, OidcLogin, Whoami};
use starling_proto::hello::Features;
use starling_proto::{RpcError, call_within};

use super::ControlClient;
use crate::denial::NoAnswer;
use crate::error::ClientError;

impl ControlClient {
    /// The user of this connection, and its rights. Any user may ask.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the node is too old for this.
    pub async fn whoami(&self, within: Duration) -> Result<Whoami, ClientError> {
        self.require(Features::SECURITY)?;
        self.answer(self.service.whoami(call_within(within)).await)
    }

    /// How the node has read the JWT of this connection. None for other logins, and if the node is too old to say.
    ///
    /// # Errors
    /// The node does not answer, or the login has ended.
    pub async fn oidc_login(&self, within: Duration) -> Result<Option<OidcLogin>, ClientError> {
        if !self.features.include(Features::OIDC_LOGIN) {
            return Ok(None);
        }
        self.answer(self.service.oidc_login(call_within(within)).await)
    }

    /// All users, roles and tokens, without their secrets. Needs the right `admin`.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the cluster is open, or the node is too old for this.
    pub async fn accounts(&self, within: Duration) -> Result<Accounts, ClientError> {
        self.require(Features::SECURITY)?;
        self.access_result(self.service.accounts(call_within(within)).await)
    }

    /// Changes users, roles, tokens or keys, and returns when a majority of the members has the change. Needs the right
    /// `admin`.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the change is not possible. [`ClientError::Incomplete`] if too few members have confirmed
    /// it: it is not undone, and reaches the others when they return.
    pub async fn change_access(&self, request: AccessRequest, within: Duration) -> Result<AccessReply, ClientError> {
        self.require(Features::SECURITY)?;
        self.access_result(self.service.change_access(call_within(within), request).await)
    }

    /// The generations of the gossip and context keys that this node has. Needs the right `metrics`.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the cluster is open, or the node is too old for this.
    pub async fn keyrings(&self, within: Duration) -> Result<KeySummaries, ClientError> {
        self.require(Features::SECURITY)?;
        self.access_result(self.service.keyrings(call_within(within)).await)
    }

    fn access_result<T>(&self, answer: Result<Result<T, AccessError>, RpcError>) -> Result<T, ClientError> {
        self.answer(answer)?.map_err(|error| match error {
            AccessError::Invalid(_) | AccessError::NotFound(_) => ClientError::Invalid(error.to_string()),
            AccessError::NoMajority(_) => ClientError::Incomplete(error.to_string()),
            AccessError::Unavailable(reason) => NoAnswer::Failed(reason).into_error(&self.address),
        })
    }
}
