//! A node of the bare cluster: a minimal implementation of durable, replicated writes and of reads from two replicas,
//! with tarpc and RocksDB.
//!
//! Each node has all keys. A write is synced here first, then on two peers at once, and is answered when the first peer
//! has synced it. A read asks one peer and, at the same time, this node.
//!
//! Left out: versions, a ring, overload, and failure handling. A lost connection stays lost.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{join, join_all, select_ok};
use tarpc::context::Context;
use tarpc::server::{BaseChannel, Channel as _};
use tarpc::{ClientMessage, Response};
use tokio::sync::OnceCell;

use crate::args::BareArgs;
use crate::local_store::{CACHE_BYTES, LocalStore};
use crate::rpc::{self, BareNode, BareNodeClient, BareNodeRequest, BareNodeResponse};

#[derive(Clone)]
struct Node {
    store: Arc<LocalStore>,
    peers: Arc<[Peer]>,
}

#[derive(Clone)]
struct Peer {
    address: SocketAddr,
    /// The connection is opened by the first request, because the nodes start one after another.
    client: Arc<OnceCell<BareNodeClient>>,
}

pub async fn serve(BareArgs { listen, peers, data, like }: BareArgs) -> anyhow::Result<()> {
    let store = LocalStore::open(&data, &like, CACHE_BYTES)?;
    let peers = peers.into_iter().map(|address| Peer { address, client: Arc::default() }).collect();
    let node = Node { store: Arc::new(store), peers };
    let respond = |stream| {
        let wire = rpc::wire::<ClientMessage<BareNodeRequest>, Response<BareNodeResponse>>(stream);
        BaseChannel::with_defaults(wire).execute(node.clone().serve())
    };
    rpc::serve(listen, respond).await
}

impl BareNode for Node {
    async fn get(self, context: Context, key: Bytes) -> Result<Option<Bytes>, String> {
        // The first future is polled first, so the peer works while this node reads.
        let of_peer = self.peers[0].clone().read(context, key.clone());
        let (of_peer, own) = join(of_peer, async { self.store.get(&key) }).await;
        Ok(own?.or(of_peer?))
    }

    async fn put(self, context: Context, key: Bytes, value: Bytes) -> Result<(), String> {
        self.store.put(key.clone(), value.clone()).await?;
        let copy = |peer: &Peer| peer.clone().store(context, key.clone(), value.clone()).boxed();
        let ((), late) = select_ok(self.peers.iter().map(copy)).await?;
        // Let the slower call finish in the background, because dropping it would cancel it.
        tokio::spawn(join_all(late));
        Ok(())
    }

    async fn read(self, _: Context, key: Bytes) -> Result<Option<Bytes>, String> {
        self.store.get(&key)
    }

    async fn store(self, _: Context, key: Bytes, value: Bytes) -> Result<(), String> {
        self.store.put(key, value).await
    }
}

impl Peer {
    async fn read(self, context: Context, key: Bytes) -> Result<Option<Bytes>, String> {
        self.client().await?.read(context, key).await.map_err(|error| error.to_string())?
    }

    async fn store(self, context: Context, key: Bytes, value: Bytes) -> Result<(), String> {
        self.client().await?.store(context, key, value).await.map_err(|error| error.to_string())?
    }

    async fn client(&self) -> Result<&BareNodeClient, String> {
        let connect = || rpc::connect_to_node(self.address);
        self.client.get_or_try_init(connect).await.map_err(|error| format!("{}: {error}", self.address))
    }
}
