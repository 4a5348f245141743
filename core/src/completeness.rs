//! Whether a read of many keys may lack acknowledged writes.
//!
//! Paged reads and the feed read a majority of the primaries of each partition. But fallbacks count towards a write
//! quorum, so members that are cut off can acknowledge a write that none of this majority has. A reader cannot tell a
//! member that is cut off from a member that is down. So its result *may be incomplete* whenever the unreachable members
//! could have formed a default write quorum among themselves. No read asks a node that has left, so such a node counts as
//! unreachable until it has handed off its hints.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use crate::ids::NodeId;
use crate::layout::Layout;
use crate::name::{BucketName, BucketType};
use crate::paging::Coverage;
use crate::quorum::{Level, Quorum, ReplicaCount, Tally};
use crate::settings::{BucketSettings, Settings};
use crate::token::Partition;

/// The default write quorums of the keys that a read covers. Strict keys have none, because they use no fallbacks.
#[derive(Debug, Clone)]
pub struct WriteQuorums<'a> {
    layout: &'a Layout,
    partitions: RangeInclusive<Partition>,
    quorums: Vec<(ReplicaCount, Quorum)>,
}

impl<'a> WriteQuorums<'a> {
    /// For some partitions of one bucket.
    pub fn of_bucket(
        layout: &'a Layout,
        settings: &Settings,
        bucket: &BucketName,
        partitions: RangeInclusive<Partition>,
    ) -> WriteQuorums<'a> {
        let mut all = WriteQuorums { layout, partitions, quorums: Vec::new() };
        if !bucket.properties().uses_paxos() {
            all.add(layout.replicas_of(bucket), &settings.of(bucket));
        }
        all
    }

    /// For all buckets of a type, including the buckets that have no keys yet.
    pub fn of_type(layout: &'a Layout, settings: &Settings, bucket_type: BucketType) -> WriteQuorums<'a> {
        if bucket_type.properties().uses_paxos() {
            return WriteQuorums { layout, partitions: Coverage::ALL_PARTITIONS, quorums: Vec::new() };
        }
        WriteQuorums::of_buckets(layout, settings, |bucket| bucket.bucket_type() == bucket_type)
    }

    /// For the selected buckets, and for any bucket with the default settings.
    pub fn of_buckets(
        layout: &'a Layout,
        settings: &Settings,
        is_selected: impl Fn(&BucketName) -> bool,
    ) -> WriteQuorums<'a> {
        let mut all = WriteQuorums { layout, partitions: Coverage::ALL_PARTITIONS, quorums: Vec::new() };
        all.add(layout.replicas().at_most(layout.members().len()), &BucketSettings::default());
        let with_rules: Vec<BucketName> = layout.buckets().keys().flat_map(BucketName::sharing_rules).collect();
        let configured = with_rules.iter().chain(settings.buckets().map(|(bucket, _)| bucket));
        for bucket in configured.filter(|bucket| is_selected(bucket) && !bucket.properties().uses_paxos()) {
            all.add(layout.replicas_of(bucket), &settings.of(bucket));
        }
        all
    }

    /// Whether these members could have acknowledged a write that the read has missed.
    ///
    /// The read must have reached a majority of the primaries of each partition. So only a minority of a partition's
    /// primaries counts as unreachable, even if `unreachable` names more of them.
    pub fn may_hide_writes(&self, unreachable: &BTreeSet<NodeId>) -> bool {
        let is_met = |partition, copies: ReplicaCount, quorum: Quorum| {
            let primaries = self.layout.primaries(partition, copies).filter(|node| unreachable.contains(node)).count();
            let minority = copies.get() - usize::from(copies.majority());
            quorum.is_met(Tally { primaries: primaries.min(minority), fallbacks: unreachable.len() - primaries })
        };
        let partitions = || self.layout.partitions().all().filter(|partition| self.partitions.contains(partition));
        let mut possible = self.quorums.iter().filter(|(_, quorum)| unreachable.len() >= quorum.replicas());
        possible.any(|(copies, quorum)| partitions().any(|partition| is_met(partition, *copies, *quorum)))
    }

    fn add(&mut self, copies: ReplicaCount, settings: &BucketSettings) {
        let (w, pw) = (settings.w_for(Level::Default, copies), settings.pw_for(Level::Default, copies));
        // No write is acknowledged with an invalid quorum.
        let quorum = Quorum::of_write(w, pw, copies).ok().map(|quorum| (copies, quorum));
        let new = quorum.filter(|quorum| !self.quorums.contains(quorum));
        self.quorums.extend(new);
    }
}
