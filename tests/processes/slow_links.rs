//! A client on a slow link: the transfer of a large value takes longer than the client would wait for a silent node.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_client::{Client, ClientOptions};
use starling_proto::network::{BoxedStream, Network, Tcp};
use starling_tests::{Cluster, PATIENT_NODES};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

const PATIENCE: Duration = Duration::from_secs(3);
/// The link carries one chunk in each tick.
const CHUNK_BYTES: usize = 16 << 10;
const TICK: Duration = Duration::from_millis(50);
/// A value of this size takes at least four seconds to transfer.
const VALUE_BYTES: usize = 80 * CHUNK_BYTES;

struct SlowLink;

impl Network for SlowLink {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        async move {
            let (near, far) = tokio::io::duplex(CHUNK_BYTES);
            let (from_client, to_client) = tokio::io::split(far);
            let (from_node, to_node) = tokio::io::split(Tcp.connect(address).await?);
            tokio::spawn(async { tokio::try_join!(carry(from_client, to_node), carry(from_node, to_client)) });
            Ok(Box::new(near) as BoxedStream)
        }
        .boxed()
    }
}

async fn carry(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut chunk = vec![0; CHUNK_BYTES];
    while let length @ 1.. = from.read(&mut chunk).await? {
        to.write_all(&chunk[..length]).await?;
        tokio::time::sleep(TICK).await;
    }
    to.shutdown().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_transfer_in_either_direction_does_not_count_as_a_silent_node() {
    let cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let options = ClientOptions { timeout: Duration::from_secs(60), patience: PATIENCE };
    let client = Client::connect_over(Arc::new(SlowLink), [cluster.address(1)], options).await.unwrap();
    let photos = client.bucket("photos").unwrap();
    let stored = photos.put("large", vec![7; VALUE_BYTES]).await.unwrap();
    assert_eq!(stored.attempts(), 1);
    let read = photos.get("large").await.unwrap();
    assert_eq!(read.siblings()[0].value.len(), VALUE_BYTES);
    assert_eq!(read.via(), stored.via(), "the first node of the preference list has answered");
}
