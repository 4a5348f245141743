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
use starling_core::ring::{Entry, Epoch, LogEntry};
use starling_core::settings::{Registers, Settings};
use starling_core::token::Partition;
use starling_proto::calls::{not_understood, undecodable_answer};
use starling_proto::control::{
    BusiestKeys, Call, ClusterView, Committed, ControlError, DrainStatus, ForceRemove, ForceRemoved, Init,
    InjectedFaults, NodeMetrics, NodeStatus, PeerHealth, PeerProbe, PeerView, Plan, ProcessUsage, RebuildProgress,
    RefusedWrites, RepairProgress, RepairScope, RestoreCopies, RestoredCopies, SettingsChange, SettingsOptions,
    SilencedConnections, Tombstones, Transfers, Transition, VerifiedPage, call,
};
use starling_proto::network::{Network, Tcp};
use starling_proto::problems::NodeProblem;
use starling_proto::trace::{Span, Trace};
use starling_proto::{RpcError, call_within, deadline_in};

use self::connection::ControlConnection;
use crate::connection::DIAL_TIMEOUT;
use crate::denial::{NoAnswer, denial_of};
use crate::error::{Attempt, ClientError, Error};
use crate::first_answer::{first_answer, once_ready};

/// How long the client retries a new connection while the node throttles logins, or does not know the users yet.
const LOGIN_PATIENCE: Duration = Duration::from_secs(2);

/// A connection for the administration of one node.
///
/// Each method takes a time limit, and returns [`ClientError::DeadlinePassed`] if the node does not answer within it.
/// A node that is too old for a call gives [`ClientError::Invalid`]. In a secure cluster, each call can be
/// [denied](ClientError::is_denied). If the login ends and can be renewed, the client logs in again.
pub struct ControlClient {
    connection: ControlConnection,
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
        Ok(ControlClient { connection: opened.map_err(|error| NoAnswer::of_dial(&error, address))? })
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

    /// Like [`ControlClient::connect_any_over`], but it makes no call, and so needs no permission.
    ///
    /// # Errors
    /// Like [`ControlClient::connect_any_over`].
    pub async fn connect_first_over(network: &dyn Network, addresses: &[String]) -> Result<ControlClient, ClientError> {
        let dial = |address: String| async move { ControlClient::dial(network, &address).await };
        first_answer(addresses.iter().cloned(), deadline_in(DIAL_TIMEOUT + network.extra_time()), dial).await
    }

    /// The address of the node.
    pub fn address(&self) -> &str {
        &self.connection.address
    }

    /// Makes any of the [calls](starling_proto::control::call) of the control service. The other methods are short forms of this one.
    ///
    /// # Errors
    /// [`ErrorKind::Unsupported`](crate::ErrorKind::Unsupported) if the node is too old for the call.
    pub async fn ask<R>(&self, call: Call<R>, within: Duration) -> Result<R, Error> {
        self.connection.ask(call_within(within), &call).await.map_err(|error| self.error_of(&error))
    }

    /// Like [`ControlClient::ask`], for a call whose reply may be a [`ControlError`].
    pub async fn try_ask<T>(&self, call: Call<Result<T, ControlError>>, within: Duration) -> Result<T, Error> {
        Ok(self.ask(call, within).await?.map_err(|error| match error {
            ControlError::Incomplete(_) | ControlError::Waiting(_) => ClientError::Incomplete(error.to_string()),
            ControlError::Internal(reason) => ClientError::Internal { address: self.address().to_owned(), reason },
            ControlError::Invalid(_) | ControlError::AlreadyMember(_) => ClientError::Invalid(error.to_string()),
        })?)
    }

    /// The status of this node.
    pub async fn status(&self, within: Duration) -> Result<NodeStatus, ClientError> {
        self.call(call::status(), within).await
    }

    /// The cluster as this node sees it.
    pub async fn cluster(&self, within: Duration) -> Result<ClusterView, ClientError> {
        self.call(call::cluster(), within).await
    }

    pub(crate) async fn try_cluster(&self, within: Duration) -> Result<ClusterView, NoAnswer> {
        self.connection.ask(call_within(within), &call::cluster()).await.map_err(|error| NoAnswer::of_call(&error))
    }

    /// Creates a cluster, and returns its first layout.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the request is not possible, [`ClientError::Incomplete`] if a member did not answer:
    /// run it again.
    pub async fn init(&self, init: Init, within: Duration) -> Result<Layout, ClientError> {
        self.try_call(call::init(init), within).await
    }

    /// Stages changes of the ring on this node, after those already staged. Returns the plan for all of them.
    /// [`ring_change`](crate::ring_change) does this and the following steps.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the changes are not possible. None of them is staged then.
    pub async fn stage(&self, changes: Vec<Change>, within: Duration) -> Result<Plan, ClientError> {
        self.try_call(call::stage(changes), within).await
    }

    /// Discards the changes staged on this node, and returns them.
    ///
    /// # Errors
    /// [`ClientError::Internal`] if the node cannot store this.
    pub async fn unstage(&self, within: Duration) -> Result<Vec<Change>, ClientError> {
        self.try_call(call::unstage(), within).await
    }

    /// The plan for the changes staged on this node. None if nothing is staged.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the changes are no longer possible.
    pub async fn plan(&self, within: Duration) -> Result<Option<Plan>, ClientError> {
        self.try_call(call::plan(), within).await
    }

    /// Proposes the staged plan with this checksum as the next layout.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if another plan is staged, [`ClientError::Incomplete`] if too few members answer. In
    /// the second case, the plan may still be chosen.
    pub async fn commit(&self, plan: LayoutChecksum, within: Duration) -> Result<Committed, ClientError> {
        self.try_call(call::commit(plan), within).await
    }

    /// The progress of the current layout change.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the node belongs to no cluster.
    pub async fn transition(&self, within: Duration) -> Result<Transition, ClientError> {
        self.try_call(call::transition(), within).await
    }

    /// The data that this node moves because the ring changed.
    pub async fn transfers(&self, within: Duration) -> Result<Transfers, ClientError> {
        self.call(call::transfers(), within).await
    }

    /// Starts anti-entropy on this node now. Returns a number for [`ControlClient::repair_progress`].
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the node does not serve.
    pub async fn repair(&self, scope: RepairScope, within: Duration) -> Result<u64, ClientError> {
        self.try_call(call::repair(scope), within).await
    }

    /// The progress of a repair. None if it ended long ago, or before the node's last start.
    pub async fn repair_progress(&self, number: u64, within: Duration) -> Result<Option<RepairProgress>, ClientError> {
        self.call(call::repair_progress(number), within).await
    }

    /// The progress of this node's rebuild after the loss of its disk (R8).
    pub async fn rebuild_progress(&self, within: Duration) -> Result<RebuildProgress, ClientError> {
        self.call(call::rebuild_progress(), within).await
    }

    /// The tombstones of the partitions for which this node leads tombstone GC.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the node does not serve.
    pub async fn tombstones(&self, within: Duration) -> Result<Tombstones, ClientError> {
        self.try_call(call::tombstones(), within).await
    }

    /// The settings of all buckets, as this node knows them. The rules in the layout, such as the number of replicas,
    /// are not included.
    pub async fn settings(&self, within: Duration) -> Result<Settings, ClientError> {
        self.call(call::settings(), within).await
    }

    /// Changes settings of a bucket. Returns all settings of the bucket, once a majority of the members has stored
    /// them. The change reaches the other nodes within seconds.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if a setting is not valid, or if the node does not serve or reaches no majority.
    /// Nothing has changed then. After [`ClientError::Incomplete`], the change may spread or be lost: repeat it.
    pub async fn change_settings(&self, change: SettingsChange, within: Duration) -> Result<Registers, ClientError> {
        self.try_call(call::change_settings(change, SettingsOptions::default()), within).await
    }

    /// Like [`ControlClient::change_settings`], but needs no majority. The change may be on this node only, and is then
    /// lost with the node's disk.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if a setting is not valid, or the node does not serve.
    pub async fn change_settings_without_majority(
        &self,
        change: SettingsChange,
        within: Duration,
    ) -> Result<Registers, ClientError> {
        self.try_call(call::change_settings(change, SettingsOptions { allow_minority: true }), within).await
    }

    /// The plan for removing these members by force. Changes nothing.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if this is not possible, or not necessary.
    pub async fn force_plan(&self, dead: BTreeSet<NodeName>, within: Duration) -> Result<Plan, ClientError> {
        self.try_call(call::force_plan(dead), within).await
    }

    /// Removes permanently lost members, and gives up their data, when the remaining members are not a majority. All
    /// remaining members have to agree; they continue as a cluster with a new id.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] like [`ControlClient::force_plan`]. [`ClientError::Incomplete`] if some members have
    /// not agreed yet: repeat the call to continue.
    pub async fn force(&self, request: ForceRemove, within: Duration) -> Result<ForceRemoved, ClientError> {
        self.try_call(call::force(request), within).await
    }

    /// Starts or ends draining: a drained node coordinates no requests and can be stopped. Returns the progress. Repeat
    /// the call to follow it.
    pub async fn drain(&self, wanted: bool, within: Duration) -> Result<DrainStatus, ClientError> {
        self.call(call::drain(wanted), within).await
    }

    /// The metrics of this node.
    pub async fn metrics(&self, within: Duration) -> Result<NodeMetrics, ClientError> {
        self.call(call::metrics(), within).await
    }

    /// Makes this node open a new connection to every other node that it knows, and returns the results.
    pub async fn probe_peers(&self, within: Duration) -> Result<Vec<PeerProbe>, ClientError> {
        self.call(call::probe_peers(), within).await
    }

    /// How well this node reaches each other member.
    pub async fn peer_health(&self, within: Duration) -> Result<BTreeMap<NodeId, PeerHealth>, ClientError> {
        self.call(call::peer_health(), within).await
    }

    /// The writes that this node has recently refused because their keys were at a limit. One entry for each bucket.
    pub async fn refused_writes(&self, within: Duration) -> Result<Vec<RefusedWrites>, ClientError> {
        self.call(call::refused_writes(), within).await
    }

    /// Why this node cannot serve, will soon stop serving, or would not start again.
    pub async fn problems(&self, within: Duration) -> Result<Vec<NodeProblem>, ClientError> {
        self.call(call::problems(), within).await
    }

    /// The CPU time, context switches and memory of this node's process since its start.
    pub async fn process_usage(&self, within: Duration) -> Result<ProcessUsage, ClientError> {
        self.call(call::process_usage(), within).await
    }

    /// Running nodes whose data directory was replaced by another one.
    pub async fn displaced_nodes(&self, within: Duration) -> Result<Vec<PeerView>, ClientError> {
        self.call(call::displaced_nodes(), within).await
    }

    /// Where this node listens for HTTP; none if it does not.
    pub async fn http_address(&self, within: Duration) -> Result<Option<SocketAddr>, ClientError> {
        self.call(call::http_address(), within).await
    }

    /// The keys that clients have recently asked this node for most often.
    pub async fn busiest_keys(&self, within: Duration) -> Result<BusiestKeys, ClientError> {
        self.call(call::busiest_keys(), within).await
    }

    /// The spans of a recent sampled trace that have ended on this node.
    pub async fn spans(&self, trace: Trace, within: Duration) -> Result<Vec<Span>, ClientError> {
        self.call(call::spans(trace.id), within).await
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
        self.try_call(call::inject_faults(faults), within).await
    }

    /// Registers this node as the member with its name, without waiting for the member's old disk to come back. If
    /// another directory has replaced this node's directory by mistake, undoes that replacement, and the node returns
    /// with all its data. Returns the id that the node's directory has after a restart.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the member is alive, or this node is already the member.
    pub async fn take_place(&self, within: Duration) -> Result<DirectoryId, ClientError> {
        self.try_call(call::take_place(), within).await
    }

    /// Forms a new cluster from members that all run on restored copies of their directories.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the cluster can heal itself, or a copy is missing.
    /// Nothing has changed then.
    pub async fn restore_copies(
        &self,
        request: RestoreCopies,
        within: Duration,
    ) -> Result<RestoredCopies, ClientError> {
        self.try_call(call::restore_copies(request), within).await
    }

    /// Silences connections that this node has opened to others.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the node was not started with `--chaos`.
    pub async fn silence_connections(
        &self,
        connections: SilencedConnections,
        within: Duration,
    ) -> Result<(), ClientError> {
        self.try_call(call::silence_connections(connections), within).await
    }

    /// Checks one page of the data on this node's disk, starting with the partition `from`.
    ///
    /// # Errors
    /// [`ClientError::Internal`] if the disk cannot be read.
    pub async fn verify(&self, from: Partition, within: Duration) -> Result<VerifiedPage, ClientError> {
        self.try_call(call::verify(from), within).await
    }

    /// Like [`ControlClient::layout_log`], without the entries that [`Entry`] cannot express.
    ///
    /// # Errors
    /// [`ClientError::Internal`] if the node cannot read the log.
    pub async fn log(&self, within: Duration) -> Result<Vec<Entry>, ClientError> {
        Ok(self.layout_log(within).await?.into_iter().filter_map(LogEntry::view).collect())
    }

    /// The whole layout log.
    ///
    /// # Errors
    /// [`ClientError::Internal`] if the node cannot read it.
    pub async fn layout_log(&self, within: Duration) -> Result<Vec<LogEntry>, ClientError> {
        let deadline = deadline_in(within);
        let mut log: Vec<LogEntry> = Vec::new();
        loop {
            let after = log.last().map_or(Epoch(0), |last| last.epoch);
            let left = deadline.saturating_duration_since(Instant::now());
            let page = self.try_call(call::log(after), left).await?;
            if page.is_empty() {
                return Ok(log);
            }
            log.extend(page);
        }
    }

    /// [`ControlClient::ask`] for the methods that return a [`ClientError`].
    async fn call<R>(&self, call: Call<R>, within: Duration) -> Result<R, ClientError> {
        self.ask(call, within).await.map_err(Error::into_details)
    }

    async fn try_call<T>(&self, call: Call<Result<T, ControlError>>, within: Duration) -> Result<T, ClientError> {
        self.try_ask(call, within).await.map_err(Error::into_details)
    }

    fn error_of(&self, error: &RpcError) -> Error {
        let address = self.address();
        if let Some(denied) = denial_of(error) {
            return NoAnswer::of_denied(&denied).into_error(address).into();
        }
        if let Some(reason) = not_understood(error) {
            return Error::unsupported(format!(
                "the node at {address} is of an earlier build: upgrade it first ({reason})"
            ));
        }
        let tried = |reason| vec![Attempt { address: address.to_owned(), reason }];
        Error::from(match undecodable_answer(error) {
            Some(words) => ClientError::OutcomeUnknown {
                reason: "the call may have been carried out".to_owned(),
                tried: tried(words),
            },
            None => ClientError::DeadlinePassed { tried: tried(error.to_string()) },
        })
    }
}
