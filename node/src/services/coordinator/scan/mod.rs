//! Scans: a page of a bucket in storage order, partition by partition ([`starling_proto::scan`]).
//!
//! A scan is a [paged read](starling_core::paging), and `page.rs` fills its pages. Each step reads consecutive records of one
//! partition, in one of three ways:
//!
//! 1. **Equal trees** (`equal_trees.rs`). If this node is a primary, and all other primaries have the same hash tree, then this
//!    node's records are the answer. No peer reads any record.
//! 2. **Merge** (`replicas.rs`, `merge.rs`). Otherwise the other replicas send outlines, by the rules of a listing. This node
//!    merges the outlines with its own records, and fetches only the values that it lacks.
//! 3. **Read-ahead** (`read_ahead.rs`). In a sparse bucket, one listing gets the outlines of many partitions. Their steps only
//!    fetch values.
//!
//! A strict bucket is read with the primaries' votes instead (`votes.rs`). If it is sparse, or a member runs release 4, the
//! steps above find its keys, and each key is then read like a get.
//!
//! A scan stores nothing itself, and so it needs no GC fence. The scans of the feed and of backups repair some keys with
//! gets (`repair.rs`).

mod copies;
mod equal_trees;
mod merge;
mod page;
mod read_ahead;
mod repair;
mod replicas;
mod votes;

use std::sync::Arc;
use std::time::Instant;

use starling_core::kind::ValueKind;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::paging::PageState;
use starling_core::strict::Register;
use starling_core::transaction::Transaction;
use starling_proto::data::{ListingOptions, RequestError};
use starling_proto::scan::{ScanPage, ScanRequest};
use starling_storage::store::scans::{ScanStep, Scanned};

use self::equal_trees::EqualTrees;
use self::page::PageBuilder;
use self::read_ahead::ReadAhead;
use self::votes::Votes;
use crate::services::coordinator::paging::{StepError, in_time, page_clock};
use crate::services::coordinator::{Coordinator, Request};
use crate::support::admission::AdmittedBulk;

/// The work on one page.
struct ScanRead<'a> {
    node: &'a Arc<Coordinator>,
    request: Request,
    admitted: AdmittedBulk,
    state: PageState,
    trees: EqualTrees,
    ahead: ReadAhead,
    votes: Votes,
    waits_for_repair: bool,
}

impl Coordinator {
    /// A page of a scan.
    ///
    /// # Errors
    /// [`RequestError::Incomplete`] if too few nodes answer, [`RequestError::Invalid`] for a partition that the ring lacks.
    /// A scan that waits for repairs also has the errors of a get.
    pub async fn scan(self: Arc<Self>, request: Request, scan: ScanRequest) -> Result<ScanPage, RequestError> {
        self.check_served(&scan.bucket)?;
        let state = PageState::new(scan.options.allow_incomplete);
        // A strict key shows only chosen states anyway.
        let waits_for_repair = scan.options.wait_for_repair && !scan.bucket.properties().uses_paxos();
        let mut page = PageBuilder::new(scan, request.ring.read().partitions())?;
        let mut clock = page_clock(&request);
        let mut read = ScanRead {
            node: &self,
            request,
            admitted: self.admission.admit_bulk(page.memory())?,
            state,
            trees: EqualTrees::up_to(page.last()),
            ahead: ReadAhead::up_to(page.last()),
            votes: Votes::default(),
            waits_for_repair,
        };
        let mut has_advanced = false;
        while let Some(step) = page.next_step() {
            if read.ahead.is_empty(step.partition) {
                page.end_partition(step.partition);
                continue;
            }
            if !clock.begin_step(Instant::now(), has_advanced) {
                break;
            }
            let has_warned = read.state.may_be_incomplete();
            let mut scanned = match in_time(clock.limit(has_advanced), read.records(&step)).await {
                Ok(scanned) => scanned,
                // The entries so far are valid. The next request begins with this step.
                Err(_) if has_advanced => break,
                Err(error) => return Err(error),
            };
            has_advanced = true;
            // Only the step that sets the warning waits for silent members. That wait must not use up the page's time.
            if read.state.may_be_incomplete() && !has_warned {
                clock = page_clock(&read.request);
            }
            if Transaction::names_are_stored_in(&step.bucket) {
                for (_, home) in &mut scanned.records {
                    *home = Register::with_name_as_value(std::mem::take(home));
                }
            }
            let ring = &read.request.ring;
            let kind = ValueKind::of_bucket(ring.read(), &step.bucket);
            let time = self.cluster.expiry_time();
            let context =
                |key: &ObjectKey, object: &Object| self.client_context(ring, key, kind.context(object, &time));
            page.check(&scanned, &time)?;
            page.add(&step, scanned, kind, time.now, context);
        }
        Ok(ScanPage { options: ListingOptions { may_be_incomplete: read.state.may_be_incomplete() }, ..page.finish() })
    }
}

impl ScanRead<'_> {
    /// The records of a step, as a majority of the primaries has them.
    async fn records(&mut self, step: &ScanStep) -> Result<Scanned, RequestError> {
        loop {
            let scanned = if self.reads_votes(step) {
                Box::pin(self.voted_records(step)).await
            } else {
                Box::pin(self.listed_records(step)).await
            };
            match scanned {
                Ok(scanned) => return Ok(scanned),
                Err(error) => {
                    self.ahead.stop();
                    self.request =
                        self.node.retry_step(&self.request, Some(&step.bucket), &mut self.state, error).await?;
                }
            }
        }
    }

    async fn listed_records(&mut self, step: &ScanStep) -> Result<Scanned, StepError> {
        let scanned = self.merged_records(step).await?;
        if step.bucket.properties().uses_paxos() {
            let unproven = scanned.records.iter().map(|(key, _)| (key.clone(), None)).collect();
            return Ok(self.node.scan_chosen(&self.request, step, unproven, scanned).await?);
        }
        Ok(scanned)
    }
}
