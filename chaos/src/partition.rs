//! A network partition that lasts until a person heals it, for `starling local partition`.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::task::JoinSet;

use crate::fault_sync::FaultSync;

/// Keeps each node cut off from the nodes of the other sides, also after it restarts. Never returns.
pub async fn hold(sides: &[Vec<SocketAddr>]) {
    let mut tasks = JoinSet::new();
    let mut nodes = Vec::new();
    for side in sides {
        let others = sides.iter().flatten().filter(|other| !side.contains(other)).map(ToString::to_string);
        for node in side {
            let sync = FaultSync::start(&mut tasks, Arc::default(), node.to_string());
            sync.update(|faults| faults.cut_from = others.clone().collect());
            nodes.push(sync);
        }
    }
    std::future::pending().await
}
