//! Asks all members about their change logs.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use starling_core::fault::{self, Fault};
use starling_core::feed::{Cursor, LogGap, LogPage, LogPosition, Selection};
use starling_core::ids::{DirectoryId, NodeId};
use starling_core::report::Failure;
use starling_proto::data::RequestError;
use starling_proto::feed::{LogEnd, ReadLog};
use starling_proto::hello::{Class, Features};
use starling_proto::peer::PeerClient;

use super::Feed;
use crate::cluster::Cluster;
use crate::cluster::link::{Link, peer_failure};
use crate::local_store::store_failure;
use crate::services::coordinator::{Request, covers};

/// What the members have answered.
pub(super) struct Answers<T> {
    pub replies: Vec<(DirectoryId, T)>,
    failed: BTreeMap<NodeId, Failure>,
}

impl<T> Answers<T> {
    /// # Errors
    /// [`RequestError::Incomplete`] unless a majority of the primaries of each selected partition has answered.
    pub fn check_coverage(&self, cluster: &Cluster, request: &Request, selection: &Selection) -> Result<(), RequestError> {
        if self.failed.is_empty() {
            return Ok(());
        }
        let layout = request.ring.read();
        let members = layout.members().iter().map(|member| member.node);
        let answered: BTreeSet<NodeId> = members.filter(|node| !self.failed.contains_key(node)).collect();
        let mut selected = layout.partitions().all().filter(|at| (selection.first..=selection.last).contains(at));
        if selected.all(|partition| covers(layout, layout.replicas_of(&selection.bucket), partition, &answered)) {
            return Ok(());
        }
        let reasons = self.failed.iter().map(|(node, failure)| format!("{} {failure}", cluster.name_of(*node)));
        Err(RequestError::Incomplete(reasons.collect::<Vec<_>>().join("; ")))
    }
}

impl Feed {
    /// The end of each log. All members that answer, and this node, then have the same settings of the bucket.
    pub(super) async fn log_ends(&self, request: &Request, selection: &Selection) -> Answers<LogPosition> {
        self.ask_members(request, |node, _| self.log_end(request, selection, node)).await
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
        let mut logs = self.ask_members(request, read).await;
        // A small page has no room for the changes of every log, so another log comes first each time.
        let first = rand::random_range(0..logs.replies.len().max(1));
        logs.replies.rotate_left(first);
        logs
    }

    /// Returns when any member has logged something for the consumer, when the ring changes or the node stops, or after `wait`.
    pub(super) async fn await_change(&self, request: &Request, selection: &Selection, cursor: &Cursor, wait: Duration) {
        let epoch = request.ring.epoch();
        let await_log = |(node, directory)| async move {
            let read = cursor.position(directory).map(|from| ReadLog { epoch, selection: selection.clone(), from, limit: 1 });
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

    async fn ask_members<T, F>(&self, request: &Request, ask: impl Fn(NodeId, DirectoryId) -> F) -> Answers<T>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let asked = members(request).map(|(node, directory)| {
            let reply = tokio::time::timeout(self.patience(request), ask(node, directory));
            async move { (node, directory, reply.await.unwrap_or(Err(Failure::NoAnswer))) }
        });
        let mut answers = Answers { replies: Vec::new(), failed: BTreeMap::new() };
        for (node, directory, reply) in join_all(asked.collect::<Vec<_>>()).await {
            match reply {
                Ok(reply) => answers.replies.push((directory, reply)),
                Err(failure) => {
                    self.cluster.note_failure(node, failure);
                    answers.failed.insert(node, failure);
                }
            }
        }
        answers
    }

    async fn log_end(&self, request: &Request, selection: &Selection, node: NodeId) -> Result<LogPosition, Failure> {
        let store = &self.cluster.store;
        if node == self.cluster.id() {
            return store.log_end().await.map_err(store_failure);
        }
        let settings = store.settings().only_of(|bucket| *bucket == selection.bucket);
        let ask = LogEnd { epoch: request.ring.epoch(), settings, bucket: Some(selection.bucket.clone()) };
        let reply = self.link_to(node)?.log_end(ask, request.trace, self.patience(request)).await?;
        store.change(move |store| store.learn_settings(&reply.settings)).await.map_err(store_failure)?;
        Ok(reply.end)
    }

    async fn read_log(&self, request: &Request, node: NodeId, read: ReadLog) -> Result<Result<LogPage, LogGap>, Failure> {
        if node == self.cluster.id() {
            return self.cluster.store.read_log(read).await.map_err(store_failure);
        }
        let call = |client: Arc<PeerClient>, context| async move { client.read_log(context, read.into()).await };
        self.link_to(node)?.call(request.trace, self.patience(request), call).await?.map_err(peer_failure)
    }

    /// Members that seem to be down are left out, because each round would wait for them again.
    fn link_to(&self, node: NodeId) -> Result<Arc<Link>, Failure> {
        let link = self.cluster.links.get(node, Class::Peer).filter(|link| link.features().include(Features::FEED));
        link.filter(|_| self.cluster.is_available(node)).ok_or(Failure::Unreachable)
    }

    /// Leaves time for the reads that follow.
    fn patience(&self, request: &Request) -> Duration {
        self.cluster.config.replica_timeout.min(request.time_left() / 3)
    }
}

fn members(request: &Request) -> impl Iterator<Item = (NodeId, DirectoryId)> {
    request.ring.members().into_keys().filter_map(|node| Some((node, request.ring.directory_of(node)?)))
}
