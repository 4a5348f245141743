//! Preference lists: the primaries of a key, then its fallbacks (Dynamo, section 4.3).
//!
//! While the ring changes, several layouts are in effect, and the key has primaries in each of them.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::attempt::Candidate;
use crate::fault::{self, Fault};
use crate::ids::NodeId;
use crate::quorum::{InvalidQuorum, Level, Quorum, ReplicaCount, Tally};
use crate::token::Partition;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreferenceList {
    partition: Partition,
    primaries: Vec<NodeId>,
    fallbacks: Vec<NodeId>,
}

impl PreferenceList {
    pub(crate) fn new(partition: Partition, primaries: Vec<NodeId>, fallbacks: Vec<NodeId>) -> PreferenceList {
        PreferenceList { partition, primaries, fallbacks }
    }

    pub fn partition(&self) -> Partition {
        self.partition
    }

    pub fn primaries(&self) -> &[NodeId] {
        &self.primaries
    }

    pub fn fallbacks(&self) -> &[NodeId] {
        &self.fallbacks
    }

    /// The primaries and the fallbacks, with what `describe` knows of each node.
    pub fn candidates(&self, describe: impl Fn(NodeId) -> Candidate) -> (Vec<Candidate>, Vec<Candidate>) {
        let of = |nodes: &[NodeId]| nodes.iter().map(|node| describe(*node)).collect();
        (of(&self.primaries), of(&self.fallbacks))
    }

    pub fn is_primary(&self, node: NodeId) -> bool {
        self.primaries.contains(&node)
    }
}

/// The quorum of a request in one of the layouts in effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LayoutQuorum {
    pub primaries: Vec<NodeId>,
    pub quorum: Quorum,
}

impl LayoutQuorum {
    /// Counts nodes by their role in this layout. No node may appear twice.
    pub fn tally(&self, nodes: impl Iterator<Item = NodeId>) -> Tally {
        nodes.fold(Tally::default(), |mut tally, node| {
            if self.primaries.contains(&node) {
                tally.primaries += 1;
            } else {
                tally.fallbacks += 1;
            }
            tally
        })
    }

    pub fn is_met(&self, nodes: impl Iterator<Item = NodeId>) -> bool {
        self.quorum.is_met(self.tally(nodes))
    }
}

/// A key's primaries in all layouts in effect.
///
/// While the ring changes, a write needs a quorum in each layout. A node counts as a fallback in each layout in which
/// it is not a primary. It therefore keeps its copy until a primary of that layout has confirmed the copy
/// ([`Primaries::confirmers_of`]).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Primaries {
    /// The primaries in each layout that receives writes, oldest layout first.
    written: Vec<Vec<NodeId>>,
    /// The index of the layout that reads use.
    read: usize,
}

impl Primaries {
    pub(crate) fn new(written: Vec<Vec<NodeId>>, read: usize) -> Primaries {
        Primaries { written, read }
    }

    /// The primaries in each layout that receives writes, oldest first.
    pub fn written(&self) -> &[Vec<NodeId>] {
        &self.written
    }

    /// The primaries in the layout that reads use.
    pub fn read(&self) -> &[NodeId] {
        &self.written[self.read]
    }

    /// The primaries of all layouts. The primaries of the layout that reads use come first.
    pub fn all(&self) -> Vec<NodeId> {
        let mut all = self.read().to_vec();
        for node in self.written.iter().flatten() {
            if !all.contains(node) {
                all.push(*node);
            }
        }
        all
    }

    /// Whether the node is a primary in any layout that receives writes.
    pub fn contains(&self, node: NodeId) -> bool {
        self.written.iter().any(|primaries| primaries.contains(&node))
    }

    /// Whether reads can rely on the node's copy. They cannot if the node is a primary only in layouts that reads do
    /// not use.
    pub fn is_read_from(&self, node: NodeId) -> bool {
        self.read().contains(&node) || !self.contains(node)
    }

    /// The primaries that have to confirm the node's copy before the node may delete it. If the node is not a primary
    /// in any layout, all primaries have to confirm. Otherwise one primary of each other layout has to confirm: the
    /// primary that the node replaces, or that replaces the node.
    pub fn confirmers_of(&self, node: NodeId) -> BTreeSet<NodeId> {
        if !self.contains(node) {
            return self.written.iter().flatten().copied().collect();
        }
        self.written.iter().filter_map(|primaries| self.counterpart(node, primaries)).collect()
    }

    /// The quorum of a write in each layout. In a layout with fewer replicas, the quorum is limited to that number of
    /// replicas.
    ///
    /// # Errors
    /// [`InvalidQuorum`] if the layout that reads use can never satisfy the quorum.
    pub fn write_quorums(&self, w: Level, pw: Level) -> Result<Vec<LayoutQuorum>, InvalidQuorum> {
        Quorum::of_write(w, pw, copies_in(self.read()))?;
        let of = |primaries: &Vec<NodeId>| {
            let copies = copies_in(primaries);
            let quorum = Quorum::of_write(w.within(copies), pw.within(copies), copies)?;
            Ok(LayoutQuorum { primaries: primaries.clone(), quorum })
        };
        let written = self.written();
        let skipped = if fault::is_on(Fault::WriteToOneLayout) { written.len() - 1 } else { 0 };
        written.iter().skip(skipped).map(of).collect()
    }

    /// A majority of the primaries in the layout that reads use.
    pub fn read_majority(&self) -> LayoutQuorum {
        let quorum = Quorum::of_read(Level::Quorum, Level::Quorum, copies_in(self.read()));
        LayoutQuorum { primaries: self.read().to_vec(), quorum: quorum.expect("a majority is always possible") }
    }

    /// The node's counterpart among `primaries`. The primaries that exist in only one of the two layouts are paired in
    /// order, and a node without a partner gets the first primary. None if the node is itself among `primaries`.
    fn counterpart(&self, node: NodeId, primaries: &[NodeId]) -> Option<NodeId> {
        let own = self.written.iter().find(|own| own.contains(&node))?;
        let place = own.iter().filter(|own| !primaries.contains(own)).position(|own| *own == node)?;
        let theirs = primaries.iter().filter(|primary| !own.contains(primary));
        theirs.copied().nth(place).or_else(|| primaries.first().copied())
    }
}

/// The primaries of a key in all layouts in effect, and its fallbacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Preference {
    primaries: Primaries,
    reads: PreferenceList,
    /// For writes: members of the newest layout that are not primaries of the key in any layout.
    fallbacks: Vec<NodeId>,
}

impl Preference {
    /// `reads` is the preference list in the layout that reads use, and `newest` is the list in the newest layout.
    pub(crate) fn new(primaries: Primaries, reads: PreferenceList, newest: PreferenceList) -> Preference {
        let in_order = newest.primaries.into_iter().chain(newest.fallbacks);
        let fallbacks = in_order.filter(|node| !primaries.contains(*node)).collect();
        Preference { primaries, reads, fallbacks }
    }

    pub fn primaries(&self) -> &Primaries {
        &self.primaries
    }

    /// The list of the layout that reads use.
    pub fn reads(&self) -> &PreferenceList {
        &self.reads
    }

    /// The fallbacks of a write: members of the newest layout that are not primaries of the key.
    pub fn fallbacks(&self) -> &[NodeId] {
        &self.fallbacks
    }

    /// The quorums that a read which waits for its repair needs in the layouts that receive writes but serve no reads.
    ///
    /// # Errors
    /// [`InvalidQuorum`] if the layout that reads use can never satisfy the quorum.
    pub fn repair_quorums(&self, r: Level, pr: Level) -> Result<Vec<LayoutQuorum>, InvalidQuorum> {
        let mut all = self.primaries.write_quorums(r, pr)?;
        all.retain(|layout| layout.primaries != self.reads.primaries);
        Ok(all)
    }
}

fn copies_in(primaries: &[NodeId]) -> ReplicaCount {
    ReplicaCount::MOST.at_most(primaries.len())
}

/// A node that is slower than the fastest by more than this factor is asked last.
const FAR_SLOWER: u32 = 4;
/// The latency of a healthy distant node varies by its distance divided by this number.
const NOISE: u32 = 8;

/// Moves nodes that are much slower than the fastest node to the end, and keeps the order of the other nodes. Each node
/// is given with its usual latency. Without this, several requests in a row would wait for the same slow node.
///
/// Only the time beyond the distance of the `nearest` node is compared, because distance would hide a slow node.
pub fn move_slow_ones_last<T>(nodes: &mut [(T, Duration)], nearest: Duration) {
    let fastest = nodes.iter().map(|(_, usual)| *usual).min().unwrap_or_default();
    let far_longer = nearest + fastest.saturating_sub(nearest).max(nearest / NOISE) * FAR_SLOWER;
    nodes.sort_by_key(|(_, usual)| *usual > far_longer);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(numbers: &[u64]) -> Vec<NodeId> {
        numbers.iter().copied().map(NodeId).collect()
    }

    /// n4 replaces n1 as a primary. Reads use the new layout, and writes still need both.
    fn while_n4_replaces_n1() -> Preference {
        let primaries = Primaries::new(vec![nodes(&[1, 2, 3]), nodes(&[4, 2, 3])], 1);
        let newest = PreferenceList::new(Partition(0), nodes(&[4, 2, 3]), nodes(&[5, 1, 6]));
        Preference::new(primaries, newest.clone(), newest)
    }

    #[test]
    fn the_primaries_of_all_layouts_are_listed_once_and_those_that_serve_reads_first() {
        assert_eq!(while_n4_replaces_n1().primaries().all(), nodes(&[4, 2, 3, 1]));
    }

    #[test]
    fn a_primary_is_not_read_from_if_reads_use_another_layout() {
        let preference = while_n4_replaces_n1();
        let is_read_from = |node| preference.primaries().is_read_from(NodeId(node));
        assert!(!is_read_from(1));
        assert!(is_read_from(2) && is_read_from(4));
        assert!(is_read_from(5), "a fallback");
    }

    #[test]
    fn a_primary_of_any_layout_is_no_fallback_of_a_write() {
        assert_eq!(while_n4_replaces_n1().fallbacks(), nodes(&[5, 6]));
    }

    #[test]
    fn a_write_level_above_the_number_of_replicas_is_rejected() {
        let quorums = |w| while_n4_replaces_n1().primaries().write_quorums(Level::Count(w), Level::Default);
        assert_eq!(quorums(3).unwrap().len(), 2, "one for each layout");
        assert!(quorums(4).is_err());
    }

    #[test]
    fn a_read_that_waits_for_its_repair_needs_a_quorum_in_the_other_layout_too() {
        let others = while_n4_replaces_n1().repair_quorums(Level::Quorum, Level::Default).unwrap();
        let primaries: Vec<Vec<NodeId>> = others.into_iter().map(|layout| layout.primaries).collect();
        assert_eq!(primaries, [nodes(&[1, 2, 3])]);
    }

    #[test]
    fn a_node_that_is_much_slower_than_the_fastest_is_asked_last() {
        let order = |usual: [u64; 3]| {
            let mut nodes: Vec<_> = (1..).zip(usual.map(Duration::from_millis)).collect();
            move_slow_ones_last(&mut nodes, Duration::ZERO);
            nodes.into_iter().map(|(node, _)| node).collect::<Vec<_>>()
        };
        assert_eq!(
            order([200, 50, 60]),
            [1, 2, 3],
            "small differences keep the order, because every further coordinator adds an entry to the clock"
        );
        assert_eq!(order([700, 50, 60]), [2, 3, 1]);
        assert_eq!(order([700, 700, 700]), [1, 2, 3]);
    }

    #[test]
    fn distance_does_not_hide_a_slow_node() {
        let first = |usual: [u64; 2]| {
            let mut nodes: Vec<_> = (1..).zip(usual.map(Duration::from_millis)).collect();
            move_slow_ones_last(&mut nodes, Duration::from_millis(80));
            nodes[0].0
        };
        assert_eq!([[300, 84], [110, 81], [300, 200]].map(first), [2, 1, 1]);
    }
}
