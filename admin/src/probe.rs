//! Asks single nodes about themselves, each over a connection of its own.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use starling_client::{ClientError, ControlClient};
use starling_proto::control::{NodeMetrics, NodeStatus, PeerView, RebuildProgress, Transfers, Transition};

use crate::network::connect;

/// The time limit for a simple call to one node.
pub const STATUS_LIMIT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeStats {
    pub status: NodeStatus,
    /// This call can fail although the node has reported its status.
    pub metrics: Result<NodeMetrics, String>,
}

/// The error says why the node did not answer. [`is_denial`] tells a refusal from silence.
pub type Answer = Result<NodeStats, String>;

/// The data that a node moves after a change of the ring, or recovers after the loss of its disk.
#[derive(Debug, Clone)]
pub struct NodeMoves {
    pub status: NodeStatus,
    pub transfers: Transfers,
    pub rebuild: RebuildProgress,
}

/// A node with its answer, if it gave one.
pub type PeerMoves = (PeerView, Option<NodeMoves>);

pub async fn ask_status(address: &str) -> Result<NodeStatus, String> {
    let asked = async { connect(address).await?.status(STATUS_LIMIT).await };
    asked.await.map_err(reason)
}

pub async fn ask_stats(address: &str) -> Answer {
    stats_of(&connect(address).await.map_err(reason)?).await
}

pub(crate) async fn stats_of(control: &ControlClient) -> Answer {
    let (status, metrics) = tokio::join!(control.status(STATUS_LIMIT), control.metrics(STATUS_LIMIT));
    Ok(NodeStats { status: status.map_err(reason)?, metrics: metrics.map_err(reason) })
}

pub async fn ask_moves(peers: &[PeerView]) -> Vec<PeerMoves> {
    ask_moves_and_denials(peers).await.0
}

/// Like [`ask_moves`]. Also returns the reasons of the nodes that denied an answer, by name.
pub async fn ask_moves_and_denials(peers: &[PeerView]) -> (Vec<PeerMoves>, BTreeMap<String, String>) {
    let ask = async |peer: &PeerView| {
        let control = connect(&peer.address).await?;
        let (status, transfers, rebuild) = futures::try_join!(
            control.status(STATUS_LIMIT),
            control.transfers(STATUS_LIMIT),
            control.rebuild_progress(STATUS_LIMIT)
        )?;
        Ok::<_, ClientError>(NodeMoves { status, transfers, rebuild })
    };
    let (mut all, mut denials) = (Vec::new(), BTreeMap::new());
    for (peer, answer) in peers.iter().zip(join_all(peers.iter().map(ask)).await) {
        let denial = answer.as_ref().err().filter(|error| error.is_denied());
        denials.extend(denial.map(|error| (peer.name.to_string(), error.to_string())));
        // Another node may have taken the address.
        all.push((peer.clone(), answer.ok().filter(|moves| moves.status.node == peer.node)));
    }
    (all, denials)
}

/// The progress of a ring change, from one of the nodes that know the newest entry of the layout log. None if no node
/// belongs to a cluster.
pub async fn ask_transition(moves: &[PeerMoves]) -> Option<Transition> {
    let epoch_of = |(_, moves): &PeerMoves| moves.as_ref().and_then(|moves| moves.transfers.epoch);
    let newest = moves.iter().filter_map(epoch_of).max()?;
    for (peer, _) in moves.iter().filter(|moves| epoch_of(moves) == Some(newest)) {
        let asked = async { connect(&peer.address).await?.transition(2 * STATUS_LIMIT).await };
        if let Ok(transition) = asked.await as Result<Transition, ClientError> {
            return Some(transition);
        }
    }
    None
}

/// Whether this [`reason`] means that the node runs, but has refused the credentials or the call.
pub fn is_denial(reason: &str) -> bool {
    ClientError::Invalid(reason.to_owned()).is_denied()
}

/// Why a node has not answered. The text leaves out the node's address.
pub fn reason(error: ClientError) -> String {
    match error {
        ClientError::Unavailable { tried } | ClientError::DeadlinePassed { tried } => {
            tried.into_iter().map(|attempt| attempt.reason).collect::<Vec<_>>().join("; ")
        }
        other => other.to_string(),
    }
}
