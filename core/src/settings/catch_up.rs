//! Decides whether a node can have missed a change of settings, and which peers it has to ask (R67).
//!
//! A change is acknowledged once a majority of the members has stored it. So a node is *current* once it has merged the
//! settings of a majority, itself included. It stays current while a majority answers it, because each change is also
//! sent to all reachable members. A node is *behind* after its start, after a pause of its process, and after it has
//! lost its majority.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::fault::{self, Fault};
use crate::ids::NodeId;
use crate::wall::WallTime;

/// A gap of this length between two reviews counts as a pause of the process. Peers need longer than this to give up on
/// a node. Pauses are measured by the wall clock, which also advances while the machine is suspended.
const PAUSE: Duration = Duration::from_secs(1);

/// What a node knows about the age of its settings.
#[derive(Debug, Default)]
pub struct CatchUp {
    /// None before the first review, which comes before the node serves.
    last_review: Option<WallTime>,
    state: State,
    /// The last fetch from each peer. The entry is dropped when the peer stops answering.
    fetches: BTreeMap<NodeId, (Fetch, Progress)>,
    fetches_begun: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum State {
    Current,
    #[default]
    Behind,
    /// Like `Behind`, but the node's view of gossip may be out of date too.
    BehindAfterPause,
}

/// One fetch of a peer's settings. Its answer says nothing about changes during a later pause or disconnection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fetch {
    pub peer: NodeId,
    number: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    Asked,
    /// The node tries again, but requests no longer wait.
    Failed,
    Merged,
}

impl CatchUp {
    /// Whether the node knows every acknowledged change.
    pub fn is_current(&self, now: WallTime) -> bool {
        self.last_review.is_none()
            || (self.state == State::Current && !self.was_paused(now))
            || fault::is_on(Fault::UseStaleSettings)
    }

    /// Call this several times a second, and when a connection begins or ends. `answering` are the peers whose
    /// connections work. `is_majority` says whether some peers are a majority together with this node.
    pub fn review(
        &mut self,
        now: WallTime,
        answering: &BTreeSet<NodeId>,
        is_majority: impl Fn(&BTreeSet<NodeId>) -> bool,
    ) {
        if self.was_paused(now) {
            self.fall_behind(State::BehindAfterPause);
        } else if self.state == State::Current && !is_majority(answering) {
            self.fall_behind(State::Behind);
        }
        self.last_review = Some(now);
        self.fetches.retain(|peer, _| answering.contains(peer));
        if self.state != State::Current && is_majority(&self.peers_with(Progress::Merged).collect()) {
            self.state = State::Current;
        }
    }

    /// Begins a fetch from a peer that answers. None if the peer was asked already.
    pub fn begin_fetch(&mut self, peer: NodeId) -> Option<Fetch> {
        if self.fetches.contains_key(&peer) {
            return None;
        }
        self.fetches_begun += 1;
        let fetch = Fetch { peer, number: self.fetches_begun };
        self.fetches.insert(peer, (fetch, Progress::Asked));
        Some(fetch)
    }

    /// Records the outcome of a fetch, and returns whether the fetch still counts.
    pub fn note(&mut self, fetch: Fetch, progress: Progress) -> bool {
        let last = self.fetches.get_mut(&fetch.peer).filter(|(last, _)| *last == fetch);
        last.map(|last| last.1 = progress).is_some()
    }

    /// Whether the first answer of some peer is outstanding.
    pub fn is_fetching(&self) -> bool {
        self.peers_with(Progress::Asked).next().is_some()
    }

    /// Whether a peer may have changes that this node lacks, while this node is behind. `announces_same` says that
    /// gossip shows the peer alive, with this node's settings.
    pub fn may_know_more(&self, peer: NodeId, announces_same: bool) -> bool {
        match self.fetches.get(&peer) {
            Some((_, Progress::Merged)) => false,
            Some((_, Progress::Asked)) => true,
            Some((_, Progress::Failed)) | None => !announces_same || self.state == State::BehindAfterPause,
        }
    }

    fn fall_behind(&mut self, state: State) {
        self.state = state;
        self.fetches.clear();
    }

    fn peers_with(&self, wanted: Progress) -> impl Iterator<Item = NodeId> {
        self.fetches.iter().filter(move |(_, (_, progress))| *progress == wanted).map(|(peer, _)| *peer)
    }

    /// A clock that was set back could hide a pause, so that counts as a pause too.
    fn was_paused(&self, now: WallTime) -> bool {
        self.last_review.is_some_and(|last| last.until(now).max(now.until(last)) >= PAUSE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: WallTime = WallTime(10_000);

    /// The cluster has five members.
    fn review(catch_up: &mut CatchUp, now: WallTime, answering: &[u64]) -> bool {
        catch_up.review(now, &answering.iter().copied().map(NodeId).collect(), |peers| peers.len() >= 2);
        catch_up.is_current(now)
    }

    fn merge(catch_up: &mut CatchUp, peer: u64) {
        let fetch = catch_up.begin_fetch(NodeId(peer)).unwrap();
        assert!(catch_up.note(fetch, Progress::Merged));
    }

    fn current() -> CatchUp {
        let mut catch_up = CatchUp::default();
        for peer in [1, 2] {
            assert!(!review(&mut catch_up, START, &[1, 2, 3, 4]));
            merge(&mut catch_up, peer);
        }
        assert!(review(&mut catch_up, START, &[1, 2, 3, 4]));
        catch_up
    }

    #[test]
    fn a_node_stays_current_without_a_fetch_while_any_majority_answers() {
        let mut catch_up = current();
        assert!(review(&mut catch_up, START, &[3, 4]));
        assert!(review(&mut catch_up, START, &[1, 2]));
    }

    #[test]
    fn a_node_that_has_lost_its_majority_asks_all_peers_again() {
        let mut catch_up = current();
        assert!(!review(&mut catch_up, START, &[1]));
        assert!(!review(&mut catch_up, START, &[1, 2]));
        assert!(catch_up.may_know_more(NodeId(1), false) && !catch_up.may_know_more(NodeId(1), true));
        merge(&mut catch_up, 1);
        assert!(!catch_up.may_know_more(NodeId(1), false));
        merge(&mut catch_up, 2);
        assert!(review(&mut catch_up, START, &[1, 2]));
    }

    #[test]
    fn after_a_pause_neither_an_earlier_fetch_nor_gossip_counts() {
        let mut catch_up = current();
        let earlier = catch_up.begin_fetch(NodeId(3)).unwrap();
        let later = START.after(PAUSE);
        assert!(!catch_up.is_current(later));
        assert!(!review(&mut catch_up, later, &[1, 2, 3]));
        assert!(catch_up.begin_fetch(NodeId(3)).is_some());
        assert!(!catch_up.note(earlier, Progress::Merged));
        assert!(catch_up.is_fetching() && catch_up.may_know_more(NodeId(4), true));
    }
}
