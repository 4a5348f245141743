//! The life of a node: start, serve, stop.

use std::sync::Arc;
use std::time::Duration;

use starling_gossip::{Address, Announcement, Gossip, HintTargets, Settings, ShortText, Standing, Timing};
use starling_proto::build_id;
use starling_proto::hello::PROTOCOLS;
use starling_proto::network::Listener;
use starling_storage::{Health, Store};
use tracing::Instrument;

use crate::cluster::own_address;
use crate::cluster::{Cluster, quorum_upgrade};
use crate::config::{Config, TlsMode};
use crate::local_store::LocalStore;
use crate::node::Node;
use crate::runtime::environment::Environment;
use crate::server::accept_connections;
use crate::services::disk_recovery::RestartAs;
use crate::support::security::SecurityParts;

/// How long a stopping node waits for requests in flight, and then for its tasks.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a stopping node gossips that it is leaving. After that, it waits for the requests in flight.
const LEAVE_NOTICE: Duration = Duration::from_millis(500);

/// How long a stopping node waits until its disk has finished the last writes.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a node that started on a full disk looks for free space.
const SPACE_INTERVAL: Duration = Duration::from_secs(5);

/// What a node is made of.
pub struct Parts {
    pub config: Config,
    pub environment: Environment,
    pub store: Arc<Store>,
    /// Started with the settings and the announcement of [`gossip_parts`].
    pub gossip: Gossip,
    /// Accepts connections to the configuration's `advertise`.
    pub listener: Box<dyn Listener>,
}

/// Why a healthy node has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ended {
    /// It was asked to stop.
    Stopped,
    /// It has to restart with another identity or directory.
    MustRestart(RestartAs),
}

/// The node was asked to stop, and its disk does not answer.
#[derive(Debug, thiserror::Error)]
#[error(
    "stopped without closing the store, because its disk has not finished the last writes within {} s; no acknowledged \
     write is lost; check the disk before the next start",
    CLOSE_TIMEOUT.as_secs()
)]
struct DiskHangs;

/// A started node. Dropping it stops nothing: see [`Running::run_until`].
pub struct Running {
    node: Arc<Node>,
}

impl Running {
    /// Starts a node without TLS on the current runtime.
    pub fn start(parts: Parts) -> Running {
        Running::start_with_security(parts, None)
    }

    /// Starts a node on the current runtime. With `secured`, its gossip has to use [`SecurityParts::seal`].
    ///
    /// # Panics
    /// If the configuration turns TLS on, and `secured` is missing.
    pub fn start_with_security(parts: Parts, secured: Option<SecurityParts>) -> Running {
        assert!(secured.is_some() || parts.config.security.mode == TlsMode::Off, "TLS is configured, but not loaded");
        let Parts { config, environment, store, gossip, listener } = parts;
        let node = Node::new(config, environment, store, gossip.view(), secured);
        let tasks = &node.cluster.tasks;
        tasks.span().in_scope(|| log_start(&node.cluster));
        tasks.spawn_until_stopped(accept_connections(Arc::clone(&node), listener));
        node.start(gossip);
        Running { node }
    }

    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Runs until `stop`, or until the node fails or has to restart. Then stops it in order.
    ///
    /// # Errors
    /// Why the node failed.
    pub async fn run_until(self, stop: impl Future<Output = ()>) -> anyhow::Result<Ended> {
        let node = &self.node;
        async {
            let ended = tokio::select! {
                () = stop => Ok(Ended::Stopped),
                restart = node.disks.restart_due() => Ok(Ended::MustRestart(restart)),
                () = space_changed(&node.cluster.store) => {
                    Ok(Ended::MustRestart(RestartAs::SameDirectory(node.cluster.store.identity().clone())))
                }
                failure = failed(&node.cluster) => Err(failure),
            };
            if matches!(ended, Ok(Ended::Stopped)) {
                leave_load_balancers(node).await;
            }
            match (ended, shut_down(node).await) {
                (Ok(Ended::Stopped), Err(hangs)) => Err(hangs.into()),
                (ended, _) => ended,
            }
        }
        .instrument(node.cluster.tasks.span().clone())
        .await
    }
}

/// How a node gossips at its start, and what it announces. Waits until `advertise` resolves; an IP address is not looked
/// up.
///
/// # Errors
/// If `advertise` is not an address.
pub async fn gossip_parts(
    config: &Config,
    store: &Store,
    environment: &Environment,
) -> anyhow::Result<(Settings, Announcement)> {
    let announcement = Announcement {
        name: config.name.clone(),
        zone: config.zone.clone(),
        run: store.run(),
        address: config.advertise.parse::<Address>()?,
        protocol: PROTOCOLS.oldest..=PROTOCOLS.newest,
        features: config.features().0 | quorum_upgrade::announced_at_start(store).0,
        build: ShortText::new(build_id()),
        cluster: store.cluster(),
        layout: store.layout().map(|layout| layout.version()),
        log: store.ring().map(|ring| (ring.epoch(), ring.tip())),
        hints_for: store.hints().into_keys().collect::<HintTargets>(),
        is_rebuilding: store.rebuilding_count() > 0,
        catalog: store.catalog().checksum(),
        is_drained: false,
        settings: store.settings_checksum(),
        standing: Standing::Starting,
    };
    let settings = Settings {
        cluster_name: config.cluster_name.clone(),
        node: store.identity().node,
        // The generation must increase at each start. Use the time, because the run counter goes back if the directory
        // is an old copy.
        generation: environment.wall.now().0,
        listen: config.listen,
        advertise: own_address::find(config, store, &*environment.resolver).await,
        // Seeds that are host names are added later, once they resolve.
        seeds: config.seeds.iter().filter_map(|seed| seed.parse().ok()).collect(),
        timing: Timing::default(),
    };
    Ok((settings, announcement))
}

fn log_start(cluster: &Cluster) {
    let (listen, run) = (cluster.config.listen, cluster.store.run());
    match (cluster.config.security.mode, cluster.config.exposed_address()) {
        (TlsMode::Off, Some(listen)) => tracing::warn!(
            %listen,
            "connections are neither encrypted nor authenticated: use trusted networks only, or set `certs_dir` (docs/guide/security.md)"
        ),
        (TlsMode::Prefer, _) => tracing::warn!("plain text needs no login until `tls` is `require`"),
        (TlsMode::Off, None) | (TlsMode::Require, _) => {}
    }
    let placed = cluster.store.ring().and_then(|ring| Some(ring.members().get(&cluster.id())?.zone.clone()));
    if let Some(placed) = placed.filter(|placed| *placed != cluster.config.zone) {
        let (name, zone) = (&cluster.config.name, &cluster.config.zone);
        tracing::warn!(%zone, %placed, "the data stays placed for another zone until `starling cluster zone {name}={zone}` and a commit");
    }
    let (id, directory, start) = (cluster.id(), run.directory, run.counter);
    let path = cluster.config.data_dir.display();
    tracing::info!(%listen, %id, %directory, %path, start, build = build_id(), "started");
}

/// Returns when the store or gossip has failed, so that the node cannot continue. After a store failure, only a restart
/// shows what is on the disk (R13). Without gossip, the node would never notice that other nodes die. A retired
/// directory is not a failure: the node stays up to say why it does not serve.
async fn failed(cluster: &Cluster) -> anyhow::Error {
    let mut gossip = cluster.watch_gossip();
    let gossip_ended = async { while gossip.changed().await.is_ok() {} };
    tokio::select! {
        () = gossip_ended => anyhow::anyhow!("gossip has ended, on {} (UDP)", cluster.config.listen),
        reason = store_failed(&cluster.store) => anyhow::anyhow!("the store has failed: {reason}"),
    }
}

async fn store_failed(store: &Store) -> String {
    let mut health = store.health();
    loop {
        if let Health::Failed { reason } = &*health.borrow_and_update() {
            return reason.clone();
        }
        if health.changed().await.is_err() {
            // This cannot happen, because the borrowed store holds the sender.
            std::future::pending::<()>().await;
        }
    }
}

/// Returns when the node should restart because its disk has filled up, or has space again. After a commit has run out
/// of space, a restart lets the store serve reads again. Once a read-only store has space, a restart lets it accept
/// writes again.
async fn space_changed(store: &LocalStore) {
    if store.is_read_only() {
        tracing::error!("the disk is full: this node serves reads, and refuses everything else until there is space");
        loop {
            tokio::time::sleep(SPACE_INTERVAL).await;
            // Treat a failed check as a full disk.
            if store.read(|store| Ok(store.has_room())).await.unwrap_or(false) {
                return;
            }
        }
    }
    // The wait cannot fail, because the borrowed store holds the sender.
    drop(store.health().wait_for(|health| matches!(health, Health::OutOfSpace { .. })).await);
}

/// Fails the readiness probe, and keeps serving until load balancers have noticed.
async fn leave_load_balancers(node: &Node) {
    let (Cluster { tasks, config, .. }, is_in_rotation) = (&*node.cluster, node.health.is_in_rotation());
    tasks.unready.cancel();
    if is_in_rotation {
        tracing::info!(delay = ?config.shutdown_delay, "serving until load balancers have noticed the stop");
        tokio::time::sleep(config.shutdown_delay).await;
    }
}

/// Refuses new requests, finishes those in flight, ends all tasks, and closes the store.
///
/// # Errors
/// [`DiskHangs`] if the store cannot be closed in time.
async fn shut_down(node: &Node) -> Result<(), DiskHangs> {
    let Cluster { tasks, store, .. } = &*node.cluster;
    tasks.draining.cancel();
    tokio::time::sleep(LEAVE_NOTICE).await;
    if tokio::time::timeout(STOP_TIMEOUT, node.admission.close()).await.is_err() {
        tracing::warn!(timeout = ?STOP_TIMEOUT, "stopping although requests are still in flight");
    }
    tasks.stopping.cancel();
    if tokio::time::timeout(STOP_TIMEOUT, tasks.ended()).await.is_err() {
        tracing::warn!(timeout = ?STOP_TIMEOUT, "stopping although tasks are still running");
    }
    let closed = async {
        store.drain().await;
        store.close().await;
    };
    if tokio::time::timeout(CLOSE_TIMEOUT, closed).await.is_err() {
        tracing::error!(timeout = ?CLOSE_TIMEOUT, "stopping although the disk has not finished the last writes");
        return Err(DiskHangs);
    }
    tracing::info!("stopped");
    Ok(())
}

#[cfg(test)]
mod tests {
    use starling_core::ids::{DirectoryId, NodeId};
    use starling_storage::{Identity, MemoryDisk, MemoryEngine, StoreLimits};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_node_that_only_reads_restarts_once_its_disk_takes_new_data() {
        let disk = MemoryDisk::default();
        disk.set_free_bytes(1 << 40);
        let open = || {
            let identity = Identity { name: "n1".parse().unwrap(), node: NodeId(1), directory: DirectoryId(1) };
            let engine = Arc::new(MemoryEngine::open(disk.clone()));
            Arc::new(Store::open_engine(engine, identity, StoreLimits::default()).unwrap())
        };
        drop(open());
        disk.refuse_writes(true);
        let store = LocalStore::new(
            open(),
            Environment::production(),
            crate::local_store::pacer::Pacer::new(1 << 20, Duration::MAX),
            &crate::runtime::memory::MemoryBudgets::of(1 << 30),
        );
        assert!(store.is_read_only());
        let restart = tokio::time::timeout(10 * SPACE_INTERVAL, space_changed(&store)).await;
        assert!(restart.is_err(), "a restart does not help while the disk refuses writes");
        disk.refuse_writes(false);
        tokio::time::timeout(10 * SPACE_INTERVAL, space_changed(&store)).await.unwrap();
    }
}
