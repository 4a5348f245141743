//! Decides whether a node can have missed a change of users or roles.
//!
//! A change is acknowledged once a majority of the members has stored it. So a node knows every acknowledged change
//! once it has merged the states of at least half of the members. The node has to do that after each start, and after
//! each pause of its process.
//!
//! A member that has lost its state may have confirmed a change that it no longer has. Such a member does not count,
//! unless the node has merged the states of all members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use starling_core::ids::NodeId;
use starling_core::wall::WallTime;

/// A process that has not run for this long was paused. Pauses are measured by the wall clock, which also advances
/// while the machine is suspended.
const PAUSE: Duration = Duration::from_secs(5);

/// The members that count for a majority.
pub struct Voters {
    pub all: BTreeSet<NodeId>,
    pub own: NodeId,
    pub own_state: Completeness,
}

/// Whether a member holds every change that it has confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Completeness {
    Complete,
    /// The member is new, or has lost its disk or its file, and has not caught up since.
    Incomplete,
}

#[derive(Debug)]
pub struct CatchUp {
    /// Counts the pauses. An answer from before a pause says nothing about changes during the pause.
    period: Period,
    last_tick: WallTime,
    /// The peers whose states were merged in this period.
    heard: BTreeMap<NodeId, Completeness>,
    progress: Progress,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Period(u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    Behind,
    /// The node belongs to no cluster, and has copied the state of a member. The node holds no data yet.
    SyncedBeforeJoin,
    Done,
}

impl CatchUp {
    pub fn new(now: WallTime) -> CatchUp {
        CatchUp { period: Period(0), last_tick: now, heard: BTreeMap::new(), progress: Progress::Behind }
    }

    pub fn is_caught_up(&self, now: WallTime) -> bool {
        self.progress != Progress::Behind && !self.was_paused(now)
    }

    /// Whether the node has merged the states of enough members of its own cluster.
    pub fn is_done(&self) -> bool {
        self.progress == Progress::Done
    }

    /// Whether the peer's complete state was merged, so that it need not be asked again.
    pub fn has_complete_state_of(&self, node: NodeId) -> bool {
        self.heard.get(&node) == Some(&Completeness::Complete)
    }

    /// Records that the process is running, and returns the current period.
    pub fn tick(&mut self, now: WallTime) -> Period {
        if self.was_paused(now) {
            *self = CatchUp { period: Period(self.period.0 + 1), ..CatchUp::new(now) };
        }
        self.last_tick = now;
        self.period
    }

    /// Records that the state of a member was merged. `asked` is the period in which the state was requested.
    pub fn hear(&mut self, member: NodeId, state: Completeness, asked: Period) {
        if asked == self.period && !self.has_complete_state_of(member) {
            self.heard.insert(member, state);
        }
    }

    /// `voters` is none while the node belongs to no cluster.
    pub fn judge(&mut self, voters: Option<&Voters>) {
        self.progress = match voters {
            _ if self.is_done() => Progress::Done,
            Some(voters) if self.has_heard_enough(voters) => Progress::Done,
            None if self.heard.keys().any(|member| self.has_complete_state_of(*member)) => Progress::SyncedBeforeJoin,
            Some(_) | None => Progress::Behind,
        };
    }

    fn has_heard_enough(&self, Voters { all, own, own_state }: &Voters) -> bool {
        let state_of = |node| if node == own { Some(own_state) } else { self.heard.get(node) };
        let not_complete = all.iter().filter(|node| state_of(node) != Some(&Completeness::Complete)).count();
        not_complete <= all.len() / 2 || all.iter().all(|node| state_of(node).is_some())
    }

    fn was_paused(&self, now: WallTime) -> bool {
        self.last_tick.until(now) >= PAUSE
    }
}

#[cfg(test)]
mod tests {
    use super::Completeness::{Complete, Incomplete};
    use super::*;

    const START: WallTime = WallTime(1000);

    fn voters(members: u64, own_state: Completeness) -> Voters {
        Voters { all: (0..members).map(NodeId).collect(), own: NodeId(0), own_state }
    }

    /// The number of peers that node 0 has to hear from.
    fn needed(voters: &Voters, peers: Completeness) -> u64 {
        let mut catch_up = CatchUp::new(START);
        let is_enough = |peer: &u64| {
            catch_up.hear(NodeId(*peer), peers, Period(0));
            catch_up.judge(Some(voters));
            catch_up.is_caught_up(START)
        };
        (0..).find(is_enough).unwrap()
    }

    #[test]
    fn the_members_that_were_not_heard_are_no_majority() {
        assert_eq!([1, 2, 3, 4, 5].map(|members| needed(&voters(members, Complete), Complete)), [0, 0, 1, 1, 2]);
    }

    #[test]
    fn a_node_that_has_lost_its_disk_does_not_count_itself() {
        assert_eq!([1, 2, 3, 4, 5].map(|members| needed(&voters(members, Incomplete), Complete)), [0, 1, 2, 2, 3]);
    }

    #[test]
    fn peers_that_have_lost_their_state_count_only_when_all_have_been_heard() {
        assert_eq!([1, 2, 3, 4, 5].map(|members| needed(&voters(members, Complete), Incomplete)), [0, 0, 2, 3, 4]);
    }

    #[test]
    fn a_node_outside_of_the_cluster_needs_one_complete_member() {
        let mut catch_up = CatchUp::new(START);
        for (state, is_caught_up) in [(Incomplete, false), (Complete, true)] {
            catch_up.hear(NodeId(1), state, Period(0));
            catch_up.judge(None);
            assert_eq!((catch_up.is_caught_up(START), catch_up.is_done()), (is_caught_up, false));
        }
    }

    #[test]
    fn after_a_pause_only_new_answers_count() {
        let (mut catch_up, voters, later) = (CatchUp::new(START), voters(3, Complete), START.after(PAUSE));
        let before = catch_up.tick(START);
        catch_up.hear(NodeId(1), Complete, before);
        catch_up.judge(Some(&voters));
        assert!(catch_up.is_caught_up(START) && !catch_up.is_caught_up(later));
        let after = catch_up.tick(later);
        for (period, is_caught_up) in [(before, false), (after, true)] {
            catch_up.hear(NodeId(1), Complete, period);
            catch_up.judge(Some(&voters));
            assert_eq!(catch_up.is_caught_up(later), is_caught_up);
        }
    }
}
