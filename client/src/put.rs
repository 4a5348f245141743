//! Writes: puts and deletes.

use std::future::IntoFuture;
use std::sync::OnceLock;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, TryFutureExt as _};
use starling_core::condition::Condition;
use starling_core::ids::RequestId;
use starling_core::metadata::Metadata;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::Value;
use starling_core::quorum::{Level, Quorum, Tally};
use starling_core::report::ReplicaReport;
use starling_core::strict::Operation;
use starling_core::wall::WallTime;
use starling_proto::connection::{MAX_MESSAGE_BYTES, payload_of};
use starling_proto::data::{Expiry, PutOptions, PutReply, PutRequest, Ttl};

use crate::bucket::Bucket;
use crate::client::Client;
use crate::connection::Connection;
use crate::context::Context;
use crate::error::{ClientError, Error, invalid};
use crate::failover::RequestKind;
use crate::json::with_json_type_of;
use crate::many::KeyedRequest;
use crate::retry::Access;
use crate::router::{AttemptKind, Reply, Target, long_patience};
use crate::router::{Hedging, bulk::Batcher};

/// The largest key and value together that fit into a message. Nodes have a lower limit by default.
pub const MAX_PAYLOAD_BYTES: usize = payload_of(MAX_MESSAGE_BYTES);

/// The result of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    pub(crate) reply: PutReply,
    via: String,
    request: RequestId,
    attempts: u32,
}

impl Stored {
    pub(crate) fn new(Reply { answer, via, uncertain }: Reply<PutReply>, request: RequestId) -> Stored {
        Stored { reply: answer, via, request, attempts: uncertain.saturating_add(1) }
    }

    /// Counts the attempts in other regions that may have carried out the write.
    pub(crate) fn after_uncertain(self, attempts: u32) -> Stored {
        Stored { attempts: self.attempts.saturating_add(attempts), ..self }
    }

    /// The number of siblings after the write, at its coordinator. It is above 1 if another client wrote concurrently.
    pub fn siblings(&self) -> usize {
        self.reply.siblings
    }

    /// The context for this writer's next write, which saves a read. Present only if the write left no other sibling.
    pub fn context(&self) -> Option<Context> {
        let expires = match self.reply.expiry {
            Expiry::At(until) => Some(until),
            Expiry::Never | Expiry::Unknown => None,
        };
        self.reply.context.clone().map(|bytes| Context::of_answer(bytes, expires))
    }

    /// When the value expires.
    pub fn expiry(&self) -> Expiry {
        self.reply.expiry
    }

    /// Whether an earlier attempt had already written the value.
    pub fn was_repeated(&self) -> bool {
        self.reply.repeated
    }

    pub fn quorum(&self) -> Quorum {
        self.reply.quorum
    }

    pub fn acknowledged(&self) -> Tally {
        self.reply.acknowledged
    }

    /// What each replica did.
    pub fn replicas(&self) -> &[ReplicaReport] {
        &self.reply.replicas
    }

    /// The address of the node that served the request.
    pub fn via(&self) -> &str {
        &self.via
    }

    pub fn request(&self) -> RequestId {
        self.request
    }

    /// How many attempts may have carried out the write, including the successful one. If there was more than one, a
    /// copy of the request may still be on its way.
    pub fn attempts(&self) -> u32 {
        self.attempts
    }

    /// The result of an [`Operation`].
    pub(crate) fn number<N: TryFrom<i64>>(self) -> Result<N, Error> {
        let missing = || ClientError::Internal { address: self.via, reason: "sent no valid number".to_owned() }.into();
        self.reply.options.number.and_then(|number| N::try_from(number).ok()).ok_or_else(missing)
    }
}

/// What a put and a delete have in common.
#[derive(Clone)]
struct PendingWrite {
    bucket: Bucket,
    key: Bytes,
    value: Value,
    ttl: Ttl,
    context: Option<Context>,
    condition: Option<Condition>,
    /// The id has a date, so it is made as late as possible.
    request: OnceLock<RequestId>,
    w: Level,
    pw: Level,
    r: Level,
    options: PutOptions,
    timeout: Duration,
    batcher: Option<Batcher>,
}

impl PendingWrite {
    fn new(bucket: Bucket, key: Bytes, value: Value) -> PendingWrite {
        PendingWrite {
            timeout: bucket.client.timeout,
            pw: bucket.primaries,
            bucket,
            key,
            value,
            ttl: Ttl::BucketDefault,
            context: None,
            condition: None,
            request: OnceLock::new(),
            w: Level::Default,
            r: Level::Default,
            options: PutOptions { first_attempt: true, ..PutOptions::default() },
            batcher: None,
        }
    }

    fn request_id(&self) -> RequestId {
        *self.request.get_or_init(new_request_id)
    }

    async fn send(self) -> Result<Stored, Error> {
        let timeout = self.timeout;
        let (client, put) = self.into_request()?;
        // Only a dated id makes the refusal of a retry final. A write with any other id is retried like a plain write.
        if put.key.bucket().properties().dates_requests() && put.request_id.date().is_some() {
            return Box::pin(send_strict(client, put, timeout)).await;
        }
        let (mut context, request) = (client.write_request(target_of(&put), &put, timeout), put.request_id);
        context.hedging = Hedging::movable_if(put.is_movable(), put.value.size());
        if put.is_delete() && put.context.is_none() && put.key.bucket().properties().has_entries() {
            // Another node can only confirm this delete, so a slow node is worth waiting for.
            context.patience = long_patience(context.patience, timeout);
        }
        let call = move |node: Connection, context, kind: AttemptKind| {
            let mut put = put.clone();
            if kind != AttemptKind::First {
                mark_retry(&mut put.options);
            }
            put.options.receipt_only = kind == AttemptKind::ReceiptOnly;
            async move { node.put(context, put).await }
        };
        Ok(Stored::new(client.router.call_with_kind(&context, call).await?, request))
    }

    async fn send_through(self, batcher: Batcher) -> Result<Stored, Error> {
        let (timeout, request) = (self.timeout, self.request_id());
        let (client, put) = self.into_request()?;
        Ok(Stored::new(batcher.put(client, put, timeout).await?, request))
    }

    fn send_with_failover(self, batcher: Option<Batcher>) -> BoxFuture<'static, Result<Stored, Error>> {
        // The put of a whole counter can act as an increment, so it could count twice in two regions.
        let may_add = self.bucket.name.properties().has_entries() && self.value != Value::Tombstone;
        let kind = if may_add { RequestKind::Increment } else { RequestKind::Write };
        let (bucket, timeout) = (self.bucket.clone(), self.timeout);
        let request = self.request_id();
        let send = move |bucket: Bucket, timeout: Duration, is_retry: bool| {
            let mut write = PendingWrite { bucket, timeout, request: request.into(), ..self.clone() };
            if is_retry {
                mark_retry(&mut write.options);
            }
            match batcher.clone() {
                Some(batcher) => write.send_through(batcher).boxed(),
                None => write.send().boxed(),
            }
        };
        bucket.fail_over(kind, timeout, send).map_ok(|(stored, uncertain)| stored.after_uncertain(uncertain)).boxed()
    }

    fn into_request(self) -> Result<(Client, PutRequest), ClientError> {
        let request = self.request_id();
        let PendingWrite { bucket, key, value, ttl, context, condition, w, pw, r, mut options, .. } = self;
        let key = ObjectKey::new(bucket.name, key).map_err(invalid)?;
        check_payload(key.key(), &value)?;
        options.is_failover = bucket.client.is_failover;
        options.read_expiry = context.as_ref().and_then(|context| context.expires).filter(|_| ttl == Ttl::Keep);
        let context = context.map(|context| context.as_bytes().clone());
        let put = PutRequest { context, w, pw, r, ttl, condition, options, ..PutRequest::new(key, value, request) };
        Ok((bucket.client, put))
    }
}

/// A dated id for one write, for [`Put::request`]. A write with this id always counts as a repetition, so prefer
/// [`Put::request_id`] for a new write.
///
/// Make the id just before the write, because a key refuses a repetition that is older than the writes that it remembers.
/// A counter, a set or a map [only confirms](crate::datatype::TypedUpdate::request) most repetitions.
pub fn new_request_id() -> RequestId {
    RequestId::dated(WallTime(0).after(UNIX_EPOCH.elapsed().unwrap_or_default()), rand::random())
}

/// Says that another attempt may have been applied, or may still be under way.
pub(crate) fn mark_retry(options: &mut PutOptions) {
    options.first_attempt = false;
    options.is_retry = true;
}

async fn send_strict(client: Client, put: PutRequest, timeout: Duration) -> Result<Stored, Error> {
    let mut request = client.request(Target::Key(put.key.clone()), Access::StrictWrite, timeout);
    request.hedging = Hedging::Strict { bytes: put.value.size() };
    let id = put.request_id;
    let call = move |node: Connection, context, kind: AttemptKind| {
        let mut put = put.clone();
        put.options.first_attempt &= kind == AttemptKind::First;
        async move { node.put(context, put).await }
    };
    Ok(Stored::new(client.router.call_with_kind(&request, call).await?, id))
}

fn target_of(put: &PutRequest) -> Target {
    let reads_first = (put.is_delete() && put.context.is_none()) || put.condition.is_some() || put.ttl == Ttl::Keep;
    if reads_first {
        Target::FirstPrimary(put.key.clone())
    } else if put.options.regions.is_some() {
        // The wait for other regions must not make the coordinator count as slow.
        Target::Key(put.key.clone())
    } else {
        Target::Coordinator(put.key.clone())
    }
}

/// A request that does not fit into a message is refused here, because no retry could help.
fn check_payload(key: &Bytes, value: &Value) -> Result<(), ClientError> {
    let bytes = key.len() + value.size();
    if bytes <= MAX_PAYLOAD_BYTES {
        return Ok(());
    }
    Err(ClientError::Invalid(format!(
        "the key and its value have {bytes} bytes; a request carries at most {MAX_PAYLOAD_BYTES}"
    )))
}

macro_rules! write_options {
    ($name:ident) => {
        impl $name {
            /// The context of an earlier read of this key, if there is one. The write replaces what that read returned.
            /// In a strict bucket, a context makes the write conditional, like [`Put::if_unchanged`].
            pub fn context(mut self, context: impl Into<Option<Context>>) -> $name {
                self.0.context = context.into();
                self
            }

            /// How many replicas have to sync the write. The default is the bucket's setting, or a majority.
            pub fn w(mut self, w: Level) -> $name {
                self.0.w = w;
                self
            }

            /// How many of the replicas that sync the write have to be primaries. The default is the bucket's setting, or
            /// all of them. If too few primaries are up, the error has the [code](Error::code) `too_few_primaries`.
            pub fn pw(mut self, pw: Level) -> $name {
                self.0.pw = pw;
                self
            }

            /// Lets fallbacks take the place of primaries, like `pw(Level::SLOPPY)`. The write then succeeds while most
            /// primaries are down. But reads may miss it until it is handed off, and concurrent conditional writes can all
            /// succeed.
            pub fn sloppy(self) -> $name {
                self.pw(Level::SLOPPY)
            }

            /// How many regions must have the write durably, including the region that takes it. The default is 1.
            ///
            /// The node waits for up to about half of the timeout. If too few regions confirm, the error has the
            /// [code](Error::code) `regions_not_met`: the write is durable in its own region, and is still shipped.
            pub fn regions(mut self, regions: u8) -> $name {
                self.0.options.regions = (regions != 1).then_some(regions);
                self
            }

            /// Sets the id of this write. To repeat an earlier write safely, use its id.
            ///
            /// The ids that the client makes are [dated](RequestId::dated). If the key cannot tell whether it has applied
            /// such an id, nothing is written, and the error has the [code](Error::code) `request_forgotten`. An undated id
            /// of your own is never refused, and the key keeps a receipt of it.
            pub fn request(self, request: RequestId) -> $name {
                let mut write = self.request_without_receipt(request);
                write.0.options.keeps_receipt = request.date().is_none();
                write
            }

            /// Like [`request`](Self::request), but the key keeps no receipt of an undated id. It recognises a repetition
            /// only until it has had several more writes. This suits bulk loads, because a receipt enlarges its key.
            pub fn request_without_receipt(mut self, request: RequestId) -> $name {
                self.0.request = request.into();
                self.0.options.first_attempt = false;
                self.0.options.keeps_receipt = false;
                self
            }

            /// The id of this write. Save it before you send the write, so that you can [repeat](Self::request) the write
            /// after a failure or a crash. The id is dated by the first call, and the write remains a first attempt.
            pub fn request_id(&self) -> RequestId {
                self.0.request_id()
            }

            /// The time limit of the request, including retries.
            pub fn timeout(mut self, timeout: Duration) -> $name {
                self.0.timeout = timeout;
                self
            }

            /// Sends the request, as `.await` does.
            ///
            /// # Errors
            /// [`Error`], which distinguishes more kinds of failure than the [`ClientError`] that `.await` returns.
            pub async fn send(mut self) -> Result<Stored, Error> {
                match self.0.batcher.take() {
                    batcher if self.0.bucket.fails_over() => self.0.send_with_failover(batcher).await,
                    Some(batcher) => self.0.send_through(batcher).await,
                    None => self.0.send().await,
                }
            }
        }

        impl KeyedRequest for $name {
            fn place(&self) -> (BucketName, Bytes) {
                (self.0.bucket.name.clone(), self.0.key.clone())
            }

            fn batch(&mut self, batcher: &Batcher) -> Option<usize> {
                self.0.batcher = Some(batcher.clone());
                Some(self.0.key.len() + self.0.value.size())
            }
        }

        impl IntoFuture for $name {
            type Output = Result<Stored, ClientError>;
            type IntoFuture = BoxFuture<'static, Self::Output>;

            fn into_future(mut self) -> Self::IntoFuture {
                // Boxed separately, because the future of a batched request is much smaller.
                match self.0.batcher.take() {
                    batcher if self.0.bucket.fails_over() => {
                        self.0.send_with_failover(batcher).map_err(Error::into_details).boxed()
                    }
                    Some(batcher) => self.0.send_through(batcher).map_err(Error::into_details).boxed(),
                    None => self.0.send().map_err(Error::into_details).boxed(),
                }
            }
        }
    };
}

/// A write of a value. Set its options, and send it with `.await`.
#[must_use = "a request is sent when it is awaited"]
pub struct Put(PendingWrite);
write_options!(Put);

impl Put {
    pub(crate) fn new(bucket: Bucket, key: Bytes, value: Bytes) -> Put {
        Put(PendingWrite::new(bucket, key, Value::live(value)))
    }

    /// The request with another value, and its time limit.
    pub(crate) fn into_request(self, value: Bytes) -> Result<(Client, PutRequest, Duration), ClientError> {
        let timeout = self.0.timeout;
        PendingWrite { value: Value::live(value), ..self.0 }.into_request().map(|(client, put)| (client, put, timeout))
    }

    pub(crate) fn key(&self) -> &Bytes {
        &self.0.key
    }

    pub(crate) fn bucket(&self) -> &Bucket {
        &self.0.bucket
    }

    pub(crate) fn operation(mut self, operation: Operation) -> Put {
        self.0.options.operation = Some(Box::new(operation));
        self
    }

    /// Stores metadata with the value. HTTP clients see it as headers.
    ///
    /// ```no_run
    /// # async fn example(carts: starling_client::Bucket) -> Result<(), Box<dyn std::error::Error>> {
    /// use starling_client::Metadata;
    /// let metadata = Metadata::new([("content-type", "application/json"), ("meta-device", "phone")])?;
    /// carts.put("alice", r#"["figs"]"#).metadata(metadata).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn metadata(mut self, metadata: Metadata) -> Put {
        let metadata = with_json_type_of(self.0.value.metadata(), metadata);
        self.0.value = Value::new(self.0.value.bytes().cloned().unwrap_or_default(), None, metadata);
        self
    }

    /// Lets the value expire after this time, by the clock of the node that accepts the request. An expired value is no
    /// longer returned by any node. The time has to be a valid [`Lifetime`](starling_core::wall::Lifetime).
    ///
    /// ```no_run
    /// # async fn example(sessions: starling_client::Bucket) -> Result<(), starling_client::ClientError> {
    /// use std::time::Duration;
    /// sessions.put("alice", "logged in").ttl(Duration::from_secs(30 * 60)).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn ttl(mut self, ttl: Duration) -> Put {
        self.0.ttl = Ttl::For(ttl);
        self
    }

    /// Keeps the expiry time of the key's current value. If the key has siblings, the latest expiry time is kept. By
    /// default, a new value does not inherit the expiry time of the value that it replaces.
    ///
    /// If the value has expired since the read that returned the [context](Put::context), the new value is expired too.
    /// If that read found no value, the bucket's default TTL applies. A context lacks the expiry time if it was parsed
    /// from text or bytes, or comes from a write whose [expiry](Stored::expiry) is unknown. In these cases, use
    /// [`Put::ttl`], or read the key again.
    pub fn keep_ttl(mut self) -> Put {
        self.0.ttl = Ttl::Keep;
        self
    }

    /// Writes only if the key has no value: it was never written, was deleted, or has expired. Otherwise the result is
    /// [`ClientError::ConditionNotMet`], and nothing is written.
    ///
    /// Of several concurrent writers, at most one succeeds. During a failure, a loser in a plain bucket may already be
    /// stored as a sibling. [`Put::send`] then returns [`ErrorKind::ConcurrentWrite`](crate::ErrorKind::ConcurrentWrite).
    /// A [strict bucket](Client::strict) never stores a loser. With a [sloppy quorum](Put::sloppy) or `w` = 1, several
    /// writers can succeed. [`starling_core::condition`] has the details.
    ///
    /// ```no_run
    /// # async fn example(names: starling_client::Bucket) -> Result<(), starling_client::Error> {
    /// use starling_client::ErrorKind;
    /// match names.put("alice", "user 17").if_absent().send().await {
    ///     Ok(_) => println!("the name is ours"),
    ///     Err(error) if error.kind() == ErrorKind::ConditionNotMet => println!("the name is taken"),
    ///     Err(error) if error.kind() == ErrorKind::ConcurrentWrite => println!("read the siblings, and remove ours"),
    ///     Err(error) => return Err(error),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn if_absent(mut self) -> Put {
        (self.0.context, self.0.condition) = (None, Some(Condition::Absent));
        self
    }

    /// Writes only if nobody has written the key since the read with this context; without a context, only if the key
    /// was never written. Otherwise the result is [`ClientError::ConditionNotMet`], and nothing is written. Concurrent
    /// writers are judged as for [`Put::if_absent`].
    pub fn if_unchanged(mut self, context: impl Into<Option<Context>>) -> Put {
        (self.0.context, self.0.condition) = (context.into(), Some(Condition::Unchanged));
        self
    }

    /// How many replicas have to answer the read that a conditional put starts with.
    pub fn r(mut self, r: Level) -> Put {
        self.0.r = r;
        self
    }

    /// Writes as if the bucket's `max_siblings` and `max_object_size` had their highest values. This needs the permission
    /// `settings`, and is meant for restores.
    pub fn exceed_limits(mut self) -> Put {
        self.0.options.exceeds_limits = true;
        self
    }

    /// Keeps the value until it is deleted, even if values of this bucket expire by default. Repeating a request does
    /// not change the expiry time of a value that is already written.
    pub fn for_good(mut self) -> Put {
        self.0.ttl = Ttl::Never;
        self
    }
}

/// A delete. Set its options, and send it with `.await`.
#[must_use = "a request is sent when it is awaited"]
pub struct Delete(PendingWrite);
write_options!(Delete);

impl Delete {
    pub(crate) fn new(bucket: Bucket, key: Bytes) -> Delete {
        Delete(PendingWrite::new(bucket, key, Value::Tombstone))
    }

    /// Deletes a strict key only if it still has the value of the read with this context. Otherwise the result is
    /// [`ClientError::ConditionNotMet`].
    pub fn if_unchanged(mut self, context: impl Into<Option<Context>>) -> Delete {
        (self.0.context, self.0.condition) = (context.into(), Some(Condition::Unchanged));
        self
    }

    /// How many replicas have to answer the read that a delete without context starts with.
    pub fn r(mut self, r: Level) -> Delete {
        self.0.r = r;
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_that_does_not_fit_into_a_message_is_refused_with_its_size() {
        let key = Bytes::from_static(b"key");
        let value = |bytes| Value::live(vec![0; bytes].into());
        assert!(check_payload(&key, &value(MAX_PAYLOAD_BYTES - 3)).is_ok());
        let refused = check_payload(&key, &value(MAX_PAYLOAD_BYTES - 2)).unwrap_err();
        let expected = "the key and its value have 32505857 bytes; a request carries at most 32505856";
        assert_eq!(refused.to_string(), expected);
    }
}
