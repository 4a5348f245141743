//! Drains the partitions that have more due keys than one round takes, in the pauses between the regular searches.
//!
//! The end of a round raises the partition's fence, and all objects in transit have to be read and sent again. So a
//! backlog gets large rounds with pauses between them, instead of many small rounds. A node leads one such round at a
//! time, for the partition that has waited longest.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use starling_core::pacing::Urgency;
use starling_core::ring::Ring;
use starling_core::token::Partition;
use starling_core::tombstone_gc::Round;

use super::due::{REGULAR_KEYS, Search};
use super::{MAX_CLUSTER_ROUNDS, TombstoneGc};

const FIRST_KEYS: usize = 4 * REGULAR_KEYS;
const MAX_KEYS: usize = 64 * REGULAR_KEYS;
/// A member cancels a large round if its promises would have more keys than this in all.
const MAX_PROMISED_KEYS: usize = MAX_CLUSTER_ROUNDS * REGULAR_KEYS;
const MAX_PROMISED_KEYS_WITH_LITTLE_MEMORY: usize = MAX_PROMISED_KEYS / 8;
/// Rounds are sized to take this long, so that their calls stay far from the timeout on slow disks and links.
const ROUND_TIME: Duration = Duration::from_secs(3);
/// The next round is larger or smaller by at most this factor.
const MAX_GROWTH: usize = 4;
/// The time between two rounds of a partition, in which refused objects are sent again.
const PAUSE: Duration = Duration::from_secs(1);
/// Another region first has to renew its ticket (R31), and its surveys can raise a fence only between rounds (R32).
const PAUSE_WITH_LINKS: Duration = Duration::from_secs(5);
/// With links or a slow rate limit, one interval in this many has no large rounds. So objects whose transfer takes longer
/// than a pause pass the fence too.
const QUIET_EVERY: usize = 4;
/// Below this rate limit in bytes per second, a transfer may wait longer than a pause between reading and storing.
const SLOW_RATE: u64 = 8 << 20;
/// Turns that remove nothing take about `1 / FUTILE_DIVISOR` of the time.
const FUTILE_DIVISOR: u32 = 10;

#[derive(Default)]
pub struct Backlogs {
    /// The next turn of each partition whose search has not reached the end.
    turns: BTreeMap<Partition, Turn>,
    /// The intervals since the last interval without large rounds.
    intervals: usize,
}

#[derive(Clone, Copy)]
struct Turn {
    at: Instant,
    keys: usize,
}

impl TombstoneGc {
    /// Waits for one interval, and drains backlogs meanwhile.
    pub(super) async fn drain_for_interval(&self, search: &mut Search, backlogs: &mut Backlogs) {
        if search.unfinished().next().is_none() {
            *backlogs = Backlogs::default();
            return tokio::time::sleep(self.interval()).await;
        }
        let has_slow_transfers = self.has_links() || self.cluster.store.pacer.capacity() < SLOW_RATE;
        if backlogs.next_interval_is_quiet(has_slow_transfers) {
            return tokio::time::sleep(self.interval()).await;
        }
        let until = Instant::now() + self.interval();
        while let Some((partition, turn)) = backlogs.next_turn(search, Instant::now() + self.pause()) {
            if turn.at.max(Instant::now()) >= until {
                break;
            }
            tokio::time::sleep_until(turn.at.into()).await;
            let _step = self.cluster.store.pacer.begin_step(Urgency::Routine).await;
            let Some(ring) = self.cluster.serving_ring().ok().filter(|ring| self.may_drain(ring, partition)) else {
                break;
            };
            let (keys, began) = (turn.keys.min(self.largest_round(&ring)), Instant::now());
            let removed =
                match self.begin_round(&ring, partition, search, &self.cluster.store.gc_promises(), keys).await {
                    Some(id) => self.lead(&ring, id).await,
                    None => 0,
                };
            let (keys, delay) = plan_next(keys, removed, began.elapsed(), backlogs.turns.len());
            backlogs.turns.insert(partition, Turn { at: Instant::now() + delay.max(self.pause()), keys });
        }
        tokio::time::sleep_until(until.into()).await;
    }

    /// Whether this node has the memory and the disk space for a round. A round of up to `REGULAR_KEYS` keys always
    /// fits. A larger round does not fit a full disk, because marking rewrites values before any space is freed. This
    /// check applies even if all objects of the round skip the mark.
    pub(super) fn has_room_for(&self, round: &Round) -> bool {
        let keys = round.tombstones.len();
        if keys <= REGULAR_KEYS {
            return true;
        }
        let others = self.cluster.store.gc_promises().into_iter().filter(|promise| promise.round.id != round.id);
        let promised: usize = others.map(|promise| promise.round.tombstones.len()).sum();
        promised + keys <= self.max_promised_keys() && !self.cluster.store.disk_is_full()
    }

    /// While a round waits for a member, further rounds would wait too.
    fn may_drain(&self, ring: &Ring, partition: Partition) -> bool {
        ring.allows_tombstone_gc() && ring.gc_leader(partition) == self.cluster.id() && self.rounds.lock().is_empty()
    }

    fn has_links(&self) -> bool {
        self.cluster.store.ring().is_some_and(|ring| !ring.mesh().links.is_empty())
    }

    fn pause(&self) -> Duration {
        let pause = if self.has_links() { PAUSE_WITH_LINKS } else { PAUSE };
        pause.min(self.interval() / 2) * self.cluster.size_factor()
    }

    /// Leaves room for a round of every other member.
    fn largest_round(&self, ring: &Ring) -> usize {
        if self.cluster.store.disk_is_full() {
            return REGULAR_KEYS;
        }
        (self.max_promised_keys() / ring.read().members().len()).clamp(REGULAR_KEYS, MAX_KEYS)
    }

    fn max_promised_keys(&self) -> usize {
        if self.cluster.config.has_little_memory { MAX_PROMISED_KEYS_WITH_LITTLE_MEMORY } else { MAX_PROMISED_KEYS }
    }
}

impl Backlogs {
    /// Counts the next interval, and returns whether it has no large rounds.
    fn next_interval_is_quiet(&mut self, has_slow_transfers: bool) -> bool {
        self.intervals += 1;
        let is_quiet = has_slow_transfers && self.intervals >= QUIET_EVERY;
        if is_quiet {
            self.intervals = 0;
        }
        is_quiet
    }

    /// The earliest turn. A new backlog gets its first turn at `first_at`.
    fn next_turn(&mut self, search: &Search, first_at: Instant) -> Option<(Partition, Turn)> {
        let (known, first) = (std::mem::take(&mut self.turns), Turn { at: first_at, keys: FIRST_KEYS });
        self.turns.extend(search.unfinished().map(|partition| (partition, *known.get(&partition).unwrap_or(&first))));
        self.turns.iter().map(|(partition, turn)| (*partition, *turn)).min_by_key(|(_, turn)| turn.at)
    }
}

/// The size of a partition's next round, and the least delay before it. The search continues slowly after a turn that
/// has removed nothing, because due keys may follow young tombstones, or keys to which a member objects.
fn plan_next(keys: usize, removed: usize, took: Duration, backlogs: usize) -> (usize, Duration) {
    let least = (keys / MAX_GROWTH).max(REGULAR_KEYS);
    if removed == 0 {
        return (least, took * FUTILE_DIVISOR * backlogs as u32);
    }
    let fitting = (removed as f64 * ROUND_TIME.div_duration_f64(took)) as usize;
    (fitting.clamp(least, keys * MAX_GROWTH), Duration::ZERO)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_fourth_interval_is_quiet_while_transfers_are_slow() {
        let mut backlogs = Backlogs::default();
        let quiet: Vec<usize> = (1..=12).filter(|_| backlogs.next_interval_is_quiet(true)).collect();
        assert_eq!(quiet, [4, 8, 12]);
    }

    #[test]
    fn no_interval_is_quiet_until_transfers_become_slow() {
        let mut backlogs = Backlogs::default();
        let quiet: Vec<usize> = (1..=14).filter(|interval| backlogs.next_interval_is_quiet(*interval >= 10)).collect();
        assert_eq!(quiet, [10, 14]);
    }

    #[test]
    fn quick_rounds_grow_and_slow_rounds_shrink() {
        let times = [Duration::ZERO, ROUND_TIME, ROUND_TIME * 2, ROUND_TIME * 100];
        assert_eq!(times.map(|took| plan_next(1024, 1024, took, 1).0), [4096, 1024, 512, REGULAR_KEYS]);
    }

    #[test]
    fn partitions_that_remove_nothing_share_a_tenth_of_the_time() {
        assert_eq!(plan_next(4096, 0, Duration::from_secs(1), 3), (1024, Duration::from_secs(30)));
    }
}
