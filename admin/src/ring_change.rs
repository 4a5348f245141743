//! The progress of a ring change, node by node.

use std::collections::BTreeMap;
use std::time::Duration;

use starling_core::ids::NodeId;
use starling_core::ring::Phase;
use starling_core::transition::WaitReason;
use starling_proto::control::{CopyProgress, NodeStanding, PeerView, Transition};
use starling_proto::repairs::RepairJob;

use crate::names::{Names, natural};
use crate::probe::{NodeMoves, PeerMoves, ask_moves_and_denials, ask_transition};
use crate::repairs::PendingRepair;
use crate::state::State;
use crate::units::age;

#[derive(Clone)]
pub struct RingChange {
    pub transition: Transition,
    /// The nodes that move data, delay the next phase, have left, or lack the newest entry of the layout log.
    pub nodes: Vec<MovingNode>,
    /// The rebuilds and the repairs of anti-entropy, which move data without a change of the ring.
    pub repairs: Vec<PendingRepair>,
    pub names: Names,
}

#[derive(Clone)]
pub struct MovingNode {
    pub name: String,
    /// Why the next phase waits for this node.
    pub waited_for: Option<WaitReason>,
    pub moves: Option<NodeMoves>,
    is_behind: bool,
    is_denied: bool,
}

/// Asks these nodes about the current change. None if no node belongs to a cluster.
pub async fn ring_change(peers: &[PeerView], names: Names) -> Option<RingChange> {
    let (moves, denials) = ask_moves_and_denials(peers).await;
    let mut change = RingChange::new(ask_transition(&moves).await?, &moves, names);
    for node in &mut change.nodes {
        node.is_denied = denials.contains_key(&node.name);
    }
    Some(change)
}

impl RingChange {
    pub fn new(transition: Transition, peers: &[PeerMoves], names: Names) -> RingChange {
        let is_behind = |moves: &NodeMoves| moves.transfers.epoch.is_some_and(|epoch| epoch < transition.epoch);
        let mut moves: BTreeMap<NodeId, (String, Option<NodeMoves>)> =
            transition.waiting.keys().map(|node| (*node, (names.node(*node), None))).collect();
        moves.extend(peers.iter().map(|(peer, moves)| (peer.node, (peer.name.to_string(), moves.clone()))));
        let node = |(node, (name, moves)): (NodeId, (String, Option<NodeMoves>))| MovingNode {
            name,
            waited_for: transition.waiting.get(&node).copied(),
            is_behind: moves.as_ref().is_some_and(is_behind),
            moves,
            is_denied: false,
        };
        let mut nodes: Vec<MovingNode> = moves.into_iter().map(node).filter(MovingNode::is_shown).collect();
        nodes.sort_by_key(|node| natural(&node.name));
        let statuses: Vec<_> = peers.iter().filter_map(|(_, moves)| Some(&moves.as_ref()?.status)).collect();
        let repairs = [RepairJob::Rebuild, RepairJob::AntiEntropy].map(|job| PendingRepair::of(job, &statuses));
        RingChange { transition, nodes, repairs: repairs.into_iter().flatten().collect(), names }
    }

    /// Whether the ring change and all rebuilds are over.
    pub fn is_over(&self) -> bool {
        let is_done = |node: &MovingNode| node.held().unwrap_or(0) == 0 && !node.is_rebuilding() && !node.is_behind;
        self.transition.phase == Phase::Settled && self.nodes.iter().all(is_done)
    }

    /// What the change to this layout still waits for. None once it is settled and the leaving nodes hold no data.
    pub fn left_to_do(&self, version: u64, leavers: &[String]) -> Option<String> {
        if self.transition.phase != Phase::Settled || self.transition.read.0 < version {
            let wait =
                |node: &MovingNode| Some(format!("{} {}{}", node.name, node.waited_for?, node.progress(&self.names)));
            let waits: Vec<String> = self.nodes.iter().filter_map(wait).collect();
            return Some(if waits.is_empty() { "the next phase is being chosen".to_owned() } else { waits.join(", ") });
        }
        let unfinished = self.nodes.iter().find_map(MovingNode::unfinished);
        let has_answered = |leaver: &&String| self.nodes.iter().any(|node| node.name == **leaver && node.has_left());
        let silent = leavers.iter().find(|leaver| !has_answered(leaver));
        unfinished.or(silent.map(|leaver| format!("{leaver} has not confirmed yet that it has left and holds nothing")))
    }
}

impl MovingNode {
    fn is_shown(&self) -> bool {
        let moves = self.copying().is_some() || self.is_rebuilding() || self.held().unwrap_or(0) > 0;
        moves || self.waited_for.is_some() || self.has_left() || self.is_behind
    }

    pub fn state(&self) -> State {
        let unanswered = if self.is_denied { State::Denied } else { State::Silent };
        self.moves.as_ref().map_or(unanswered, |moves| State::of(&moves.status).0)
    }

    pub fn copying(&self) -> Option<&CopyProgress> {
        self.moves.as_ref()?.transfers.copying.as_ref()
    }

    pub fn is_rebuilding(&self) -> bool {
        self.moves.as_ref().is_some_and(|moves| moves.rebuild.partitions > 0)
    }

    /// Copies that it holds for other nodes. An excluded node delivers none, so its copies do not count.
    pub fn held(&self) -> Option<u64> {
        let may_deliver = |moves: &&NodeMoves| !matches!(moves.status.standing, NodeStanding::Excluded(_));
        self.moves.as_ref().filter(may_deliver).map(|moves| moves.transfers.held)
    }

    fn has_left(&self) -> bool {
        self.state() == State::Left
    }

    /// Why the change is not over for this node, although the new layout is settled.
    fn unfinished(&self) -> Option<String> {
        if self.is_behind {
            return Some(format!("{} has not heard yet that the change is over", self.name));
        }
        let delivers = self.has_left() && self.held().unwrap_or(0) > 0;
        delivers.then(|| format!("{} has left, and still delivers its copies", self.name))
    }

    fn progress(&self, names: &Names) -> String {
        let Some(copying) = self.copying() else { return String::new() };
        let stalled: Vec<String> = copying.stalled.keys().map(|source| names.node(*source)).collect();
        let rest = match time_left(copying) {
            _ if !stalled.is_empty() => format!("; nothing comes from {}", stalled.join(", ")),
            Some(left) => format!(", {} left", age(left)),
            None => String::new(),
        };
        format!(" ({} of {}{rest})", copying.done, copying.all)
    }

    pub fn remark(&self) -> String {
        match (self.waited_for, self.has_left(), self.held()) {
            (Some(reason), ..) => reason.to_string(),
            _ if self.is_behind => "has not heard of it yet".to_owned(),
            _ if self.is_rebuilding() => {
                let left = self.moves.as_ref().map_or(0, |moves| moves.rebuild.partitions);
                format!("recovers its data, partitions left: {left}")
            }
            (None, true, Some(0)) => "has left, and can be stopped".to_owned(),
            (None, true, _) => "has left, and still delivers its copies".to_owned(),
            (None, false, _) => String::new(),
        }
    }
}

/// The time for the remaining pulls at the average speed so far. None before the first pull is done.
pub fn time_left(copying: &CopyProgress) -> Option<Duration> {
    let left = copying.all.saturating_sub(copying.done);
    let is_known = copying.finished > 0 || left == 0;
    is_known.then(|| copying.lasting.mul_f64(left as f64 / copying.finished.max(1) as f64))
}

pub fn bytes_a_second(copying: &CopyProgress) -> u64 {
    (copying.bytes as f64 / copying.lasting.max(Duration::from_millis(1)).as_secs_f64()) as u64
}

#[cfg(test)]
mod tests {
    use starling_core::ring::Epoch;
    use starling_proto::control::Transfers;

    use super::*;
    use crate::examples::{dual, holding, moves, peer, transition};

    fn settled(peers: &[PeerMoves]) -> RingChange {
        RingChange::new(transition(Phase::Settled, &[]), peers, Names::default())
    }

    #[test]
    fn a_change_waits_for_silent_and_copying_nodes() {
        let expected = "n2 does not answer, n4 is copying (30 of 120; nothing comes from n2)";
        assert_eq!(dual().left_to_do(2, &[]).unwrap(), expected);
    }

    #[test]
    fn the_copies_of_an_excluded_node_do_not_count() {
        let is_over = |standing| {
            settled(&[moves(1, NodeStanding::Serving, holding(0)), moves(2, standing, holding(9))]).is_over()
        };
        assert!(!is_over(NodeStanding::Serving));
        assert!(is_over(NodeStanding::Excluded("`n2` was removed".to_owned())));
    }

    #[test]
    fn a_change_is_over_once_the_leaver_holds_nothing() {
        let leaver = |held| settled(&[moves(4, NodeStanding::Left, holding(held))]);
        let leavers = ["n4".to_owned()];
        assert!(!leaver(3).is_over());
        assert_eq!(leaver(3).left_to_do(2, &[]).unwrap(), "n4 has left, and still delivers its copies");
        let late = Transfers { epoch: Some(Epoch(1)), ..holding(0) };
        let late = settled(&[moves(4, NodeStanding::Serving, late)]);
        assert!(!late.is_over());
        assert_eq!(late.left_to_do(2, &[]).unwrap(), "n4 has not heard yet that the change is over");
        assert!(leaver(0).is_over());
        assert_eq!(leaver(0).left_to_do(2, &leavers), None);
        let silent = settled(&[(peer(4, false), None)]);
        let expected = "n4 has not confirmed yet that it has left and holds nothing";
        assert_eq!(silent.left_to_do(2, &leavers).unwrap(), expected);
        assert_eq!(leaver(0).left_to_do(3, &[]).unwrap(), "the next phase is being chosen");
        assert_eq!(leaver(0).nodes[0].remark(), "has left, and can be stopped");
    }
}
