//! Hash trees: how two replicas find the keys in which they differ (Dynamo, section 4.7).
//!
//! A node has a tree for each of its partitions. A key has a [`Position`] in its partition, which follows from its
//! token. A [`Branch`] contains all keys whose positions start with the same bits, and has sixteen children. Its
//! [`Sum`] consists of the number of keys and the sum of one hash for each key and its clock. Objects with equal clocks
//! are equal, so replicas with equal sums hold the same objects. Because the hashes are added, a write can update the
//! sums without reading other keys, and the sum of any branch can be recomputed from its keys.
//!
//! One node asks ([`Comparison`]) and the other answers ([`answer`]):
//!
//! 1. The asker sends its own sum of a branch, beginning with the root.
//! 2. If the sums are equal, the answer says so. Otherwise the answer lists all keys if both sides have few keys, and
//!    the sums of the children if not.
//! 3. The asker continues with the children that differ.
//!
//! So the comparison of two equal partitions costs one exchange. Finding `d` differences among `n` keys takes
//! `O(d · log n)` bytes.
//!
//! Buckets can have fewer replicas than the cluster keeps. The third primary of a partition holds nothing of a bucket
//! with two replicas. So two nodes compare only the keys that both should hold ([`ReplicationClass`]).

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

use crate::clock::Clock;
use crate::codec;
use crate::ids::NodeId;
use crate::layout::Layout;
use crate::name::{BucketName, ObjectKey};
use crate::quorum::ReplicaCount;
use crate::token::{Partition, PartitionCount, Token};

/// Children of each branch.
pub const CHILDREN: usize = 16;
/// A [`Tree`] keeps the sums down to this level, which has 256 branches. Any deeper sum costs a scan of the branch's keys.
pub const CACHED_LEVEL: u8 = 2;
const BITS_A_LEVEL: u32 = 4;
/// Branches with at most this many keys on both sides are compared key by key.
const FEW_KEYS: u64 = 16;

/// The position of a key in its partition: the bits of its token after those that select the partition, followed by
/// zeros.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position(pub u64);

impl Position {
    pub fn of(key: &ObjectKey, partitions: PartitionCount) -> Position {
        Position(Token::of(key).0 << partitions.get().trailing_zeros())
    }
}

/// All keys of a partition whose positions start with the same bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Branch {
    pub partition: Partition,
    /// Distance from the root, at most [`Branch::DEEPEST`].
    level: u8,
    first: Position,
}

/// A branch that no tree has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("hash trees have no such branch")]
pub struct NoBranch;

impl Branch {
    /// Few keys share a position at this level, so deeper branches are not needed.
    pub const DEEPEST: u8 = 12;

    /// The whole partition.
    pub fn root(partition: Partition) -> Branch {
        Branch { partition, level: 0, first: Position(0) }
    }

    /// The branch at this level that contains a position.
    pub fn around(partition: Partition, level: u8, position: Position) -> Branch {
        let level = level.min(Branch::DEEPEST);
        Branch { partition, level, first: Position(position.0 & !free_bits(level)) }
    }

    pub fn level(self) -> u8 {
        self.level
    }

    pub fn positions(self) -> RangeInclusive<Position> {
        self.first..=Position(self.first.0 | free_bits(self.level))
    }

    /// The branches one level below, in order of position; none below the deepest level.
    pub fn children(self) -> Vec<Branch> {
        if self.level >= Branch::DEEPEST {
            return Vec::new();
        }
        let level = self.level + 1;
        let shift = u64::BITS - u32::from(level) * BITS_A_LEVEL;
        (0..CHILDREN as u64)
            .map(|child| Branch { level, first: Position(self.first.0 | (child << shift)), ..self })
            .collect()
    }

    /// Checks a branch that was received from a peer.
    ///
    /// # Errors
    /// [`NoBranch`] if no tree has such a branch.
    pub fn check(self) -> Result<Branch, NoBranch> {
        let fits = self.level <= Branch::DEEPEST && self.first.0 & free_bits(self.level) == 0;
        if fits { Ok(self) } else { Err(NoBranch) }
    }
}

/// The bits of a position that a branch at this level does not determine.
fn free_bits(level: u8) -> u64 {
    u64::MAX.checked_shr(u32::from(level) * BITS_A_LEVEL).unwrap_or(0)
}

/// Represents the state of an object in comparisons: XXH3-64 of its encoded clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Fingerprint(pub u64);

impl Fingerprint {
    pub fn of(clock: &Clock) -> Fingerprint {
        Fingerprint(xxh3_64(&codec::encode_short(clock)))
    }
}

/// Summary of a branch. This is an on-disk format: the hash never changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Sum {
    pub keys: u64,
    /// The sum, modulo 2^128, of XXH3-128 over each key and its fingerprint.
    pub hash: u128,
}

impl Sum {
    /// The sum of a single key.
    pub fn of(key: &ObjectKey, fingerprint: Fingerprint) -> Sum {
        let mut hash = Xxh3Default::new();
        hash.update(&fingerprint.0.to_be_bytes());
        hash.update(&Token::of(key).0.to_be_bytes());
        hash.update(key.bucket().as_str().as_bytes());
        // A separator: bucket names contain no zero byte.
        hash.update(&[0]);
        hash.update(key.key());
        Sum { keys: 1, hash: hash.digest128() }
    }

    pub fn plus(self, other: Sum) -> Sum {
        Sum { keys: self.keys.wrapping_add(other.keys), hash: self.hash.wrapping_add(other.hash) }
    }

    pub fn minus(self, other: Sum) -> Sum {
        Sum { keys: self.keys.wrapping_sub(other.keys), hash: self.hash.wrapping_sub(other.hash) }
    }
}

/// The number of replicas that a bucket asks for. It decides which primaries compare the bucket's keys: with two
/// replicas, the keys are left out of comparisons with the third primary. Most buckets have the class
/// [`ReplicationClass::ALL`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReplicationClass(pub u8);

impl ReplicationClass {
    /// Buckets with as many replicas as the cluster keeps.
    pub const ALL: ReplicationClass = ReplicationClass(u8::MAX);
    /// The lowest class, which no bucket has. As a lower bound it selects all keys.
    pub const ANY: ReplicationClass = ReplicationClass(0);

    pub fn of(bucket: &BucketName, layout: &Layout) -> ReplicationClass {
        layout.rules(bucket).replicas.map_or(ReplicationClass::ALL, ReplicationClass::reaching)
    }

    fn reaching(replicas: ReplicaCount) -> ReplicationClass {
        ReplicationClass(u8::try_from(replicas.get()).expect("there are at most 7 replicas"))
    }

    /// The lowest class of the keys that two primaries of a partition both hold. The arguments are the positions of the
    /// two primaries in the preference list, starting at 0.
    pub fn shared_by(one: usize, other: usize) -> ReplicationClass {
        ReplicationClass(u8::try_from(one.max(other) + 1).unwrap_or(u8::MAX))
    }
}

/// For each peer, the partitions to compare with it, and the lowest class of keys that both hold.
pub type Pairs = BTreeMap<NodeId, Vec<(Partition, ReplicationClass)>>;

impl Layout {
    /// The comparisons that this node starts with the other primaries of its partitions. In each pair of primaries only
    /// one node starts the comparison, and each node is the starter in about half of its pairs.
    pub fn compared_by(&self, node: NodeId) -> Pairs {
        let mut pairs = Pairs::new();
        for partition in self.partitions().all() {
            let primaries: Vec<NodeId> = self.primaries(partition, self.replicas()).collect();
            let Some(own) = primaries.iter().position(|primary| *primary == node) else { continue };
            for (other, peer) in primaries.into_iter().enumerate().filter(|(_, peer)| asks(node, *peer, partition)) {
                pairs.entry(peer).or_default().push((partition, ReplicationClass::shared_by(own, other)));
            }
        }
        pairs
    }
}

fn asks(node: NodeId, peer: NodeId, partition: Partition) -> bool {
    if partition.0.is_multiple_of(2) { node < peer } else { node > peer }
}

/// A node's hash tree of one partition, restricted to the keys that are compared.
pub trait Tree {
    type Error;

    /// # Errors
    /// The tree cannot be read.
    fn sum(&self, branch: Branch) -> Result<Sum, Self::Error>;

    /// The sum of each child, in order.
    ///
    /// # Errors
    /// The tree cannot be read.
    fn sums_below(&self, branch: Branch) -> Result<Vec<Sum>, Self::Error>;

    /// # Errors
    /// The tree cannot be read.
    fn keys(&self, branch: Branch) -> Result<BTreeMap<ObjectKey, Fingerprint>, Self::Error>;
}

/// The answer to a question about one branch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// Both sums are equal.
    Same,
    /// The sums of the children.
    Below(Vec<Sum>),
    /// All keys of the branch.
    Keys(BTreeMap<ObjectKey, Fingerprint>),
}

/// Answers an asker whose sum of the branch is `asked`.
///
/// # Errors
/// The tree cannot be read.
pub fn answer<T: Tree>(tree: &T, branch: Branch, asked: Sum) -> Result<Answer, T::Error> {
    // One scan gives both the sum of the branch and the sums of its children.
    let needs_scan = branch.level() > CACHED_LEVEL && branch.level() < Branch::DEEPEST;
    let below = needs_scan.then(|| tree.sums_below(branch)).transpose()?;
    let own = match &below {
        Some(sums) => sums.iter().copied().fold(Sum::default(), Sum::plus),
        None => tree.sum(branch)?,
    };
    if own == asked {
        return Ok(Answer::Same);
    }
    let few = own.keys <= FEW_KEYS && asked.keys <= FEW_KEYS;
    if few || branch.level() >= Branch::DEEPEST {
        return Ok(Answer::Keys(tree.keys(branch)?));
    }
    Ok(Answer::Below(below.map_or_else(|| tree.sums_below(branch), Ok)?))
}

/// A key whose state differs between two nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    pub key: ObjectKey,
    /// None if the node does not hold the key.
    pub own: Option<Fingerprint>,
    pub theirs: Option<Fingerprint>,
}

/// The asker's side of the comparison of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Comparison {
    /// Branches that may differ. The deepest branches are at the end and are asked about first, which keeps the list
    /// short.
    open: Vec<Question>,
}

/// A branch to ask about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Question {
    pub branch: Branch,
    /// The asker's sum, if the scan of the parent has given it. A cached sum is read again instead, because a write that was
    /// in flight has usually arrived by then.
    scanned: Option<Sum>,
}

impl Question {
    pub fn about(branch: Branch) -> Question {
        Question { branch, scanned: None }
    }

    /// The sum that the asker sends.
    ///
    /// # Errors
    /// The asker's own tree cannot be read.
    pub fn sum<T: Tree>(self, own: &T) -> Result<Sum, T::Error> {
        self.scanned.map_or_else(|| own.sum(self.branch), Ok)
    }
}

impl Comparison {
    pub fn of(partition: Partition) -> Comparison {
        Comparison { open: vec![Question::about(Branch::root(partition))] }
    }

    /// The next branches to ask about, at most `most`. Empty when the comparison is finished.
    pub fn next(&mut self, most: usize) -> Vec<Question> {
        let from = self.open.len().saturating_sub(most);
        self.open.split_off(from)
    }

    /// The share of the partition that is still to be compared.
    pub fn open_share(&self) -> f64 {
        self.open.iter().map(|question| (CHILDREN as f64).powi(-i32::from(question.branch.level()))).sum()
    }

    /// Handles an answer and returns the keys that differ. If the answer has the wrong number of sums, the comparison
    /// continues with all children.
    ///
    /// # Errors
    /// The asker's own tree cannot be read.
    pub fn hear<T: Tree>(&mut self, own: &T, branch: Branch, answer: Answer) -> Result<Vec<Difference>, T::Error> {
        match answer {
            Answer::Same => Ok(Vec::new()),
            Answer::Below(theirs) => {
                let own = own.sums_below(branch)?;
                let differs = |place: usize| theirs.get(place) != own.get(place) || theirs.len() != own.len();
                for (place, child) in branch.children().into_iter().enumerate().filter(|(place, _)| differs(*place)) {
                    let scanned = own.get(place).copied().filter(|_| child.level() > CACHED_LEVEL);
                    self.open.push(Question { branch: child, scanned });
                }
                Ok(Vec::new())
            }
            Answer::Keys(theirs) => Ok(differences(own.keys(branch)?, theirs)),
        }
    }
}

fn differences(own: BTreeMap<ObjectKey, Fingerprint>, mut theirs: BTreeMap<ObjectKey, Fingerprint>) -> Vec<Difference> {
    let mut found = Vec::new();
    for (key, own) in own {
        let theirs = theirs.remove(&key);
        if theirs != Some(own) {
            found.push(Difference { key, own: Some(own), theirs });
        }
    }
    let unknown = theirs.into_iter().map(|(key, theirs)| Difference { key, own: None, theirs: Some(theirs) });
    found.extend(unknown);
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &'static str) -> ObjectKey {
        ObjectKey::new("carts".parse().unwrap(), text).unwrap()
    }

    /// Sums are part of the on-disk format. If this test fails, fix the code and not the test.
    #[test]
    fn sums_are_frozen() {
        let sum = Sum::of(&key("alice"), Fingerprint(7));
        assert_eq!((sum.keys, format!("{:032x}", sum.hash)), (1, "7902f961ee92f23271de3e12d75d1db1".to_owned()));
        assert_eq!(Fingerprint::of(&Clock::default()), Fingerprint(14_144_645_293_874_801_883));
    }

    #[test]
    fn the_children_of_a_branch_cover_all_of_it() {
        let partition = Partition(3);
        let mut branch = Branch::root(partition);
        for level in 0..Branch::DEEPEST {
            let below = branch.children();
            assert_eq!((below.len(), below[0].level()), (CHILDREN, level + 1));
            assert_eq!(below[0].positions().start(), branch.positions().start());
            assert_eq!(below[15].positions().end(), branch.positions().end());
            let touch = |pair: &[Branch]| pair[0].positions().end().0 + 1 == pair[1].positions().start().0;
            assert!(below.windows(2).all(touch));
            for child in &below {
                assert_eq!(Branch::around(partition, level + 1, *child.positions().end()), *child);
                assert_eq!(child.check(), Ok(*child));
            }
            branch = below[11];
        }
        assert_eq!(branch.children(), Vec::new());
    }

    #[test]
    fn a_branch_that_no_tree_has_is_rejected() {
        let root = Branch::root(Partition(0));
        assert_eq!(Branch { level: Branch::DEEPEST + 1, ..root }.check(), Err(NoBranch));
        assert_eq!(Branch { level: 1, first: Position(1), ..root }.check(), Err(NoBranch));
    }

    #[test]
    fn a_position_does_not_contain_the_bits_of_the_partition() {
        let partitions = PartitionCount::try_from(256).unwrap();
        let token = Token::of(&key("alice")).0;
        assert_eq!(Position::of(&key("alice"), partitions), Position(token << 8));
    }
}
