//! The network of a client in the same location as a node: a partition that cuts off the node also cuts off the client.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_proto::control::InjectedFaults;
use starling_proto::hello::{Hello, HelloError, ServerHello};
use starling_proto::network::{BoxedStream, Network};
use tokio::sync::watch;

use crate::address_book::AddressBook;

/// Capacity of each direction of a connection.
const BUFFER_BYTES: usize = 64 << 10;

/// Refuses and breaks connections to nodes from which the colocated node is cut off.
pub struct ColocatedNetwork {
    pub network: Arc<AddressBook>,
    /// The faults of the colocated node.
    pub faults: watch::Receiver<InjectedFaults>,
}

impl Network for ColocatedNetwork {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        async move {
            self.check_reachable(address)?;
            Ok(self.relay(self.network.connect(address).await?, address))
        }
        .boxed()
    }

    fn extra_time(&self) -> Duration {
        self.network.extra_time()
    }

    fn open<'a>(
        &'a self,
        address: &'a str,
        hello: &'a Hello,
    ) -> BoxFuture<'a, Result<(BoxedStream, ServerHello), HelloError>> {
        async move {
            self.check_reachable(address).map_err(HelloError::Unreachable)?;
            let (to_node, answer) = self.network.open(address, hello).await?;
            Ok((self.relay(to_node, address), answer))
        }
        .boxed()
    }
}

impl ColocatedNetwork {
    fn check_reachable(&self, address: &str) -> io::Result<()> {
        if self.faults.borrow().cut_from.contains(address) {
            Err(io::ErrorKind::HostUnreachable.into())
        } else {
            Ok(())
        }
    }

    /// Returns the client's end of a connection that breaks when the node is cut off.
    fn relay(&self, mut to_node: BoxedStream, address: &str) -> BoxedStream {
        let (to_client, mut relay) = tokio::io::duplex(BUFFER_BYTES);
        let (mut faults, address) = (self.faults.clone(), address.to_owned());
        // This task owns both ends, so the connection breaks when it returns.
        tokio::spawn(async move {
            tokio::select! {
                _ = tokio::io::copy_bidirectional(&mut relay, &mut to_node) => {}
                _ = faults.wait_for(|faults| faults.cut_from.contains(&address)) => {}
            }
        });
        Box::new(to_client)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_partition_cuts_off_the_colocated_client() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (cut, faults) = watch::channel(InjectedFaults::default());
        let network = ColocatedNetwork { network: Arc::default(), faults };
        let mut client = network.connect(&address).await.unwrap();
        let (mut node, _) = listener.accept().await.unwrap();
        client.write_all(b"here").await.unwrap();
        let mut received = [0; 4];
        node.read_exact(&mut received).await.unwrap();
        assert_eq!(&received, b"here");

        cut.send_modify(|faults| faults.cut_from.extend([address.clone()]));
        assert_eq!(client.read(&mut received).await.unwrap(), 0, "the connection is closed");
        assert!(network.connect(&address).await.is_err());
        cut.send_replace(InjectedFaults::default());
        assert!(network.connect(&address).await.is_ok());
    }
}
