//! [Estimates](starling_core::estimate) the sizes of all buckets.
//!
//! The node that is asked gives each partition to exactly one primary, so that no key counts twice. Each primary samples its
//! partitions (`sampler.rs`), and the asked node adds up the results.

mod overview;
mod sampler;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use starling_core::ids::NodeId;
use starling_core::layout::Layout;
use starling_core::name::{BucketName, BucketType};
use starling_core::token::Partition;
use starling_proto::call_within;
use starling_proto::calls::not_understood;
use starling_proto::control::{BucketSizes, ControlError, SIZES_TIMEOUT, SampleScope, call};
use tokio::time::{Instant, timeout_at};

use self::overview::Largest;
pub use self::sampler::Sampler;
use crate::cluster::Cluster;
use crate::local_store::listing::MAX_BUCKETS;
use crate::services::coordinator::Coordinator;
use crate::services::invalid;

/// After this time, the next primary gets the partitions of a silent member.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Sizes {
    cluster: Arc<Cluster>,
    pub sampler: Arc<Sampler>,
    largest: Mutex<Largest>,
}

struct Gathered {
    sizes: BucketSizes,
    has_older_primary: bool,
}

#[derive(PartialEq, Eq)]
enum NoSample {
    Silent,
    /// The member's release does not know the call.
    TooOld,
}

impl Sizes {
    pub fn new(cluster: Arc<Cluster>, coordinator: Arc<Coordinator>) -> Arc<Sizes> {
        Arc::new(Sizes { sampler: Sampler::new(Arc::clone(&cluster), coordinator), cluster, largest: Mutex::default() })
    }

    /// The sizes of all tables. None if partitions are missing, and some primary runs a release that cannot sample.
    ///
    /// # Errors
    /// As for [`Sizes::overview`].
    pub async fn of_tables(&self) -> Result<Option<BucketSizes>, ControlError> {
        let Gathered { sizes, has_older_primary } = self.gather(Some(BucketType::Tables)).await?;
        Ok((sizes.missing.is_empty() || !has_older_primary).then_some(sizes))
    }

    async fn gather(&self, only: Option<BucketType>) -> Result<Gathered, ControlError> {
        let ring = self.cluster.serving_ring().map_err(|not| ControlError::Invalid(not.reason))?;
        let layout = ring.read();
        let deadline = Instant::now() + SIZES_TIMEOUT;
        let mut sum = BucketSizes { missing: layout.partitions().all().collect(), ..BucketSizes::default() };
        let mut unassigned = sum.missing.clone();
        let mut last_place = 0;
        let mut has_older_primary = false;
        for place in 0..layout.replicas().get() {
            let shares = self.shares(layout, &unassigned, place);
            let asked = shares
                .iter()
                .map(|(node, share)| self.ask(*node, SampleScope { partitions: share.clone(), only }, deadline));
            let replies = join_all(asked).await;
            has_older_primary |= replies.contains(&Err(NoSample::TooOld));
            for (share, reply) in shares.values().zip(replies) {
                let Ok(reply) = reply else { continue };
                // A primary without a result is still sampling, so the next primary would not be faster.
                let left_out = reply.as_ref().map(|sizes| sizes.missing.clone()).unwrap_or_default();
                unassigned.retain(|partition| !share.contains(partition) || left_out.contains(partition));
                if let Some(sizes) = reply {
                    add(&mut sum, share, sizes);
                    last_place = place;
                }
            }
        }
        if sum.buckets.len() > MAX_BUCKETS {
            return Err(invalid(format!("there are more than {MAX_BUCKETS} buckets, too many to estimate")));
        }
        // A bucket with fewer replicas has no copy on the later primaries, so the samples may even lack the whole bucket.
        let lacks_copies = |bucket: &BucketName| layout.replicas_of(bucket).get() <= last_place;
        for bucket in layout.buckets().keys().filter(|bucket| only.is_none() && lacks_copies(bucket)) {
            sum.buckets.entry(bucket.clone()).or_default();
        }
        for (bucket, estimate) in &mut sum.buckets {
            estimate.is_partial |= !sum.missing.is_empty() || lacks_copies(bucket);
        }
        Ok(Gathered { sizes: sum, has_older_primary })
    }

    /// Gives each partition to its primary at this place of the preference list, if that primary is available.
    fn shares(
        &self,
        layout: &Layout,
        partitions: &BTreeSet<Partition>,
        place: usize,
    ) -> BTreeMap<NodeId, BTreeSet<Partition>> {
        let mut shares: BTreeMap<NodeId, BTreeSet<Partition>> = BTreeMap::new();
        for partition in partitions {
            if let Some(primary) = layout.primaries(*partition, layout.replicas()).nth(place) {
                shares.entry(primary).or_default().insert(*partition);
            }
        }
        shares.retain(|primary, _| self.cluster.is_available(*primary));
        shares
    }

    /// The reply of [`Sampler::sizes`].
    async fn ask(
        &self,
        member: NodeId,
        scope: SampleScope,
        deadline: Instant,
    ) -> Result<Option<BucketSizes>, NoSample> {
        let ask = async {
            if member == self.cluster.id() {
                return Ok(self.sampler.sizes(scope).await);
            }
            let (control, _) = self.cluster.control_of(member).await.ok_or(NoSample::Silent)?;
            let reply = control.ask(call_within(CALL_TIMEOUT), &call::sample_sizes(scope)).await;
            reply.map_err(|error| if not_understood(&error).is_some() { NoSample::TooOld } else { NoSample::Silent })
        };
        timeout_at(deadline.min(Instant::now() + CALL_TIMEOUT), ask).await.unwrap_or(Err(NoSample::Silent))
    }
}

fn add(sum: &mut BucketSizes, share: &BTreeSet<Partition>, sizes: BucketSizes) {
    sum.missing.retain(|partition| !share.contains(partition) || sizes.missing.contains(partition));
    sum.age = sum.age.max(sizes.age);
    for (bucket, estimate) in sizes.buckets {
        sum.buckets.entry(bucket).or_default().add(&estimate);
    }
}
