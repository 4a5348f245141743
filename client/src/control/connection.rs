//! The connection of a [`ControlClient`](super::ControlClient). It is replaced when its login ends, so that a long command
//! outlives a token or a certificate that is renewed meanwhile.

use std::sync::{Arc, Mutex};

use futures::FutureExt as _;
use starling_proto::connection::{client_limits, client_transport};
use starling_proto::control::{ControlServiceRequest as Request, ControlServiceResponse as Response};
use starling_proto::hello::{Class, Hello, HelloError, NodeIdentity, ServerHello};
use starling_proto::network::{Network, dial};
use starling_proto::{CallContext, RpcError};
use tarpc::client::stub::Stub;
use tarpc::client::{Channel, NewClient};
use tokio::task::JoinHandle;
use tokio::time::timeout_at;

use crate::connection::{DIAL_TIMEOUT, lock};
use crate::denial::has_login_ended;

pub(super) struct ControlConnection {
    address: String,
    /// A replacement has to reach this same process: the caller may rely on what its earlier calls did there.
    node: NodeIdentity,
    /// None if a new connection would have the same login.
    network: Option<Arc<dyn Network>>,
    open: Mutex<Arc<Open>>,
}

struct Open {
    channel: Channel<Request, Response>,
    /// Carries the calls. Ends with the connection.
    task: JoinHandle<()>,
}

impl ControlConnection {
    pub async fn dial(network: &dyn Network, address: &str) -> Result<(ControlConnection, ServerHello), HelloError> {
        let (open, welcome) = Open::dial(network, address).await?;
        let (address, node) = (address.to_owned(), welcome.node.clone());
        Ok((ControlConnection { address, node, network: network.for_new_login(), open: Mutex::new(open) }, welcome))
    }

    /// Replaces the connection. The error is the refusal of the new login. None if there is no new connection for any
    /// other reason.
    async fn reopen(&self, network: &dyn Network, context: &CallContext) -> Option<Result<Arc<Open>, RpcError>> {
        match timeout_at(context.deadline.into(), Open::dial(network, &self.address)).await.ok()? {
            Ok((open, welcome)) if welcome.node == self.node => {
                *lock(&self.open) = Arc::clone(&open);
                Some(Ok(open))
            }
            Err(HelloError::Denied(denied)) => Some(Err(RpcError::Server(denied.into()))),
            Ok(_) | Err(_) => None,
        }
    }

    /// A call is sent a second time only if the node has refused it without looking at it.
    async fn send(&self, context: CallContext, request: Request) -> Result<Response, RpcError> {
        let open = Arc::clone(&lock(&self.open));
        let Some(network) = self.network.as_deref() else { return open.channel.call(context, request).await };
        // A node closes a connection some time after its login has ended.
        let error = if open.task.is_finished() {
            RpcError::Shutdown
        } else {
            match open.channel.call(context, request.clone()).await {
                Err(error) if has_login_ended(&error) => error,
                answer => return answer,
            }
        };
        let open = self.reopen(network, &context).await.unwrap_or(Err(error))?;
        open.channel.call(context, request).await
    }
}

impl Stub for ControlConnection {
    type Req = Request;
    type Resp = Response;

    async fn call(&self, context: CallContext, request: Request) -> Result<Response, RpcError> {
        // Boxed, or the future of each command would contain those of a dial.
        self.send(context, request).boxed().await
    }
}

impl Open {
    async fn dial(network: &dyn Network, address: &str) -> Result<(Arc<Open>, ServerHello), HelloError> {
        let hello = Hello::of_client(Class::Control, None);
        let (stream, welcome) = dial(network, address, &hello, DIAL_TIMEOUT).await?;
        let transport = client_transport(stream, Class::Control);
        let NewClient { client, dispatch } = tarpc::client::new(client_limits(Class::Control), transport);
        // Each call reports a broken connection itself.
        let task = tokio::spawn(dispatch.map(drop));
        Ok((Arc::new(Open { channel: client, task }), welcome))
    }
}
