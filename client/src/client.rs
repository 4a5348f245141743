//! The entry point: connects to a cluster, and opens buckets.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use starling_core::layout::Layout;
use starling_core::name::{BucketName, ObjectKey};
use starling_proto::data::Location;
use starling_proto::deadline_in;
use starling_proto::names::NamedNetwork;
use starling_proto::network::Network;
use starling_proto::trace::Trace;
use starling_security::ClientTls;

use crate::bucket::Bucket;
use crate::connection::Connection;
use crate::control::ControlClient;
use crate::error::{ClientError, invalid};
use crate::get::Fetched;
use crate::retry::Access;
use crate::router::{Reply, RequestContext, Router, Target};

/// Defaults for the requests of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientOptions {
    /// Time limit for a request, including all retries. 5 s by default.
    pub timeout: Duration,
    /// How long to wait for a silent node before another one is tried; 750 ms by default. It doubles with each silent
    /// node of a request. With a short patience, more writes end as [`ClientError::OutcomeUnknown`]. The time in which a
    /// large value is being transferred does not count.
    pub patience: Duration,
}

impl Default for ClientOptions {
    fn default() -> Self {
        ClientOptions { timeout: Duration::from_secs(5), patience: Duration::from_millis(750) }
    }
}

/// A client of one cluster. Cloning it is cheap, and the clones share connections.
#[derive(Clone)]
pub struct Client {
    pub(crate) router: Arc<Router>,
    pub(crate) options: ClientOptions,
    /// None if each request has a trace of its own.
    trace: Option<Trace>,
}

impl Client {
    /// Connects to a cluster. The seeds are addresses (`host:port`) of one or more of its nodes; the client learns the
    /// others from them.
    ///
    /// # Errors
    /// [`ClientError::Unavailable`] if no seed answers, or none belongs to a cluster yet. A
    /// [denial](ClientError::is_denied) if the cluster requires TLS.
    pub async fn connect<S: Into<String>>(seeds: impl IntoIterator<Item = S>) -> Result<Client, ClientError> {
        Client::connect_with(seeds, ClientOptions::default()).await
    }

    /// Like [`Client::connect`], with options.
    ///
    /// # Errors
    /// Like [`Client::connect`].
    pub async fn connect_with<S: Into<String>>(
        seeds: impl IntoIterator<Item = S>,
        options: ClientOptions,
    ) -> Result<Client, ClientError> {
        Client::connect_over(Arc::new(NamedNetwork::tcp()), seeds, options).await
    }

    /// Like [`Client::connect`], for a secure cluster.
    ///
    /// # Errors
    /// Like [`Client::connect`]. A [denial](ClientError::is_denied) if the TLS handshake or the login fails.
    pub async fn connect_tls<S: Into<String>>(
        seeds: impl IntoIterator<Item = S>,
        tls: ClientTls,
    ) -> Result<Client, ClientError> {
        Client::connect_tls_with(seeds, tls, ClientOptions::default()).await
    }

    /// Like [`Client::connect_tls`], with options.
    ///
    /// # Errors
    /// Like [`Client::connect_tls`].
    pub async fn connect_tls_with<S: Into<String>>(
        seeds: impl IntoIterator<Item = S>,
        tls: ClientTls,
        options: ClientOptions,
    ) -> Result<Client, ClientError> {
        Client::connect_over(Arc::new(tls), seeds, options).await
    }

    /// Like [`Client::connect_with`], over another network than TCP.
    ///
    /// # Errors
    /// Like [`Client::connect`].
    pub async fn connect_over<S: Into<String>>(
        network: Arc<dyn Network>,
        seeds: impl IntoIterator<Item = S>,
        options: ClientOptions,
    ) -> Result<Client, ClientError> {
        let seeds: Vec<String> = seeds.into_iter().map(Into::into).collect();
        let router = Router::connect(network, seeds, options.timeout).await?;
        Ok(Client { router: Arc::new(router), options, trace: None })
    }

    /// The same client, with the same connections and another time limit for its requests.
    pub fn with_timeout(&self, timeout: Duration) -> Client {
        Client { options: ClientOptions { timeout, ..self.options }, ..self.clone() }
    }

    /// The same client, whose requests belong to this trace. If it is sampled, every node records its part of them.
    ///
    /// ```no_run
    /// # async fn example(client: starling_client::Client, traceparent: &str) -> Result<(), Box<dyn std::error::Error>> {
    /// client.with_trace(traceparent.parse()?).bucket("carts")?.get("alice").await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn with_trace(&self, trace: Trace) -> Client {
        Client { trace: Some(trace), ..self.clone() }
    }

    /// Opens a bucket. A bucket exists as soon as a key is written to it.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the name is not valid for a bucket.
    pub fn bucket(&self, name: &str) -> Result<Bucket, ClientError> {
        let name: BucketName = name.parse().map_err(invalid)?;
        Ok(Bucket { client: self.clone(), name })
    }

    /// Lists the buckets that contain keys, or deleted keys that are not yet forgotten. A secure cluster shows only
    /// those that the user may list.
    ///
    /// ```no_run
    /// # async fn example(client: starling_client::Client) -> Result<(), starling_client::ClientError> {
    /// for bucket in client.buckets().await? {
    ///     println!("{bucket}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ClientError::Incomplete`] if too few nodes are up for a complete list.
    pub async fn buckets(&self) -> Result<Vec<BucketName>, ClientError> {
        let request = self.read_request(Target::AnyNode);
        let call = |node: Connection, context| async move { node.buckets(context).await };
        self.router.call(&request, call).await.map(|reply| reply.answer)
    }

    /// Opens a connection for the administration of the node at this address, over the client's network.
    ///
    /// # Errors
    /// [`ClientError::Unavailable`] if the node cannot be reached.
    pub async fn control(&self, address: &str) -> Result<ControlClient, ClientError> {
        ControlClient::connect_over(self.router.network(), address).await
    }

    /// The network over which this client connects and logs in.
    pub fn network(&self) -> &dyn Network {
        self.router.network()
    }

    /// The layout that the client currently uses to find nodes.
    pub fn layout(&self) -> Arc<Layout> {
        self.router.layout()
    }

    /// Finds the replicas of a key, and asks each of them what it holds.
    ///
    /// ```no_run
    /// # async fn example(client: starling_client::Client) -> Result<(), starling_client::ClientError> {
    /// let location = client.locate("carts", "alice").await?;
    /// println!("{} in partition {}", location.token, location.preference.partition());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ClientError::Unavailable`] if no node answers.
    pub async fn locate(&self, bucket: &str, key: impl Into<Bytes>) -> Result<Location, ClientError> {
        let key = object_key(&bucket.parse().map_err(invalid)?, key.into())?;
        let call = move |node: Connection, context| {
            let key = key.clone();
            async move { node.locate(context, key).await }
        };
        self.router.call(&self.read_request(Target::AnyNode), call).await.map(|reply| reply.answer)
    }

    /// Reads one node's own copy of a key, without asking other replicas. `node` is the name of a member or an address.
    ///
    /// ```no_run
    /// # async fn example(client: starling_client::Client) -> Result<(), starling_client::ClientError> {
    /// let copy = client.get_replica("n2", "carts", "alice").await?;
    /// println!("n2 holds {} siblings", copy.siblings().len());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if no member has this name, [`ClientError::Unavailable`] if the node does not answer.
    pub async fn get_replica(&self, node: &str, bucket: &str, key: impl Into<Bytes>) -> Result<Fetched, ClientError> {
        let key = object_key(&bucket.parse().map_err(invalid)?, key.into())?;
        // Check the name now: the router would treat an unknown one as a member that has left.
        self.router.address_of(node)?;
        let call = move |node: Connection, context| {
            let key = key.clone();
            async move { node.get_own_lasting(context, key).await }
        };
        let request = self.read_request(Target::Node(node.to_owned()));
        let Reply { answer, via, .. } = self.router.call(&request, call).await?;
        Ok(Fetched::new(answer.into(), via))
    }

    /// The deadline of the request starts now.
    pub(crate) fn request(&self, target: Target, access: Access, timeout: Duration) -> RequestContext {
        RequestContext {
            target,
            access,
            deadline: deadline_in(timeout),
            patience: self.options.patience,
            trace: self.trace.unwrap_or_else(Trace::random),
        }
    }

    fn read_request(&self, target: Target) -> RequestContext {
        self.request(target, Access::Read, self.options.timeout)
    }
}

pub(crate) fn object_key(bucket: &BucketName, key: Bytes) -> Result<ObjectKey, ClientError> {
    ObjectKey::new(bucket.clone(), key).map_err(invalid)
}
