//! Calls to one node, without the routing and retries of the client library. They also reach nodes that are not
//! primaries of the key.

use std::time::Duration;

use starling_proto::connection::{client_limits, client_transport};
use starling_proto::data::DataServiceClient;
use starling_proto::hello::{Class, Hello};
use starling_proto::network::dial;
use starling_proto::{CallContext, call_within};
use tarpc::client::RpcError;

use crate::kernel::network::{HostId, NetworkHandle};

/// Time limit for a direct call, including the connection. The node may have to try several silent coordinators.
pub const DIRECT_TIMEOUT: Duration = Duration::from_secs(4);
const DIAL_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy)]
pub enum NoReply {
    NotSent,
    /// The node may have carried out the request.
    Sent,
}

pub async fn call_directly<T, F: Future<Output = Result<T, RpcError>>>(
    network: &NetworkHandle,
    node: HostId,
    call: impl FnOnce(DataServiceClient, CallContext) -> F,
) -> Result<T, NoReply> {
    // A dial takes two round trips, which can last half a second between regions.
    let dial_timeout = if node.region().is_some() { DIAL_TIMEOUT + DIAL_TIMEOUT / 2 } else { DIAL_TIMEOUT };
    let hello = Hello::of_client(Class::Data, None);
    let Ok((stream, _)) = dial(network, &node.address().to_string(), &hello, dial_timeout).await else {
        return Err(NoReply::NotSent);
    };
    let service = DataServiceClient::new(client_limits(Class::Data), client_transport(stream, Class::Data)).spawn();
    let timeout = DIRECT_TIMEOUT - dial_timeout;
    match tokio::time::timeout(timeout, call(service, call_within(timeout))).await {
        Ok(Ok(reply)) => Ok(reply),
        Ok(Err(_)) | Err(_) => Err(NoReply::Sent),
    }
}
