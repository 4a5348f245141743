//! What requests need if their bucket is linked to other regions.

use starling_core::fault::{self, Fault};
use starling_core::name::BucketName;
use starling_proto::data::{Effect, PutReply, PutRequest, RequestError};
use starling_proto::region::{BUCKET_FILLING, REGIONS_NOT_MET};

use crate::services::coordinator::{Coordinator, Request, invalid};

impl Coordinator {
    /// # Errors
    /// A member lacks the bucket's type, or another region has not filled the bucket yet.
    pub fn check_served(&self, bucket: &BucketName) -> Result<(), RequestError> {
        self.check_members_have_type(bucket)?;
        let Some(region) = self.cluster.store.filler_of(bucket) else { return Ok(()) };
        let message = format!(
            "the bucket {} is still being filled from the region {region}: `starling region status` shows the progress",
            bucket.label()
        );
        Err(RequestError::other(BUCKET_FILLING, Effect::TryElsewhere, message))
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

    /// The last step of a write that has asked for several regions. The write already has its quorum in this region.
    pub(super) async fn await_regions(
        &self,
        request: &Request,
        put: &PutRequest,
        mut reply: PutReply,
    ) -> Result<PutReply, RequestError> {
        let (clock, wanted) = (reply.options.clock.take(), usize::from(put.options.regions.unwrap_or(1)));
        if wanted == 1 || fault::is_on(Fault::NeverWaitForRegions) {
            return Ok(reply);
        }
        let not_met = |reasons: &str| {
            let message = format!("the write is durable in this region, but not yet in {wanted} regions: {reasons}");
            RequestError::other(REGIONS_NOT_MET, Effect::OutcomeUnknown, message)
        };
        let clock = clock.ok_or_else(|| not_met("its coordinator has returned no clock"))?;
        let _admitted = self.admission.admit(put.value.size()).map_err(|_| not_met("this node is overloaded"))?;
        let stored = self.remotes.await_stored((put.key.clone(), *clock), wanted - 1, request.deadline).await;
        stored.map(|()| reply).map_err(|reasons| not_met(&reasons.join("; ")))
    }
}
