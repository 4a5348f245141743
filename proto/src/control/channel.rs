//! The calling side of a control connection.

use futures::FutureExt as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tarpc::client::{Channel, NewClient};
use tokio::task::JoinHandle;

use crate::calls::undecodable;
use crate::compat::control::{ControlServiceRequest, ControlServiceResponse};
use crate::connection::{client_limits, client_transport};
use crate::control::{Call, ControlRequest, ControlResponse};
use crate::hello::{Class, ServerHello};
use crate::network::ByteStream;
use crate::{CallContext, RpcError, compat};

/// Makes control calls on one node. Dropping it closes the connection.
pub struct ControlChannel {
    protocol: Protocol,
    /// Carries the calls, and ends with the connection.
    task: JoinHandle<()>,
}

enum Protocol {
    Current(Channel<ControlRequest, ControlResponse>),
    Previous(Channel<ControlServiceRequest, ControlServiceResponse>),
}

impl ControlChannel {
    /// Takes over a stream on which the node has answered with `hello`.
    pub fn spawn(stream: impl ByteStream, hello: &ServerHello) -> ControlChannel {
        if hello.protocol == compat::PROTOCOL {
            ControlChannel::spawn_with(stream, Protocol::Previous)
        } else {
            ControlChannel::spawn_with(stream, Protocol::Current)
        }
    }

    fn spawn_with<Req, Resp>(stream: impl ByteStream, protocol: fn(Channel<Req, Resp>) -> Protocol) -> ControlChannel
    where
        Req: Serialize + Send + 'static,
        Resp: DeserializeOwned + Send + 'static,
    {
        let transport = client_transport(stream, Class::Control);
        let NewClient { client, dispatch } = tarpc::client::new(client_limits(Class::Control), transport);
        // Each call reports a broken connection itself.
        ControlChannel { protocol: protocol(client), task: tokio::spawn(dispatch.map(drop)) }
    }

    pub fn is_closed(&self) -> bool {
        self.task.is_finished()
    }

    /// Makes a call, and waits for its reply until the deadline of `context`.
    pub async fn ask<R>(&self, context: CallContext, call: &Call<R>) -> Result<R, RpcError> {
        // Boxed, so that the futures of the callers stay small.
        let response = self.send(context, call.request().clone()).boxed().await?;
        call.reply(&response).map_err(undecodable)
    }

    async fn send(&self, context: CallContext, request: ControlRequest) -> Result<ControlResponse, RpcError> {
        match &self.protocol {
            Protocol::Current(channel) => channel.call(context, request).await,
            Protocol::Previous(channel) => compat::control::send(channel, context, request).await,
        }
    }
}
