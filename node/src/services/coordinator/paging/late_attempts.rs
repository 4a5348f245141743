//! Keeps late attempts of retried writes out of a page (R38). Only a replica can tell such an attempt from a concurrent write.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt as _;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::Object;
use starling_core::quorum::Level;
use starling_proto::data::GetRequest;

use super::in_time;
use crate::services::coordinator::{Coordinator, Request};

/// A frozen primary delays a step by this much at most.
const PATIENCE: Duration = Duration::from_secs(1);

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
        let has_siblings = bucket.properties().has_siblings();
        differing.retain(|(_, object)| has_siblings && object.possibly_late_siblings().next().is_some());
        self.read_with_repair(request, bucket, differing).await;
    }

    /// Reads each key with repair from all available primaries, and merges the result into its object. An object stays
    /// as it is if its read fails, or has not ended within [`PATIENCE`].
    pub(in crate::services::coordinator) async fn read_with_repair(
        self: &Arc<Self>,
        request: &Request,
        bucket: &BucketName,
        objects: Vec<(&Bytes, &mut Object)>,
    ) {
        let mut limit = None;
        for (key, object) in objects {
            let Ok(key) = ObjectKey::new(bucket.clone(), key.clone()) else { continue };
            let primaries = request.ring.read().primaries_of(&key);
            let available = primaries.iter().filter(|node| self.cluster.is_available(**node)).count();
            let r = u8::try_from(available).map_or(Level::All, Level::Count);
            let get = GetRequest { r, pr: r, wait_for_repair: true, ..GetRequest::new(key) };
            let limit = *limit.get_or_insert_with(|| Instant::now() + PATIENCE);
            match in_time(Some(limit), Arc::clone(self).read(request.clone(), get).boxed()).await {
                Ok(found) => object.merge(&found.answer.object),
                Err(_) if Instant::now() >= limit => return,
                Err(_) => {}
            }
        }
    }
}
