//! Gives each user a separate namespace for request ids. If two users write to one key with the id `order-17`, both
//! writes apply.
//!
//! The node that receives a write hashes the user into its id. Release 5 does not, and neither does a client without a
//! login. So for a while, an earlier attempt may have left the id in its other form. The node then reads the key first,
//! and takes the form that the key remembers.

use std::sync::Arc;

use starling_core::ids::RequestId;
use starling_core::name::BucketName;
use starling_core::quorum::Level;
use starling_core::request::RECEIPT_AGE;
use starling_core::strict::{Register, retry_window};
use starling_core::transaction::NameHomes;
use starling_proto::data::{GetRequest, PutRequest, RequestError};

use crate::services::coordinator::get::ReadFor;
use crate::services::coordinator::{Coordinator, Request, without_read_results};

/// The forms of a user's id.
#[derive(Debug, Clone, Copy)]
pub(crate) struct IdForms {
    /// The form that a new write gets.
    pub usual: RequestId,
    /// The form that an earlier attempt may have had instead.
    pub other: Option<RequestId>,
}

impl Coordinator {
    /// Gives a client's put the id under which its key remembers it. Call this once, before anything compares the id.
    pub(crate) async fn separate_id(
        self: &Arc<Self>,
        request: &Request,
        user: Option<&str>,
        put: &mut PutRequest,
    ) -> Result<(), RequestError> {
        let Some(user) = user.filter(|_| put.has_own_id()) else { return Ok(()) };
        let IdForms { usual, other } = self.id_forms(user, put.key.bucket(), put.request_id);
        put.request_id = usual;
        if let Some(other) = other.filter(|_| may_be_repeated(put))
            && Box::pin(self.remembers(request, put, other)).await?
        {
            put.request_id = other;
        }
        Ok(())
    }

    pub(crate) fn id_forms(&self, user: &str, bucket: &BucketName, shared: RequestId) -> IdForms {
        let own = shared.of_user(user);
        let is_strict = bucket.properties().uses_paxos();
        let remembered_for = if is_strict { retry_window(self.cluster.config.reap_after) } else { RECEIPT_AGE };
        match self.cluster.name_homes(remembered_for) {
            NameHomes::Shared => IdForms { usual: shared, other: Some(own) },
            NameHomes::Moving => IdForms { usual: own, other: Some(shared) },
            NameHomes::PerUser => IdForms { usual: own, other: None },
        }
    }

    /// Whether the put's key remembers a write with this id. The read needs the same replicas as the put.
    pub(crate) async fn remembers(
        self: &Arc<Self>,
        request: &Request,
        put: &PutRequest,
        id: RequestId,
    ) -> Result<bool, RequestError> {
        let is_strict = put.key.bucket().properties().uses_paxos();
        let (r, pr) = if is_strict { (Level::Quorum, Level::Quorum) } else { self.write_levels(request, put) };
        let key = self.key_mapping(request, put.key.bucket()).await?.stored_key(&put.key)?;
        let get = GetRequest { r, pr, ..GetRequest::new(key) };
        let found = Arc::clone(self).read_as(ReadFor::Write, request.clone(), get).await;
        let object = found.map_err(without_read_results)?.answer.object;
        Ok(if is_strict { Register::date_of_receipt(&object, id).is_some() } else { object.traces_of(id).count() > 0 })
    }
}

/// The HTTP clients of version 0.1 give every put an undated id. Their ordinary puts must not pay for a read.
fn may_be_repeated(put: &PutRequest) -> bool {
    let is_ordinary = put.key.bucket().properties().has_siblings() && put.condition.is_none() && !put.is_delete();
    !is_ordinary || put.options.keeps_receipt || put.options.is_retry || put.options.receipt_only
}
