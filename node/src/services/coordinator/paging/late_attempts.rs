//! Keeps late attempts of retried writes out of a page (R38). Only a replica can tell such an attempt from a concurrent write.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::FutureExt as _;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::Object;
use starling_core::quorum::Level;
use starling_proto::data::GetRequest;

use super::{FROZEN_PRIMARY_WAIT, in_time};
use crate::services::coordinator::{Coordinator, Request};

impl Coordinator {
    /// Removes late attempts from `differing`, the merged objects whose replicas have disagreed. A key with a possibly
    /// late sibling is read with repair from all available primaries, and the result is merged into its object. If that
    /// read fails, the object keeps the sibling, which may be an acknowledged write.
    pub(in crate::services::coordinator) async fn drop_late_attempts(
        self: &Arc<Self>,
        request: &Request,
        bucket: &BucketName,
        mut differing: Vec<(&Bytes, &mut Object)>,
    ) {
        let has_receipts = !bucket.properties().uses_paxos();
        differing.retain(|(_, object)| has_receipts && object.possibly_late_siblings().next().is_some());
        let mut limit = None;
        for (key, object) in differing {
            let Ok(key) = ObjectKey::new(bucket.clone(), key.clone()) else { continue };
            let r = Level::Count(self.available_primaries(request, &key));
            let get = GetRequest { r, pr: r, wait_for_repair: true, ..GetRequest::new(key) };
            let limit = *limit.get_or_insert_with(|| Instant::now() + FROZEN_PRIMARY_WAIT);
            match in_time(Some(limit), Arc::clone(self).read(request.clone(), get).boxed()).await {
                Ok(found) => object.merge(&found.answer.object),
                Err(_) if Instant::now() >= limit => return,
                Err(_) => {}
            }
        }
    }
}
