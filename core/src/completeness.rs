//! Whether a read of many keys may lack acknowledged writes.
//!
//! Paged reads and the feed read a majority of the primaries of each partition, so they see every write with the default
//! quorum. But if a bucket's quorum is *weak* (sloppy, or less than a majority), members that are cut off can acknowledge a
//! write that none of this majority has. A reader cannot tell a member that is cut off from a member that is down. So its
//! result *may be incomplete* whenever the unreachable members could have formed the bucket's write quorum among
//! themselves. No read asks a node that has left, so such a node counts as unreachable until it has handed off its hints.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use crate::ids::NodeId;
use crate::layout::Layout;
use crate::name::{BucketName, BucketType};
use crate::paging::Coverage;
use crate::quorum::{Level, Quorum, ReplicaCount, Tally};
use crate::settings::{BucketSettings, Settings};
use crate::token::Partition;

/// How far a cluster is in the upgrade from version 0.1.5, whose quorums are sloppy by default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuorumUpgrade {
    /// A member runs the old version, so all members keep its defaults.
    Running,
    /// Quorums count primaries, but an earlier write may still exist only as hints.
    HandingOff,
    Ended,
}

/// What decides the default write quorum of each bucket.
#[derive(Debug, Clone, Copy)]
pub struct WriteDefaults<'a> {
    pub settings: &'a Settings,
    pub upgrade: QuorumUpgrade,
}

/// The default write quorums of the keys that a read covers. Strict keys have none, because they use no fallbacks.
#[derive(Debug, Clone)]
pub struct WriteQuorums<'a> {
    layout: &'a Layout,
    partitions: RangeInclusive<Partition>,
    quorums: Vec<BucketQuorum>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct BucketQuorum {
    copies: ReplicaCount,
    /// The weakest default quorum that a write of the bucket may have had.
    quorum: Quorum,
    /// The bucket promises no complete pages.
    is_weak: bool,
}

impl<'a> WriteQuorums<'a> {
    /// For some partitions of one bucket.
    pub fn of_bucket(
        layout: &'a Layout,
        defaults: WriteDefaults,
        bucket: &BucketName,
        partitions: RangeInclusive<Partition>,
    ) -> WriteQuorums<'a> {
        let mut all = WriteQuorums { layout, partitions, quorums: Vec::new() };
        if !bucket.properties().uses_paxos() {
            all.add(layout.replicas_of(bucket), defaults.settings.of(bucket), defaults.upgrade);
        }
        all
    }

    /// For all buckets of a type, including the buckets that have no keys yet.
    pub fn of_type(layout: &'a Layout, defaults: WriteDefaults, bucket_type: BucketType) -> WriteQuorums<'a> {
        if bucket_type.properties().uses_paxos() {
            return WriteQuorums { layout, partitions: Coverage::ALL_PARTITIONS, quorums: Vec::new() };
        }
        WriteQuorums::of_buckets(layout, defaults, |bucket| bucket.bucket_type() == bucket_type)
    }

    /// For the selected buckets, and for any bucket with the default settings.
    pub fn of_buckets(
        layout: &'a Layout,
        WriteDefaults { settings, upgrade }: WriteDefaults,
        is_selected: impl Fn(&BucketName) -> bool,
    ) -> WriteQuorums<'a> {
        let mut all = WriteQuorums { layout, partitions: Coverage::ALL_PARTITIONS, quorums: Vec::new() };
        let usual = layout.replicas().at_most(layout.members().len());
        all.add(usual, BucketSettings::default(), upgrade);
        let with_rules: Vec<BucketName> = layout.buckets().keys().flat_map(BucketName::sharing_rules).collect();
        let configured = with_rules.iter().chain(settings.buckets().map(|(bucket, _)| bucket));
        for bucket in configured.filter(|bucket| is_selected(bucket) && !bucket.properties().uses_paxos()) {
            let copies = layout.replicas_of(bucket);
            let mut own = settings.of(bucket);
            // The read reaches a majority of the usual primaries, which can miss the majority of a bucket with few replicas.
            if usize::from(copies.majority() + usual.majority()) <= usual.get() {
                own.pw = Some(Level::SLOPPY);
            }
            all.add(copies, own, upgrade);
        }
        all
    }

    /// Only the quorums of the buckets that promise complete pages. None if all buckets are weak.
    pub fn promised(&self) -> Option<WriteQuorums<'a>> {
        let mut promised = self.clone();
        promised.quorums.retain(|bucket| !bucket.is_weak);
        (!promised.quorums.is_empty()).then_some(promised)
    }

    /// Whether some buckets promise complete pages, and a majority of the primaries has all their acknowledged writes.
    pub fn primaries_suffice(&self) -> bool {
        let mut promised = self.quorums.iter().filter(|bucket| !bucket.is_weak).peekable();
        promised.peek().is_some() && promised.all(|bucket| bucket.quorum.has_majority_of(bucket.copies))
    }

    /// Whether these members could have acknowledged a write that the read has missed.
    ///
    /// The read must have reached a majority of the primaries of each partition. So only a minority of a partition's
    /// primaries counts as unreachable, even if `unreachable` names more of them.
    pub fn may_hide_writes(&self, unreachable: &BTreeSet<NodeId>) -> bool {
        let is_met = |partition, &BucketQuorum { copies, quorum, .. }: &BucketQuorum| {
            let primaries = self.layout.primaries(partition, copies).filter(|node| unreachable.contains(node)).count();
            let minority = copies.get() - usize::from(copies.majority());
            quorum.is_met(Tally { primaries: primaries.min(minority), fallbacks: unreachable.len() - primaries })
        };
        let partitions = || self.layout.partitions().all().filter(|partition| self.partitions.contains(partition));
        let is_possible = |bucket: &&BucketQuorum| {
            unreachable.len() >= bucket.quorum.replicas() && !bucket.quorum.has_majority_of(bucket.copies)
        };
        self.quorums.iter().filter(is_possible).any(|bucket| partitions().any(|partition| is_met(partition, bucket)))
    }

    fn add(&mut self, copies: ReplicaCount, settings: BucketSettings, upgrade: QuorumUpgrade) {
        let quorum_of = |settings: BucketSettings| {
            Quorum::of_write(settings.w_for(Level::Default, copies), settings.pw_for(Level::Default, copies), copies)
        };
        // No write is acknowledged with an invalid quorum.
        let (Ok(new), Ok(old)) = (quorum_of(settings), quorum_of(settings.sloppy_by_default())) else { return };
        let (quorum, in_effect) = match upgrade {
            QuorumUpgrade::Running => (old, old),
            QuorumUpgrade::HandingOff => (old, new),
            QuorumUpgrade::Ended => (new, new),
        };
        let bucket = BucketQuorum { copies, quorum, is_weak: !in_effect.has_majority_of(copies) };
        if !self.quorums.contains(&bucket) {
            self.quorums.push(bucket);
        }
    }
}
