//! Administration of one node.

mod access;
mod connection;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use starling_core::change::Change;
use starling_core::ids::{DirectoryId, NodeId};
use starling_core::layout::{Layout, LayoutChecksum};
use starling_core::name::NodeName;
use starling_core::ring::{Entry, Epoch};
use starling_core::settings::{Registers, Settings};
use starling_core::token::Partition;
use starling_proto::control::{
    BusiestKeys, ClusterView, Committed, ControlError, ControlServiceClient, DrainStatus, ForceRemove, ForceRemoved,
    Init, InjectedFaults, NodeMetrics, NodeStatus, PeerHealth, PeerProbe, PeerView, Plan, ProcessUsage,
    RebuildProgress, RefusedWrites, RepairProgress, RepairScope, RestoreCopies, RestoredCopies, SettingsChange,
    SilencedConnections, Tombstones, Transfers, Transition, VerifiedPage,
};
use starling_proto::hello::Features;
use starling_proto::network::{Network, Tcp};
use starling_proto::problems::NodeProblem;
use starling_proto::trace::{Span, Trace};
use starling_proto::{RpcError, call_within, deadline_in};

use self::connection::ControlConnection;
use crate::connection::DIAL_TIMEOUT;
use crate::denial::{NoAnswer, denial_of};
use crate::error::{Attempt, ClientError};
use crate::first_answer::{first_answer, once_ready};

/// How long a new connection is tried again while the node throttles logins, or does not know the users yet.
const LOGIN_PATIENCE: Duration = Duration::from_secs(2);

/// A connection for the administration of one node.
///
/// Each method takes a time limit, and returns [`ClientError::DeadlinePassed`] if the node does not answer within it.
/// In a secure cluster each can be [denied](ClientError::is_denied). If the login ends and can be renewed, the client
/// logs in again.
pub struct ControlClient {
    address: String,
    features: Features,
    service: ControlServiceClient<ControlConnection>,
}

impl ControlClient {
    /// # Errors
    /// [`ClientError::Unavailable`] if the node cannot be reached.
    pub async fn connect(address: &str) -> Result<ControlClient, ClientError> {
        ControlClient::connect_over(&Tcp, address).await
    }

    /// Like [`ControlClient::connect`], over another network than TCP, such as a [`ClientTls`](crate::ClientTls).
    ///
    /// # Errors
    /// Like [`ControlClient::connect`]. A [denial](ClientError::is_denied) if the TLS handshake or the login fails.
    pub async fn connect_over(network: &dyn Network, address: &str) -> Result<ControlClient, ClientError> {
        let connected = once_ready(deadline_in(LOGIN_PATIENCE), || ControlClient::dial(network, address)).await;
        connected.map_err(|no_answer| no_answer.into_error(address))
    }

    pub(crate) async fn dial(network: &dyn Network, address: &str) -> Result<ControlClient, NoAnswer> {
        let opened = ControlConnection::dial(network, address).await;
        let (connection, welcome) = opened.map_err(|error| NoAnswer::of_dial(&error, address))?;
        Ok(ControlClient { address: address.to_owned(), features: welcome.features, service: connection.into() })
    }

    /// Connects to the first of these addresses (`host:port`) that answers, and returns the cluster as this node sees
    /// it. If a node fails or is slow, the next one is tried too.
    ///
    /// # Errors
    /// [`ClientError::Unavailable`] if no node answers.
    pub async fn connect_any<S: Into<String>>(
        addresses: impl IntoIterator<Item = S>,
        within: Duration,
    ) -> Result<(ControlClient, ClusterView), ClientError> {
        ControlClient::connect_any_over(&Tcp, addresses, within).await
    }

    /// Like [`ControlClient::connect_any`], over another network than TCP.
    ///
    /// # Errors
    /// If no node answers: a [denial](ClientError::is_denied) if there was one, or else [`ClientError::Unavailable`].
    pub async fn connect_any_over<S: Into<String>>(
        network: &dyn Network,
        addresses: impl IntoIterator<Item = S>,
        within: Duration,
    ) -> Result<(ControlClient, ClusterView), ClientError> {
        let ask = |address: String| async move {
            let control = ControlClient::dial(network, &address).await?;
            let view = control.try_cluster(within).await?;
            Ok((control, view))
        };
        first_answer(addresses.into_iter().map(Into::into), deadline_in(within), ask).await
    }

    /// Like [`ControlClient::connect_any_over`], but it makes no call, and so needs no right.
    ///
    /// # Errors
    /// Like [`ControlClient::connect_any_over`].
    pub async fn connect_first_over(network: &dyn Network, addresses: &[String]) -> Result<ControlClient, ClientError> {
        let dial = |address: String| async move { ControlClient::dial(network, &address).await };
        first_answer(addresses.iter().cloned(), deadline_in(DIAL_TIMEOUT + network.extra_time()), dial).await
    }

    /// The address of the node.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The status of this node.
    ///
    /// # Errors
    /// [`ClientError::DeadlinePassed`]
    pub async fn status(&self, within: Duration) -> Result<NodeStatus, ClientError> {
        self.answer(self.service.status(call_within(within)).await)
    }

    /// The cluster as this node sees it.
    ///
    /// # Errors
    /// [`ClientError::DeadlinePassed`]
    pub async fn cluster(&self, within: Duration) -> Result<ClusterView, ClientError> {
        self.answer(self.service.cluster(call_within(within)).await)
    }

    pub(crate) async fn try_cluster(&self, within: Duration) -> Result<ClusterView, NoAnswer> {
        self.service.cluster(call_within(within)).await.map_err(|error| NoAnswer::of_call(&error))
    }

    /// Creates a cluster, and returns its first layout.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the request is not possible, [`ClientError::Incomplete`] if a member did not answer:
    /// run it again.
    pub async fn init(&self, init: Init, within: Duration) -> Result<Layout, ClientError> {
        self.result(self.service.init(call_within(within), init).await)
    }

    /// Stages changes of the ring on this node, after those already staged. Returns the plan for all of them.
    /// [`ring_change`](crate::ring_change) does this and the following steps.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the changes are not possible. None of them is staged then.
    pub async fn stage(&self, changes: Vec<Change>, within: Duration) -> Result<Plan, ClientError> {
        if changes.iter().any(|change| matches!(change, Change::Rename { .. })) {
            self.require(Features::RENAMING)?;
        }
        self.result(self.service.stage(call_within(within), changes).await)
    }

    /// Discards the changes staged on this node, and returns them.
    ///
    /// # Errors
    /// [`ClientError::Internal`] if the node cannot store this.
    pub async fn unstage(&self, within: Duration) -> Result<Vec<Change>, ClientError> {
        self.result(self.service.unstage(call_within(within)).await)
    }

    /// The plan for the changes staged on this node. None if nothing is staged.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the changes are no longer possible.
    pub async fn plan(&self, within: Duration) -> Result<Option<Plan>, ClientError> {
        self.result(self.service.plan(call_within(within)).await)
    }

    /// Proposes the staged plan with this checksum as the next layout.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if another plan is staged, [`ClientError::Incomplete`] if too few members answer. The
    /// plan may still be chosen then.
    pub async fn commit(&self, plan: LayoutChecksum, within: Duration) -> Result<Committed, ClientError> {
        self.result(self.service.commit(call_within(within), plan).await)
    }

    /// The progress of the current layout change.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the node belongs to no cluster.
    pub async fn transition(&self, within: Duration) -> Result<Transition, ClientError> {
        self.result(self.service.transition(call_within(within)).await)
    }

    /// The data that this node moves because the ring changed.
    ///
    /// # Errors
    /// [`ClientError::DeadlinePassed`]
    pub async fn transfers(&self, within: Duration) -> Result<Transfers, ClientError> {
        self.answer(self.service.transfers(call_within(within)).await)
    }

    /// Starts anti-entropy on this node now. Returns a number for [`ControlClient::repair_progress`].
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the node does not serve.
    pub async fn repair(&self, scope: RepairScope, within: Duration) -> Result<u64, ClientError> {
        self.result(self.service.repair(call_within(within), scope).await)
    }

    /// The progress of a repair. None if it ended long ago, or before the node's last start.
    ///
    /// # Errors
    /// [`ClientError::DeadlinePassed`]
    pub async fn repair_progress(&self, number: u64, within: Duration) -> Result<Option<RepairProgress>, ClientError> {
        self.answer(self.service.repairing(call_within(within), number).await)
    }

    /// The progress of this node's rebuild after the loss of its disk (R8).
    ///
    /// # Errors
    /// [`ClientError::DeadlinePassed`]
    pub async fn rebuild_progress(&self, within: Duration) -> Result<RebuildProgress, ClientError> {
        self.answer(self.service.filling(call_within(within)).await)
    }

    /// The tombstones of the partitions for which this node leads tombstone GC.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the node does not serve.
    pub async fn tombstones(&self, within: Duration) -> Result<Tombstones, ClientError> {
        self.result(self.service.tombstones(call_within(within)).await)
    }

    /// The plain settings of all buckets, as this node knows them.
    ///
    /// # Errors
    /// [`ClientError::DeadlinePassed`]
    pub async fn settings(&self, within: Duration) -> Result<Settings, ClientError> {
        self.answer(self.service.settings(call_within(within)).await)
    }

    /// Changes plain settings of a bucket. They reach the other nodes within seconds. Returns all settings of the
    /// bucket.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if a setting is not valid, or the node does not serve.
    pub async fn change_settings(&self, change: SettingsChange, within: Duration) -> Result<Registers, ClientError> {
        self.result(self.service.set(call_within(within), change).await)
    }

    /// The plan for removing these members by force. Changes nothing.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if this is not possible, or not necessary.
    pub async fn force_plan(&self, dead: BTreeSet<NodeName>, within: Duration) -> Result<Plan, ClientError> {
        self.result(self.service.force_plan(call_within(within), dead).await)
    }

    /// Removes members that are lost for good, with their data, although no majority is left without them. All
    /// remaining members have to agree; they continue as a cluster with a new id.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] like [`ControlClient::force_plan`]. [`ClientError::Incomplete`] if not all have agreed
    /// yet: repeat the call to continue.
    pub async fn force(&self, request: ForceRemove, within: Duration) -> Result<ForceRemoved, ClientError> {
        self.result(self.service.force(call_within(within), request).await)
    }

    /// Starts or ends draining: a drained node coordinates no requests and can be stopped. Returns the progress. Repeat
    /// the call to follow it.
    ///
    /// # Errors
    /// [`ClientError::DeadlinePassed`]
    pub async fn drain(&self, wanted: bool, within: Duration) -> Result<DrainStatus, ClientError> {
        self.answer(self.service.drain(call_within(within), wanted).await)
    }

    /// The metrics of this node.
    ///
    /// # Errors
    /// [`ClientError::DeadlinePassed`]
    pub async fn metrics(&self, within: Duration) -> Result<NodeMetrics, ClientError> {
        self.answer(self.service.vitals(call_within(within)).await)
    }

    /// Lets this node open a new connection to every other node that it knows, and returns the results.
    ///
    /// # Errors
    /// [`ClientError::DeadlinePassed`]
    pub async fn probe_peers(&self, within: Duration) -> Result<Vec<PeerProbe>, ClientError> {
        self.answer(self.service.reach(call_within(within)).await)
    }

    /// How well this node reaches each other member.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the node is too old for this.
    pub async fn peer_health(&self, within: Duration) -> Result<BTreeMap<NodeId, PeerHealth>, ClientError> {
        self.require(Features::PEER_HEALTH)?;
        self.answer(self.service.peer_health(call_within(within)).await)
    }

    /// The writes that this node has recently refused because of what their keys hold. One entry for each bucket.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the node is too old for this.
    pub async fn refused_writes(&self, within: Duration) -> Result<Vec<RefusedWrites>, ClientError> {
        self.require(Features::REFUSED_WRITES)?;
        self.answer(self.service.refused_writes(call_within(within)).await)
    }

    /// Why this node cannot serve, will soon stop serving, or would not start again.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the node is too old for this.
    pub async fn problems(&self, within: Duration) -> Result<Vec<NodeProblem>, ClientError> {
        self.require(Features::PROBLEMS)?;
        self.answer(self.service.problems(call_within(within)).await)
    }

    /// The CPU time, context switches and memory of this node's process since its start.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the node is too old for this.
    pub async fn process_usage(&self, within: Duration) -> Result<ProcessUsage, ClientError> {
        self.require(Features::PROCESS_USAGE)?;
        self.answer(self.service.process_usage(call_within(within)).await)
    }

    /// Running nodes that have lost their place to another directory.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the node is too old for this.
    pub async fn displaced_nodes(&self, within: Duration) -> Result<Vec<PeerView>, ClientError> {
        self.require(Features::DISPLACED_NODES)?;
        self.answer(self.service.displaced_nodes(call_within(within)).await)
    }

    /// Where this node listens for HTTP; none if it does not.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the node is too old for this.
    pub async fn http_address(&self, within: Duration) -> Result<Option<SocketAddr>, ClientError> {
        self.require(Features::TELEMETRY)?;
        self.answer(self.service.http_address(call_within(within)).await)
    }

    /// The keys that clients have recently asked this node for most often.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the node is too old for this.
    pub async fn busiest_keys(&self, within: Duration) -> Result<BusiestKeys, ClientError> {
        self.require(Features::TELEMETRY)?;
        self.answer(self.service.busiest_keys(call_within(within)).await)
    }

    /// The spans of a recent sampled trace that have ended on this node.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the node is too old for this.
    pub async fn spans(&self, trace: Trace, within: Duration) -> Result<Vec<Span>, ClientError> {
        self.require(Features::TELEMETRY)?;
        self.answer(self.service.spans(call_within(within), trace.id).await)
    }

    /// Replaces the faults that this node injects, if any are given, and returns the current ones.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the node was not started with `--chaos`.
    pub async fn inject_faults(
        &self,
        faults: Option<InjectedFaults>,
        within: Duration,
    ) -> Result<InjectedFaults, ClientError> {
        self.result(self.service.trouble(call_within(within), faults).await)
    }

    /// Lets this node take the place of the member whose name it has, although the member may come back. If another
    /// directory has replaced the node's own by mistake, that one is given up, and the node brings back all its data.
    /// Returns the directory with which it continues after a restart.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if no place is free, or the node is of an earlier build.
    pub async fn take_place(&self, within: Duration) -> Result<DirectoryId, ClientError> {
        self.require(Features::RESTORATION)?;
        self.result(self.service.take_place(call_within(within)).await)
    }

    /// Lets the members of a cluster continue as a new cluster, because all of them run on copies of their directories.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the cluster can heal itself, a copy is missing, or a node is of an earlier build.
    /// Nothing has changed then.
    pub async fn restore_copies(
        &self,
        request: RestoreCopies,
        within: Duration,
    ) -> Result<RestoredCopies, ClientError> {
        self.require(Features::RESTORATION)?;
        self.result(self.service.restore_copies(call_within(within), request).await)
    }

    /// Silences connections that this node has opened to others.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the node was not started with `--chaos`, or is too old for this.
    pub async fn silence_connections(
        &self,
        connections: SilencedConnections,
        within: Duration,
    ) -> Result<(), ClientError> {
        self.require(Features::SILENCE)?;
        self.result(self.service.silence(call_within(within), connections).await)
    }

    /// Checks the data on this node's disk: some partitions, starting with this one.
    ///
    /// # Errors
    /// [`ClientError::Internal`] if the disk cannot be read.
    pub async fn verify(&self, from: Partition, within: Duration) -> Result<VerifiedPage, ClientError> {
        self.result(self.service.verify(call_within(within), from).await)
    }

    /// The whole layout log.
    ///
    /// # Errors
    /// [`ClientError::Internal`] if the node cannot read it.
    pub async fn log(&self, within: Duration) -> Result<Vec<Entry>, ClientError> {
        let deadline = deadline_in(within);
        let mut log: Vec<Entry> = Vec::new();
        loop {
            let after = log.last().map_or(Epoch(0), |last| last.epoch);
            let left = deadline.saturating_duration_since(Instant::now());
            let page = self.result(self.service.log(call_within(left), after).await)?;
            if page.is_empty() {
                return Ok(log);
            }
            log.extend(page);
        }
    }

    /// Nodes of earlier builds do not know newer calls.
    fn require(&self, features: Features) -> Result<(), ClientError> {
        if self.features.include(features) {
            return Ok(());
        }
        Err(ClientError::Invalid(format!("the node at {} is of an earlier build: upgrade it first", self.address)))
    }

    fn answer<T>(&self, answer: Result<T, RpcError>) -> Result<T, ClientError> {
        answer.map_err(|error| {
            if let Some(denied) = denial_of(&error) {
                return NoAnswer::of_denied(&denied).into_error(&self.address);
            }
            let attempt = Attempt { address: self.address.clone(), reason: error.to_string() };
            ClientError::DeadlinePassed { tried: vec![attempt] }
        })
    }

    fn result<T>(&self, answer: Result<Result<T, ControlError>, RpcError>) -> Result<T, ClientError> {
        self.answer(answer)?.map_err(|error| match error {
            ControlError::Incomplete(_) | ControlError::Waiting(_) => ClientError::Incomplete(error.to_string()),
            ControlError::Internal(reason) => ClientError::Internal { address: self.address.clone(), reason },
            ControlError::Invalid(_) | ControlError::AlreadyMember(_) => ClientError::Invalid(error.to_string()),
        })
    }
}
