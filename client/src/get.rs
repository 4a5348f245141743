//! Reads.

use std::future::IntoFuture;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use starling_core::clock::Clock;
use starling_core::metadata::Metadata;
use starling_core::name::BucketName;
use starling_core::quorum::{Level, Quorum};
use starling_core::report::ReplicaReport;
use starling_core::wall::WallTime;
use starling_proto::data::{self, GetReply, GetReplyWithMetadata, LiveSibling};
use starling_proto::hello::Features;

use crate::bucket::Bucket;
use crate::client::object_key;
use crate::connection::Connection;
use crate::context::Context;
use crate::error::ClientError;
use crate::many::KeyedRequest;
use crate::retry::Access;
use crate::router::{Reply, Target};

/// The result of a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetched {
    reply: GetReply,
    expiry_times: Vec<Option<WallTime>>,
    metadata: Vec<Metadata>,
    via: String,
}

impl Fetched {
    pub(crate) fn new(GetReplyWithMetadata { got, metadata }: GetReplyWithMetadata, via: String) -> Fetched {
        Fetched { reply: got.got, expiry_times: got.until, metadata, via }
    }

    /// The values of all siblings. Empty if the key does not exist, was deleted or has expired; more than one if
    /// clients wrote concurrently.
    pub fn values(&self) -> impl Iterator<Item = &Bytes> {
        self.reply.siblings.iter().map(|sibling| &sibling.value)
    }

    pub fn siblings(&self) -> &[LiveSibling] {
        &self.reply.siblings
    }

    /// When a sibling expires, by its position in [`Fetched::siblings`]. None if it never does.
    pub fn expires(&self, sibling: usize) -> Option<WallTime> {
        self.expiry_times.get(sibling).copied().flatten()
    }

    /// The metadata of a sibling, by its position in [`Fetched::siblings`]. Empty if it has none.
    pub fn metadata(&self, sibling: usize) -> Metadata {
        self.metadata.get(sibling).cloned().unwrap_or_default()
    }

    /// The context for the next write of this key. None if the key was never written.
    pub fn context(&self) -> Option<Context> {
        let longest_lived = self.expiry_times.iter().copied().max_by_key(|until| (until.is_none(), *until));
        self.reply.context.clone().map(|bytes| Context::of_answer(bytes, longest_lived.flatten()))
    }

    /// Whether the key has no value because it was deleted or has expired.
    pub fn is_deleted(&self) -> bool {
        self.reply.deleted
    }

    pub fn is_found(&self) -> bool {
        !self.reply.siblings.is_empty()
    }

    /// Everything that was read, for display and tests.
    pub fn clock(&self) -> &Clock {
        &self.reply.clock
    }

    pub fn quorum(&self) -> Option<Quorum> {
        self.reply.quorum
    }

    /// What each replica answered.
    pub fn replicas(&self) -> &[ReplicaReport] {
        &self.reply.replicas
    }

    /// The address of the node that served the request.
    pub fn via(&self) -> &str {
        &self.via
    }
}

/// A read. Set its options, and send it with `.await`.
#[must_use = "a request is sent when it is awaited"]
pub struct Get {
    bucket: Bucket,
    key: Bytes,
    r: Level,
    pr: Level,
    wait_for_repair: bool,
    timeout: Duration,
}

impl Get {
    pub(crate) fn new(bucket: Bucket, key: Bytes) -> Get {
        let timeout = bucket.client.options.timeout;
        Get { bucket, key, r: Level::Default, pr: Level::Default, wait_for_repair: false, timeout }
    }

    /// How many replicas have to answer.
    pub fn r(mut self, r: Level) -> Get {
        self.r = r;
        self
    }

    /// How many of them have to be primaries.
    pub fn pr(mut self, pr: Level) -> Get {
        self.pr = pr;
        self
    }

    /// Waits until a quorum has stored the returned values, so that no later read returns older ones.
    pub fn wait_for_repair(mut self, wait: bool) -> Get {
        self.wait_for_repair = wait;
        self
    }

    /// The time limit of the request, including retries.
    pub fn timeout(mut self, timeout: Duration) -> Get {
        self.timeout = timeout;
        self
    }

    async fn send(self) -> Result<Fetched, ClientError> {
        let key = object_key(&self.bucket.name, self.key)?;
        let client = &self.bucket.client;
        let context = client.request(Target::Key(key.clone()), Access::Read, self.timeout);
        let get = data::Get { key, r: self.r, pr: self.pr, wait_for_repair: self.wait_for_repair };
        let call = move |node: Connection, context| {
            let get = get.clone();
            async move {
                if node.features.include(Features::METADATA) {
                    node.get_annotated(context, get).await
                } else {
                    Ok(Box::pin(node.get_lasting(context, get)).await?.map(GetReplyWithMetadata::from))
                }
            }
        };
        let Reply { answer, via, .. } = client.router.call(&context, call).await?;
        Ok(Fetched::new(answer, via))
    }
}

impl KeyedRequest for Get {
    fn place(&self) -> (BucketName, Bytes) {
        (self.bucket.name.clone(), self.key.clone())
    }
}

impl IntoFuture for Get {
    type Output = Result<Fetched, ClientError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.send().boxed()
    }
}
