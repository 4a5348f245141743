//! Makes a step show only states that a majority of the primaries holds. The feed and backups ask for that, because no
//! event follows if the only disk with a write is lost. The consumer or the backup would keep that write for good.
//!
//! A record that too few primaries hold is replaced by the result of a get, which repairs the other primaries. If
//! the repairs fail, as on full disks, that result is the older state that a majority holds. So a key stops a scan only
//! while a get of the key fails too.

use std::sync::Arc;
use std::time::Instant;

use futures::{FutureExt as _, StreamExt as _, stream};
use starling_core::completeness::{WriteDefaults, WriteQuorums};
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::quorum::Level;
use starling_proto::data::{GetRequest, RequestError};
use starling_storage::store::scans::{ScanStep, Scanned};

use super::ScanRead;
use super::copies::Copies;
use super::merge::end_before;
use crate::services::coordinator::paging::{FROZEN_PRIMARY_WAIT, in_time, page_clock};
use crate::services::coordinator::{Coordinator, Request, invalid};

const READS_AT_ONCE: usize = 8;

/// A key's state that a majority of its primaries holds.
struct Held {
    object: Object,
    /// Whether the state lacks a write that the scan has seen.
    lacks_write: bool,
}

impl ScanRead<'_> {
    /// Ends the step before the first record whose read fails, or does not fit into the time of a page.
    ///
    /// # Errors
    /// The read of the step's first record has failed, so the scan cannot advance.
    pub(super) async fn repair_minority_states(
        &mut self,
        step: &ScanStep,
        scanned: &mut Scanned,
        copies: &Copies,
    ) -> Result<(), RequestError> {
        let majority = usize::from(self.request.ring.read().replicas_of(&step.bucket).majority());
        let mut indexes = Vec::new();
        let mut reads = Vec::new();
        for (index, (key, object)) in scanned.records.iter().enumerate() {
            if copies.count(key, object) < majority {
                let key = ObjectKey::new(step.bucket.clone(), key.clone()).map_err(invalid)?;
                indexes.push(index);
                reads.push(Arc::clone(self.node).read_held(self.request.clone(), key, object.clone()).boxed());
            }
        }
        let mut reads = stream::iter(reads).buffered(READS_AT_ONCE);
        let clock = page_clock(&self.request);
        for index in indexes {
            let has_advanced = index > 0;
            let read = reads.next().map(|read| read.expect("each index has a read"));
            match in_time(clock.limit(has_advanced), read).await {
                Ok(Held { object, lacks_write }) => {
                    if lacks_write && self.has_weak_quorum(step) && !self.state.accept_incomplete() {
                        let reason = "a write is on too few primaries, and cannot be repaired";
                        return Err(RequestError::Incomplete(reason.to_owned()));
                    }
                    scanned.records[index].1 = object;
                }
                Err(_) if has_advanced => {
                    let key = scanned.records[index].0.clone();
                    end_before(scanned, key);
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Whether the bucket acknowledges writes that no majority of the primaries holds.
    fn has_weak_quorum(&self, step: &ScanStep) -> bool {
        let cluster = &self.node.cluster;
        let defaults = WriteDefaults { settings: &cluster.store.settings(), upgrade: cluster.quorum_upgrade() };
        let partitions = step.partition..=step.partition;
        !WriteQuorums::of_bucket(self.request.ring.read(), defaults, &step.bucket, partitions).primaries_suffice()
    }
}

impl Coordinator {
    async fn read_held(self: Arc<Self>, request: Request, key: ObjectKey, seen: Object) -> Result<Held, RequestError> {
        let lacks_write = |object: &Object| !object.clock().covers_all(seen.clock());
        let get = GetRequest { r: Level::Quorum, pr: Level::Quorum, wait_for_repair: true, ..GetRequest::new(key) };
        let mut object = Arc::clone(&self).read(request.clone(), get.clone()).await?.answer.object;
        // The first majority that answers may not include the holder of the write.
        if lacks_write(&object)
            && let Some(of_all) = self.read_available_primaries(request, get.key).await
        {
            object = of_all;
        }
        Ok(Held { lacks_write: lacks_write(&object), object })
    }

    /// Like any get that reads a majority, this waits until a majority holds its result.
    async fn read_available_primaries(self: Arc<Self>, request: Request, key: ObjectKey) -> Option<Object> {
        let majority = request.ring.read().replicas_of(key.bucket()).majority();
        let r = Level::Count(self.available_primaries(&request, &key).max(majority));
        let limit = Instant::now() + FROZEN_PRIMARY_WAIT.min(request.time_left() / 2);
        let read = self.read(request, GetRequest { r, pr: r, ..GetRequest::new(key) }).boxed();
        in_time(Some(limit), read).await.ok().map(|found| found.answer.object)
    }
}
