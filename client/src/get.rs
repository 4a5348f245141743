//! Reads.

use std::future::IntoFuture;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, TryFutureExt as _};
use starling_core::clock::Clock;
use starling_core::metadata::Metadata;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::quorum::{Level, Quorum};
use starling_core::report::ReplicaReport;
use starling_core::wall::WallTime;
use starling_proto::data::{GetReply, GetRequest, LiveSibling, SiblingView};

use crate::bucket::Bucket;
use crate::client::Client;
use crate::connection::Connection;
use crate::context::Context;
use crate::error::{ClientError, Error, invalid};
use crate::failover::RequestKind;
use crate::many::KeyedRequest;
use crate::retry::Access;
use crate::router::{Hedging, bulk::Batcher};
use crate::router::{Reply, Target};

/// The result of a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetched {
    siblings: Vec<LiveSibling>,
    /// The reply without its values, which are in `siblings`.
    reply: GetReply,
    via: String,
}

impl Fetched {
    pub(crate) fn new(mut reply: GetReply, via: String) -> Fetched {
        let live = |view: &mut SiblingView| LiveSibling {
            value: std::mem::take(&mut view.value),
            dot: view.dot,
            stamp: view.stamp,
        };
        Fetched { siblings: reply.siblings.iter_mut().map(live).collect(), reply, via }
    }

    /// The values of all siblings. Empty if the key does not exist, was deleted or has expired; more than one if
    /// clients wrote concurrently.
    pub fn values(&self) -> impl Iterator<Item = &Bytes> {
        self.siblings.iter().map(|sibling| &sibling.value)
    }

    pub fn siblings(&self) -> &[LiveSibling] {
        &self.siblings
    }

    /// When a sibling expires, by its position in [`Fetched::siblings`]. None if it never does.
    pub fn expires(&self, sibling: usize) -> Option<WallTime> {
        self.reply.siblings.get(sibling)?.expires
    }

    /// The metadata of a sibling, by its position in [`Fetched::siblings`]. Empty if it has none.
    pub fn metadata(&self, sibling: usize) -> Metadata {
        self.reply.siblings.get(sibling).map(|sibling| sibling.metadata.clone()).unwrap_or_default()
    }

    /// The context for the next write of this key. None if the key was never written, except in a strict bucket.
    pub fn context(&self) -> Option<Context> {
        let longest_lived =
            self.reply.siblings.iter().map(|sibling| sibling.expires).max_by_key(|until| (until.is_none(), *until));
        self.reply.context.clone().map(|bytes| Context::of_answer(bytes, longest_lived.flatten()))
    }

    /// Whether the key has no value because it was deleted or has expired.
    pub fn is_deleted(&self) -> bool {
        self.reply.deleted
    }

    pub fn is_found(&self) -> bool {
        !self.reply.siblings.is_empty()
    }

    /// Whether a counter of this key adds up the values of concurrent puts, as after restores in two regions at once.
    pub fn adds_up_puts(&self) -> bool {
        self.reply.options.adds_up_puts
    }

    /// The version vector of everything that was read, for display and tests.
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
    batcher: Option<Batcher>,
}

impl Get {
    pub(crate) fn new(bucket: Bucket, key: Bytes) -> Get {
        let timeout = bucket.client.timeout;
        let pr = bucket.primaries;
        Get { bucket, key, r: Level::Default, pr, wait_for_repair: false, timeout, batcher: None }
    }

    /// How many replicas have to answer. The default is the bucket's setting, or a majority.
    pub fn r(mut self, r: Level) -> Get {
        self.r = r;
        self
    }

    /// Reads only one replica, like `r(Level::One)`. A strict key then needs no majority. But its value may be old, or come
    /// from a write that never takes effect.
    pub fn stale(self) -> Get {
        self.r(Level::One)
    }

    /// How many of the replicas that answer have to be primaries. The default is the bucket's setting, or all of them.
    pub fn pr(mut self, pr: Level) -> Get {
        self.pr = pr;
        self
    }

    /// Lets fallbacks answer in place of primaries, like `pr(Level::SLOPPY)`. The read then succeeds while most primaries are
    /// down, but it may miss acknowledged writes.
    pub fn sloppy(self) -> Get {
        self.pr(Level::SLOPPY)
    }

    /// Waits until the quorum has stored the returned values. A get that needs a majority of the primaries, as by default,
    /// waits for that majority anyway.
    pub fn wait_for_repair(mut self, wait: bool) -> Get {
        self.wait_for_repair = wait;
        self
    }

    /// The time limit of the request, including retries.
    pub fn timeout(mut self, timeout: Duration) -> Get {
        self.timeout = timeout;
        self
    }

    /// Sends the request, as `.await` does.
    ///
    /// # Errors
    /// [`Error`], which distinguishes more kinds of failure than the [`ClientError`] that `.await` returns.
    pub async fn send(mut self) -> Result<Fetched, Error> {
        match self.batcher.take() {
            batcher if self.bucket.fails_over() => self.send_with_failover(batcher).await,
            Some(batcher) => self.send_through(batcher).await,
            None => self.send_alone().await,
        }
    }

    async fn send_alone(self) -> Result<Fetched, Error> {
        let timeout = self.timeout;
        let (client, get) = self.into_request()?;
        let mut context = client.request(Target::Key(get.key.clone()), Access::Read, timeout);
        context.hedging = if get.key.bucket().properties().uses_paxos() {
            Hedging::Strict { bytes: 0 }
        } else {
            Hedging::movable_if(![get.r, get.pr].contains(&Level::All), 0)
        };
        let call = move |node: Connection, context| {
            let get = get.clone();
            async move { node.get(context, get).await }
        };
        let Reply { answer, via, .. } = client.router.call(&context, call).await?;
        Ok(Fetched::new(answer, via))
    }

    async fn send_through(self, batcher: Batcher) -> Result<Fetched, Error> {
        let timeout = self.timeout;
        let (client, get) = self.into_request()?;
        let Reply { answer, via, .. } = batcher.get(client, get, timeout).await?;
        Ok(Fetched::new(answer, via))
    }

    fn send_with_failover(self, batcher: Option<Batcher>) -> BoxFuture<'static, Result<Fetched, Error>> {
        let Get { bucket, key, r, pr, wait_for_repair, timeout, .. } = self;
        let send = move |bucket: Bucket, timeout: Duration, _is_retry| {
            let get = Get { bucket, key: key.clone(), r, pr, wait_for_repair, timeout, batcher: None };
            match batcher.clone() {
                Some(batcher) => get.send_through(batcher).boxed(),
                None => get.send_alone().boxed(),
            }
        };
        bucket.fail_over(RequestKind::Read, timeout, send).map_ok(|(fetched, _)| fetched).boxed()
    }

    fn into_request(self) -> Result<(Client, GetRequest), ClientError> {
        let Get { bucket, key, r, pr, wait_for_repair, .. } = self;
        let key = ObjectKey::new(bucket.name, key).map_err(invalid)?;
        let mut get = GetRequest { r, pr, wait_for_repair, ..GetRequest::new(key) };
        get.options.is_failover = bucket.client.is_failover;
        Ok((bucket.client, get))
    }
}

impl KeyedRequest for Get {
    fn place(&self) -> (BucketName, Bytes) {
        (self.bucket.name.clone(), self.key.clone())
    }

    fn batch(&mut self, batcher: &Batcher) -> Option<usize> {
        self.batcher = Some(batcher.clone());
        Some(self.key.len())
    }
}

impl IntoFuture for Get {
    type Output = Result<Fetched, ClientError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(mut self) -> Self::IntoFuture {
        // Boxed separately, because the future of a batched request is much smaller.
        match self.batcher.take() {
            batcher if self.bucket.fails_over() => {
                self.send_with_failover(batcher).map_err(Error::into_details).boxed()
            }
            Some(batcher) => self.send_through(batcher).map_err(Error::into_details).boxed(),
            None => self.send_alone().map_err(Error::into_details).boxed(),
        }
    }
}
