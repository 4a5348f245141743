//! A TCP load balancer in front of the nodes' HTTP ports, because an AWS SDK takes only one endpoint.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Further connections wait until one closes.
const MAX_CONNECTIONS: usize = 1024;
/// After this time, the next node gets the connection. A failed accept waits as long.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Dropping this closes the port and all connections.
pub struct Balancer {
    pub address: SocketAddr,
    _task: JoinSet<()>,
}

impl Balancer {
    pub async fn start(nodes: Vec<SocketAddr>) -> io::Result<Balancer> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let mut task = JoinSet::new();
        task.spawn(serve(listener, nodes));
        Ok(Balancer { address, _task: task })
    }
}

/// The nodes take turns, so a retry reaches another node.
async fn serve(listener: TcpListener, mut nodes: Vec<SocketAddr>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                Ok((client, _)) => {
                    connections.spawn(forward(client, nodes.clone()));
                    nodes.rotate_left(1);
                }
                Err(_) => sleep(CONNECT_TIMEOUT).await,
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn forward(mut client: TcpStream, nodes: Vec<SocketAddr>) -> io::Result<()> {
    for node in nodes {
        if let Ok(Ok(mut server)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(node)).await {
            client.set_nodelay(true)?;
            server.set_nodelay(true)?;
            return copy_bidirectional(&mut client, &mut server).await.map(drop);
        }
    }
    Ok(())
}
