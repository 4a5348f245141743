use std::net::SocketAddr;

use crate::settings::InvalidSettings;

type Source = Box<dyn std::error::Error + Send + Sync>;

/// Why gossip did not start, or ended.
#[derive(Debug, thiserror::Error)]
pub enum GossipError {
    #[error(transparent)]
    Settings(#[from] InvalidSettings),
    #[error("cannot listen for gossip on {listen}/udp")]
    Bind { listen: SocketAddr, source: Source },
    #[error("gossip could not start")]
    Start { source: Source },
    /// This node and its peers no longer exchange gossip, so the node should stop.
    #[error("gossip has failed: {reason}")]
    Ended { reason: String },
    #[error("gossip did not stop within {} s and was aborted", crate::gossip::STOP_LIMIT.as_secs())]
    SlowStop,
}
