//! A node's services, put together.
//!
//! Each service holds the few parts that it uses. All services build on [`Cluster`], which builds on [`LocalStore`].

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::join3;
use starling_gossip::{Gossip, View};
use starling_proto::names::{NamedNetwork, Names};
use starling_proto::network::Network;
use starling_storage::Store;
use tokio::sync::watch;

use crate::cluster::Cluster;
use crate::config::Config;
use crate::local_store::LocalStore;
use crate::local_store::pacer::Pacer;
use crate::runtime::chaos::Chaos;
use crate::runtime::counters::Counters;
use crate::runtime::environment::Environment;
use crate::services::anti_entropy::AntiEntropy;
use crate::services::anti_entropy::repair::Repairs;
use crate::services::bucket_config::BucketConfig;
use crate::services::bucket_settings::SettingsSync;
use crate::services::coordinator::Coordinator;
use crate::services::disk_check::DiskCheck;
use crate::services::disk_recovery::DiskReplacement;
use crate::services::disk_recovery::rebuild::Rebuild;
use crate::services::disk_recovery::restore_copies::Restoration;
use crate::services::feed::Feed;
use crate::services::health::Health;
use crate::services::hinted_handoff::HintedHandoff;
use crate::services::indexes::Indexes;
use crate::services::joining::Joining;
use crate::services::overwriting::Overwriting;
use crate::services::regions::Regions;
use crate::services::replica::Replica;
use crate::services::ring_change::RingChanges;
use crate::services::ring_change::force_remove::ForcedRemoval;
use crate::services::ring_change::init::{ClusterInit, Reservation};
use crate::services::ring_change::phases::Phases;
use crate::services::ring_change::streaming::Streaming;
use crate::services::sizes::Sizes;
use crate::services::stats::Stats;
use crate::services::tables::Tables;
use crate::services::tombstone_gc::TombstoneGc;
use crate::services::transactions::Transactions;
use crate::support::admission::Admission;
use crate::support::proposer::LayoutProposer;
use crate::support::security::{Security, SecurityParts};
use crate::support::telemetry::Telemetry;
use crate::support::tree_sync::TreeSync;

pub struct Node {
    pub cluster: Arc<Cluster>,
    pub counters: Arc<Counters>,
    pub admission: Arc<Admission>,
    pub coordinator: Arc<Coordinator>,
    pub replica: Replica,
    pub feed: Arc<Feed>,
    pub indexes: Arc<Indexes>,
    pub transactions: Arc<Transactions>,
    pub tables: Arc<Tables>,
    pub sizes: Arc<Sizes>,
    pub regions: Arc<Regions>,
    pub handoff: Arc<HintedHandoff>,
    pub tree_sync: Arc<TreeSync>,
    pub anti_entropy: Arc<AntiEntropy>,
    pub repairs: Arc<Repairs>,
    pub disk_check: Arc<DiskCheck>,
    pub tombstone_gc: Arc<TombstoneGc>,
    pub proposer: Arc<LayoutProposer>,
    pub phases: Arc<Phases>,
    pub streaming: Arc<Streaming>,
    pub ring_changes: Arc<RingChanges>,
    pub forced_removal: Arc<ForcedRemoval>,
    pub init: Arc<ClusterInit>,
    pub joining: Arc<Joining>,
    pub disks: Arc<DiskReplacement>,
    pub restoration: Arc<Restoration>,
    pub rebuild: Arc<Rebuild>,
    pub settings: Arc<SettingsSync>,
    pub bucket_config: Arc<BucketConfig>,
    pub overwriting: Arc<Overwriting>,
    pub health: Arc<Health>,
    pub stats: Stats,
    pub telemetry: Arc<Telemetry>,
    pub security: Arc<Security>,
    /// Set once the node serves HTTP.
    pub http_address: OnceLock<SocketAddr>,
    /// Injects faults, if the node was started with `--chaos`.
    pub chaos: Option<Arc<Chaos>>,
}

impl Node {
    /// Without `secured`, the node is open to everybody.
    pub fn new(
        config: Config,
        environment: Environment,
        store: Arc<Store>,
        gossip: watch::Receiver<Arc<View>>,
        secured: Option<SecurityParts>,
    ) -> Arc<Node> {
        let chaos = environment.chaos.clone();
        let names = Names::new(Arc::clone(&environment.resolver));
        let named = NamedNetwork { names: Arc::clone(&names), network: Arc::clone(&environment.network) };
        let below_tls: Arc<dyn Network> = match &chaos {
            Some(chaos) => chaos.network(Arc::new(named)),
            None => Arc::new(named),
        };
        let network = secured.as_ref().map_or_else(|| below_tls.clone(), |secured| secured.network(below_tls.clone()));
        let pacer = Pacer::new(config.handoff_rate, config.background_latency);
        let store = LocalStore::new(store, environment.clone(), pacer, &config.memory);
        let counters: Arc<Counters> = Arc::default();
        let admission = Admission::new(config.max_requests, config.max_request_bytes, &counters);
        let cluster = Cluster::new(config, store, names, network, gossip);
        if let (Some(chaos), Some(delays)) = (&chaos, cluster.config.chaos_round_trip) {
            let cluster = Arc::downgrade(&cluster);
            chaos.set_round_trips(Box::new(move |address| {
                cluster.upgrade().and_then(|cluster| cluster.injected_round_trip(delays, address)).unwrap_or_default()
            }));
        }
        let security = Security::new(cluster.clone(), secured, below_tls);
        let telemetry = Telemetry::new(cluster.clone());
        let coordinator = Coordinator::new(
            cluster.clone(),
            admission.clone(),
            counters.clone(),
            telemetry.clone(),
            security.signer(),
        );
        let handoff = HintedHandoff::new(cluster.clone(), counters.clone());
        let tree_sync = TreeSync::new(cluster.clone(), counters.clone());
        let anti_entropy = AntiEntropy::new(cluster.clone(), tree_sync.clone(), counters.clone());
        let proposer = LayoutProposer::new(cluster.clone());
        let phases = Phases::new(cluster.clone(), proposer.clone());
        let indexes = Indexes::new(cluster.clone(), coordinator.clone(), admission.clone(), security.clone());
        let streaming = Streaming::new(cluster.clone(), tree_sync.clone(), indexes.clone(), counters.clone());
        let reservation: Arc<Reservation> = Arc::default();
        let disks = DiskReplacement::new(cluster.clone(), proposer.clone());
        let transactions = Transactions::new(
            cluster.clone(),
            coordinator.clone(),
            admission.clone(),
            counters.clone(),
            telemetry.clone(),
        );
        let settings = SettingsSync::new(cluster.clone());
        let sizes = Sizes::new(cluster.clone(), coordinator.clone());
        let tables = Arc::new(Tables {
            cluster: cluster.clone(),
            coordinator: coordinator.clone(),
            admission: admission.clone(),
            counters: counters.clone(),
            telemetry: telemetry.clone(),
            security: security.clone(),
            indexes: indexes.clone(),
            transactions: transactions.clone(),
            settings: settings.clone(),
            sizes: sizes.clone(),
        });
        let health = Health::new(cluster.clone(), coordinator.clone(), security.clone(), environment);
        let rebuild = Rebuild::new(cluster.clone(), tree_sync.clone(), indexes.clone(), counters.clone());
        let bucket_config = BucketConfig::new(cluster.clone(), proposer.clone());
        let stats = Stats {
            health: health.clone(),
            cluster: cluster.clone(),
            admission: admission.clone(),
            coordinator: coordinator.clone(),
            handoff: handoff.clone(),
            indexes: indexes.clone(),
            anti_entropy: anti_entropy.clone(),
            counters: counters.clone(),
            security: security.clone(),
            chaos: chaos.clone(),
            started: Instant::now(),
        };
        Arc::new(Node {
            replica: Replica::new(&cluster.store, &counters, cluster.config.memory.replica_writes),
            feed: Feed::new(cluster.clone(), coordinator.clone(), admission.clone()),
            indexes,
            transactions,
            tables,
            sizes,
            regions: Regions::new(
                cluster.clone(),
                coordinator.clone(),
                proposer.clone(),
                security.clone(),
                bucket_config.clone(),
            ),
            repairs: Repairs::new(cluster.clone(), anti_entropy.clone()),
            disk_check: DiskCheck::new(cluster.clone(), counters.clone()),
            tombstone_gc: TombstoneGc::new(cluster.clone(), coordinator.clone(), proposer.clone(), counters.clone()),
            ring_changes: RingChanges::new(cluster.clone(), proposer.clone(), phases.clone(), streaming.clone()),
            forced_removal: ForcedRemoval::new(cluster.clone(), proposer.clone()),
            init: ClusterInit::new(cluster.clone(), reservation.clone()),
            joining: Joining::new(cluster.clone(), reservation, disks.clone()),
            restoration: Restoration::new(cluster.clone(), disks.clone()),
            disks,
            rebuild,
            overwriting: Overwriting::new(
                cluster.clone(),
                coordinator.clone(),
                bucket_config.clone(),
                settings.clone(),
                security.clone(),
            ),
            bucket_config,
            settings,
            cluster,
            counters,
            admission,
            coordinator,
            handoff,
            tree_sync,
            anti_entropy,
            proposer,
            phases,
            streaming,
            health,
            stats,
            telemetry,
            security,
            http_address: OnceLock::new(),
            chaos,
        })
    }

    /// Starts all background work.
    pub fn start(&self, gossip: Gossip) {
        let tasks = &self.cluster.tasks;
        self.security.start();
        tasks.spawn(Arc::clone(&self.cluster).announce(gossip));
        tasks.spawn_until_stopped(Arc::clone(&self.cluster).follow_addresses());
        tasks.spawn_until_stopped(Arc::clone(&self.cluster).watch_advertised_address());
        self.cluster.link_members();
        tasks.spawn_until_stopped(Arc::clone(&self.cluster).note_name());
        tasks.spawn_until_stopped(Arc::clone(&self.cluster).introduce());
        tasks.spawn_until_stopped(Arc::clone(&self.cluster).save_watermarks());
        tasks.spawn_until_stopped(Arc::clone(&self.cluster).follow_layout_log());
        tasks.spawn_until_stopped(Arc::clone(&self.joining).look_for_cluster());
        tasks.spawn_until_stopped(Arc::clone(&self.settings).follow_peers());
        tasks.spawn_until_stopped(Arc::clone(&self.phases).drive());
        tasks.spawn_until_stopped(Arc::clone(&self.streaming).copy_new_partitions());
        tasks.spawn_until_stopped(Arc::clone(&self.handoff).retarget_hints());
        tasks.spawn_until_stopped(Arc::clone(&self.handoff).deliver_hints());
        tasks.spawn_until_stopped(Arc::clone(&self.anti_entropy).compare_regularly());
        tasks.spawn_until_stopped(Arc::clone(&self.disk_check).scrub());
        tasks.spawn_until_stopped(Arc::clone(&self.rebuild).run());
        tasks.spawn_until_stopped(Arc::clone(&self.disks).replace_old_copy());
        tasks.spawn_until_stopped(Arc::clone(&self.disks).replace_damaged());
        tasks.spawn_until_stopped(Arc::clone(&self.restoration).follow());
        tasks.spawn_until_stopped(Arc::clone(&self.tombstone_gc).lead_rounds());
        tasks.spawn_until_stopped(Arc::clone(&self.tombstone_gc).release_abandoned());
        tasks.spawn_until_stopped(Arc::clone(&self.tombstone_gc).announce_empty());
        tasks.spawn_until_stopped(Arc::clone(&self.feed).trim_log());
        tasks.spawn_until_stopped(Arc::clone(&self.regions).follow_links());
        tasks.spawn_until_stopped(Arc::clone(&self.tables).take_censuses());
        tasks.spawn_until_stopped(Arc::clone(&self.cluster).follow_features());
        let (indexes, transactions) = (Arc::clone(&self.indexes).run(), Arc::clone(&self.transactions).sweep());
        tasks.spawn(join3(indexes, transactions, Arc::clone(&self.tables).clean_up()).map(drop));
    }
}
