//! What requests need if their bucket is linked to other regions.

use std::time::Instant;

use starling_core::fault::{self, Fault};
use starling_core::name::{BucketName, ObjectKey};
use starling_proto::data::{Effect, PutReply, PutRequest, RequestError};
use starling_proto::region::{BUCKET_FILLING, BUCKET_NOT_LINKED, REGIONS_NOT_MET};

use crate::services::coordinator::{Coordinator, invalid};

/// A write that has to be durable in several regions before it is acknowledged.
pub(super) struct RegionWait {
    key: ObjectKey,
    /// Includes this region.
    regions: usize,
}

impl RegionWait {
    pub fn of(put: &PutRequest) -> Option<RegionWait> {
        let regions =
            put.options.regions.filter(|regions| *regions > 1 && !fault::is_on(Fault::NeverWaitForRegions))?;
        Some(RegionWait { key: put.key.clone(), regions: regions.into() })
    }

    fn not_met(&self, reasons: &str) -> RequestError {
        let message =
            format!("the write is durable in this region, but not yet in {} regions: {reasons}", self.regions);
        RequestError::other(REGIONS_NOT_MET, Effect::OutcomeUnknown, message)
    }
}

impl Coordinator {
    /// # Errors
    /// Another region has not filled the bucket yet.
    pub fn check_served(&self, bucket: &BucketName) -> Result<(), RequestError> {
        let Some(region) = self.cluster.store.filler_of(bucket) else { return Ok(()) };
        let message = format!(
            "the bucket {} is still being filled from the region {region}: `starling region status` shows the progress",
            bucket.label()
        );
        Err(RequestError::other(BUCKET_FILLING, Effect::TryElsewhere, message))
    }

    /// Checks a request from a client that prefers another region. A formerly linked bucket is served, because clients
    /// must keep working after an operator has unlinked their lost region.
    ///
    /// # Errors
    /// The bucket has never been linked, so this region has none of the preferred region's keys.
    pub fn check_failover(&self, bucket: &BucketName) -> Result<(), RequestError> {
        // A node without a ring refuses the request as unavailable.
        if self.cluster.store.ring().is_none_or(|ring| ring.mesh().has_ever_linked(bucket)) {
            return Ok(());
        }
        let message = format!(
            "the bucket {} cannot fail over to this region, because it is not linked here: add it with \
             `starling region link --bucket` in each region, or remove it from the client's failover buckets",
            bucket.label()
        );
        Err(RequestError::other(BUCKET_NOT_LINKED, Effect::TryElsewhere, message))
    }

    pub(super) fn check_regions(&self, put: &PutRequest) -> Result<(), RequestError> {
        let Some(wanted) = put.options.regions else { return Ok(()) };
        let linked = self.cluster.store.ring().filter(|ring| ring.mesh().buckets.include(put.key.bucket()));
        match linked.map_or(1, |ring| ring.regions().len()) {
            regions if (1..=regions).contains(&usize::from(wanted)) => Ok(()),
            1 => Err(invalid(format!("regions={wanted} is not possible: the bucket is not linked to another region"))),
            regions => Err(invalid(format!("regions={wanted} is not possible: use 1 to {regions}"))),
        }
    }

    /// The last step of a write that already has its quorum in this region. `bytes` is the size of its value.
    pub(super) async fn await_regions(
        &self,
        wait: RegionWait,
        reply: PutReply,
        bytes: usize,
        deadline: Instant,
    ) -> Result<PutReply, RequestError> {
        let _admitted = self.admission.admit(bytes).map_err(|_| wait.not_met("this node is overloaded"))?;
        let mut results = vec![Ok(reply)];
        self.await_regions_of_many(vec![Some(wait)], &mut results, deadline).await;
        results.remove(0)
    }

    /// Waits for the other regions, and turns a write's result into an error if too few regions have stored the write.
    /// The writes are shipped together, so a bulk request waits for about one round trip.
    pub(super) async fn await_regions_of_many(
        &self,
        waits: Vec<Option<RegionWait>>,
        results: &mut [Result<PutReply, RequestError>],
        deadline: Instant,
    ) {
        let (mut waiting, mut versions, mut wanted) = (Vec::new(), Vec::new(), Vec::new());
        for (wait, result) in waits.into_iter().zip(results) {
            let (Some(wait), Ok(reply)) = (wait, &mut *result) else { continue };
            let Some(clock) = reply.options.clock.take() else {
                *result = Err(wait.not_met("its coordinator has returned no clock"));
                continue;
            };
            versions.push((wait.key.clone(), *clock));
            wanted.push(wait.regions - 1);
            waiting.push((wait, result));
        }
        let stored = self.remotes.await_stored(&versions, wanted, deadline).await;
        for ((wait, result), stored) in waiting.into_iter().zip(stored) {
            if let Err(reasons) = stored {
                *result = Err(wait.not_met(&reasons));
            }
        }
    }
}
