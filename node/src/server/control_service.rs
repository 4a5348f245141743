//! The handlers of the control calls, which [`starling_proto::control::call`] declares with their permissions.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use starling_core::access::{Accounts, Need, Permission, Rights};
use starling_core::change::Change;
use starling_core::cut::{Cut, CutId};
use starling_core::ids::{ClusterId, DirectoryId, NodeId};
use starling_core::index::Definition;
use starling_core::layout::{BucketRules, Layout, LayoutChecksum, LayoutVersion, Member};
use starling_core::name::{BucketName, NodeName, ObjectKey, RegionName, UserName};
use starling_core::paging::Coverage;
use starling_core::region::{
    Findings, Holding, Inventory, LinkChange, LinkGaps, LinkOptions, LinkRequest, Patterns, Question, RegionId,
    Undelivered, Unreplicated,
};
use starling_core::ring::{Epoch, LogEntry};
use starling_core::rollback::Watermark;
use starling_core::settings::{AnySetting, Registers, Settings};
use starling_core::token::Partition;
use starling_core::transaction::SavedName;
use starling_core::tree::{Branch, Sum};
use starling_core::wall::{Lifetime, WallTime};
use starling_proto::access::{
    AccessCommand, AccessError, AccessReply, ExportedAccounts, KeySummaries, OidcLogin, SecurityOffer, WhoamiReply,
};
use starling_proto::calls::refusal;
use starling_proto::compat::control::audit_name;
use starling_proto::control::call::ControlService;
use starling_proto::control::{
    Accepted, BucketOverview, BucketRefusals, BucketSizes, BusiestKeys, ClusterView, Committed, ControlError,
    ControlRequest, ControlResponse, DrainStatus, ForceRemove, ForceRemoved, Init, InjectedFaults, NodeMetrics,
    NodeStatus, OverwriteError, PeerHealth, PeerProbe, PeerView, Plan, ProcessUsage, RebuildProgress, RefusedWrites,
    Registration, RegistrationError, RepairProgress, RepairScope, Requirement, RestoreCopies, RestoredCopies,
    SampleScope, SettingsChange, SettingsOptions, SilencedConnections, Tombstones, Transfers, Transition,
    UnfinishedTransactions, VerifiedIndexes, VerifiedPage,
};
use starling_proto::cut::Opening;
use starling_proto::data::RequestError;
use starling_proto::hello::Features;
use starling_proto::problems::NodeProblem;
use starling_proto::region::{
    Directions, Heartbeat, MarkOptions, Packed, RegionError, RegionsStatus, Shipment, TailPage, TailRequest, UploadId,
    UploadPart,
};
use starling_proto::rollback::Audited;
use starling_proto::trace::{Span, Trace};
use starling_proto::{ServerError, build_id};
use tarpc::RequestName as _;

use crate::local_store::listing::has_records;
use crate::node::Node;
use crate::runtime::chaos::Chaos;
use crate::runtime::lock;
use crate::server::compat::backups::{RecentCalls, check_backup, check_last_backup};
use crate::server::compat::bucket_types::{KnownTypes, LogTip};
use crate::services::coordinator::Request;
use crate::services::coordinator::table_items::client_key;
use crate::services::overwriting::Types;
use crate::services::regions::Gateway;
use crate::services::ring_change::rejoin::start_as_new_node;
use crate::services::{closed_partitions, stats};
use crate::support::security::Caller;

#[derive(Clone)]
pub struct Control {
    node: Arc<Node>,
    caller: Caller,
    types: KnownTypes,
    recent_calls: Arc<Mutex<RecentCalls>>,
    log_tip: Arc<Mutex<LogTip>>,
}

impl Control {
    pub fn new(node: &Arc<Node>, caller: Caller, types: KnownTypes) -> Control {
        Control { node: Arc::clone(node), caller, types, recent_calls: Arc::default(), log_tip: Arc::default() }
    }

    /// Answers a call if the caller has the permission, and writes the audit record of a call that changes something.
    pub async fn answer(self, request: ControlRequest) -> Result<ControlResponse, ServerError> {
        let accepted = self.clone().accept(&request).map_err(|error| refusal(build_id(), error.reason()));
        let Accepted { requirement, act, answer } = accepted?;
        let (security, caller) = (Arc::clone(&self.node.security), self.caller);
        match requirement {
            Requirement::User(need) => security.authorize(&caller, &need, audit_name(&request))?,
            Requirement::Peer => security.authorize_peer(&caller, audit_name(&request))?,
            Requirement::CertifiedNode => security.authorize_certified_node(&caller, audit_name(&request))?,
        }
        let is_old_backup =
            self.types.is_client_without_ordered_types() && lock(&self.recent_calls).record(request.name());
        if is_old_backup {
            Box::pin(check_backup(&self.node, self.types)).await?;
        }
        let Some(act) = act.filter(|_| security.tls().is_some()) else { return Ok(answer.await.0) };
        // Run the call in its own task, so that the audit record is written even if the caller disconnects.
        let recorded = self.node.cluster.tasks.spawn_for_request(async move {
            let (response, outcome) = answer.await;
            security.audit(&caller, &act, outcome);
            response
        });
        recorded.await.map_err(|panic| ServerError::new(ErrorKind::Other, panic.to_string()))
    }

    fn request(&self) -> Result<Request, ControlError> {
        let deadline = Instant::now() + self.node.cluster.config.request_timeout;
        self.node.coordinator.request(Trace::random(), deadline).map_err(|not_serving| unavailable(not_serving.into()))
    }

    fn rights(&self) -> Arc<Rights> {
        self.node.security.rights(&self.caller)
    }

    /// Reports name only keys that the caller could list, and can decode.
    fn may_see_key(&self) -> impl Fn(&ObjectKey) -> bool + use<> {
        let (rights, types) = (self.rights(), self.types);
        move |key| types.include(key.bucket()) && rights.allows(&Need::List(key.bucket().clone()))
    }

    fn gateway(&self, from: RegionId) -> Result<Gateway, RegionError> {
        self.types.check_region()?;
        Gateway::open(&self.node.cluster, &self.node.security, &self.caller, from)
    }

    fn chaos(&self) -> Result<&Chaos, ControlError> {
        let refused = "it was not started with --chaos, so no faults can be injected";
        self.node.chaos.as_deref().ok_or_else(|| ControlError::Invalid(refused.to_owned()))
    }

    /// Runs a call to its end, even if the operator disconnects, because the cluster must not stay half changed.
    async fn finish<T: Send + 'static, E: Send + 'static>(
        &self,
        call: impl Future<Output = Result<T, E>> + Send + 'static,
        panicked: impl FnOnce(String) -> E,
    ) -> Result<T, E> {
        let finished = self.node.cluster.tasks.spawn_for_request(call).await;
        finished.unwrap_or_else(|panic| Err(panicked(panic.to_string())))
    }
}

/// The other variants of [`ControlError`] would add advice about changes of the ring.
fn unavailable(error: RequestError) -> ControlError {
    ControlError::Invalid(error.to_string())
}

impl ControlService for Control {
    async fn status(self) -> NodeStatus {
        self.node.stats.status()
    }

    async fn cluster(self) -> ClusterView {
        self.node.stats.cluster_view()
    }

    async fn time(self) -> WallTime {
        self.node.cluster.expiry_time().now
    }

    async fn former_cluster_ids(self) -> Vec<ClusterId> {
        self.node.cluster.store.ring().map(|ring| ring.former_clusters().to_vec()).unwrap_or_default()
    }

    async fn lacks_majority(self) -> bool {
        let Ok(ring) = self.node.cluster.serving_ring() else { return true };
        let available = ring.members().into_keys().filter(|node| self.node.cluster.is_available(*node)).collect();
        let layout = ring.read();
        let copies = layout.replicas().at_most(layout.members().len());
        !Coverage::of_ring(layout, copies).has_majority(&available)
    }

    async fn init(self, request: Init) -> Result<Layout, ControlError> {
        let init = Arc::clone(&self.node.init);
        self.finish(async move { init.init(request).await }, ControlError::Internal).await
    }

    async fn candidate(self, cluster: ClusterId) -> Result<Member, ControlError> {
        self.node.init.candidate(cluster)
    }

    async fn adopt(self, layout: Layout) -> Result<LayoutChecksum, ControlError> {
        self.node.init.adopt(layout).await
    }

    async fn log(self, after: Epoch) -> Result<Vec<LogEntry>, ControlError> {
        let entries = self.node.cluster.log_page(after).await;
        let entries = entries.map_err(|error| ControlError::Internal(error.to_string()))?;
        Ok(self.types.adapt_log(entries, &mut lock(&self.log_tip)))
    }

    async fn stage(self, changes: Vec<Change>) -> Result<Plan, ControlError> {
        self.node.ring_changes.stage(changes).await
    }

    async fn unstage(self) -> Result<Vec<Change>, ControlError> {
        self.node.ring_changes.unstage().await
    }

    async fn plan(self) -> Result<Option<Plan>, ControlError> {
        self.node.ring_changes.plan().await
    }

    async fn commit(self, plan: LayoutChecksum) -> Result<Committed, ControlError> {
        let changes = Arc::clone(&self.node.ring_changes);
        self.finish(async move { changes.commit(plan).await }, ControlError::Internal).await
    }

    async fn change_rules(self, bucket: BucketName, rules: BucketRules) -> Result<Option<LayoutVersion>, ControlError> {
        let config = Arc::clone(&self.node.bucket_config);
        self.finish(async move { config.change_rules(bucket, rules).await }, ControlError::Internal).await
    }

    async fn transition(self) -> Result<Transition, ControlError> {
        self.node.ring_changes.transition().await
    }

    async fn transfers(self) -> Transfers {
        self.node.streaming.transfers().await
    }

    async fn repair(self, scope: RepairScope) -> Result<u64, ControlError> {
        self.node.repairs.start(scope)
    }

    async fn repair_progress(self, number: u64) -> Option<RepairProgress> {
        self.node.repairs.progress(number)
    }

    async fn verify(self, from: Partition) -> Result<VerifiedPage, ControlError> {
        let (mut page, may_see) = (self.node.disk_check.verify_from(from).await?, self.may_see_key());
        page.flaws.iter_mut().for_each(|flaw| flaw.key = flaw.key.take().filter(&may_see));
        Ok(page)
    }

    async fn verify_indexes(self, cursor: Option<u64>) -> Result<VerifiedIndexes, ControlError> {
        self.node.disk_check.verify_indexes(cursor).await
    }

    async fn register(self, request: Registration) -> Result<NodeId, RegistrationError> {
        let disks = Arc::clone(&self.node.disks);
        self.finish(async move { disks.register(request, false).await }, RegistrationError::Unavailable).await
    }

    async fn rebuild_progress(self) -> RebuildProgress {
        self.node.rebuild.progress()
    }

    async fn tombstones(self) -> Result<Tombstones, ControlError> {
        self.node.tombstone_gc.status().await
    }

    async fn settings(self) -> Settings {
        let rights = self.rights();
        self.node.cluster.store.settings().only_of(|bucket| rights.sees(bucket) && self.types.include(bucket))
    }

    async fn current_settings(self) -> Result<Settings, ControlError> {
        let current = self.node.cluster.require_current_settings().await;
        current.map_err(|stale| ControlError::Invalid(stale.to_string()))?;
        Ok(self.settings().await)
    }

    async fn change_settings(
        self,
        request: SettingsChange,
        options: SettingsOptions,
    ) -> Result<Registers, ControlError> {
        check_last_backup(&self.node, self.types, &request).await?;
        // Backups go on during an outage. If the time of a backup is lost, the backup only seems older than it is.
        let records_backup = request.changes.keys().all(|name| AnySetting::BACKUP_TIMES.contains(&name.as_str()));
        if options.allow_minority || records_backup {
            return self.node.settings.set(request).await;
        }
        let bucket = request.bucket.clone();
        Box::pin(self.node.bucket_config.check_majority(&bucket)).await?;
        let registers = self.node.settings.set(request).await?;
        Box::pin(self.node.bucket_config.confirm_majority(&bucket)).await?;
        Ok(registers)
    }

    async fn sync_bucket(self, bucket: BucketName) -> Result<Vec<NodeName>, ControlError> {
        self.node.bucket_config.sync_members(&bucket).await
    }

    async fn index_definitions(self) -> Result<Vec<(BucketName, Definition)>, ControlError> {
        let (all, rights) = (self.node.indexes.definitions().await?, self.rights());
        Ok(all.into_iter().filter(|(bucket, _)| rights.sees(bucket)).collect())
    }

    async fn bucket_overview(self) -> Result<BucketOverview, ControlError> {
        let mut overview = self.node.sizes.overview(&self.rights()).await?;
        overview.buckets.retain(|bucket, _| self.types.include(bucket));
        Ok(overview)
    }

    async fn has_run_transactions(self, buckets: Vec<BucketName>) -> Result<Option<bool>, ControlError> {
        self.node.coordinator.has_run_transactions(&self.request()?, &buckets).await.map_err(unavailable)
    }

    async fn shows_names(self) -> bool {
        // Every node with this feature also shows the names of transactions in scans and feeds.
        self.node.cluster.all_members_have(Features::NAMES_PER_USER)
    }

    async fn restore_names(self, names: Vec<SavedName>) -> Result<(), ControlError> {
        let restored = self.node.transactions.restore_names(&self.request()?, &names).await;
        restored.map_err(|error| match error {
            RequestError::Invalid(reason) => ControlError::Invalid(reason),
            error => ControlError::Waiting(error.to_string()),
        })
    }

    async fn open_cut(self, buckets: Vec<BucketName>, joins_after: Option<CutId>) -> Result<Opening, ControlError> {
        self.node.coordinator.open_cut(&self.request()?, &buckets, joins_after).await.map_err(unavailable)
    }

    async fn confirm_cut(self, buckets: Vec<BucketName>, cut: Cut, closes: bool) -> Result<bool, ControlError> {
        let confirmed = self.node.coordinator.confirm_cut(&self.request()?, &buckets, cut).await;
        if closes && let Err(error) = self.node.coordinator.end_cut(&self.request()?, cut).await {
            tracing::debug!(%error, "a cut stays open until its time is over");
        }
        confirmed.map_err(unavailable)
    }

    async fn last_cut(self) -> Cut {
        self.node.cluster.store.cut()
    }

    async fn lacks_bucket(self, bucket: BucketName) -> bool {
        let may_list = self.rights().allows(&Need::List(bucket.clone()));
        let read = self.node.cluster.store.read(move |store| has_records(store, &bucket));
        may_list && matches!(read.await, Ok(false))
    }

    async fn sample_sizes(self, scope: SampleScope) -> Option<BucketSizes> {
        self.node.sizes.sampler.sizes(scope).await
    }

    async fn ensure_overwriting(self, bucket: BucketName, ttl: Option<Duration>) -> Result<bool, OverwriteError> {
        let ttl =
            ttl.map(Lifetime::try_from).transpose().map_err(|error| OverwriteError::Invalid(error.to_string()))?;
        self.node.overwriting.ensure(&self.caller, bucket, ttl, Types::Named).await
    }

    async fn prepare_overwriting(self, bucket: BucketName) -> Result<(), ControlError> {
        self.node.overwriting.prepare(&self.caller, &bucket).await
    }

    async fn force_plan(self, dead: BTreeSet<NodeName>) -> Result<Plan, ControlError> {
        self.node.forced_removal.plan(&dead).await
    }

    async fn force(self, request: ForceRemove) -> Result<ForceRemoved, ControlError> {
        let removal = Arc::clone(&self.node.forced_removal);
        self.finish(async move { removal.remove(request).await }, ControlError::Internal).await
    }

    async fn drain(self, wanted: bool) -> DrainStatus {
        self.node.coordinator.drain(wanted)
    }

    async fn metrics(self) -> NodeMetrics {
        self.node.stats.metrics()
    }

    async fn probe_peers(self) -> Vec<PeerProbe> {
        self.node.stats.reach_peers().await
    }

    async fn peer_health(self) -> BTreeMap<NodeId, PeerHealth> {
        self.node.cluster.peer_health()
    }

    async fn round_trips(self) -> BTreeMap<NodeId, Duration> {
        self.node.cluster.round_trips()
    }

    async fn refused_writes(self) -> Vec<RefusedWrites> {
        let (mut refused, may_see) = (self.node.coordinator.refused_writes.recent(Instant::now()), self.may_see_key());
        refused.retain(|writes| may_see(&writes.key));
        refused
    }

    async fn bucket_refusals(self) -> Vec<BucketRefusals> {
        let (refused, may_see) = (self.node.coordinator.refused_writes.recent(Instant::now()), self.may_see_key());
        let mut refusals: Vec<BucketRefusals> = refused.into_iter().map(BucketRefusals::from).collect();
        refusals.retain(|refused| self.types.include(&refused.bucket));
        refusals.iter_mut().for_each(|bucket| bucket.key = bucket.key.take().filter(&may_see));
        refusals
    }

    async fn problems(self) -> Vec<NodeProblem> {
        self.node.health.problems_after_inspection().await.into_iter().map(NodeProblem::from).collect()
    }

    async fn process_usage(self) -> ProcessUsage {
        stats::process_usage()
    }

    async fn displaced_nodes(self) -> Vec<PeerView> {
        self.node.stats.displaced_nodes()
    }

    async fn http_address(self) -> Option<SocketAddr> {
        self.node.http_address.get().copied()
    }

    async fn busiest_keys(self) -> BusiestKeys {
        let (mut busiest, may_see) = (self.node.telemetry.keys.busiest(Instant::now()), self.may_see_key());
        busiest.keys.retain(|busy| may_see(&busy.key));
        busiest.keys.iter_mut().for_each(|busy| busy.key = client_key(&busy.key));
        busiest
    }

    async fn spans(self, trace: u128) -> Vec<Span> {
        self.node.telemetry.tracer.spans_of(trace)
    }

    async fn regions(self) -> RegionsStatus {
        self.types.adapt_regions(self.node.regions.fresh_status().await)
    }

    async fn link_gaps(self) -> Result<LinkGaps, ControlError> {
        self.node.regions.gaps().await
    }

    async fn link_region(self, request: LinkRequest, options: LinkOptions) -> Result<(), ControlError> {
        self.node.regions.link(request, &options).await
    }

    async fn change_link(self, name: RegionName, change: LinkChange) -> Result<(), ControlError> {
        self.node.regions.change_link(&name, change).await
    }

    async fn unlink_region(self, name: RegionName) -> Result<(), ControlError> {
        self.node.regions.change(|mesh, _| mesh.unlinked(&name)).await
    }

    async fn region_tail(self, tail: TailRequest) -> Result<TailPage, ControlError> {
        let page = self.node.regions.tail(tail).await?;
        Ok(self.types.adapt_tail(page))
    }

    async fn mark_copied(self, bucket: BucketName) -> Result<bool, ControlError> {
        let now = self.node.cluster.expiry_time().now;
        let is_linked = Box::pin(self.node.regions.mark_restored(bucket.clone(), Some(now))).await?;
        // Any member may get the repetition of a write, or of an import of counters. Gossip brings the mark to the
        // members that do not answer.
        self.node.bucket_config.sync_members(&bucket).await?;
        Ok(is_linked)
    }

    async fn has_mark(self, bucket: BucketName) -> Result<bool, ControlError> {
        Ok(self.rights().sees(&bucket) && Box::pin(self.node.regions.is_marked(&bucket)).await?)
    }

    async fn drain_links(self, bucket: BucketName, directions: Directions) -> Result<Option<String>, ControlError> {
        Ok(self.node.regions.drain_links(&bucket, directions).await)
    }

    async fn drain_member(self, to: RegionId, epoch: Epoch) -> Option<String> {
        self.node.regions.drain_member(to, epoch).await
    }

    async fn link_drain(self, from: RegionId) -> Result<Option<String>, RegionError> {
        self.gateway(from)?;
        Ok(self.node.regions.drain_to(from).await)
    }

    async fn link_copied(
        self,
        from: RegionId,
        buckets: Vec<BucketName>,
        options: MarkOptions,
    ) -> Result<(), RegionError> {
        self.gateway(from)?;
        self.node.regions.adopt_marks(from, buckets, &options.times).await
    }

    async fn link_inventory(self, buckets: Patterns) -> Result<Inventory, RegionError> {
        self.types.check_region()?;
        self.node.regions.answer_inventory(&self.caller, &buckets).await
    }

    async fn link_unreplicated(self, buckets: Patterns) -> Result<Unreplicated, RegionError> {
        self.types.check_region()?;
        self.node.regions.answer_unreplicated(&self.caller, &buckets).await
    }

    async fn link_heartbeat(self, from: RegionId, known: Option<u64>) -> Result<Heartbeat, RegionError> {
        self.gateway(from)?.heartbeat(&self.node.security, known)
    }

    async fn link_ship(self, from: RegionId, shipment: Shipment) -> Result<Vec<Result<(), Undelivered>>, RegionError> {
        self.gateway(from)?.receive(&self.node.admission, shipment).await
    }

    async fn link_upload(self, from: RegionId, part: UploadPart) -> Result<usize, RegionError> {
        self.gateway(from)?;
        Ok(self.node.regions.uploads.append(from.origin, part, Instant::now()))
    }

    async fn link_ship_upload(
        self,
        from: RegionId,
        shipment: Shipment,
        upload: UploadId,
    ) -> Result<Vec<Result<(), Undelivered>>, RegionError> {
        self.node
            .regions
            .uploads
            .deliver(self.gateway(from)?, &self.node.admission, shipment, (from.origin, upload))
            .await
    }

    async fn link_offer(self, from: RegionId, versions: Packed) -> Result<Vec<Holding>, RegionError> {
        self.gateway(from)?.holdings(&self.node.admission, versions).await
    }

    async fn link_sums(self, from: RegionId, branches: Vec<Branch>) -> Result<Vec<Option<Sum>>, RegionError> {
        self.gateway(from)?.sums(branches).await
    }

    async fn link_survey(self, from: RegionId, question: Question) -> Result<Findings, RegionError> {
        self.gateway(from)?.survey(question).await
    }

    async fn link_audit(
        self,
        from: RegionId,
        seen: Vec<Watermark>,
        directories: BTreeSet<DirectoryId>,
    ) -> Result<Audited, RegionError> {
        self.gateway(from)?.audit(from, &seen, &directories).await
    }

    async fn link_filled(
        self,
        from: RegionId,
        revision: Epoch,
        buckets: BTreeSet<BucketName>,
    ) -> Result<u32, RegionError> {
        self.gateway(from)?;
        Ok(self.node.regions.count_filled(from, revision, &buckets).await)
    }

    async fn inject_faults(self, faults: Option<InjectedFaults>) -> Result<InjectedFaults, ControlError> {
        let chaos = self.chaos()?;
        if let Some(faults) = faults {
            chaos.set(faults);
        }
        Ok(chaos.faults())
    }

    async fn start_as_new_node(self) -> Result<(), ControlError> {
        start_as_new_node(&self.node.cluster, &self.node.disks)
    }

    async fn take_place(self) -> Result<DirectoryId, ControlError> {
        let disks = Arc::clone(&self.node.disks);
        self.finish(async move { disks.take_place().await }, ControlError::Internal).await
    }

    async fn register_confirmed(self, request: Registration) -> Result<NodeId, RegistrationError> {
        let disks = Arc::clone(&self.node.disks);
        self.finish(async move { disks.register(request, true).await }, RegistrationError::Unavailable).await
    }

    async fn collected_since(self, epoch: Epoch) -> Result<BTreeSet<Partition>, ControlError> {
        let collected = self.node.cluster.store.read(move |store| store.partitions_collected_since(epoch)).await;
        collected.map_err(|error| ControlError::Internal(error.to_string()))
    }

    async fn closed_partitions(self) -> Vec<Partition> {
        self.node.cluster.store.closed_partitions().into_iter().collect()
    }

    async fn unfinished_transactions(
        self,
        closed: BTreeSet<Partition>,
    ) -> Result<UnfinishedTransactions, ControlError> {
        let mut found = closed_partitions::unfinished_transactions(&self.node.cluster, &closed).await?;
        let may_see = self.may_see_key();
        for (_, key) in found.parts.iter_mut().flat_map(|part| &mut part.keys) {
            *key = key.take().filter(&may_see);
        }
        Ok(found)
    }

    async fn reopen_partitions(self) -> Result<Vec<Partition>, ControlError> {
        closed_partitions::reopen(&self.node.cluster, &self.node.indexes).await
    }

    async fn restore_copies(self, request: RestoreCopies) -> Result<RestoredCopies, ControlError> {
        let restoration = Arc::clone(&self.node.restoration);
        self.finish(async move { restoration.restore(request).await }, ControlError::Internal).await
    }

    async fn prepare_restored(self, log: Vec<LogEntry>) -> Result<(), ControlError> {
        self.node.restoration.prepare(log).await
    }

    async fn silence_connections(self, connections: SilencedConnections) -> Result<(), ControlError> {
        self.chaos()?.silence(connections);
        Ok(())
    }

    async fn layout(self) -> Option<Layout> {
        let rights = self.rights();
        self.node.cluster.store.layout().map(|layout| layout.with_rules_of(|bucket| rights.sees(bucket)))
    }

    async fn whoami(self) -> WhoamiReply {
        self.node.security.whoami(&self.caller)
    }

    async fn oidc_login(self) -> Option<OidcLogin> {
        self.node.security.oidc_login(&self.caller)
    }

    async fn accounts(self) -> Result<Accounts<Permission>, AccessError> {
        self.node.security.accounts()
    }

    async fn export_accounts(self) -> Result<ExportedAccounts, AccessError> {
        self.node.security.export_accounts(&self.caller).await
    }

    async fn removed_users(self) -> Result<Vec<UserName>, AccessError> {
        self.node.security.removed_users().await
    }

    async fn change_access(self, request: AccessCommand) -> Result<AccessReply, AccessError> {
        self.node.security.change_access(&self.caller, request).await
    }

    async fn create_access_key(
        self,
        user: UserName,
        lifetime: Duration,
        label: String,
    ) -> Result<AccessReply, AccessError> {
        self.node.security.create_access_key(&self.caller, user, lifetime, label).await
    }

    async fn keyrings(self) -> Result<KeySummaries, AccessError> {
        self.node.security.keyrings()
    }

    async fn exchange_security(self, offer: SecurityOffer) -> Result<SecurityOffer, AccessError> {
        self.node.security.exchange(offer).await
    }
}
