//! The ring: which member holds which part of it.

use serde::Serialize;
use starling_core::ids::NodeId;
use starling_core::kind::ValueKind;
use starling_core::layout::{BucketRules, Layout, Member};
use starling_core::name::BucketName;
use starling_core::token::Partition;

use crate::names::natural;
use crate::small_zones::{SmallZone, small_zones};

#[derive(Serialize)]
pub struct RingReport {
    pub cluster: String,
    pub version: u64,
    pub partitions: u32,
    pub replicas: usize,
    /// Those with rules of their own.
    pub buckets: Vec<RingBucket>,
    /// By name.
    pub members: Vec<RingMember>,
    /// The primaries of each partition; none in a summary.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ring: Option<Vec<Vec<String>>>,
    #[serde(skip)]
    pub small_zones: Vec<SmallZone>,
}

#[derive(Serialize)]
pub struct RingBucket {
    pub bucket: String,
    pub replicas: usize,
    pub mode: &'static str,
}

#[derive(Serialize)]
pub struct RingMember {
    pub node: String,
    pub id: String,
    pub zone: String,
    pub weight: u32,
    pub address: String,
    /// The partitions that have it among their primaries, and those that have it first.
    pub held: u32,
    pub first: usize,
    pub share: f64,
}

impl RingReport {
    pub fn new(layout: &Layout) -> RingReport {
        let name = |node| layout.member(node).map(|member| member.name.to_string());
        let primaries = |partition| layout.primaries(partition, layout.replicas()).filter_map(name).collect();
        RingReport { ring: Some(layout.partitions().all().map(primaries).collect()), ..RingReport::summary(layout) }
    }

    /// Without the primaries of each partition.
    pub fn summary(layout: &Layout) -> RingReport {
        let first = |partition: Partition| layout.primaries(partition, layout.replicas()).next();
        let bucket = |(bucket, rules): (&BucketName, &BucketRules)| RingBucket {
            bucket: bucket.to_string(),
            replicas: rules.replicas.unwrap_or(layout.replicas()).get(),
            mode: ValueKind::from(rules.mode).name(),
        };
        let member = |(member, held): (&Member, u32)| RingMember {
            node: member.name.to_string(),
            id: member.node.to_string(),
            zone: member.zone.to_string(),
            weight: member.weight,
            address: member.address.clone(),
            held,
            first: layout.partitions().all().filter(|partition| first(*partition) == Some(member.node)).count(),
            share: share(held, layout),
        };
        let mut members: Vec<RingMember> = layout.members().iter().zip(layout.shares()).map(member).collect();
        members.sort_by_key(|member| natural(&member.node));
        RingReport {
            cluster: layout.cluster().to_string(),
            version: layout.version().0,
            partitions: layout.partitions().get(),
            replicas: layout.replicas().get(),
            buckets: layout.buckets().iter().map(bucket).collect(),
            members,
            ring: None,
            small_zones: small_zones(layout),
        }
    }
}

/// The part of all partition replicas, to a hundredth of a percent.
pub fn share(held: u32, layout: &Layout) -> f64 {
    let total: u32 = layout.shares().iter().sum();
    (f64::from(held) / f64::from(total.max(1)) * 1e4).round() / 1e4
}

/// The share of a member.
pub fn share_of(node: NodeId, layout: &Layout) -> Option<f64> {
    let (_, held) = layout.members().iter().zip(layout.shares()).find(|(member, _)| member.node == node)?;
    Some(share(held, layout))
}
