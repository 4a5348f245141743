//! The control service: translates the calls of operators and of `cluster init` for this node's services.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use starling_core::change::Change;
use starling_core::ids::{ClusterId, DirectoryId, NodeId};
use starling_core::layout::{Layout, LayoutChecksum, Member};
use starling_core::name::NodeName;
use starling_core::ring::{Entry, Epoch};
use starling_core::settings::{Registers, Settings};
use starling_core::token::Partition;
use starling_proto::CallContext;
use starling_proto::control::{
    BusiestKeys, ClusterView, Committed, ControlError, ControlService, DrainStatus, ForceRemove, ForceRemoved, Init,
    InjectedFaults, NodeMetrics, NodeStatus, PeerHealth, PeerProbe, PeerView, Plan, ProcessUsage, RebuildProgress,
    RefusedWrites, Registration, RegistrationError, RepairProgress, RepairScope, RestoreCopies, RestoredCopies,
    SettingsChange, SilencedConnections, Tombstones, Transfers, Transition, VerifiedPage,
};
use starling_proto::trace::Span;

use crate::chaos::Chaos;
use crate::node::Node;
use crate::stats;

#[derive(Clone)]
pub struct Control {
    node: Arc<Node>,
}

impl Control {
    pub fn new(node: &Arc<Node>) -> Control {
        Control { node: Arc::clone(node) }
    }

    fn chaos(&self) -> Result<&Chaos, ControlError> {
        let refused = "it was not started with --chaos, so no faults can be injected";
        self.node.chaos.as_deref().ok_or_else(|| ControlError::Invalid(refused.to_owned()))
    }

    /// Runs a call to its end, even if the operator has gone: the cluster must not stay half changed.
    async fn finish<T: Send + 'static, E: Send + 'static>(
        &self,
        call: impl Future<Output = Result<T, E>> + Send + 'static,
        panicked: impl FnOnce(String) -> E,
    ) -> Result<T, E> {
        let finished = self.node.cluster.tasks.spawn_for_request(call).await;
        finished.unwrap_or_else(|panic| Err(panicked(panic.to_string())))
    }
}

impl ControlService for Control {
    async fn status(self, _: CallContext) -> NodeStatus {
        self.node.stats.status()
    }

    async fn cluster(self, _: CallContext) -> ClusterView {
        self.node.stats.cluster_view()
    }

    async fn init(self, _: CallContext, request: Init) -> Result<Layout, ControlError> {
        let init = Arc::clone(&self.node.init);
        self.finish(async move { init.init(request).await }, ControlError::Internal).await
    }

    async fn candidate(self, _: CallContext, cluster: ClusterId) -> Result<Member, ControlError> {
        self.node.init.candidate(cluster)
    }

    async fn adopt(self, _: CallContext, layout: Layout) -> Result<LayoutChecksum, ControlError> {
        self.node.init.adopt(layout).await
    }

    async fn log(self, _: CallContext, after: Epoch) -> Result<Vec<Entry>, ControlError> {
        let entries = self.node.cluster.log_page(after).await;
        entries.map_err(|error| ControlError::Internal(error.to_string()))
    }

    async fn stage(self, _: CallContext, changes: Vec<Change>) -> Result<Plan, ControlError> {
        self.node.ring_changes.stage(changes).await
    }

    async fn unstage(self, _: CallContext) -> Result<Vec<Change>, ControlError> {
        self.node.ring_changes.unstage().await
    }

    async fn plan(self, _: CallContext) -> Result<Option<Plan>, ControlError> {
        self.node.ring_changes.plan().await
    }

    async fn commit(self, _: CallContext, plan: LayoutChecksum) -> Result<Committed, ControlError> {
        let changes = Arc::clone(&self.node.ring_changes);
        self.finish(async move { changes.commit(plan).await }, ControlError::Internal).await
    }

    async fn transition(self, _: CallContext) -> Result<Transition, ControlError> {
        self.node.ring_changes.transition().await
    }

    async fn transfers(self, _: CallContext) -> Transfers {
        self.node.streaming.transfers().await
    }

    async fn repair(self, _: CallContext, scope: RepairScope) -> Result<u64, ControlError> {
        self.node.repairs.start(scope)
    }

    async fn repairing(self, _: CallContext, number: u64) -> Option<RepairProgress> {
        self.node.repairs.progress(number)
    }

    async fn verify(self, _: CallContext, from: Partition) -> Result<VerifiedPage, ControlError> {
        self.node.disk_check.verify_from(from).await
    }

    async fn register(self, _: CallContext, request: Registration) -> Result<NodeId, RegistrationError> {
        let disks = Arc::clone(&self.node.disks);
        self.finish(async move { disks.register(request, false).await }, RegistrationError::Unavailable).await
    }

    async fn filling(self, _: CallContext) -> RebuildProgress {
        self.node.rebuild.progress()
    }

    async fn tombstones(self, _: CallContext) -> Result<Tombstones, ControlError> {
        self.node.tombstone_gc.status().await
    }

    async fn settings(self, _: CallContext) -> Settings {
        Settings::clone(&self.node.cluster.store.settings())
    }

    async fn set(self, _: CallContext, request: SettingsChange) -> Result<Registers, ControlError> {
        self.node.settings.set(request).await
    }

    async fn force_plan(self, _: CallContext, dead: BTreeSet<NodeName>) -> Result<Plan, ControlError> {
        self.node.forced_removal.plan(&dead).await
    }

    async fn force(self, _: CallContext, request: ForceRemove) -> Result<ForceRemoved, ControlError> {
        let removal = Arc::clone(&self.node.forced_removal);
        self.finish(async move { removal.remove(request).await }, ControlError::Internal).await
    }

    async fn drain(self, _: CallContext, wanted: bool) -> DrainStatus {
        self.node.coordinator.drain(wanted)
    }

    async fn vitals(self, _: CallContext) -> NodeMetrics {
        self.node.stats.metrics()
    }

    async fn reach(self, _: CallContext) -> Vec<PeerProbe> {
        self.node.stats.reach_peers().await
    }

    async fn peer_health(self, _: CallContext) -> BTreeMap<NodeId, PeerHealth> {
        self.node.cluster.peer_health()
    }

    async fn refused_writes(self, _: CallContext) -> Vec<RefusedWrites> {
        self.node.coordinator.refused_writes.recent(Instant::now())
    }

    async fn process_usage(self, _: CallContext) -> ProcessUsage {
        stats::process_usage()
    }

    async fn displaced_nodes(self, _: CallContext) -> Vec<PeerView> {
        self.node.stats.displaced_nodes()
    }

    async fn http_address(self, _: CallContext) -> Option<SocketAddr> {
        self.node.http_address.get().copied()
    }

    async fn busiest_keys(self, _: CallContext) -> BusiestKeys {
        self.node.telemetry.keys.busiest(Instant::now())
    }

    async fn spans(self, _: CallContext, trace: u128) -> Vec<Span> {
        self.node.telemetry.tracer.spans_of(trace)
    }

    async fn trouble(self, _: CallContext, faults: Option<InjectedFaults>) -> Result<InjectedFaults, ControlError> {
        let chaos = self.chaos()?;
        if let Some(faults) = faults {
            chaos.set(faults);
        }
        Ok(chaos.faults())
    }

    async fn take_place(self, _: CallContext) -> Result<DirectoryId, ControlError> {
        let disks = Arc::clone(&self.node.disks);
        self.finish(async move { disks.take_place().await }, ControlError::Internal).await
    }

    async fn register_confirmed(self, _: CallContext, request: Registration) -> Result<NodeId, RegistrationError> {
        let disks = Arc::clone(&self.node.disks);
        self.finish(async move { disks.register(request, true).await }, RegistrationError::Unavailable).await
    }

    async fn reaped_since(self, _: CallContext, epoch: Epoch) -> Result<BTreeSet<Partition>, ControlError> {
        let reaped = self.node.cluster.store.read(move |store| store.partitions_reaped_since(epoch)).await;
        reaped.map_err(|error| ControlError::Internal(error.to_string()))
    }

    async fn restore_copies(self, _: CallContext, request: RestoreCopies) -> Result<RestoredCopies, ControlError> {
        let restoration = Arc::clone(&self.node.restoration);
        self.finish(async move { restoration.restore(request).await }, ControlError::Internal).await
    }

    async fn prepare_restored(self, _: CallContext, log: Vec<Entry>) -> Result<(), ControlError> {
        self.node.restoration.prepare(log).await
    }

    async fn silence(self, _: CallContext, connections: SilencedConnections) -> Result<(), ControlError> {
        self.chaos()?.silence(connections);
        Ok(())
    }

    async fn layout(self, _: CallContext) -> Option<Layout> {
        self.node.cluster.store.layout().map(|layout| Layout::clone(&layout))
    }
}
