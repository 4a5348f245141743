//! Plain tarpc as in its documentation: bincode over TCP, and a task for each request.

use std::io;
use std::net::SocketAddr;

use anyhow::Context as _;
use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tarpc::client::Config;
use tarpc::serde_transport::Transport;
use tarpc::tokio_serde::formats::Bincode;
use tarpc::{ClientMessage, Response};
use tokio::net::{TcpListener, TcpStream};

/// A node of the bare cluster. Errors are text for the user.
#[tarpc::service]
pub trait BareNode {
    /// A read by a client: from this node and one peer.
    async fn get(key: Bytes) -> Result<Option<Bytes>, String>;
    /// A write by a client. It is answered when this node and one peer have synced it.
    async fn put(key: Bytes, value: Bytes) -> Result<(), String>;
    /// Reads this node's own copy.
    async fn read(key: Bytes) -> Result<Option<Bytes>, String>;
    /// Writes this node's own copy. It is answered after the sync.
    async fn store(key: Bytes, value: Bytes) -> Result<(), String>;
}

#[tarpc::service]
pub trait Echo {
    /// Returns the value.
    async fn echo(value: Bytes) -> Bytes;
}

/// A connection that receives `Item` and sends `SinkItem`.
pub(crate) type Wire<Item, SinkItem> = Transport<TcpStream, Item, SinkItem, Bincode<Item, SinkItem>>;

pub(crate) async fn connect_to_node(address: SocketAddr) -> io::Result<BareNodeClient> {
    let wire = dial::<Response<BareNodeResponse>, ClientMessage<BareNodeRequest>>(address).await?;
    Ok(BareNodeClient::new(Config::default(), wire).spawn())
}

pub(crate) async fn connect_to_echo(address: SocketAddr) -> io::Result<EchoClient> {
    let wire = dial::<Response<EchoResponse>, ClientMessage<EchoRequest>>(address).await?;
    Ok(EchoClient::new(Config::default(), wire).spawn())
}

async fn dial<Item: DeserializeOwned, SinkItem: Serialize>(address: SocketAddr) -> io::Result<Wire<Item, SinkItem>> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(wire(stream))
}

pub(crate) fn wire<Item: DeserializeOwned, SinkItem: Serialize>(stream: TcpStream) -> Wire<Item, SinkItem> {
    Transport::from((stream, Bincode::default()))
}

/// Accepts connections until the process ends. `respond` answers the requests of a connection. The load is bounded,
/// because a client keeps at most 1,000 requests in flight, the default of tarpc.
pub(crate) async fn serve<R, F>(listen: SocketAddr, respond: impl Fn(TcpStream) -> R) -> anyhow::Result<()>
where
    R: Stream<Item = F> + Send + 'static,
    F: Future<Output = ()> + Send + 'static,
{
    let listener = TcpListener::bind(listen).await.with_context(|| format!("cannot listen on {listen}"))?;
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        let answers = respond(stream).for_each(|answer| async move {
            tokio::spawn(answer);
        });
        tokio::spawn(answers);
    }
}
