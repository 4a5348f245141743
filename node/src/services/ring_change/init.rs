//! `cluster init`: makes the first layout, on any node, for the members that the operator names.
//!
//! 1. Every member is asked whether it is free. It reserves itself for this cluster for a short time, so that of two
//!    concurrent inits at most one succeeds.
//! 2. Every member that is still reserved adopts the layout.
//!
//! An init that stops between the two steps is finished by running it again: it finds the layout that some members have
//! adopted, and brings it to the others. A member that has adopted a layout never adopts another cluster's.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use starling_core::ids::{ClusterId, DirectoryId};
use starling_core::kind::SiblingMode;
use starling_core::layout::{FirstLayout, Layout, LayoutChecksum, LayoutError, Member};
use starling_core::name::NodeName;
use starling_core::settings::{Settings, Types};
use starling_core::wall::WallTime;
use starling_proto::call_within;
use starling_proto::control::{ControlError, Init, NodeStanding, call};
use starling_storage::AdoptError;

use crate::cluster::Cluster;
use crate::runtime::lock;

const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// A new node has heard of all live nodes within this time after its start.
const GOSSIP_TIMEOUT: Duration = Duration::from_secs(3);
const RESERVATION: Duration = Duration::from_secs(10);
/// How long init waits until all members are connected, so that the first request finds a complete cluster.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECT_INTERVAL: Duration = Duration::from_millis(50);

/// The cluster that a node without a layout is reserved for, and until when.
#[derive(Debug, Default)]
pub struct Reservation(Mutex<Option<(ClusterId, Instant)>>);

impl Reservation {
    /// Reserves the node for `cluster`, or extends the reservation. False if it is reserved for another cluster.
    pub fn take(&self, cluster: ClusterId, now: Instant) -> bool {
        let mut held = lock(&self.0);
        let free = held.is_none_or(|(holder, until)| holder == cluster || until <= now);
        if free {
            *held = Some((cluster, now + RESERVATION));
        }
        free
    }

    /// Whether `cluster` has made the last reservation, however long ago.
    pub fn was_last_for(&self, cluster: ClusterId) -> bool {
        lock(&self.0).is_some_and(|(holder, _)| holder == cluster)
    }

    fn is_for(&self, cluster: ClusterId, now: Instant) -> bool {
        let held = lock(&self.0);
        held.is_some_and(|(holder, until)| holder == cluster && until > now)
    }
}

pub struct ClusterInit {
    cluster: Arc<Cluster>,
    reservation: Arc<Reservation>,
    started: Instant,
}

impl ClusterInit {
    pub fn new(cluster: Arc<Cluster>, reservation: Arc<Reservation>) -> Arc<ClusterInit> {
        Arc::new(ClusterInit { cluster, reservation, started: Instant::now() })
    }

    /// Makes the cluster, or finishes an earlier init.
    pub async fn init(&self, request: Init) -> Result<Layout, ControlError> {
        self.wait_for_gossip().await;
        let names = self.member_names(&request)?;
        check_request(&request, &names)?;
        let layout = match self.begun_layout(&names).await? {
            Some(layout) => {
                check_same(&request, &layout)?;
                self.reserve_all(&names, layout.cluster()).await?;
                layout
            }
            None => self.new_layout(&names, request).await?,
        };
        self.adopt_everywhere(&layout).await?;
        self.wait_until_connected(&layout).await;
        Ok(layout)
    }

    /// Reserves this node for `cluster`, and returns the member that it would be.
    pub fn candidate(&self, cluster: ClusterId) -> Result<Member, ControlError> {
        let store = &self.cluster.store;
        match self.cluster.standing() {
            NodeStanding::Uninitialised => {}
            NodeStanding::Serving => {
                let no_layout = || ControlError::Internal("no layout".to_owned());
                return Err(store.cluster().map_or_else(no_layout, ControlError::AlreadyMember));
            }
            NodeStanding::Left => {
                return Err(ControlError::Invalid(
                    "it has left its cluster; to join one again it needs an empty data directory".to_owned(),
                ));
            }
            NodeStanding::Excluded(reason) | NodeStanding::Failed(reason) => return Err(ControlError::Invalid(reason)),
            NodeStanding::Stopping => return Err(ControlError::Invalid("it is shutting down".to_owned())),
        }
        if !self.reservation.take(cluster, Instant::now()) {
            return Err(ControlError::Invalid("another `cluster init` is under way; try again in 10 s".to_owned()));
        }
        let (own, config) = (store.identity(), &self.cluster.config);
        Ok(Member {
            node: own.node,
            directory: own.directory,
            name: own.name.clone(),
            zone: config.zone.clone(),
            weight: 1,
            address: config.advertise.clone(),
        })
    }

    /// Adopts the first layout of a cluster. The init may run on this node or on another node.
    ///
    /// # Errors
    /// [`ControlError`] if the layout does not name this node, or this node is no longer reserved for that cluster, or
    /// belongs to another cluster.
    pub async fn adopt(&self, layout: Layout) -> Result<LayoutChecksum, ControlError> {
        let own = self.cluster.store.identity();
        if layout.member(own.node).is_none_or(|member| member.directory != own.directory) {
            return Err(ControlError::Invalid("the layout does not name this node's directory".to_owned()));
        }
        if self.cluster.store.layout().is_none() && !self.reservation.is_for(layout.cluster(), Instant::now()) {
            return Err(ControlError::Invalid(
                "it is not kept free for this cluster any longer; run init again".to_owned(),
            ));
        }
        if self.cluster.store.layout().is_none() {
            self.protect_namesakes(&layout).await?;
        }
        let checksum = layout.checksum();
        let adopted = self.cluster.adopt(layout).await;
        adopted.map(|()| checksum).map_err(|error| match error {
            AdoptError::OtherCluster { ours, .. } => ControlError::AlreadyMember(ours),
            AdoptError::Forked(_)
            | AdoptError::ForkedLog(_)
            | AdoptError::BoundByForce(_)
            | AdoptError::NoCluster
            | AdoptError::Invalid(_) => ControlError::Invalid(error.to_string()),
            AdoptError::Store(_) => ControlError::Internal(error.to_string()),
        })
    }

    /// Marks only the plain buckets as overwriting, because the first layout does not name the ordered buckets of the
    /// same names. The marks have the same version on all members, which is lower than the version of any later mark.
    async fn protect_namesakes(&self, layout: &Layout) -> Result<(), ControlError> {
        let mut marks = Settings::default();
        for (bucket, _) in layout.buckets().iter().filter(|(_, rules)| rules.mode == SiblingMode::LastWriteWins) {
            let marked = marks.mark_overwriting(bucket, Types::Named, WallTime(0), DirectoryId(0));
            marked.map_err(|error| ControlError::Invalid(error.to_string()))?;
        }
        let stored = self.cluster.store.change(move |store| store.learn_settings(&marks)).await;
        stored.map_err(|error| ControlError::Internal(error.to_string()))
    }

    /// A node that has just started may not have heard yet that its peers already form a cluster. Without this wait, it
    /// would create a second cluster.
    async fn wait_for_gossip(&self) {
        let (mut gossip, seeds) = (self.cluster.watch_gossip(), self.cluster.config.seeds.len());
        let has_heard = gossip.wait_for(|view| view.live().count() >= seeds);
        drop(tokio::time::timeout(GOSSIP_TIMEOUT.saturating_sub(self.started.elapsed()), has_heard).await);
    }

    fn member_names(&self, request: &Init) -> Result<BTreeSet<NodeName>, ControlError> {
        let view = self.cluster.view();
        if request.members.is_empty() {
            return Ok(view.live().map(|peer| peer.announcement.name.clone()).collect());
        }
        let known: Vec<String> = view.live().map(|peer| peer.announcement.name.to_string()).collect();
        for name in &request.members {
            if !view.by_name(name).is_some_and(|peer| peer.alive) {
                return Err(ControlError::Invalid(format!(
                    "no live node is named `{name}`; known: {}. Nodes find each other within seconds: try again",
                    known.join(", ")
                )));
            }
        }
        Ok(request.members.iter().cloned().collect())
    }

    /// The layout that an earlier init brought to some of these members.
    async fn begun_layout(&self, names: &BTreeSet<NodeName>) -> Result<Option<Layout>, ControlError> {
        for name in names {
            let found = if *name == self.cluster.config.name {
                self.cluster.store.layout().map(|layout| Layout::clone(&layout))
            } else {
                let control = self.cluster.control_of_named(name, &self.address_named(name)?).await;
                let control = control.map_err(|error| unreachable(name, &error))?;
                control
                    .ask(call_within(CALL_TIMEOUT), &call::layout())
                    .await
                    .map_err(|error| unreachable(name, &error))?
            };
            let Some(layout) = found else { continue };
            let same: BTreeSet<&NodeName> = layout.members().iter().map(|member| &member.name).collect();
            if same == names.iter().collect() {
                return Ok(Some(layout));
            }
            return Err(ControlError::AlreadyMember(layout.cluster()));
        }
        Ok(None)
    }

    async fn new_layout(&self, names: &BTreeSet<NodeName>, request: Init) -> Result<Layout, ControlError> {
        let cluster = ClusterId(rand::random());
        let mut members = self.reserve_all(names, cluster).await?;
        for member in &mut members {
            member.weight = request.weights.get(&member.name).copied().unwrap_or(1);
        }
        let Init { partitions, replicas, buckets, .. } = request;
        let first = FirstLayout { cluster, partitions, replicas, members, buckets };
        Layout::first(first).map_err(|error| ControlError::Invalid(error.to_string()))
    }

    /// Reserves all nodes in parallel, so that the first reservation does not expire before the last is made. Returns
    /// the nodes that have not adopted the cluster's layout yet.
    async fn reserve_all(&self, names: &BTreeSet<NodeName>, cluster: ClusterId) -> Result<Vec<Member>, ControlError> {
        let reserved = names.iter().map(|name| async move {
            match self.reserve(name, cluster).await? {
                Ok(member) => Ok(Some(member)),
                Err(ControlError::AlreadyMember(of)) if of == cluster => Ok(None),
                Err(error) => Err(ControlError::Invalid(format!("{name}: {error}"))),
            }
        });
        Ok(futures::future::try_join_all(reserved).await?.into_iter().flatten().collect())
    }

    async fn reserve(&self, name: &NodeName, cluster: ClusterId) -> Result<Result<Member, ControlError>, ControlError> {
        if *name == self.cluster.config.name {
            return Ok(self.candidate(cluster));
        }
        let control = self.cluster.control_of_named(name, &self.address_named(name)?).await;
        let control = control.map_err(|error| unreachable(name, &error))?;
        control
            .ask(call_within(CALL_TIMEOUT), &call::candidate(cluster))
            .await
            .map_err(|error| unreachable(name, &error))
    }

    async fn adopt_everywhere(&self, layout: &Layout) -> Result<(), ControlError> {
        let adopted = layout.members().iter().map(|member| async move {
            let adopted = if member.node == self.cluster.id() {
                self.adopt(layout.clone()).await.map(drop).map_err(|error| error.to_string())
            } else {
                self.adopt_at(&member.address, layout).await
            };
            adopted.map_err(|reason| format!("{}: {reason}", member.name)).err()
        });
        let missing: Vec<String> = futures::future::join_all(adopted).await.into_iter().flatten().collect();
        if missing.is_empty() { Ok(()) } else { Err(ControlError::Incomplete(missing.join("; "))) }
    }

    async fn adopt_at(&self, address: &str, layout: &Layout) -> Result<(), String> {
        let control = self.cluster.control_at(address).await.map_err(|error| error.to_string())?;
        let adopted = control.ask(call_within(CALL_TIMEOUT), &call::adopt(layout.clone())).await;
        adopted.map_err(|error| error.to_string())?.map(drop).map_err(|error| error.to_string())
    }

    async fn wait_until_connected(&self, layout: &Layout) {
        self.cluster.links.redial();
        let others = layout.members().len() - 1;
        let connected = layout.members().iter().map(|member| async move {
            while self.connections_of(member).await < others {
                tokio::time::sleep(CONNECT_INTERVAL).await;
            }
        });
        drop(tokio::time::timeout(CONNECT_TIMEOUT, futures::future::join_all(connected)).await);
    }

    /// How many nodes a member is connected to; 0 if it does not answer.
    async fn connections_of(&self, member: &Member) -> usize {
        if member.node == self.cluster.id() {
            return self.cluster.links.connected().len();
        }
        let Ok(control) = self.cluster.control_at(&member.address).await else { return 0 };
        control.ask(call_within(CALL_TIMEOUT), &call::status()).await.map_or(0, |status| status.connected.len())
    }

    fn address_named(&self, name: &NodeName) -> Result<String, ControlError> {
        let view = self.cluster.view();
        let peer = view.by_name(name).ok_or_else(|| ControlError::Invalid(format!("no node is named `{name}`")))?;
        Ok(peer.announcement.address.as_str().to_owned())
    }
}

/// Finds what is wrong with the request itself, before any member is reserved.
fn check_request(request: &Init, names: &BTreeSet<NodeName>) -> Result<(), ControlError> {
    let invalid = |reason: String| Err(ControlError::Invalid(reason));
    for (name, weight) in &request.weights {
        if !names.contains(name) {
            return invalid(format!("`{name}` has a weight and is no member"));
        }
        if *weight == 0 {
            return invalid(LayoutError::ZeroWeight(name.clone()).to_string());
        }
    }
    let replicas = request.replicas;
    for (bucket, rules) in &request.buckets {
        super::check_may_have_rules(bucket)?;
        if let Some(asked) = rules.replicas.filter(|asked| *asked > replicas) {
            return invalid(LayoutError::TooManyReplicas { bucket: bucket.clone(), asked, replicas }.to_string());
        }
    }
    Ok(())
}

/// A repeated init has to ask for the layout that was begun.
fn check_same(request: &Init, begun: &Layout) -> Result<(), ControlError> {
    let weight = |name: &NodeName| request.weights.get(name).copied().unwrap_or(1);
    let same = request.partitions == begun.partitions()
        && request.replicas == begun.replicas()
        && request.buckets == *begun.buckets()
        && begun.members().iter().all(|member| member.weight == weight(&member.name));
    let differs = "these members have a layout with other replicas, partitions, weights or buckets: \
                   see `starling cluster status` and `starling cluster ring`";
    if same { Ok(()) } else { Err(ControlError::Invalid(differs.to_owned())) }
}

fn unreachable(name: &NodeName, error: &dyn std::fmt::Display) -> ControlError {
    ControlError::Invalid(format!("{name}: {error}"))
}
