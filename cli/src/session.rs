//! A connection for data, and the reason if there is none.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use starling_admin::names::{Names, natural};
use starling_admin::network;
use starling_admin::probe::{STATUS_LIMIT, ask_status};
use starling_client::{Bucket, Client, ClientError, ClientOptions, Trace};
use starling_core::layout::Layout;
use starling_core::name::BucketName;
use starling_core::quorum::{InvalidQuorum, Level, Quorum};
use starling_local::NodeState;
use starling_proto::control::{NodeStanding, NodeStatus};
use starling_proto::deadline_in;

use crate::admin::members_seen;
use crate::args::Global;
use crate::failure::{Failure, Intent, Kind};
use crate::login::{self, log_in};
use crate::settings::{Seeds, Source};

/// A client with one deadline for the whole command.
pub struct Session {
    client: Client,
    pub names: Names,
    deadline: Instant,
}

impl Session {
    /// All requests of the session together may take `timeout` from now.
    pub async fn open(global: &Global, timeout: Duration) -> Result<Session, Failure> {
        let seeds = log_in(global)?;
        let (deadline, options) = (deadline_in(timeout), ClientOptions { timeout, ..ClientOptions::default() });
        match Client::connect_over(network::current(), seeds.addresses.clone(), options).await {
            Ok(client) => {
                let names = Names::of_layout(&client.layout());
                Ok(Session { client, names, deadline })
            }
            Err(error) if error.is_denied() => Err(unreachable(&error, &seeds)),
            Err(error) => Err(explain(error, &seeds, deadline).await),
        }
    }

    /// The same session, whose requests belong to a trace.
    pub fn with_trace(&self, trace: Trace) -> Session {
        Session { client: self.client.with_trace(trace), names: self.names.clone(), deadline: self.deadline }
    }

    /// A client for the next request, with the time that is left.
    pub fn client(&self) -> Client {
        self.client.with_timeout(self.deadline.saturating_duration_since(Instant::now()))
    }

    /// As [`Session::client`].
    pub fn bucket(&self, name: &BucketName) -> Result<Bucket, Failure> {
        self.client().bucket(name.as_str()).map_err(|error| self.failure(error, Intent::Read))
    }

    pub fn layout(&self) -> Arc<Layout> {
        self.client.layout()
    }

    /// # Errors
    /// [`Kind::Usage`] for a name that no member has. Any address is accepted.
    pub fn check_member(&self, node: &str) -> Result<(), Failure> {
        let layout = self.layout();
        let mut names: Vec<&str> = layout.members().iter().map(|member| member.name.as_str()).collect();
        names.sort_by_key(|name| natural(name));
        if node.contains(':') || names.contains(&node) {
            return Ok(());
        }
        Err(Failure::usage(format!("no member is named `{node}`; there are {}", names.join(", "))))
    }

    /// # Errors
    /// [`Kind::Usage`] if this bucket has too few replicas for the read quorum.
    pub fn check_read(&self, bucket: &BucketName, r: Level, pr: Level) -> Result<(), Failure> {
        Quorum::of_read(r, pr, self.layout().replicas_of(bucket)).map(drop).map_err(impossible)
    }

    /// # Errors
    /// As for [`Session::check_read`].
    pub fn check_write(&self, bucket: &BucketName, w: Level, pw: Level) -> Result<(), Failure> {
        Quorum::of_write(w, pw, self.layout().replicas_of(bucket)).map(drop).map_err(impossible)
    }

    pub fn failure(&self, error: ClientError, intent: Intent) -> Failure {
        Failure::from_client(error, intent, &self.names)
    }
}

pub fn impossible(quorum: InvalidQuorum) -> Failure {
    Failure::usage(quorum.to_string()).hint("use one, quorum or all, which fit any bucket")
}

const USE_ANOTHER: &str = "start other members, or name one with --node";

/// Why no seed could serve: no node answers, or the nodes belong to no cluster, or they may not serve.
async fn explain(error: ClientError, seeds: &Seeds, deadline: Instant) -> Failure {
    let answer = tokio::time::timeout_at(deadline.into(), first_status(seeds)).await;
    let Ok(Some((address, status))) = answer else { return unreachable(&error, seeds) };
    let (conditions, name) = (status.conditions(), status.name);
    let failure = |what: String| Failure::new(Kind::Unreachable, format!("{name} ({address}) {what}"));
    match status.standing {
        NodeStanding::Uninitialised => {
            let message = format!("{name} ({address}) is up, but does not belong to a cluster yet");
            let hint = match member_seen_from(address).await {
                Some(member) => format!(
                    "other nodes do: use one of them (--node {member}), or add this one with `starling cluster join {name}`"
                ),
                None if conditions.sees_cluster => {
                    format!(
                        "its seeds do: use one of them (--node), or add this one there with `starling cluster join {name}`"
                    )
                }
                None => {
                    "if the nodes are new, `starling cluster init` makes them a cluster when all are up; a member that \
                         has lost its disk recovers by itself when the others are up"
                        .to_owned()
                }
            };
            Failure::new(Kind::NoCluster, message).hint(hint)
        }
        NodeStanding::Excluded(reason) => failure(format!("may not serve: {reason}")).hint(USE_ANOTHER),
        NodeStanding::Failed(reason) => failure(format!("has stopped serving: {reason}"))
            .hint("repair its disk and restart it, or name another node with --node"),
        NodeStanding::Left => failure("has left its cluster".to_owned()).hint(USE_ANOTHER),
        NodeStanding::Serving | NodeStanding::Stopping => Failure::from_client(error, Intent::Read, &Names::default()),
    }
}

/// The address of a node that belongs to a cluster, as another one sees it.
async fn member_seen_from(address: &str) -> Option<String> {
    let control = network::connect(address).await.ok()?;
    let view = control.cluster(STATUS_LIMIT).await.ok()?;
    members_seen(&view).next().map(|member| member.address.clone())
}

async fn first_status(seeds: &Seeds) -> Option<(&str, NodeStatus)> {
    for address in &seeds.addresses {
        if let Ok(status) = ask_status(address).await {
            return Some((address, status));
        }
    }
    None
}

/// No seed answers, or the login is refused.
pub fn unreachable(error: &ClientError, seeds: &Seeds) -> Failure {
    if error.is_denied() {
        return login::refused(error.to_string());
    }
    let hint = match &seeds.source {
        Source::Flags | Source::Environment | Source::File(_) => {
            format!("check that the nodes run, and the addresses, which come from {}", seeds.source)
        }
        Source::LocalCluster(dir) if has_paused_nodes(dir) => {
            "`starling local status` shows which nodes are paused, and `starling local resume NODE` resumes one"
                .to_owned()
        }
        Source::LocalCluster(_) => {
            "`starling local status` shows which nodes run, and `starling local up` starts them".to_owned()
        }
        Source::Nowhere => {
            "`starling local up` starts a cluster on this machine; name the nodes of another one with --node".to_owned()
        }
    };
    Failure::new(Kind::Unreachable, error.to_string()).hint(hint)
}

fn has_paused_nodes(dir: &Path) -> bool {
    let nodes = starling_local::ClusterView::read(dir).and_then(|view| view.status()).unwrap_or_default();
    nodes.iter().any(|node| matches!(node.state, NodeState::Paused { .. }))
}
