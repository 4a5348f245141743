//! The ring: which member holds which part of it.

use schemars::JsonSchema;
use serde::Serialize;
use starling_core::ids::NodeId;
use starling_core::kind::ValueKind;
use starling_core::layout::{BucketRules, Layout, Member};
use starling_core::name::BucketName;
use starling_core::token::Partition;

use crate::declaration::{Declaration, Declared};
use crate::names::natural;
use crate::small_zones::{SmallZone, small_zones};

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Ring")]
pub struct RingsReport {
    /// The layout that reads use. The CLI prints only this part.
    #[serde(flatten)]
    pub read: RingReport,
    /// The next layout, during a change of the ring.
    pub coming: Option<RingReport>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Layout")]
pub struct RingReport {
    #[serde(flatten)]
    pub summary: RingSummary,
    /// The primaries of each partition, in order of preference. `cluster init` leaves this field out.
    pub ring: Vec<Vec<String>>,
}

#[derive(Serialize, JsonSchema)]
pub struct RingSummary {
    /// The id of the cluster.
    pub cluster: String,
    /// The version of the layout.
    pub version: u64,
    /// The number of partitions.
    pub partitions: u32,
    /// The number of copies of each object. A member holds at most one of them.
    pub replicas: usize,
    /// The buckets with rules of their own.
    pub buckets: Vec<RingBucket>,
    /// Sorted by name.
    pub members: Vec<RingMember>,
    #[serde(skip)]
    pub small_zones: Vec<SmallZone>,
}

#[derive(Serialize, JsonSchema)]
pub struct RingBucket {
    pub bucket: String,
    /// The number of copies of each object in this bucket.
    pub replicas: usize,
    /// What happens to concurrent writes.
    #[schemars(extend("enum" = ["siblings", "last_write_wins"]))]
    pub mode: &'static str,
}

#[derive(Serialize, JsonSchema)]
pub struct RingMember {
    pub node: String,
    pub id: String,
    pub zone: String,
    /// A member with twice the weight gets twice the share.
    pub weight: u32,
    pub address: String,
    /// The number of its partition replicas.
    pub held: u32,
    /// The number of partitions for which it is the first primary.
    pub first: usize,
    /// Its share of all partition replicas.
    pub share: f64,
}

impl Declared for RingsReport {
    const DECLARATION: Declaration =
        Declaration::of_cluster("ring", "Show the primaries of each partition").command("cluster ring");
}

impl RingReport {
    pub fn new(layout: &Layout) -> RingReport {
        let name = |node| layout.member(node).map(|member| member.name.to_string());
        let primaries = |partition| layout.primaries(partition, layout.replicas()).filter_map(name).collect();
        RingReport { summary: RingSummary::new(layout), ring: layout.partitions().all().map(primaries).collect() }
    }
}

impl RingSummary {
    pub fn new(layout: &Layout) -> RingSummary {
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
        RingSummary {
            cluster: layout.cluster().to_string(),
            version: layout.version().0,
            partitions: layout.partitions().get(),
            replicas: layout.replicas().get(),
            buckets: layout.buckets().iter().map(bucket).collect(),
            members,
            small_zones: small_zones(layout),
        }
    }
}

/// The share of all partition replicas, to a hundredth of a percent.
pub fn share(held: u32, layout: &Layout) -> f64 {
    let total: u32 = layout.shares().iter().sum();
    (f64::from(held) / f64::from(total.max(1)) * 1e4).round() / 1e4
}

/// The share of a member.
pub fn share_of(node: NodeId, layout: &Layout) -> Option<f64> {
    let (_, held) = layout.members().iter().zip(layout.shares()).find(|(member, _)| member.node == node)?;
    Some(share(held, layout))
}
