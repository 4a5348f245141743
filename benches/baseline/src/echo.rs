//! An echo server, which shows the cost of one RPC that does no work.

use std::net::SocketAddr;

use bytes::Bytes;
use tarpc::context::Context;
use tarpc::server::{BaseChannel, Channel as _};
use tarpc::{ClientMessage, Response};

use crate::rpc::{self, Echo, EchoRequest, EchoResponse};

#[derive(Clone)]
struct Server;

impl Echo for Server {
    async fn echo(self, _: Context, value: Bytes) -> Bytes {
        value
    }
}

pub async fn serve(listen: SocketAddr) -> anyhow::Result<()> {
    let respond = |stream| {
        let wire = rpc::wire::<ClientMessage<EchoRequest>, Response<EchoResponse>>(stream);
        BaseChannel::with_defaults(wire).execute(Server.serve())
    };
    rpc::serve(listen, respond).await
}
