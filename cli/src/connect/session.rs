//! A connection for reads and writes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use starling_admin::names::{Names, natural};
use starling_admin::network;
use starling_client::{Bucket, Client, ClientError, Error, Trace};
use starling_core::layout::Layout;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::quorum::{InvalidQuorum, Level, Quorum};
use starling_proto::deadline_in;

use crate::args::Global;
use crate::connect::login::log_in;
use crate::connect::unreachable::{explain, unreachable};
use crate::output::{Failure, Intent};

/// A client with one deadline for the whole command.
pub struct Session {
    client: Client,
    pub names: Names,
    deadline: Instant,
}

impl Session {
    /// All requests of the session together have to finish within `timeout` from now.
    pub async fn open(global: &Global, timeout: Duration) -> Result<Session, Failure> {
        let seeds = log_in(global)?;
        let deadline = deadline_in(timeout);
        let client = Client::builder(seeds.addresses.clone()).network(network::current()).timeout(timeout);
        match client.connect().await.map_err(Error::into_details) {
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
        self.client.with_timeout(self.time_left())
    }

    pub fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// A handle to a bucket, with the time that is left.
    pub fn bucket(&self, name: &BucketName) -> Bucket {
        self.client().bucket_named(name.clone())
    }

    pub fn layout(&self) -> Arc<Layout> {
        self.client.layout()
    }

    /// # Errors
    /// A usage error for a name that no member has. Any address is accepted.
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
    /// A usage error if this bucket has too few replicas for the read quorum.
    pub fn check_read(&self, bucket: &BucketName, r: Level, pr: Level) -> Result<(), Failure> {
        Quorum::of_read(r, pr, self.layout().replicas_of(bucket)).map(drop).map_err(impossible)
    }

    /// # Errors
    /// As for [`Session::check_read`].
    pub fn check_write(&self, bucket: &BucketName, w: Level, pw: Level) -> Result<(), Failure> {
        Quorum::of_write(w, pw, self.layout().replicas_of(bucket)).map(drop).map_err(impossible)
    }

    /// The failure of a request for a key of any bucket type.
    pub fn key_failure(&self, key: &ObjectKey, error: Error, intent: Intent) -> Failure {
        if key.bucket().properties().uses_paxos() {
            Failure::from_strict(error, intent, &self.names)
        } else {
            Failure::from_error(error, intent, &self.names)
        }
    }

    pub fn failure(&self, error: ClientError, intent: Intent) -> Failure {
        Failure::from_client(error, intent, &self.names)
    }
}

pub fn impossible(quorum: InvalidQuorum) -> Failure {
    Failure::usage(quorum.to_string()).hint("use one, quorum or all, which fit any bucket")
}
