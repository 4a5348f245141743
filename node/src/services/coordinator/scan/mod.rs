//! Scans: a page of a bucket in storage order, partition by partition ([`starling_proto::scan`]).
//!
//! A page is filled in steps (`page.rs`). Each step reads consecutive records of one partition, in one of two ways:
//!
//! 1. **Equal trees** (`equal_trees.rs`). If this node is a primary, and all other primaries have the same hash tree, then this
//!    node's records are the answer. No peer reads any record.
//! 2. **Merge** (`replicas.rs`, `merge.rs`). Otherwise the other replicas send outlines, by the rules of a listing. This node
//!    merges the outlines with its own records, and fetches only the values that it lacks.
//!
//! In a strict bucket, these steps only find the keys. Each key is then read like a get.
//!
//! A scan repairs nothing, and so it needs no GC fence.

mod equal_trees;
mod merge;
mod page;
mod replicas;

use std::sync::Arc;
use std::time::Instant;

use starling_core::kind::ValueKind;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_proto::data::{PAGE_TIME, RequestError};
use starling_proto::scan::{ScanPage, ScanRequest};
use starling_storage::store::scans::{ScanStep, Scanned};

use self::equal_trees::EqualTrees;
use self::page::PageBuilder;
use crate::local_store::store_failure;
use crate::services::coordinator::{Coordinator, Request};
use crate::support::admission::AdmittedBulk;

impl Coordinator {
    /// A page of a scan.
    ///
    /// # Errors
    /// [`RequestError::Incomplete`] if too few nodes answer, [`RequestError::Invalid`] for a partition that the ring lacks.
    pub async fn scan(self: Arc<Self>, mut request: Request, scan: ScanRequest) -> Result<ScanPage, RequestError> {
        self.check_served(&scan.bucket)?;
        let mut page = PageBuilder::new(scan, request.ring.read().partitions())?;
        let mut admitted = self.admission.admit_bulk(page.memory())?;
        let until = request.deadline.min(Instant::now() + PAGE_TIME);
        let (mut trees, mut is_first) = (EqualTrees::up_to(page.last()), true);
        while let Some(step) = page.next_step().filter(|_| is_first || Instant::now() < until) {
            let read = async {
                let scanned = self.read_step(&mut request, &step, &mut trees, &mut admitted).await?;
                if step.bucket.properties().uses_paxos() {
                    self.scan_chosen(&request, &step, scanned).await
                } else {
                    Ok(scanned)
                }
            };
            let scanned = if std::mem::take(&mut is_first) {
                read.await?
            } else {
                // If this step fails or takes too long, return the entries so far. The next request begins with this step.
                let Ok(Ok(scanned)) = tokio::time::timeout_at(until.into(), read).await else { break };
                scanned
            };
            let (kind, time) = (ValueKind::of_bucket(request.ring.read(), &step.bucket), self.cluster.expiry_time());
            let context =
                |key: &ObjectKey, object: &Object| self.client_context(&request.ring, key, kind.context(object, &time));
            page.add(&step, scanned, kind, time.now, context);
        }
        Ok(page.finish())
    }

    /// The records of a step, as a majority of the primaries has them. Starts again if a newer ring takes effect.
    async fn read_step(
        &self,
        request: &mut Request,
        step: &ScanStep,
        trees: &mut EqualTrees,
        admitted: &mut AdmittedBulk,
    ) -> Result<Scanned, RequestError> {
        loop {
            let copies = request.ring.read().replicas_of(&step.bucket);
            let holders = self.hint_holders(request.ring.read(), copies);
            let sources = replicas::Sources::of(request.ring.read(), copies, step.partition, &holders);
            // The trees are compared before the records are read, so the records are at least as new as the trees.
            let is_equal = trees.are_equal(self, request, step, &sources).await;
            let own = match sources.includes(self.cluster.id()) {
                true => {
                    Some(self.cluster.store.scan_in(request.ring.epoch(), step.clone()).await.map_err(store_failure))
                }
                false => None,
            };
            if let Some(Ok(Scanned { records, .. })) = &own {
                // Only the first record can exceed the bytes that the page has reserved.
                let first = records.first().map_or(0, |(_, object)| object.weight());
                self.admission.enlarge_bulk(admitted, first)?;
            }
            let failed = match own {
                Some(Ok(own)) if is_equal => return Ok(own),
                own => match Box::pin(self.read_replicas(request, step, &sources, own)).await {
                    Ok(merged) => return Ok(merged),
                    Err(failed) => failed,
                },
            };
            *request = self.retry_listing(request, Some(&step.bucket), failed, copies, &holders).await?;
        }
    }
}
