//! Tells a client of 227e1fb that the node requires TLS.
//!
//! That client cannot decode `HelloRefused::NeedsTls`, but it prints the error of its first data call. So it gets a hello that
//! says nothing about this node, and an error for each call.

use std::future::ready;
use std::io::ErrorKind;

use starling_core::ids::{ClusterId, DirectoryId, NodeId, Run};
use starling_proto::calls::server::serve;
use starling_proto::compat::data::{DataServiceRequest, DataServiceResponse};
use starling_proto::connection::ReceiveBudget;
use starling_proto::data::RequestError;
use starling_proto::hello::{self, Class, Features, Hello, HelloError, NodeIdentity, PROTOCOLS, ServerHello};
use starling_proto::network::BoxedStream;
use tarpc::ServerError;
use tokio::io::AsyncReadExt as _;

/// Bytes of calls that are read from a client without a login.
const MAX_BYTES: usize = 4096;
const NEEDS_TLS: &str = "the cluster requires TLS and a login, which this client is too old for: upgrade it, and give it the \
                         cluster's certificates";

/// Whether the dialer knows `HelloRefused::NeedsTls`.
pub fn knows_tls(hello: &Hello) -> bool {
    hello.features.include(Features::SECURITY)
}

/// Returns when the dialer has closed the connection. The caller sets the timeout.
pub async fn turn_away(mut stream: BoxedStream, hello: &Hello) -> Result<(), HelloError> {
    if hello.class != Class::Data {
        return Ok(());
    }
    hello::answer(&mut stream, &Ok(blank_hello(hello.cluster))).await?;
    let (calls, answers) = tokio::io::split(stream);
    let stream = tokio::io::join(calls.take(MAX_BYTES as u64), answers);
    serve(stream, Class::Data, &ReceiveBudget::new(MAX_BYTES), |_, request| ready(refusal_of(&request))).await;
    Ok(())
}

fn blank_hello(cluster: Option<ClusterId>) -> ServerHello {
    let run = Run { directory: DirectoryId(0), counter: 0, nonce: 0 };
    let node = NodeIdentity { node: NodeId(0), name: "requires-tls".parse().expect("a valid name"), run };
    ServerHello { protocol: PROTOCOLS.oldest, cluster, node, features: Features::ALL, build: String::new() }
}

fn refusal_of(request: &DataServiceRequest) -> Result<DataServiceResponse, ServerError> {
    match request {
        DataServiceRequest::Layout {} => {
            Ok(DataServiceResponse::Layout(Err(RequestError::Invalid(NEEDS_TLS.to_owned()))))
        }
        _ => Err(ServerError::new(ErrorKind::PermissionDenied, NEEDS_TLS.to_owned())),
    }
}
