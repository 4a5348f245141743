//! A node as a process: its directory, its ports, its signals.

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use futures::FutureExt as _;
use starling_gossip::Gossip;
use starling_gossip::transport::UdpTransport;
use starling_proto::network::Tcp;
use starling_security::{NodeTls, forbid_core_dumps};
use starling_storage::{DataDirectory, DirectoryError, Inheritance, Store};
use tokio::net::TcpListener;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::config::Config;
use crate::http::HttpListener;
use crate::lifecycle::{Ended, Parts, Running, gossip_parts};
use crate::node::Node;
use crate::process::descriptors;
use crate::process::inspection::{NextStart, inspect};
use crate::process::threads::Threads;
use crate::runtime::chaos::Chaos;
use crate::runtime::environment::Environment;
use crate::services::disk_recovery::RestartAs;
use crate::support::security::SecurityParts;
use crate::support::telemetry::otlp;

/// How long the process waits for RocksDB's own threads, which may wait for the disk.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs a node until it is asked to stop, fails, or has to restart. For a restart, the data directory already has the
/// new identity.
///
/// # Errors
/// Why the node could not start, or failed.
pub(crate) async fn run(mut config: Config, next_start: NextStart) -> anyhow::Result<Ended> {
    let open_files = descriptors::provide(&mut config)?;
    tracing::info!(limit = %bytesize::ByteSize(config.memory.limit), "chose the budgets by the memory limit");
    config.store.writers = Threads::of_this_machine(&config.memory).writers;
    let mut stop = pin!(Stop::listen()?.asked());
    let path = config.data_dir.clone();
    let tls = load_tls(&config)?;
    // Bind the ports before opening the store. Each opening begins a new run, which would be wasted if a port were
    // taken.
    let listener = Tcp::listen(config.listen).with_context(|| format!("cannot listen on {} (TCP)", config.listen))?;
    let mut http = HttpListener::bind(config.http.as_ref(), tls.clone(), config.security.mode)?;
    let (parts, secured) = tokio::select! {
        started = start(config, open_files, listener, tls) => started?,
        never = http.answer_probes() => match never {},
        // Allow a stop during the start, because a hung disk or name server can delay the start indefinitely.
        () = &mut stop => return Ok(Ended::Stopped),
    };
    let held = Arc::clone(&parts.store);
    let running = Running::start_with_security(parts, secured);
    // The reports under `/v1/` use this network to query all nodes.
    starling_admin::network::install(running.node().cluster.network());
    http.serve(running.node());
    export_traces(running.node());
    watch_health(running.node(), next_start);
    let ended = match running.run_until(stop.as_mut()).await {
        Ok(Ended::MustRestart(restart)) => prepare_restart(path, restart, stop.as_mut()).await,
        ended => ended,
    };
    // Closing the store releases the lock on the data directory, which had to be held until now.
    let closed = tokio::task::spawn_blocking(move || drop(held));
    if tokio::time::timeout(CLOSE_TIMEOUT, closed).await.is_err() {
        tracing::warn!(timeout = ?CLOSE_TIMEOUT, "ending although the store still waits for the disk");
    }
    match ended? {
        // If a stop signal arrived while the node was shutting down for a restart, stop instead. The restart would lose
        // the signal.
        Ended::MustRestart(_) if stop.as_mut().now_or_never().is_some() => Ok(Ended::Stopped),
        ended => Ok(ended),
    }
}

fn load_tls(config: &Config) -> anyhow::Result<Option<Arc<NodeTls>>> {
    let Some(files) = config.security.files.clone() else {
        return refuse_to_drop_tls(config).map(|()| None);
    };
    forbid_core_dumps();
    let has_client_authority = files.client_authority.is_some();
    // Keep only the message, which already includes its cause.
    let tls = NodeTls::load(files, &config.name).map_err(|error| anyhow::anyhow!("{error}"))?;
    if !has_client_authority {
        tracing::warn!("there is no authority for clients, so no user can log in here by certificate, not even root");
    }
    Ok(Some(tls))
}

/// Refuses to start without certificates on a directory that was used with TLS. A forgotten flag or an empty variable
/// must not open the data to everybody.
pub(crate) fn refuse_to_drop_tls(config: &Config) -> anyhow::Result<()> {
    anyhow::ensure!(
        !(config.security.is_automatic && SecurityParts::exist_in(&config.data_dir)),
        "{} belongs to a node with TLS, but no certificates are set: set `certs_dir`, or `tls = \"off\"` to open it to everybody",
        config.data_dir.display()
    );
    Ok(())
}

async fn start(
    config: Config,
    open_files: usize,
    listener: TcpListener,
    tls: Option<Arc<NodeTls>>,
) -> anyhow::Result<(Parts, Option<SecurityParts>)> {
    let environment = environment(&config);
    let store = open_store(&config, open_files, &environment).await?;
    let load = {
        let (config, environment) = (config.clone(), environment.clone());
        move || tls.map(|tls| SecurityParts::load(&config, environment, tls)).transpose()
    };
    let secured = environment.block(load).await??;
    let gossip = start_gossip(&config, &environment, &store, secured.as_ref()).await?;
    Ok((Parts { config, environment, store, gossip, listener: Box::new(listener) }, secured))
}

fn export_traces(node: &Node) {
    if let Some(collector) = node.cluster.config.tracing.collector.clone() {
        node.cluster.tasks.spawn_until_stopped(otlp::export(Arc::clone(&node.telemetry), collector));
    }
}

fn watch_health(node: &Node, next_start: NextStart) {
    let running = node.cluster.config.clone();
    let inspection = Box::new(move || inspect(&running, &next_start));
    node.cluster.tasks.spawn_until_stopped(Arc::clone(&node.health).watch(inspection));
    node.cluster.tasks.spawn_until_stopped(Arc::clone(&node.health).watch_feed(Arc::clone(&node.feed)));
}

/// Prepares the data directory for a restart. If the disk hangs, this waits until a stop signal arrives.
async fn prepare_restart(path: PathBuf, restart: RestartAs, stop: impl Future<Output = ()>) -> anyhow::Result<Ended> {
    let next = restart.clone();
    let prepared = tokio::task::spawn_blocking(move || request_reset(&path, &next));
    tokio::select! {
        prepared = prepared => {
            prepared??;
            Ok(Ended::MustRestart(restart))
        }
        () = stop => Ok(Ended::Stopped),
    }
}

/// Marks the data directory for a reset at the next start, if the restart needs a new directory.
fn request_reset(path: &Path, restart: &RestartAs) -> Result<(), DirectoryError> {
    match restart {
        RestartAs::SameDirectory(_) => Ok(()),
        RestartAs::EmptyDirectory(identity) => DataDirectory::request_reset(path, identity, Inheritance::Nothing),
        RestartAs::SalvagedDirectory(identity) => DataDirectory::request_reset(path, identity, Inheritance::Objects),
        RestartAs::NewNode(identity) => DataDirectory::request_reset(path, identity, Inheritance::HandedOff),
    }
}

fn environment(config: &Config) -> Environment {
    let environment = Environment::production();
    if !config.chaos {
        return environment;
    }
    tracing::warn!("started with --chaos: everybody who reaches this node can inject faults");
    let chaos = Arc::new(Chaos::default());
    let environment = chaos.environment(environment);
    tokio::spawn(async move { chaos.end_forgotten().await });
    environment
}

async fn open_store(config: &Config, open_files: usize, environment: &Environment) -> anyhow::Result<Arc<Store>> {
    let (path, name) = (config.data_dir.clone(), config.name.clone());
    let (rocks, limits, chaos) = (config.rocks, config.store, environment.chaos.clone());
    let through = move |engine| match chaos {
        Some(chaos) => chaos.engine(engine),
        None => engine,
    };
    let open = move || Store::open_directory_through(&path, &name, rocks, open_files, limits, through);
    let store = environment.block(open).await??;
    Ok(Arc::new(store))
}

async fn start_gossip(
    config: &Config,
    environment: &Environment,
    store: &Store,
    secured: Option<&SecurityParts>,
) -> anyhow::Result<Gossip> {
    let (settings, announcement) = gossip_parts(config, store, environment).await?;
    let started = match (secured, &environment.chaos) {
        (Some(secured), _) => Gossip::start_with_transport(settings, announcement, &secured.seal().transport()).await,
        (None, None) => Gossip::start(settings, announcement).await,
        (None, Some(chaos)) => {
            Gossip::start_with_transport(settings, announcement, &chaos.transport(UdpTransport)).await
        }
    };
    started.with_context(|| format!("cannot gossip on {} (UDP)", config.listen))
}

/// The signals that stop a node.
struct Stop {
    terminate: Signal,
    interrupt: Signal,
}

impl Stop {
    fn listen() -> anyhow::Result<Stop> {
        Ok(Stop { terminate: signal(SignalKind::terminate())?, interrupt: signal(SignalKind::interrupt())? })
    }

    async fn asked(mut self) {
        tokio::select! {
            _ = self.terminate.recv() => tracing::info!("asked to stop"),
            _ = self.interrupt.recv() => tracing::info!("interrupted; stopping"),
        }
    }
}
