//! Keeps the client's map of the cluster up to date. The map is refreshed in four cases:
//!
//! - No node could serve the request in a whole round: perhaps all of them have moved.
//! - A node does not answer, and another one may know its new address (`recovery.rs`).
//! - A missed quorum mentions a replica that the client does not know: the ring has changed.
//! - Every [`LAYOUT_CHECK`] while requests succeed, as in section 6.4 of the Dynamo paper.
//!
//! The addresses that gossip knows come from the control service, which needs the permission `metrics`. Other users get
//! only the layout, from the data service.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use starling_core::layout::Layout;
use starling_core::options::NoOptions;
use starling_proto::call_within;
use starling_proto::data::RequestError;

use super::{Router, Target, fetch_layout};
use crate::attempt::PENALTY;
use crate::cluster_map::{ClusterMap, ReportedView};
use crate::connection::{Connection, lock};
use crate::control::ControlClient;
use crate::denial::NoAnswer;
use crate::first_answer::first_answer;

/// Longest time for a refresh that a request waits for.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);
const LAYOUT_CHECK: Duration = Duration::from_secs(10);
/// After a denial, the client does not ask for the cluster view for this long, because each denial goes to the audit
/// log.
const VIEW_DENIED_FOR: Duration = Duration::from_secs(600);

impl Router {
    /// Asks all known nodes and the seeds for the layout and for the current addresses, and uses the first useful
    /// answer.
    pub(super) async fn refresh_map(&self, deadline: Instant) {
        let deadline = deadline.min(Instant::now() + REFRESH_TIMEOUT);
        let mut nodes = self.ranked(&Target::AnyNode);
        if !self.has_own_map() {
            let ask = |seed: String| fetch_layout(&self.pool, seed, None, REFRESH_TIMEOUT);
            if let Ok(layout) = first_answer(nodes, deadline, ask).await {
                self.use_first_layout(layout);
            }
            return;
        }
        let other_seeds: Vec<String> = self.seeds.iter().filter(|seed| !nodes.contains(seed)).cloned().collect();
        nodes.extend(other_seeds);
        let ask = |address: String| async move {
            let within = deadline.saturating_duration_since(Instant::now());
            let view = self.ask_for_view(&address, within).await?;
            let ours = self.layout().cluster();
            let is_ours = view.layout.as_ref().is_some_and(|layout| layout.cluster() == ours)
                || self.pool.belongs_to(&address, ours).await;
            match self.map.load().with_view(&view, is_ours) {
                Some(_) => Ok((view, is_ours)),
                None => Err(NoAnswer::Failed("belongs to another cluster, or has an old layout".to_owned())),
            }
        };
        // If no node answers, the next round reports it.
        if let Ok((view, is_ours)) = first_answer(nodes, deadline, ask).await {
            self.update_map(|map| map.with_view(&view, is_ours));
        }
    }

    async fn ask_for_view(&self, address: &str, within: Duration) -> Result<ReportedView, NoAnswer> {
        if lock(&self.view_denied).is_none_or(|denied| denied.elapsed() > VIEW_DENIED_FOR) {
            let control = ControlClient::dial(self.pool.network(), address).await?;
            match control.try_cluster(within).await {
                Err(NoAnswer::Denied(_)) => *lock(&self.view_denied) = Some(Instant::now()),
                view => return view.map(|view| ReportedView { layout: view.layout, peers: view.peers }),
            }
        }
        let layout = fetch_layout(&self.pool, address.to_owned(), Some(self.layout().cluster()), within).await?;
        Ok(ReportedView { layout: Some(layout), peers: Vec::new() })
    }

    /// Refreshes the map if a missed quorum mentions a replica that the client does not know. The new replica may
    /// succeed where the known replicas failed. Concurrent requests wait for one refresh.
    pub(super) async fn refresh_for_new_replicas(&self, missed: &RequestError, deadline: Instant) {
        if missed.replicas().iter().all(|report| self.layout().member(report.node).is_some()) {
            return;
        }
        let mut refreshed = self.refreshed_for_new_replica.lock().await;
        // While the ring changes, nodes report replicas of the next layout, which clients do not use yet. Do not
        // refresh for each of these reports.
        if refreshed.is_none_or(|refreshed| refreshed.elapsed() > PENALTY) {
            self.refresh_map(deadline).await;
            *refreshed = Some(Instant::now());
        }
    }

    /// Asks a healthy node for a newer layout if the last check was a while ago. No request waits for this.
    pub(super) fn check_layout_in_background(self: &Arc<Self>, address: &str, connection: &Connection) {
        let mut checked = lock(&self.layout_checked);
        if checked.elapsed() < LAYOUT_CHECK {
            return;
        }
        *checked = Instant::now();
        let (router, connection, address) = (Arc::clone(self), Arc::clone(connection), address.to_owned());
        tokio::spawn(async move {
            let Ok(Ok(reply)) = connection.layout(call_within(LAYOUT_CHECK), NoOptions {}).await else { return };
            router.use_layout(&reply.body, &address).await;
        });
    }

    async fn use_layout(&self, layout: &Layout, address: &str) {
        if !self.has_own_map() {
            self.use_first_layout(layout.clone());
            return;
        }
        let ours = self.layout().cluster();
        if layout.cluster() == ours || self.pool.belongs_to(address, ours).await {
            self.update_map(|map| map.with_layout(layout));
        }
    }

    fn use_first_layout(&self, layout: Layout) {
        self.map.store(Arc::new(ClusterMap::new(layout)));
        self.has_own_map.store(true, Ordering::Release);
    }

    /// Also forgets failures at addresses that are no longer in use.
    fn update_map(&self, newer: impl Fn(&ClusterMap) -> Option<ClusterMap>) {
        self.map.rcu(|map| newer(map).map_or_else(|| Arc::clone(map), Arc::new));
        let addresses = [self.map.load().addresses(), self.non_member_seeds()].concat();
        lock(&self.nodes).keep_only(&addresses);
    }
}
