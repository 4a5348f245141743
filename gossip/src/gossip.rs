//! The gossip handle, and the task behind it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use chitchat::transport::{Transport, UdpTransport};
use chitchat::{Chitchat, ChitchatHandle, NodeState, spawn_chitchat};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use crate::announcement::Announcement;
use crate::encoding;
use crate::error::GossipError;
use crate::seed_contacts::SeedContacts;
use crate::settings::Settings;
use crate::socket::BoundSocket;
use crate::view::View;
use crate::view_builder::{ChitchatNode, ViewBuilder};

/// Timeout of the shutdown, which has to wait only for a datagram that is being sent.
pub(crate) const STOP_LIMIT: Duration = Duration::from_secs(5);

/// The gossip of this node. It ends when the handle is shut down or dropped.
pub struct Gossip {
    address: SocketAddr,
    announcement: watch::Sender<Announcement>,
    seeds: watch::Sender<BTreeSet<SocketAddr>>,
    view: watch::Receiver<Arc<View>>,
    task: JoinHandle<Result<(), GossipError>>,
}

impl Gossip {
    /// Starts gossip over UDP.
    ///
    /// # Errors
    /// [`GossipError::Settings`] or [`GossipError::Bind`].
    pub async fn start(settings: Settings, announcement: Announcement) -> Result<Gossip, GossipError> {
        Self::start_with_transport(settings, announcement, &UdpTransport).await
    }

    /// Starts gossip over another transport.
    ///
    /// # Errors
    /// Like [`Gossip::start`].
    pub async fn start_with_transport(
        settings: Settings,
        announcement: Announcement,
        transport: &dyn Transport,
    ) -> Result<Gossip, GossipError> {
        settings.check()?;
        let socket = BoundSocket::bind(transport, settings.listen).await?;
        let config = settings.chitchat(socket.local().port());
        let own = config.chitchat_id.clone();
        let started = spawn_chitchat(config, key_values(&announcement), &socket).await;
        let handle = started.map_err(|source| GossipError::Start { source: source.into() })?;
        let view_builder = ViewBuilder::new(own, settings.timing.patience, Instant::now());
        let (announcement, announcements) = watch::channel(announcement);
        let (seeds, present_seeds) = watch::channel(settings.seeds);
        let (views, view) = watch::channel(Arc::default());
        let seed_contacts = SeedContacts::default();
        let mut task = GossipTask { handle, announcements, seeds: present_seeds, seed_contacts, views, view_builder };
        task.update().await;
        let task = tokio::spawn(task.run(settings.timing.interval));
        Ok(Gossip { address: socket.local(), announcement, seeds, view, task })
    }

    /// The local gossip address, with the bound port.
    pub fn local_address(&self) -> SocketAddr {
        self.address
    }

    /// The current view of the cluster, and each later one. The first view already contains this node. The channel
    /// closes when gossip ends: after [`Gossip::shutdown`], or after a failure, which `shutdown` then returns. A node
    /// without gossip should stop.
    pub fn view(&self) -> watch::Receiver<Arc<View>> {
        self.view.clone()
    }

    /// Changes this node's announcement. Returns immediately; the next rounds of gossip deliver what changed. Other
    /// nodes may miss an announcement that is soon replaced by another one. `change` must not block or use this handle.
    pub fn update(&self, change: impl FnOnce(&mut Announcement)) {
        self.announcement.send_if_modified(|current| {
            let before = current.clone();
            change(current);
            *current != before
        });
    }

    /// Replaces the seed addresses. A seed is not contacted while a live node is known at its address.
    pub fn set_seeds(&self, seeds: BTreeSet<SocketAddr>) {
        self.seeds.send_if_modified(|current| {
            let changed = *current != seeds;
            *current = seeds;
            changed
        });
    }

    /// Stops gossip and waits until the socket is closed. Other nodes only notice the silence, so announce
    /// [`Standing::Leaving`] a few rounds before.
    ///
    /// [`Standing::Leaving`]: crate::Standing::Leaving
    ///
    /// # Errors
    /// [`GossipError::Ended`] if gossip has already failed, [`GossipError::SlowStop`] after 5 s.
    pub async fn shutdown(self) -> Result<(), GossipError> {
        let Gossip { announcement, task, .. } = self;
        drop(announcement);
        task.await.unwrap_or_else(|panic| Err(GossipError::Ended { reason: panic.to_string() }))
    }
}

fn key_values(announcement: &Announcement) -> Vec<(String, String)> {
    encoding::encode(announcement).into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

/// Passes announcements to chitchat and publishes views, until the handle is gone.
struct GossipTask {
    handle: ChitchatHandle,
    announcements: watch::Receiver<Announcement>,
    seeds: watch::Receiver<BTreeSet<SocketAddr>>,
    seed_contacts: SeedContacts,
    views: watch::Sender<Arc<View>>,
    view_builder: ViewBuilder,
}

impl GossipTask {
    async fn run(mut self, every: Duration) -> Result<(), GossipError> {
        let mut ticks = interval(every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        // Chitchat reports changes of live nodes only. The periodic updates pick up changes of dead nodes.
        let mut live = self.handle.chitchat().lock().await.live_nodes_watcher();
        let mut ended = pin!(self.handle.termination_watcher());
        loop {
            tokio::select! {
                changed = self.announcements.changed() => if changed.is_err() { return self.stop().await },
                outcome = &mut ended => return Err(failure(outcome)),
                Ok(()) = live.changed() => {}
                _ = ticks.tick() => self.contact_seeds(),
            }
            self.update().await;
        }
    }

    fn contact_seeds(&mut self) {
        let live: BTreeSet<SocketAddr> = self.views.borrow().live().map(|peer| peer.run.gossip).collect();
        for seed in self.seed_contacts.next_round(&self.seeds.borrow(), &live) {
            // This fails only if gossip has ended, which `run` notices.
            drop(self.handle.gossip(seed));
        }
    }

    async fn update(&mut self) {
        let chitchat = self.handle.chitchat();
        let mut chitchat = chitchat.lock().await;
        publish_announcement(&self.announcements.borrow_and_update(), chitchat.self_node_state());
        let view = self.view_builder.update(Instant::now(), nodes(&chitchat));
        drop(chitchat);
        self.publish_view(view);
    }

    fn publish_view(&self, view: View) {
        self.views.send_if_modified(|current| {
            if view.conflicts != current.conflicts {
                let conflicts: Vec<String> = view.conflicts.iter().map(|conflict| view.describe(conflict)).collect();
                tracing::warn!(?conflicts, "conflicts between nodes have changed");
            }
            let changed = **current != view;
            if changed {
                *current = Arc::new(view);
            }
            changed
        });
    }

    async fn stop(self) -> Result<(), GossipError> {
        let ended = self.handle.termination_watcher();
        // This fails if gossip has already ended.
        let _ = self.handle.initiate_shutdown();
        match timeout(STOP_LIMIT, ended).await {
            Ok(Ok(())) => Ok(()),
            Ok(failed) => Err(failure(failed)),
            Err(_) => {
                self.handle.abort();
                Err(GossipError::SlowStop)
            }
        }
    }
}

/// Writes the announcement into chitchat's state, which ignores equal values. This happens at every update, even if the
/// announcement has not changed: a node that restarts with a generation that was used before receives its old
/// announcement from its peers, and chitchat accepts that as the node's own state.
fn publish_announcement(announcement: &Announcement, state: &mut NodeState) {
    for (key, value) in encoding::encode(announcement) {
        state.set(key, value);
    }
}

fn nodes(chitchat: &Chitchat) -> impl Iterator<Item = ChitchatNode<'_>> {
    let live: BTreeSet<_> = chitchat.live_nodes().collect();
    chitchat.node_states().iter().map(move |(id, state)| ChitchatNode { id, state, alive: live.contains(id) })
}

fn failure(outcome: anyhow::Result<()>) -> GossipError {
    let reason = outcome.err().map_or_else(|| "it was stopped".to_owned(), |error| error.to_string());
    tracing::error!(reason, "gossip ended");
    GossipError::Ended { reason }
}
