//! The entry point: connects to a cluster, and opens buckets.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use starling_core::layout::Layout;
use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::quorum::Level;
use starling_proto::data::{GetRequest, LocateRequest, Location, PutRequest};
use starling_proto::deadline_in;
use starling_proto::network::Network;
use starling_proto::trace::Trace;
use starling_security::ClientTls;

use crate::bucket::Bucket;
use crate::builder::ClientBuilder;
use crate::connection::Connection;
use crate::control::ControlClient;
use crate::error::{ClientError, Error, invalid};
use crate::failover::Failover;
use crate::get::Fetched;
use crate::listing::BucketListing;
use crate::retry::Access;
use crate::router::{Hedging, Reply, RequestContext, Router, Target, long_patience};

/// A client of one cluster. Cloning it is cheap, and the clones share connections.
#[derive(Clone)]
pub struct Client {
    pub(crate) router: Arc<Router>,
    /// None for a client of one region. Otherwise `router` belongs to the first region.
    pub(crate) failover: Option<Arc<Failover>>,
    /// Whether `router` belongs to a region that a request has failed over to.
    pub(crate) is_failover: bool,
    pub(crate) timeout: Duration,
    pub(crate) patience: Duration,
    /// None if each request has a trace of its own.
    pub(crate) trace: Option<Trace>,
}

impl Client {
    /// Connects to a cluster. The seeds are addresses (`host:port`) of one or more of its nodes; the client learns the
    /// others from them.
    ///
    /// # Errors
    /// [`ClientError::Unavailable`] if no seed answers, or none belongs to a cluster yet. A
    /// [denial](ClientError::is_denied) if the cluster requires TLS.
    pub async fn connect<S: Into<String>>(seeds: impl IntoIterator<Item = S>) -> Result<Client, ClientError> {
        Client::builder(seeds).connect().await.map_err(Error::into_details)
    }

    /// Like [`Client::connect`], for a secure cluster.
    ///
    /// # Errors
    /// Like [`Client::connect`]. A [denial](ClientError::is_denied) if the TLS handshake or the login fails.
    pub async fn connect_tls<S: Into<String>>(
        seeds: impl IntoIterator<Item = S>,
        tls: ClientTls,
    ) -> Result<Client, ClientError> {
        Client::builder(seeds).tls(tls).connect().await.map_err(Error::into_details)
    }

    /// Returns a builder, to connect with non-default options. The seeds are as for [`Client::connect`].
    pub fn builder<S: Into<String>>(seeds: impl IntoIterator<Item = S>) -> ClientBuilder {
        ClientBuilder::new(seeds.into_iter().map(Into::into).collect())
    }

    /// The same client, with the same connections and another time limit for its requests.
    pub fn with_timeout(&self, timeout: Duration) -> Client {
        Client { timeout, ..self.clone() }
    }

    /// The same client, with all its requests in this trace. If the trace is sampled, every node records spans for
    /// them.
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
        Ok(self.bucket_named(name.parse().map_err(invalid)?))
    }

    /// Opens a bucket of any type. [`TypedBucket::as_bucket`](crate::datatype::TypedBucket::as_bucket) says how typed keys appear.
    pub fn bucket_named(&self, name: BucketName) -> Bucket {
        Bucket { client: self.clone(), name, primaries: Level::Default }
    }

    /// Lists the buckets that contain keys, or tombstones that GC has not removed yet. A secure cluster shows only the
    /// buckets that the user may list.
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
        self.buckets_of(BucketType::Default).await.map_err(Error::into_details)
    }

    /// Like [`Client::buckets`], for the buckets of any type.
    ///
    /// # Errors
    /// Too few nodes are up for a complete list.
    pub async fn buckets_of(&self, bucket_type: BucketType) -> Result<Vec<BucketName>, Error> {
        self.bucket_listing(bucket_type).await.map(|listing| listing.found)
    }

    /// Like [`Client::buckets_of`], with options. The result also says whether the list may be incomplete.
    pub fn bucket_listing(&self, bucket_type: BucketType) -> BucketListing {
        BucketListing::new(self.clone(), bucket_type)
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

    /// The layout that the client currently uses to find nodes. With [failover](ClientBuilder::failover), this is the layout of
    /// the first region, or of another region if the first has never answered.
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
        self.bucket(bucket)?.locate(key).await.map_err(Error::into_details)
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
        self.bucket(bucket)?.get_replica(node, key).await.map_err(Error::into_details)
    }

    /// The deadline of the request starts now.
    pub(crate) fn request(&self, target: Target, access: Access, timeout: Duration) -> RequestContext {
        RequestContext {
            target,
            access,
            began: Instant::now(),
            deadline: deadline_in(timeout),
            patience: self.patience,
            waits_for_regions: false,
            hedging: Hedging::Never,
            trace: self.trace.unwrap_or_else(Trace::random),
        }
    }

    pub(crate) fn write_request(&self, target: Target, put: &PutRequest, timeout: Duration) -> RequestContext {
        let mut request = self.request(target, Access::Write, timeout);
        if put.options.regions.is_some() {
            (request.waits_for_regions, request.patience) = (true, long_patience(self.patience, timeout));
        }
        request
    }

    pub(crate) fn read_request(&self, target: Target) -> RequestContext {
        self.request(target, Access::Read, self.timeout)
    }
}

impl Bucket {
    /// [`Client::locate`] for a bucket of any type.
    ///
    /// # Errors
    /// No node answers.
    pub async fn locate(&self, key: impl Into<Bytes>) -> Result<Location, Error> {
        let key = object_key(&self.name, key.into())?;
        let call = move |node: Connection, context| {
            let key = key.clone();
            async move { node.locate(context, LocateRequest::new(key)).await }
        };
        let request = self.client.read_request(Target::AnyNode);
        self.client.router.call(&request, call).await.map(|reply| reply.answer.body)
    }

    /// [`Client::get_replica`] for a bucket of any type.
    ///
    /// # Errors
    /// No member has this name, or the node does not answer.
    pub async fn get_replica(&self, node: &str, key: impl Into<Bytes>) -> Result<Fetched, Error> {
        let key = object_key(&self.name, key.into())?;
        // Check the name now: the router would treat an unknown name as a member that has left.
        self.client.router.address_of(node)?;
        let call = move |node: Connection, context| {
            let key = key.clone();
            async move { node.get(context, GetRequest::of_own_copy(key)).await }
        };
        let request = self.client.read_request(Target::Node(node.to_owned()));
        let Reply { answer, via, .. } = self.client.router.call(&request, call).await?;
        Ok(Fetched::new(answer, via))
    }
}

pub(crate) fn object_key(bucket: &BucketName, key: Bytes) -> Result<ObjectKey, ClientError> {
    ObjectKey::new(bucket.clone(), key).map_err(invalid)
}
