//! Decides which seeds a node contacts in a round of gossip.
//!
//! Chitchat itself seldom contacts dead nodes, and never contacts nodes that it has not heard of.

use std::collections::BTreeSet;
use std::net::SocketAddr;

/// Maximum number of seeds contacted in one round. The remaining seeds follow in later rounds.
const SEEDS_PER_ROUND: usize = 3;
/// A node that has live peers contacts seeds only once in this many rounds. Otherwise a seed that is down would get a
/// message from every node in every round.
const ROUNDS_BETWEEN_SEEDS: usize = 10;

#[derive(Debug, Default)]
pub(crate) struct SeedContacts {
    rounds: usize,
    /// How many seeds have been contacted so far. The next round continues from this position.
    contacted: usize,
}

impl SeedContacts {
    /// Begins a round, and returns the seeds to contact in it. `live` has the addresses of all live nodes, including this
    /// one.
    pub fn next_round(&mut self, seeds: &BTreeSet<SocketAddr>, live: &BTreeSet<SocketAddr>) -> Vec<SocketAddr> {
        self.rounds = self.rounds.wrapping_add(1);
        let sees_others = live.len() > 1;
        if sees_others && !self.rounds.is_multiple_of(ROUNDS_BETWEEN_SEEDS) {
            return Vec::new();
        }
        let absent: Vec<SocketAddr> = seeds.difference(live).copied().collect();
        let count = absent.len().min(SEEDS_PER_ROUND);
        let first = self.contacted % absent.len().max(1);
        self.contacted = self.contacted.wrapping_add(count);
        absent.iter().copied().cycle().skip(first).take(count).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(hosts: impl IntoIterator<Item = u8>) -> BTreeSet<SocketAddr> {
        hosts.into_iter().map(|host| ([10, 0, 0, host], 7401).into()).collect()
    }

    #[test]
    fn a_node_that_sees_no_other_contacts_seeds_in_each_round() {
        let (mut contacts, seeds, own) = (SeedContacts::default(), addresses(1..=5), addresses([1]));
        let rounds = [contacts.next_round(&seeds, &own), contacts.next_round(&seeds, &own)];
        assert_eq!(rounds.each_ref().map(Vec::len), [SEEDS_PER_ROUND; 2]);
        let contacted: BTreeSet<SocketAddr> = rounds.concat().into_iter().collect();
        assert_eq!(contacted, addresses(2..=5), "all but itself");
        assert!(contacts.next_round(&own, &own).is_empty());
    }

    #[test]
    fn a_node_that_sees_others_contacts_missing_seeds_once_in_ten_rounds() {
        let (mut contacts, seeds, live) = (SeedContacts::default(), addresses([1, 2, 3]), addresses([1, 2]));
        let rounds = (0..ROUNDS_BETWEEN_SEEDS * 2).map(|_| contacts.next_round(&seeds, &live));
        let contacted: Vec<SocketAddr> = rounds.flatten().collect();
        let missing: SocketAddr = ([10, 0, 0, 3], 7401).into();
        assert_eq!(contacted, [missing, missing]);
    }
}
