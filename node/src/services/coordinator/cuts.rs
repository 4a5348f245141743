//! Opens, confirms and closes [cuts](starling_core::cut).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use starling_core::backoff::Backoff;
use starling_core::cut::{Admission, Cut, CutId};
use starling_core::fault::{self, Fault};
use starling_core::ids::NodeId;
use starling_core::name::BucketName;
use starling_core::object::Value;
use starling_core::report::{Failure, Refusal};
use starling_core::ring::Epoch;
use starling_core::strict::{Register, Version};
use starling_proto::cut::{CutStatus, LogEnds, Opening};
use starling_proto::data::{GetRequest, RequestError};
use starling_proto::hello::{Class, Features};

use super::barrier::{Answers, ask_members, has_majorities, intents_in, members_of};
use crate::local_store::store_failure;
use crate::services::coordinator::{Coordinator, Request};

/// The wait for all members. After this time, the answers of a majority of each partition are enough.
const STRAGGLER_WAIT: Duration = Duration::from_millis(250);
/// The barrier lets running transactions end by themselves for this long, and then aborts those that are undecided. A
/// transaction can hold a key for seconds while it waits for a busy key, and an abort costs it its place in the queue.
const INTENT_WAIT: Duration = Duration::from_secs(2);
const INTENT_POLLS: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(80));

impl Coordinator {
    /// None if some member is too old to tell.
    ///
    /// # Errors
    /// Some partition lacks a majority.
    pub(crate) async fn has_run_transactions(
        self: &Arc<Self>,
        request: &Request,
        buckets: &[BucketName],
    ) -> Result<Option<bool>, RequestError> {
        if self.cluster.store.has_seen_transactions() {
            return Ok(Some(true));
        }
        if !self.cluster.all_members_have(Features::BULK_BACKUPS) {
            return Ok(None);
        }
        let statuses = self.poll_members(request, buckets, None, |_| true).await?;
        Ok(Some(statuses.values().any(|status| status.has_seen_transactions)))
    }

    /// # Errors
    /// Some partition lacks a majority, or the ring has changed. A cut that was opened closes by itself.
    pub(crate) async fn open_cut(
        self: &Arc<Self>,
        request: &Request,
        buckets: &[BucketName],
        joins_after: Option<CutId>,
    ) -> Result<Opening, RequestError> {
        if !self.cluster.all_members_have(Features::CUTS) {
            return Ok(Opening::Unsupported);
        }
        let epoch = request.ring.epoch();
        let (cut, is_new) = loop {
            let (stored, version) = self.read_cut(request).await?;
            // This node's copy is later than the strict key if that key's partition has lost data.
            let last = stored.or_later(self.cluster.store.cut());
            match last.admit(joins_after, epoch, self.cluster.expiry_time().now) {
                Admission::Open(cut) if self.replace_cut(request, version, cut).await? => break (cut, true),
                Admission::Open(_) => {}
                Admission::Join => break (last, false),
                Admission::Wait => return Ok(Opening::Busy(last.id)),
            }
        };
        self.counters.cuts_opened.add(is_new.into());
        self.poll_members(request, buckets, Some(cut), |status| status.open == Some(cut.id)).await?;
        // The log ends need a second call. A commit that one member has waited for can reach another member's log after
        // that other member has answered the first call.
        let statuses = self.poll_members(request, buckets, None, |_| true).await?;
        let end_of = |(member, status): (NodeId, CutStatus)| Some((request.ring.directory_of(member)?, status.log_end));
        let ends = LogEnds { epoch, positions: statuses.into_iter().filter_map(end_of).collect() };
        Ok(Opening::Open { cut, is_new, ends })
    }

    /// Whether every transaction so far was correctly put before or after the cut, and no mark has been removed (R64).
    ///
    /// # Errors
    /// Some partition lacks a majority that is in this node's epoch.
    pub(crate) async fn confirm_cut(
        self: &Arc<Self>,
        request: &Request,
        buckets: &[BucketName],
        cut: Cut,
    ) -> Result<bool, RequestError> {
        if !self.cluster.all_members_have(Features::CUTS) {
            return Ok(false);
        }
        // Checks the epoch with a majority, because this node may not have heard of a later epoch yet.
        self.poll_members(request, buckets, None, |_| true).await?;
        Ok(self.read_cut(request).await?.0.confirms(cut, request.ring.epoch()))
    }

    /// Closes a cut before its time, and tells the members, so that transactions leave no further marks.
    ///
    /// # Errors
    /// As for [`Coordinator::close_cut`].
    pub(crate) async fn end_cut(self: &Arc<Self>, request: &Request, cut: Cut) -> Result<(), RequestError> {
        self.close_cut(request, |last| (last == cut).then(|| cut.closed())).await?;
        let known = Some(self.cluster.store.cut()).filter(|known| !known.is_open);
        let tell = |member| self.cut_status_of(member, request, known).boxed();
        ask_members(self.available_members(request), tell, STRAGGLER_WAIT, |_| true).await;
        Ok(())
    }

    /// Brings this node's copy up to date. `close` gets the last cut, and may return a closed cut to replace it.
    ///
    /// # Errors
    /// The cut's key has no majority.
    pub(crate) async fn close_cut(
        self: &Arc<Self>,
        request: &Request,
        close: impl Fn(Cut) -> Option<Cut>,
    ) -> Result<(), RequestError> {
        loop {
            let (stored, version) = self.read_cut(request).await?;
            let last = stored.or_later(self.cluster.store.cut());
            let closed = close(last);
            if let Some(closed) = closed
                && !self.replace_cut(request, version, closed).await?
            {
                continue;
            }
            let chosen = closed.unwrap_or(last);
            let learned = self.cluster.store.change(move |store| store.learn_cut(chosen)).await;
            return learned.map_err(|error| RequestError::Internal(error.to_string()));
        }
    }

    /// With a `cut`, first stores that cut, and does this node's part of its barrier (R62).
    ///
    /// # Errors
    /// The cut could not be stored, the epoch has ended, or the home of an intent has not answered.
    pub(crate) async fn own_cut_status(
        self: &Arc<Self>,
        epoch: Epoch,
        cut: Option<Cut>,
        deadline: Instant,
    ) -> Result<CutStatus, Failure> {
        let store = &self.cluster.store;
        let has_all_records = self.has_all_strict_records();
        if let Some(cut) = cut {
            store.change(move |store| store.learn_cut(cut)).await.map_err(store_failure)?;
            if cut.is_open && !fault::is_on(Fault::CutIgnoresIntents) {
                self.outlast_intents(epoch, deadline).await?;
            }
        }
        let log_end = store.log_end().await.map_err(store_failure)?;
        store.check_epoch(epoch).map_err(store_failure)?;
        let has_seen_transactions = store.has_seen_transactions();
        Ok(CutStatus { open: store.cut().open_id(), has_seen_transactions, has_all_records, log_end })
    }

    /// Returns once the attempts of all intents that this node holds now are decided.
    async fn outlast_intents(self: &Arc<Self>, epoch: Epoch, deadline: Instant) -> Result<(), Failure> {
        let mut waiting = Vec::from_iter(intents_in(self.own_obstacles(|_| true).await?));
        let mut pauses = INTENT_POLLS;
        let began = Instant::now();
        while !waiting.is_empty() && began.elapsed() < INTENT_WAIT {
            tokio::time::sleep(pauses.advance()).await;
            let held: BTreeMap<_, _> = intents_in(self.own_obstacles(|_| true).await?).collect();
            waiting.retain(|(key, owner)| held.get(key) == Some(owner));
        }
        self.decide_attempts(epoch, waiting, deadline).await
    }

    /// The answers of the members. Fails unless the members whose status passes `counts` are a majority of each partition.
    async fn poll_members(
        self: &Arc<Self>,
        request: &Request,
        buckets: &[BucketName],
        cut: Option<Cut>,
        counts: impl Fn(&CutStatus) -> bool,
    ) -> Result<BTreeMap<NodeId, CutStatus>, RequestError> {
        let key = Cut::key();
        let strict: Vec<&BucketName> =
            buckets.iter().filter(|bucket| bucket.properties().uses_paxos()).chain([key.bucket()]).collect();
        let counted = |answers: &Answers<CutStatus>| {
            let is_counted =
                |member: &NodeId| answers[member].is_ok_and(|status| status.has_all_records && counts(&status));
            answers.keys().copied().filter(is_counted).collect::<BTreeSet<NodeId>>()
        };
        let is_enough =
            |answers: &Answers<CutStatus>| has_majorities(&request.ring, strict.iter().copied(), &counted(answers));
        let ask = |member| self.cut_status_of(member, request, cut).boxed();
        let answers = ask_members(self.available_members(request), ask, STRAGGLER_WAIT, &is_enough).await;
        if !is_enough(&answers) {
            let counted = counted(&answers);
            let missing: Vec<NodeId> = members_of(&request.ring).filter(|member| !counted.contains(member)).collect();
            return Err(RequestError::Incomplete(format!(
                "a whole restore point needs a majority of each partition, and waits for {}",
                self.cluster.names_in(&request.ring, &missing).join(", ")
            )));
        }
        Ok(answers.into_iter().filter_map(|(member, answer)| Some((member, answer.ok()?))).collect())
    }

    fn available_members(&self, request: &Request) -> Vec<NodeId> {
        members_of(&request.ring).filter(|member| self.cluster.is_available(*member)).collect()
    }

    async fn cut_status_of(
        self: &Arc<Self>,
        member: NodeId,
        request: &Request,
        cut: Option<Cut>,
    ) -> Result<CutStatus, Failure> {
        let epoch = request.ring.epoch();
        if member == self.cluster.id() {
            let status = tokio::time::timeout(request.time_left(), self.own_cut_status(epoch, cut, request.deadline));
            return status.await.unwrap_or(Err(Failure::NoAnswer));
        }
        let link = self.cluster.links.get(member, Class::Peer).ok_or(Failure::Unreachable)?;
        link.cut_status(epoch, cut, request.trace, request.time_left()).await
    }

    /// The chosen state of the cut's key, and its version.
    async fn read_cut(self: &Arc<Self>, request: &Request) -> Result<(Cut, Version), RequestError> {
        if request.time_left().is_zero() {
            return Err(RequestError::Refused(Refusal::DeadlinePassed));
        }
        let found = Arc::clone(self).strict_get(request.clone(), GetRequest::new(Cut::key())).boxed().await?;
        let Some(chosen) = Register::value_of(&found.answer.object) else {
            return Ok((Cut::default(), Version::ABSENT));
        };
        let cut = Cut::decode(chosen.value.bytes().expect("the sibling is no tombstone"));
        Ok((cut.map_err(|error| RequestError::Internal(error.to_string()))?, Version::of(chosen)))
    }

    async fn replace_cut(
        self: &Arc<Self>,
        request: &Request,
        version: Version,
        cut: Cut,
    ) -> Result<bool, RequestError> {
        self.replace_definition(request, Cut::key(), version, Value::live(cut.encode())).await
    }
}
