//! Rebalancing: from one placement to the next with few moves.
//!
//! 1. Each node gets the quota that a new placement would give it. Where a share has to be rounded, it is rounded so
//!    that more replicas can stay.
//! 2. Each replica stays if its node is still a member and the zones allow it.
//! 3. Each vacancy, and each replica above a node's quota, goes directly to a node below its quota.
//! 4. Where zones prevent this, a chain of moves helps: a node takes the replica and passes another replica on, until
//!    the chain reaches a node below its quota. A breadth-first search finds the shortest chain. Only chains move more
//!    replicas than necessary.
//! 5. If there is no chain, everything is placed from scratch. No known input leads to this.

use std::collections::VecDeque;

use super::{Prng, place, quotas_of, zones_of};
use crate::layout::Member;
use crate::quorum::ReplicaCount;
use crate::token::PartitionCount;

/// The number of attempts to find a chain for each misplaced replica.
const ATTEMPTS: usize = 4;

/// The primaries of each partition in order of preference, as indexes into `members`. `previous` are the old primaries
/// that are still members, with their new indexes.
pub(crate) fn rebalance(
    previous: &[Vec<u16>],
    members: &[Member],
    partitions: PartitionCount,
    replicas: ReplicaCount,
) -> Vec<Vec<u16>> {
    let mut assignment = Assignment::inherit(previous, members, partitions, replicas);
    assignment.fill_vacancies();
    assignment.reduce_surplus();
    assignment.move_by_chains();
    assignment.finished().unwrap_or_else(|| place(members, partitions, replicas))
}

struct Assignment {
    /// The zone of each member.
    zone_of: Vec<u16>,
    quota: Vec<u64>,
    /// The partitions that each member holds.
    held: Vec<Vec<u16>>,
    /// The primaries of each partition; none for a vacancy.
    slots: Vec<Vec<Option<u16>>>,
    zones: usize,
    per_partition: usize,
    prng: Prng,
}

/// A vacancy, or a replica above the quota of its member.
#[derive(Clone, Copy)]
enum Misplaced {
    Vacancy { partition: u16, slot: usize },
    Surplus { member: u16 },
}

impl Assignment {
    fn inherit(
        previous: &[Vec<u16>],
        members: &[Member],
        partitions: PartitionCount,
        replicas: ReplicaCount,
    ) -> Assignment {
        let per_partition = replicas.at_most(members.len()).get();
        let mut holds = vec![0; members.len()];
        previous.iter().flatten().for_each(|member| holds[usize::from(*member)] += 1);
        let (zone_of, zones) = zones_of(members);
        let mut assignment = Assignment {
            quota: quotas_of(members, u64::from(partitions.get()), per_partition as u64, &holds),
            held: vec![Vec::new(); members.len()],
            slots: Vec::with_capacity(previous.len()),
            zone_of,
            zones,
            per_partition,
            prng: Prng::new(0),
        };
        for primaries in previous {
            assignment.keep_allowed(primaries, &mut holds);
        }
        assignment
    }

    /// Adds a partition and keeps as many of its old primaries as allowed. `holds` counts the replicas that each member
    /// has kept so far.
    fn keep_allowed(&mut self, primaries: &[u16], holds: &mut [u64]) {
        let partition = u16::try_from(self.slots.len()).expect("at most 32768 partitions");
        let mut slots: Vec<Option<u16>> = primaries.iter().copied().map(Some).collect();
        while slots.len() > self.per_partition {
            let surplus = |slot: &Option<u16>| {
                let member = usize::from(slot.unwrap_or_default());
                let shared = self.count_in_zone(&slots, self.zone_of[member]) > 1;
                (shared, holds[member] as i64 - self.quota[member] as i64)
            };
            let Some(most) = (0..slots.len()).max_by_key(|index| surplus(&slots[*index])) else { break };
            if let Some(member) = slots.remove(most) {
                holds[usize::from(member)] -= 1;
            }
        }
        slots.resize(self.per_partition, None);
        for index in (0..slots.len()).rev() {
            let Some(member) = slots[index] else { continue };
            let shared = self.count_in_zone(&slots, self.zone_of[usize::from(member)]) > 1;
            let vacancies = slots.iter().filter(|slot| slot.is_none()).count();
            let is_needed = self.zones_without_replica(&slots) > vacancies;
            if shared && is_needed {
                slots[index] = None;
                holds[usize::from(member)] -= 1;
            }
        }
        slots.iter().flatten().for_each(|member| self.held[usize::from(*member)].push(partition));
        self.slots.push(slots);
    }

    fn count_in_zone(&self, slots: &[Option<u16>], zone: u16) -> usize {
        slots.iter().flatten().filter(|member| self.zone_of[usize::from(**member)] == zone).count()
    }

    /// The number of zones without a replica of the partition.
    fn zones_without_replica(&self, slots: &[Option<u16>]) -> usize {
        let is_first = |index: &usize| {
            let zone = |slot: Option<u16>| slot.map(|member| self.zone_of[usize::from(member)]);
            let own = zone(slots[*index]);
            own.is_some() && slots[..*index].iter().all(|slot| zone(*slot) != own)
        };
        self.zones - (0..slots.len()).filter(is_first).count()
    }

    /// Whether the member may take this replica from its current node.
    fn fits(&self, partition: u16, slot: usize, member: u16) -> bool {
        let slots = &self.slots[usize::from(partition)];
        let others = || slots.iter().enumerate().filter(|(index, _)| *index != slot).map(|(_, other)| *other);
        if others().flatten().any(|other| other == member) {
            return false;
        }
        let zone = self.zone_of[usize::from(member)];
        if self.zones >= self.per_partition {
            return others().flatten().all(|other| self.zone_of[usize::from(other)] != zone);
        }
        let with: Vec<Option<u16>> = others().chain([Some(member)]).collect();
        self.zones_without_replica(&with) <= with.iter().filter(|other| other.is_none()).count()
    }

    fn load(&self, member: u16) -> u64 {
        self.held[usize::from(member)].len() as u64
    }

    fn lacks(&self, member: u16) -> u64 {
        self.quota[usize::from(member)].saturating_sub(self.load(member))
    }

    fn surplus(&self, member: u16) -> u64 {
        self.load(member).saturating_sub(self.quota[usize::from(member)])
    }

    fn members(&self) -> impl Iterator<Item = u16> + use<> {
        0..u16::try_from(self.quota.len()).expect("at most 1024 members")
    }

    fn slot_of(&self, partition: u16, member: u16) -> Option<usize> {
        self.slots[usize::from(partition)].iter().position(|slot| *slot == Some(member))
    }

    /// A random member that is below its quota and may take this replica. The probability is proportional to the number
    /// of replicas that the member lacks.
    fn random_taker(&mut self, partition: u16, slot: usize) -> Option<u16> {
        let takers: Vec<u16> =
            self.members().filter(|member| self.lacks(*member) > 0 && self.fits(partition, slot, *member)).collect();
        let lacks: Vec<u64> = takers.iter().map(|member| self.lacks(*member)).collect();
        (!takers.is_empty()).then(|| takers[self.prng.weighted_index(&lacks)])
    }

    fn put(&mut self, partition: u16, slot: usize, member: u16) {
        let held = &mut self.slots[usize::from(partition)][slot];
        let before = held.replace(member);
        if let Some(before) = before {
            self.held[usize::from(before)].retain(|held| *held != partition);
        }
        self.held[usize::from(member)].push(partition);
    }

    fn vacancies(&self) -> Vec<(u16, usize)> {
        let partitions = (0u16..).zip(&self.slots);
        let vacant = partitions.flat_map(|(partition, slots)| {
            slots.iter().enumerate().filter(|(_, slot)| slot.is_none()).map(move |(slot, _)| (partition, slot))
        });
        vacant.collect()
    }

    fn fill_vacancies(&mut self) {
        for (partition, slot) in self.vacancies() {
            if let Some(member) = self.random_taker(partition, slot) {
                self.put(partition, slot, member);
            }
        }
    }

    /// Moves replicas away from members above their quota.
    fn reduce_surplus(&mut self) {
        for member in self.members() {
            let mut partitions = self.held[usize::from(member)].clone();
            self.prng.shuffle(&mut partitions);
            for partition in partitions {
                if self.surplus(member) == 0 {
                    break;
                }
                let Some(slot) = self.slot_of(partition, member) else { continue };
                if let Some(taker) = self.random_taker(partition, slot) {
                    self.put(partition, slot, taker);
                }
            }
        }
    }

    fn move_by_chains(&mut self) {
        let vacancies = self.vacancies().into_iter();
        let surplus = self.members().flat_map(|member| (0..self.surplus(member)).map(move |_| member));
        let misplaced: Vec<Misplaced> = vacancies
            .map(|(partition, slot)| Misplaced::Vacancy { partition, slot })
            .chain(surplus.map(|member| Misplaced::Surplus { member }))
            .collect();
        for replica in misplaced {
            for _ in 0..ATTEMPTS {
                if self.is_settled(replica) || !self.try_chain(replica) {
                    break;
                }
            }
        }
    }

    fn is_settled(&self, replica: Misplaced) -> bool {
        match replica {
            Misplaced::Vacancy { partition, slot } => self.slots[usize::from(partition)][slot].is_some(),
            Misplaced::Surplus { member } => self.surplus(member) == 0,
        }
    }

    /// Finds the shortest chain to a member below its quota, and moves replicas along it.
    fn try_chain(&mut self, replica: Misplaced) -> bool {
        // For each member that was reached: the replica that it would take.
        let mut reached: Vec<Option<(u16, usize)>> = vec![None; self.quota.len()];
        let mut queue = VecDeque::new();
        match replica {
            Misplaced::Vacancy { partition, slot } => {
                for member in self.members().filter(|member| self.fits(partition, slot, *member)) {
                    reached[usize::from(member)] = Some((partition, slot));
                    queue.push_back(member);
                }
            }
            Misplaced::Surplus { member } => queue.push_back(member),
        }
        while let Some(giver) = queue.pop_front() {
            if self.lacks(giver) > 0 {
                self.move_along(&reached, giver);
                return true;
            }
            for partition in self.held[usize::from(giver)].clone() {
                let Some(slot) = self.slot_of(partition, giver) else { continue };
                for taker in self.members() {
                    let is_new = reached[usize::from(taker)].is_none() && taker != giver;
                    if is_new && self.fits(partition, slot, taker) {
                        reached[usize::from(taker)] = Some((partition, slot));
                        queue.push_back(taker);
                    }
                }
            }
        }
        false
    }

    /// Moves replicas along a chain, from its end to its start. The moves end early at a member above its quota, which
    /// needs no replica in exchange.
    fn move_along(&mut self, reached: &[Option<(u16, usize)>], end: u16) {
        let mut taker = end;
        // A chain visits each member at most once.
        for _ in 0..self.quota.len() {
            let Some((partition, slot)) = reached[usize::from(taker)] else { return };
            let giver = self.slots[usize::from(partition)][slot];
            // One move cannot prevent the next, because the search would then have found a shorter chain. The check is
            // a safeguard: if that argument is wrong, the result may be unbalanced, but no node gets two replicas of a
            // partition.
            if !self.fits(partition, slot, taker) {
                return;
            }
            self.put(partition, slot, taker);
            match giver {
                Some(giver) if self.lacks(giver) > 0 => taker = giver,
                Some(_) | None => return,
            }
        }
    }

    /// None if a quota is not met.
    fn finished(self) -> Option<Vec<Vec<u16>>> {
        let all_met = self.members().all(|member| self.load(member) == self.quota[usize::from(member)]);
        let placed: Option<Vec<Vec<u16>>> = self.slots.into_iter().map(|slots| slots.into_iter().collect()).collect();
        placed.filter(|_| all_met)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Each member is given by its zone and its quota.
    fn assignment<const N: usize>(members: &[(u16, u64)], slots: &[[Option<u16>; N]]) -> Assignment {
        let held = |member: u16| -> Vec<u16> {
            let partitions = (0..).zip(slots).filter(|(_, slots)| slots.contains(&Some(member)));
            partitions.map(|(partition, _)| partition).collect()
        };
        Assignment {
            zone_of: members.iter().map(|(zone, _)| *zone).collect(),
            quota: members.iter().map(|(_, quota)| *quota).collect(),
            held: (0..).zip(members).map(|(member, _)| held(member)).collect(),
            slots: slots.iter().map(|slots| slots.to_vec()).collect(),
            zones: members.iter().map(|(zone, _)| *zone).collect::<BTreeSet<u16>>().len(),
            per_partition: N,
            prng: Prng::new(0),
        }
    }

    #[test]
    fn a_member_takes_a_replica_and_gives_another_to_a_member_below_its_quota() {
        // Member 2 has to give its replica away. Member 3 needs one more, but already holds this partition.
        let members = [(0, 1), (1, 1), (1, 0), (2, 2)];
        let mut assignment = assignment(&members, &[[Some(2), Some(3)], [Some(0), Some(1)]]);
        assert!(assignment.try_chain(Misplaced::Surplus { member: 2 }));
        assert_eq!(assignment.finished().unwrap(), [[0, 3], [3, 1]]);
    }

    #[test]
    fn a_vacancy_is_filled_although_the_first_chain_ends_at_a_member_above_its_quota() {
        // Member 0 gives away two replicas: the one above its quota, and one in exchange for the vacancy.
        let members = [(0, 1), (1, 2), (2, 3)];
        let mut assignment = assignment(&members, &[[None, Some(2)], [Some(0), Some(1)], [Some(0), Some(1)]]);
        assignment.move_by_chains();
        assert_eq!(assignment.finished().unwrap(), [[0, 2], [2, 1], [2, 1]]);
    }

    #[test]
    fn a_vacancy_that_was_filled_is_left_alone() {
        let mut assignment = assignment(&[(0, 1), (0, 1), (0, 1)], &[[None], [None], [None]]);
        assignment.move_by_chains();
        assert_eq!(assignment.finished().unwrap(), [[0], [1], [2]]);
    }

    #[test]
    fn a_placement_in_which_some_members_miss_their_quotas_is_not_accepted() {
        let assignment = assignment(&[(0, 1), (0, 1), (0, 1)], &[[Some(0)], [Some(0)], [Some(1)]]);
        assert_eq!(assignment.finished(), None);
    }
}
