//! Updates of counters, sets and maps.

use std::future::IntoFuture;
use std::marker::PhantomData;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, TryFutureExt as _};
use starling_core::datatype::{FieldType, Map, Update, UpdateAttempt};
use starling_core::ids::RequestId;
use starling_core::quorum::Level;
use starling_proto::data::PutRequest;

use super::Mergeable;
use crate::connection::Connection;
use crate::failover::RequestKind;
use crate::router::{AttemptKind, Target, long_patience};
use crate::{Bucket, Client, Context, Error, Put, Stored};

/// An update of a typed key. Set its options, and send it with `.await`.
///
/// An acknowledged increment has counted exactly once. After
/// [`ErrorKind::IncrementUnknown`](crate::ErrorKind::IncrementUnknown), it has counted at most once. Any other update
/// is applied once too, or its outcome is unknown. A sloppy quorum or a failover to another region lets a retry apply
/// such an update again.
#[must_use = "a request is sent when it is awaited"]
pub struct TypedUpdate<T> {
    /// Has the key and the options.
    put: Put,
    update: Update,
    extends_ttl: bool,
    returns: PhantomData<T>,
}

/// The result of a [`TypedUpdate`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Updated<T> {
    /// The coordinator's copy after the update. None if the user may not read the bucket.
    pub value: Option<T>,
    /// Says when the key expires, and has the context of `value`.
    pub stored: Stored,
    /// The key does not have the TTL that the update has asked for. False if the user may not read the bucket.
    pub ttl_ignored: bool,
}

/// The change in an update that is least safe to repeat.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Increment,
    Addition,
    Removal,
}

impl Change {
    fn of(update: &Update) -> Change {
        if update.has_increments() {
            Change::Increment
        } else if update.has_additions() {
            Change::Addition
        } else {
            Change::Removal
        }
    }
}

impl<T> TypedUpdate<T> {
    pub(super) fn new(bucket: &Bucket, key: Bytes) -> TypedUpdate<T> {
        TypedUpdate {
            put: bucket.put(key, Bytes::new()),
            update: Update::default(),
            extends_ttl: false,
            returns: PhantomData,
        }
    }

    /// Limits the removals to what the read with this context has returned. Without a context, the node reads first.
    pub fn context(self, context: impl Into<Option<Context>>) -> TypedUpdate<T> {
        TypedUpdate { put: self.put.context(context), ..self }
    }

    /// The TTL of the key, if it has no value yet. A key that has a value keeps its expiry time, unless the update has
    /// [`extend_ttl`](Self::extend_ttl).
    pub fn ttl(self, ttl: Duration) -> TypedUpdate<T> {
        TypedUpdate { put: self.put.ttl(ttl), ..self }
    }

    /// Counts the key's TTL from this update, as for a cart that expires 30 days after its last change. The TTL is that of
    /// [`ttl`](Self::ttl), or the bucket's default. A key that expires later, or never, keeps its expiry time.
    pub fn extend_ttl(self) -> TypedUpdate<T> {
        TypedUpdate { extends_ttl: true, ..self }
    }

    /// Ignores the bucket's default TTL, if the key has no value yet.
    pub fn for_good(self) -> TypedUpdate<T> {
        TypedUpdate { put: self.put.for_good(), ..self }
    }

    /// See [`Put::w`].
    pub fn w(self, w: Level) -> TypedUpdate<T> {
        TypedUpdate { put: self.put.w(w), ..self }
    }

    /// See [`Put::pw`].
    pub fn pw(self, pw: Level) -> TypedUpdate<T> {
        TypedUpdate { put: self.put.pw(pw), ..self }
    }

    /// See [`Put::sloppy`].
    pub fn sloppy(self) -> TypedUpdate<T> {
        TypedUpdate { put: self.put.sloppy(), ..self }
    }

    /// See [`Put::regions`]. If too few regions confirm an increment, the error is
    /// [`ErrorKind::IncrementNotReplicated`](crate::ErrorKind::IncrementNotReplicated).
    pub fn regions(self, regions: u8) -> TypedUpdate<T> {
        TypedUpdate { put: self.put.regions(regions), ..self }
    }

    /// How many replicas have to answer the read before a removal.
    pub fn r(self, r: Level) -> TypedUpdate<T> {
        TypedUpdate { put: self.put.r(r), ..self }
    }

    /// See [`Put::timeout`].
    pub fn timeout(self, timeout: Duration) -> TypedUpdate<T> {
        TypedUpdate { put: self.put.timeout(timeout), ..self }
    }

    /// See [`Put::request_id`].
    pub fn request_id(&self) -> RequestId {
        self.put.request_id()
    }

    /// Repeats an update whose outcome is unknown, like [`Put::request`]. With a dated id, an increment, an addition or
    /// a removal without a context is only confirmed: it succeeds if the earlier attempt was applied, and has the
    /// [code](Error::code) `request_forgotten` otherwise. So to save the id of a new update, use
    /// [`request_id`](Self::request_id).
    pub fn request(self, id: RequestId) -> TypedUpdate<T> {
        TypedUpdate { put: self.put.request(id), ..self }
    }

    pub(super) fn with(mut self, change: impl FnOnce(&mut Update)) -> TypedUpdate<T> {
        change(&mut self.update);
        self
    }

    pub(super) fn adding(self, field: &str, elements: impl IntoIterator<Item: Into<String>>) -> TypedUpdate<T> {
        self.with(|update| elements.into_iter().for_each(|element| update.add_element(field, element)))
    }

    pub(super) fn removing(self, field: &str, elements: impl IntoIterator<Item: Into<String>>) -> TypedUpdate<T> {
        self.with(|update| elements.into_iter().for_each(|element| update.remove_element(field, element)))
    }
}

impl TypedUpdate<Map> {
    /// Adds a positive or negative number to a counter.
    pub fn add(self, field: &str, by: i64) -> TypedUpdate<Map> {
        self.with(|update| update.increment(field, by))
    }

    /// Sets a register. Of two concurrent values, the later one wins.
    pub fn set(self, field: &str, text: impl Into<String>) -> TypedUpdate<Map> {
        self.with(|update| update.assign(field, text))
    }

    pub fn enable(self, flag: &str) -> TypedUpdate<Map> {
        self.with(|update| update.enable(flag))
    }

    pub fn disable(self, flag: &str) -> TypedUpdate<Map> {
        self.remove_field(flag, FieldType::Flag)
    }

    /// Adds elements to a set.
    pub fn add_to(self, field: &str, elements: impl IntoIterator<Item: Into<String>>) -> TypedUpdate<Map> {
        self.adding(field, elements)
    }

    /// Removes elements from a set.
    pub fn remove_from(self, field: &str, elements: impl IntoIterator<Item: Into<String>>) -> TypedUpdate<Map> {
        self.removing(field, elements)
    }

    /// Removes the fields of all types with this name.
    pub fn remove(self, field: &str) -> TypedUpdate<Map> {
        FieldType::ALL.iter().fold(self, |update, field_type| update.remove_field(field, *field_type))
    }

    pub fn remove_field(self, field: &str, field_type: FieldType) -> TypedUpdate<Map> {
        self.with(|update| update.remove_field(field, field_type))
    }
}

impl<T: Mergeable> IntoFuture for TypedUpdate<T> {
    type Output = Result<Updated<T>, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        async move {
            let mut stored = send(self.put, self.update, self.extends_ttl).await?;
            let value = stored.reply.options.updated.take().map(|json| T::from_json(&json)).transpose()?;
            Ok(Updated { value, ttl_ignored: stored.reply.options.ttl_ignored, stored })
        }
        .boxed()
    }
}

async fn send(put: Put, update: Update, extends_ttl: bool) -> Result<Stored, Error> {
    let with_failover = put.bucket().fails_over().then(|| put.bucket().clone());
    let (client, mut put, timeout) = put.into_request(update.encode())?;
    put.options.extends_ttl = extends_ttl;
    let change = Change::of(&update);
    let stored = match with_failover {
        Some(bucket) => send_with_failover(bucket, put, change, timeout).await,
        None => send_in_region(client, put, change, timeout).await,
    };
    if change == Change::Increment { stored.map_err(Error::of_increment) } else { stored }
}

fn send_with_failover(
    bucket: Bucket,
    put: PutRequest,
    change: Change,
    timeout: Duration,
) -> BoxFuture<'static, Result<Stored, Error>> {
    let kind = if change == Change::Increment { RequestKind::Increment } else { RequestKind::Write };
    let send = move |bucket: Bucket, timeout: Duration, is_retry: bool| {
        let mut put = put.clone();
        put.options.first_attempt &= !is_retry;
        put.options.is_failover = bucket.client.is_failover;
        send_in_region(bucket.client, put, change, timeout)
    };
    bucket.fail_over(kind, timeout, send).map_ok(|(stored, uncertain)| stored.after_uncertain(uncertain)).boxed()
}

async fn send_in_region(client: Client, put: PutRequest, change: Change, timeout: Duration) -> Result<Stored, Error> {
    let (id, mut request) =
        (put.request_id, client.write_request(Target::FirstPrimary(put.key.clone()), &put, timeout));
    if change != Change::Removal || put.context.is_none() {
        // Another node can only confirm the update, so a slow node is worth waiting for.
        request.patience = long_patience(request.patience, timeout);
    }
    let call = move |node: Connection, context, kind: AttemptKind| {
        let mut put = put.clone();
        put.options.first_attempt &= kind == AttemptKind::First;
        let may_have_counted = change == Change::Increment && kind != AttemptKind::First;
        put.options.update = Some(if may_have_counted { UpdateAttempt::Confirm } else { UpdateAttempt::Apply });
        async move { node.put(context, put).await }
    };
    Ok(Stored::new(client.router.call_with_kind(&request, call).await?, id))
}
