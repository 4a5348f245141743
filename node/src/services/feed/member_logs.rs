//! Asks all members about their change logs.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use starling_core::completeness::{WriteDefaults, WriteQuorums};
use starling_core::fault::{self, Fault};
use starling_core::feed::{Cursor, LogGap, LogPage, LogPosition, Selection};
use starling_core::ids::{DirectoryId, NodeId};
use starling_core::paging::Coverage;
use starling_core::report::{Failure, Refusal};
use starling_core::rollback::WatermarkCheck;
use starling_proto::data::{Effect, ListingOptions, RequestError};
use starling_proto::feed::{LogEnd, MAX_FEED_KEYS, NO_MAJORITY, ReadLog, ReadLogs};
use starling_proto::hello::Class;
use starling_proto::peer::PeerClient;
use tokio::time::{Instant, timeout};

use super::Feed;
use crate::cluster::Cluster;
use crate::cluster::link::{Link, peer_failure};
use crate::local_store::store_failure;
use crate::services::coordinator::Request;

/// Once enough members have answered, a round waits only this long for the others.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(250);
/// One round in this many waits for all members, so that the log of a slow member is read too.
const WAIT_FOR_ALL_EVERY: u32 = 16;

/// Whether a rollback has undone something that a consumer has seen.
#[derive(PartialEq, Eq)]
pub(super) enum Past {
    Intact,
    Undone,
}

/// What the members have answered.
pub(super) struct Answers<T> {
    pub replies: Vec<(DirectoryId, T)>,
    /// The members without a reply.
    failed: BTreeMap<NodeId, Failure>,
}

impl<T> Answers<T> {
    /// # Errors
    /// The answers lack a majority of the primaries of a selected partition.
    pub fn check_coverage(
        &self,
        cluster: &Cluster,
        request: &Request,
        selection: &Selection,
    ) -> Result<(), RequestError> {
        if self.has_majorities(request, selection) {
            return Ok(());
        }
        let reasons = self.failed.iter().map(|(node, failure)| format!("{} {failure}", cluster.name_of(*node)));
        let reasons = reasons.collect::<Vec<_>>().join("; ");
        let message =
            format!("the feed needs a majority of each partition's primaries, and loses nothing meanwhile: {reasons}");
        Err(RequestError::other(NO_MAJORITY, Effect::TryElsewhere, message))
    }

    pub fn silent(&self) -> BTreeSet<NodeId> {
        self.failed.keys().copied().collect()
    }

    /// The refusal of a member that will probably answer in a moment.
    pub fn brief_refusal(&self) -> Option<Refusal> {
        let has_occurred =
            |refusal: &Refusal| self.failed.values().any(|failure| *failure == Failure::Refused(*refusal));
        [Refusal::OtherLayout, Refusal::Overloaded].into_iter().find(has_occurred)
    }

    /// Tells the consumer whether the members without a reply could have acknowledged writes among themselves.
    pub fn completeness(&self, cluster: &Cluster, request: &Request, selection: &Selection) -> ListingOptions {
        let (mut silent, partitions) = (self.silent(), selection.first..=selection.last);
        silent.extend(request.ring.handing_off().keys());
        let defaults = WriteDefaults { settings: &cluster.store.settings(), upgrade: cluster.quorum_upgrade() };
        let quorums = || WriteQuorums::of_bucket(request.ring.read(), defaults, &selection.bucket, partitions);
        ListingOptions { may_be_incomplete: !silent.is_empty() && quorums().may_hide_writes(&silent) }
    }

    pub fn has_majorities(&self, request: &Request, selection: &Selection) -> bool {
        if self.failed.is_empty() {
            return true;
        }
        let layout = request.ring.read();
        let members = layout.members().iter().map(|member| member.node);
        let answered: BTreeSet<NodeId> = members.filter(|node| !self.failed.contains_key(node)).collect();
        Coverage::new(layout, layout.replicas_of(&selection.bucket), selection.first..=selection.last)
            .has_majority(&answered)
    }
}

impl Feed {
    /// The end of each log. All members that answer, and this node, then have the same settings of the bucket.
    pub(super) async fn log_ends(&self, request: &Request, selection: &Selection) -> Answers<LogPosition> {
        self.ask_members(request, |node, _| self.log_end(request, selection, node), |_| false).await
    }

    /// The next page of each log. The pages together name about `limit` different keys.
    pub(super) async fn read_logs(
        &self,
        request: &Request,
        selection: &Selection,
        cursor: &Cursor,
        limit: usize,
    ) -> Answers<Result<LogPage, LogGap>> {
        let layout = request.ring.read();
        let limit = (limit * layout.replicas_of(&selection.bucket).get()).div_ceil(layout.members().len());
        let read = |node, directory| async move {
            let is_ignored = fault::is_on(Fault::FeedFromOneLog) && node != self.cluster.id();
            match cursor.position(directory).filter(|_| !is_ignored) {
                Some(from) => {
                    let read = ReadLog { epoch: request.ring.epoch(), selection: selection.clone(), from, limit };
                    self.read_log(request, node, read).await
                }
                None => {
                    let next = self.log_end(request, selection, node).await?;
                    Ok(Ok(LogPage { next, is_last: true, ..LogPage::default() }))
                }
            }
        };
        let waits_for_all = rand::random_ratio(1, WAIT_FOR_ALL_EVERY);
        let mut logs =
            self.ask_members(request, read, |logs| !waits_for_all && logs.has_majorities(request, selection)).await;
        // A small page has no room for the changes of every log, so another log comes first each time.
        let first = rand::random_range(0..logs.replies.len().max(1));
        logs.replies.rotate_left(first);
        logs
    }

    /// Like [`Feed::read_logs`], for the cursors of different buckets. A cursor without a position in a log gets no page.
    pub(super) async fn read_logs_for_all(
        &self,
        request: &Request,
        cursors: &[(&Selection, &Cursor)],
    ) -> Answers<Vec<Option<LogPage>>> {
        let layout = request.ring.read();
        let limit = (MAX_FEED_KEYS * layout.replicas().get()).div_ceil(layout.members().len());
        let read = |node, directory| async move {
            let reader = |(selection, cursor): &(&Selection, &Cursor)| {
                cursor.position(directory).map(|from| (Selection::clone(selection), from))
            };
            let read =
                ReadLogs { epoch: request.ring.epoch(), readers: cursors.iter().filter_map(reader).collect(), limit };
            let mut pages = self.read_logs_of(request, node, read).await?.into_iter();
            Ok(cursors.iter().map(|(_, cursor)| cursor.position(directory).and_then(|_| pages.next()?.ok())).collect())
        };
        let waits_for_all = rand::random_ratio(1, WAIT_FOR_ALL_EVERY);
        let is_enough =
            |logs: &Answers<_>| cursors.iter().all(|(selection, _)| logs.has_majorities(request, selection));
        self.ask_members(request, read, |logs| !waits_for_all && is_enough(logs)).await
    }

    /// Renews the cursor's watermarks, unless the consumer has seen what a rollback has undone (R35). Call this after the reads
    /// of a page, so that the watermarks cover all its events. The members in `silent` are not waited for again.
    ///
    /// # Errors
    /// Too few members answer.
    pub(super) async fn renew_watermarks(
        &self,
        request: &Request,
        selection: &Selection,
        cursor: &mut Cursor,
        silent: &BTreeSet<NodeId>,
    ) -> Result<Past, RequestError> {
        let answers = self.check_watermarks(request, selection, cursor, silent).await;
        let checks: Vec<_> = answers.replies.iter().map(|(_, check)| *check).collect();
        if cursor.renew_watermarks(&request.ring, &checks).is_err() {
            return Ok(Past::Undone);
        }
        answers.check_coverage(&self.cluster, request, selection).map(|()| Past::Intact)
    }

    pub(super) async fn check_watermarks(
        &self,
        request: &Request,
        selection: &Selection,
        cursor: &Cursor,
        silent: &BTreeSet<NodeId>,
    ) -> Answers<WatermarkCheck> {
        let timeout = self.member_timeout(request);
        let check = |node, directory| async move {
            if silent.contains(&node) {
                return Err(Failure::NoAnswer);
            }
            self.cluster.check_watermark(node, cursor.watermark(directory), timeout).await
        };
        self.ask_members(request, check, |answers| answers.has_majorities(request, selection)).await
    }

    /// Returns when one of these logs has something for the consumer after its end, when the ring changes or the node stops, or
    /// after `wait`.
    pub(super) async fn await_change(
        &self,
        request: &Request,
        selection: &Selection,
        ends: &BTreeMap<DirectoryId, LogPosition>,
        wait: Duration,
    ) {
        let epoch = request.ring.epoch();
        let await_log = |(node, directory): (NodeId, DirectoryId)| async move {
            let read =
                ends.get(&directory).map(|from| ReadLog { epoch, selection: selection.clone(), from: *from, limit: 1 });
            let has_changed = match read {
                Some(read) if node == self.cluster.id() => self.cluster.store.await_log(read).await.is_ok(),
                Some(read) => match self.link_to(node) {
                    Ok(link) => link.await_log(read, request.trace, wait).await,
                    Err(_) => false,
                },
                None => false,
            };
            if !has_changed {
                pending::<()>().await;
            }
        };
        let mut logs: FuturesUnordered<_> = members(request).map(await_log).collect();
        let mut rings = self.cluster.watch_ring();
        tokio::select! {
            _ = logs.next() => {}
            _ = rings.wait_for(|ring| ring.as_ref().is_some_and(|ring| ring.epoch() > epoch)) => {}
            () = self.cluster.tasks.draining.cancelled() => {}
            () = tokio::time::sleep(wait) => {}
        }
    }

    /// Stragglers get only a little more time once the answers are `sufficient`.
    async fn ask_members<T, F>(
        &self,
        request: &Request,
        ask: impl Fn(NodeId, DirectoryId) -> F,
        sufficient: impl Fn(&Answers<T>) -> bool,
    ) -> Answers<T>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let mut asked = FuturesUnordered::new();
        let mut answers = Answers { replies: Vec::new(), failed: BTreeMap::new() };
        for (node, directory) in members(request) {
            answers.failed.insert(node, Failure::NoAnswer);
            let reply = ask(node, directory);
            asked.push(async move { (node, directory, reply.await) });
        }
        let deadline = Instant::now() + self.member_timeout(request);
        loop {
            let Ok(next) = timeout(STRAGGLER_TIMEOUT.min(deadline - Instant::now()), asked.next()).await else {
                if sufficient(&answers) || Instant::now() >= deadline {
                    return answers;
                }
                continue;
            };
            match next {
                Some((node, directory, Ok(reply))) => {
                    answers.failed.remove(&node);
                    answers.replies.push((directory, reply));
                }
                Some((node, _, Err(failure))) => {
                    self.cluster.note_failure(node, failure);
                    answers.failed.insert(node, failure);
                }
                None => return answers,
            }
        }
    }

    async fn log_end(&self, request: &Request, selection: &Selection, node: NodeId) -> Result<LogPosition, Failure> {
        let store = &self.cluster.store;
        if node == self.cluster.id() {
            return store.log_end().await.map_err(store_failure);
        }
        let settings = store.settings().only_of(|bucket| *bucket == selection.bucket);
        let ask = LogEnd { epoch: request.ring.epoch(), settings, bucket: Some(selection.bucket.clone()) };
        let reply = self.link_to(node)?.log_end(ask, request.trace, self.member_timeout(request)).await?;
        store.change(move |store| store.learn_settings(&reply.settings)).await.map_err(store_failure)?;
        Ok(reply.end)
    }

    async fn read_log(
        &self,
        request: &Request,
        node: NodeId,
        read: ReadLog,
    ) -> Result<Result<LogPage, LogGap>, Failure> {
        if node == self.cluster.id() {
            return self.cluster.store.read_log(read).await.map_err(store_failure);
        }
        let call = |client: Arc<PeerClient>, context| async move { client.read_log(context, read.into()).await };
        self.link_to(node)?.call(request.trace, self.member_timeout(request), call).await?.map_err(peer_failure)
    }

    async fn read_logs_of(
        &self,
        request: &Request,
        node: NodeId,
        read: ReadLogs,
    ) -> Result<Vec<Result<LogPage, LogGap>>, Failure> {
        if node == self.cluster.id() {
            return self.cluster.store.read_logs(read).await.map_err(store_failure);
        }
        let call = |client: Arc<PeerClient>, context| async move { client.read_logs(context, read.into()).await };
        self.link_to(node)?.call(request.trace, self.member_timeout(request), call).await?.map_err(peer_failure)
    }

    /// Members that seem to be down are left out, because each round would wait for them again.
    fn link_to(&self, node: NodeId) -> Result<Arc<Link>, Failure> {
        let link = self.cluster.links.get(node, Class::Peer);
        link.filter(|_| self.cluster.is_available(node)).ok_or(Failure::Unreachable)
    }

    /// Leaves time for the reads that follow.
    fn member_timeout(&self, request: &Request) -> Duration {
        self.cluster.config.replica_timeout.min(request.time_left() / 3)
    }
}

fn members(request: &Request) -> impl Iterator<Item = (NodeId, DirectoryId)> {
    request.ring.members().into_keys().filter_map(|node| Some((node, request.ring.directory_of(node)?)))
}
