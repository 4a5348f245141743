//! The control service: translates the calls of operators and of `cluster init` for this node's services.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use futures::{FutureExt as _, TryFutureExt as _};
use starling_core::access::{Accounts, Need, Rights};
use starling_core::change::Change;
use starling_core::ids::{ClusterId, DirectoryId, NodeId};
use starling_core::layout::{Layout, LayoutChecksum, Member};
use starling_core::name::{NodeName, ObjectKey};
use starling_core::ring::{Entry, Epoch};
use starling_core::settings::{Registers, Settings};
use starling_core::token::Partition;
use starling_proto::CallContext;
use starling_proto::access::{AccessError, AccessReply, AccessRequest, KeySummaries, OidcLogin, SecurityOffer, Whoami};
use starling_proto::control::{
    BusiestKeys, ClusterView, Committed, ControlError, ControlService, ControlServiceRequest as Request,
    ControlServiceResponse as Response, DrainStatus, ForceRemove, ForceRemoved, Init, InjectedFaults, NodeMetrics,
    NodeStatus, PeerHealth, PeerProbe, PeerView, Plan, ProcessUsage, RebuildProgress, RefusedWrites, Registration,
    RegistrationError, RepairProgress, RepairScope, RestoreCopies, RestoredCopies, SettingsChange, SilencedConnections,
    Tombstones, Transfers, Transition, VerifiedPage,
};
use starling_proto::problems::NodeProblem;
use starling_proto::trace::Span;
use tarpc::ServerError;
use tarpc::server::Serve as _;

use crate::node::Node;
use crate::runtime::chaos::Chaos;
use crate::server::acts;
use crate::server::rights::authorize_control;
use crate::services::stats;
use crate::support::security::Caller;

#[derive(Clone)]
pub struct Control {
    node: Arc<Node>,
    caller: Caller,
}

impl Control {
    pub fn new(node: &Arc<Node>, caller: Caller) -> Control {
        Control { node: Arc::clone(node), caller }
    }

    /// Answers a call if the caller has the right, and records an administrative act.
    pub async fn answer(self, context: CallContext, request: Request) -> Result<Response, ServerError> {
        let (security, caller, tasks) =
            (Arc::clone(&self.node.security), self.caller.clone(), self.node.cluster.tasks.clone());
        authorize_control(&security, &caller, &request)?;
        let act = security.tls().and_then(|_| acts::describe(&request));
        let answering = self.serve().serve(context, request).boxed();
        let Some(act) = act else { return answering.await };
        // In a task, because the act continues if the caller goes.
        let recorded = answering.inspect_ok(move |response| security.audit(&caller, &act, acts::outcome_of(response)));
        let answer = tasks.spawn_for_request(recorded).await;
        answer.unwrap_or_else(|panic| Err(ServerError::new(ErrorKind::Other, panic.to_string())))
    }

    fn rights(&self) -> Arc<Rights> {
        self.node.security.rights(&self.caller)
    }

    /// Reports name only keys that the caller could list.
    fn may_see_key(&self) -> impl Fn(&ObjectKey) -> bool + use<> {
        let rights = self.rights();
        move |key| rights.allows(&Need::List(key.bucket().clone()))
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
        let (mut page, may_see) = (self.node.disk_check.verify_from(from).await?, self.may_see_key());
        page.flaws.iter_mut().for_each(|flaw| flaw.key = flaw.key.take().filter(&may_see));
        Ok(page)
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
        let rights = self.rights();
        self.node.cluster.store.settings().only_of(|bucket| rights.sees(bucket))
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
        let (mut refused, may_see) = (self.node.coordinator.refused_writes.recent(Instant::now()), self.may_see_key());
        refused.retain(|writes| may_see(&writes.key));
        refused
    }

    async fn problems(self, _: CallContext) -> Vec<NodeProblem> {
        self.node.health.problems_after_inspection().await.into_iter().map(NodeProblem::from).collect()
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
        let (mut busiest, may_see) = (self.node.telemetry.keys.busiest(Instant::now()), self.may_see_key());
        busiest.keys.retain(|busy| may_see(&busy.key));
        busiest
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
        let rights = self.rights();
        self.node.cluster.store.layout().map(|layout| layout.with_rules_of(|bucket| rights.sees(bucket)))
    }

    async fn whoami(self, _: CallContext) -> Whoami {
        self.node.security.whoami(&self.caller)
    }

    async fn oidc_login(self, _: CallContext) -> Option<OidcLogin> {
        self.node.security.oidc_login(&self.caller)
    }

    async fn accounts(self, _: CallContext) -> Result<Accounts, AccessError> {
        self.node.security.accounts()
    }

    async fn change_access(self, _: CallContext, request: AccessRequest) -> Result<AccessReply, AccessError> {
        self.node.security.change_access(&self.caller, request).await
    }

    async fn keyrings(self, _: CallContext) -> Result<KeySummaries, AccessError> {
        self.node.security.keyrings()
    }

    async fn exchange_security(self, _: CallContext, offer: SecurityOffer) -> Result<SecurityOffer, AccessError> {
        self.node.security.exchange(offer).await
    }
}
