//! The connection of a [`ControlClient`](super::ControlClient). It is replaced when its login ends, so that a long command
//! outlives a token or a certificate that is renewed meanwhile.

use std::sync::{Arc, Mutex};

use futures::FutureExt as _;
use starling_proto::control::{Call, ControlChannel};
use starling_proto::hello::{Class, Hello, HelloError, NodeIdentity};
use starling_proto::network::{Network, dial};
use starling_proto::{CallContext, RpcError};
use tokio::time::timeout_at;

use crate::connection::{DIAL_TIMEOUT, lock};
use crate::denial::has_login_ended;

pub(super) struct ControlConnection {
    pub address: String,
    /// A new connection has to reach this same process, because the caller may rely on the effects of its earlier calls.
    node: NodeIdentity,
    /// None if a new connection would have the same login.
    network: Option<Arc<dyn Network>>,
    channel: Mutex<Arc<ControlChannel>>,
}

impl ControlConnection {
    pub async fn dial(network: &dyn Network, address: &str) -> Result<ControlConnection, HelloError> {
        let (channel, node) = open(network, address).await?;
        let (address, network) = (address.to_owned(), network.for_new_login());
        Ok(ControlConnection { address, node, network, channel: Mutex::new(channel) })
    }

    /// Sends the call a second time only if the node has refused it because the login has ended.
    pub async fn ask<R>(&self, context: CallContext, call: &Call<R>) -> Result<R, RpcError> {
        let channel = Arc::clone(&lock(&self.channel));
        let Some(network) = self.network.as_deref() else { return channel.ask(context, call).await };
        // A node closes a connection some time after its login has ended.
        let error = if channel.is_closed() {
            RpcError::Shutdown
        } else {
            match channel.ask(context, call).await {
                Err(error) if has_login_ended(&error) => error,
                answer => return answer,
            }
        };
        // Boxed, because otherwise the future of every command would be as large as the future of a dial.
        let channel = self.reopen(network, &context).boxed().await.unwrap_or(Err(error))?;
        channel.ask(context, call).await
    }

    /// Replaces the connection. Returns an error if the node refuses the new login, and `None` after any other failure.
    async fn reopen(
        &self,
        network: &dyn Network,
        context: &CallContext,
    ) -> Option<Result<Arc<ControlChannel>, RpcError>> {
        match timeout_at(context.deadline.into(), open(network, &self.address)).await.ok()? {
            Ok((channel, node)) if node == self.node => {
                *lock(&self.channel) = Arc::clone(&channel);
                Some(Ok(channel))
            }
            Err(HelloError::Denied(denied)) => Some(Err(RpcError::Server(denied.into()))),
            Ok(_) | Err(_) => None,
        }
    }
}

async fn open(network: &dyn Network, address: &str) -> Result<(Arc<ControlChannel>, NodeIdentity), HelloError> {
    let (stream, welcome) = dial(network, address, &Hello::of_client(Class::Control, None), DIAL_TIMEOUT).await?;
    Ok((Arc::new(ControlChannel::spawn(stream, &welcome)), welcome.node))
}
