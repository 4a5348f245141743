//! Decides whether a node can have missed a change of users or roles.
//!
//! A change is acknowledged once a majority of the members has stored it. So a node has met every such change once it has merged the
//! states of so many members that the others are no majority. It has to do that after each start, and after each pause of its process.

use std::collections::BTreeSet;
use std::time::Duration;

use starling_core::ids::NodeId;
use starling_core::wall::WallTime;

/// A process that has not run for this long was paused. The wall clock measures it, because it also counts a suspended machine.
const PAUSE: Duration = Duration::from_secs(5);

/// The members that count for a majority.
pub struct Voters {
    pub all: BTreeSet<NodeId>,
    pub own: NodeId,
    /// This node holds every change that it has confirmed. It does not if it has lost its disk.
    pub is_own_complete: bool,
}

#[derive(Debug)]
pub struct CatchUp {
    /// Counts the pauses. An answer from before a pause says nothing of the changes during it.
    period: Period,
    last_tick: WallTime,
    /// The peers whose states were merged in this period.
    heard: BTreeSet<NodeId>,
    progress: Progress,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Period(u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    Behind,
    /// The node belongs to no cluster, and has the state of a member. It holds no data yet.
    SyncedBeforeJoin,
    Done,
}

impl CatchUp {
    pub fn new(now: WallTime) -> CatchUp {
        CatchUp { period: Period(0), last_tick: now, heard: BTreeSet::new(), progress: Progress::Behind }
    }

    pub fn is_caught_up(&self, now: WallTime) -> bool {
        self.progress != Progress::Behind && !self.was_paused(now)
    }

    /// Whether it has heard enough members of its own cluster.
    pub fn is_done(&self) -> bool {
        self.progress == Progress::Done
    }

    pub fn has_heard(&self, node: NodeId) -> bool {
        self.heard.contains(&node)
    }

    /// Notes that the process runs, and returns the present period.
    pub fn tick(&mut self, now: WallTime) -> Period {
        if self.was_paused(now) {
            *self = CatchUp { period: Period(self.period.0 + 1), ..CatchUp::new(now) };
        }
        self.last_tick = now;
        self.period
    }

    /// Notes that the state of a member was merged, which was asked for in that period.
    pub fn hear(&mut self, member: NodeId, asked: Period) {
        if asked == self.period {
            self.heard.insert(member);
        }
    }

    /// `voters` is none while the node belongs to no cluster.
    pub fn judge(&mut self, voters: Option<&Voters>) {
        self.progress = match voters {
            _ if self.is_done() => Progress::Done,
            Some(voters) if self.has_heard_enough(voters) => Progress::Done,
            None if !self.heard.is_empty() => Progress::SyncedBeforeJoin,
            Some(_) | None => Progress::Behind,
        };
    }

    fn has_heard_enough(&self, Voters { all, own, is_own_complete }: &Voters) -> bool {
        let unheard_peers = all.iter().filter(|node| *node != own && !self.heard.contains(node)).count();
        let unheard = unheard_peers + usize::from(all.contains(own) && !is_own_complete);
        unheard_peers == 0 || unheard <= all.len() / 2
    }

    fn was_paused(&self, now: WallTime) -> bool {
        self.last_tick.until(now) >= PAUSE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: WallTime = WallTime(1000);

    fn voters(members: u64, is_own_complete: bool) -> Voters {
        Voters { all: (0..members).map(NodeId).collect(), own: NodeId(0), is_own_complete }
    }

    /// The peers that node 0 has to hear.
    fn needed(voters: &Voters) -> u64 {
        let mut catch_up = CatchUp::new(START);
        let is_enough = |peer: &u64| {
            catch_up.hear(NodeId(*peer), Period(0));
            catch_up.judge(Some(voters));
            catch_up.is_caught_up(START)
        };
        (0..).find(is_enough).unwrap()
    }

    #[test]
    fn the_members_that_were_not_heard_are_no_majority() {
        assert_eq!([1, 2, 3, 4, 5].map(|members| needed(&voters(members, true))), [0, 0, 1, 1, 2]);
    }

    #[test]
    fn a_node_that_has_lost_its_disk_does_not_count_itself() {
        assert_eq!([1, 2, 3, 4, 5].map(|members| needed(&voters(members, false))), [0, 1, 2, 2, 3]);
    }

    #[test]
    fn after_a_pause_only_new_answers_count() {
        let (mut catch_up, voters, later) = (CatchUp::new(START), voters(3, true), START.after(PAUSE));
        let before = catch_up.tick(START);
        catch_up.hear(NodeId(1), before);
        catch_up.judge(Some(&voters));
        assert!(catch_up.is_caught_up(START) && !catch_up.is_caught_up(later));
        let after = catch_up.tick(later);
        for (period, is_caught_up) in [(before, false), (after, true)] {
            catch_up.hear(NodeId(1), period);
            catch_up.judge(Some(&voters));
            assert_eq!(catch_up.is_caught_up(later), is_caught_up);
        }
    }
}
