//! What a transaction does with one key.

use std::time::Duration;

use bytes::Bytes;
use starling_core::metadata::CONTENT_ENCODING;
use starling_core::name::ObjectKey;
use starling_core::object::Value;
use starling_core::strict::Version;
use starling_proto::data::Ttl;
use starling_proto::transaction::{ActionKind, ActionRequest};

use crate::client::object_key;
use crate::error::invalid;
use crate::json::with_json_type_of;
use crate::update::merged_metadata;
use crate::{Bucket, ClientError, Context, Fetched, Metadata};

/// An action on a key of a `strict` or `ordered-strict` bucket. All its conditions must hold. An invalid key, or an option
/// that does not suit the action, is reported when the transaction is sent.
#[derive(Clone)]
#[must_use = "an action does nothing until it is added to a transaction"]
pub struct Action {
    request: Result<ActionRequest, ClientError>,
    /// Whether the caller has chosen the metadata, so that the action keeps none from a read.
    has_own_metadata: bool,
    /// Whether the caller has chosen the TTL, so that the action does not keep the expiry time of a read.
    has_own_ttl: bool,
}

impl Action {
    pub fn put(bucket: &Bucket, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Action {
        Action::new(bucket, key.into(), ActionKind::Set(Value::live(value.into())))
    }

    pub fn delete(bucket: &Bucket, key: impl Into<Bytes>) -> Action {
        Action::new(bucket, key.into(), ActionKind::Set(Value::Tombstone))
    }

    /// Like [`Bucket::add`], but a transaction does not return the sum.
    pub fn add(bucket: &Bucket, key: impl Into<Bytes>, by: i64) -> Action {
        Action::new(bucket, key.into(), ActionKind::Add { by, min: None, max: None })
    }

    /// Writes nothing, and needs a condition.
    pub fn check(bucket: &Bucket, key: impl Into<Bytes>) -> Action {
        Action::new(bucket, key.into(), ActionKind::Check)
    }

    /// The key must have no value: it was never written, was deleted, or has expired.
    pub fn if_absent(self) -> Action {
        self.with(|action| action.precondition.require(Version::ABSENT))
    }

    /// The key must have a value.
    pub fn if_exists(self) -> Action {
        self.with(|action| action.precondition.none_of.push(Version::ABSENT))
    }

    /// The key must be unchanged since the read with this context. Without a context, the key must have no value.
    pub fn if_unchanged(self, context: impl Into<Option<Context>>) -> Action {
        match context.into() {
            Some(context) => self.with(|action| action.context = Some(context.as_bytes().clone())),
            None => self.if_absent(),
        }
    }

    /// The smallest sum that an addition allows.
    pub fn min(mut self, bound: i64) -> Action {
        let Some(ActionKind::Add { min, .. }) = self.kind() else { return self.refuse("`min` needs an addition") };
        *min = Some(bound);
        self
    }

    /// The largest sum that an addition allows.
    pub fn max(mut self, bound: i64) -> Action {
        let Some(ActionKind::Add { max, .. }) = self.kind() else { return self.refuse("`max` needs an addition") };
        *max = Some(bound);
        self
    }

    /// See [`Put::metadata`](crate::Put::metadata).
    pub fn metadata(self, metadata: Metadata) -> Action {
        Action { has_own_metadata: true, ..self.with_metadata(metadata) }
    }

    /// See [`Put::ttl`](crate::Put::ttl) and [`Add::ttl`](crate::Add::ttl).
    pub fn ttl(self, ttl: Duration) -> Action {
        self.with_ttl(Ttl::For(ttl))
    }

    /// Keeps the expiry time of the key's current value.
    pub fn keep_ttl(self) -> Action {
        self.with_ttl(Ttl::Keep)
    }

    /// Ignores the bucket's default TTL.
    pub fn for_good(self) -> Action {
        self.with_ttl(Ttl::Never)
    }

    /// Uses the bucket's default TTL, even for a key that [`Client::transact_with`](crate::Client::transact_with) has read.
    pub fn default_ttl(self) -> Action {
        self.with_ttl(Ttl::BucketDefault)
    }

    pub(crate) fn with_metadata(mut self, metadata: Metadata) -> Action {
        let Some(ActionKind::Set(value @ Value::Live(_))) = self.kind() else {
            return self.refuse("metadata needs a put");
        };
        let metadata = with_json_type_of(value.metadata(), metadata);
        *value = Value::new(value.bytes().cloned().unwrap_or_default(), None, metadata);
        self
    }

    pub(crate) fn invalid(error: ClientError) -> Action {
        Action::of(Err(error))
    }

    pub(super) fn into_request(self) -> Result<ActionRequest, ClientError> {
        self.request
    }

    /// Like [`Action::into_request`], but a put of one of the `keys` keeps what the caller has not chosen.
    pub(super) fn into_update(self, keys: &[ObjectKey], reads: &[Fetched]) -> Result<ActionRequest, ClientError> {
        let mut action = self.request?;
        let found = keys.iter().zip(reads).find(|(key, read)| **key == action.key && read.is_found());
        if let (Some((_, read)), ActionKind::Set(value @ Value::Live(_))) = (found, &mut action.kind) {
            if !self.has_own_metadata {
                let merged = merged_metadata(read, &value.metadata().cloned().unwrap_or_default())?;
                // This client compresses nothing, so the encoding is known to fit only the bytes that were read.
                let is_unchanged = read.values().next() == value.bytes();
                let fields = merged.fields().filter(|(name, _)| is_unchanged || *name != CONTENT_ENCODING);
                let metadata = Metadata::new(fields).map_err(invalid)?;
                *value = Value::new(value.bytes().cloned().unwrap_or_default(), None, metadata);
            }
            if !self.has_own_ttl {
                action.ttl = Ttl::Keep;
            }
        }
        Ok(action)
    }

    fn of(request: Result<ActionRequest, ClientError>) -> Action {
        Action { request, has_own_metadata: false, has_own_ttl: false }
    }

    fn new(bucket: &Bucket, key: Bytes, kind: ActionKind) -> Action {
        Action::of(object_key(&bucket.name, key).map(|key| ActionRequest::new(key, kind)))
    }

    fn with_ttl(mut self, ttl: Ttl) -> Action {
        if matches!(self.kind(), Some(ActionKind::Check | ActionKind::Set(Value::Tombstone))) {
            return self.refuse("a TTL needs a put or an addition");
        }
        Action { has_own_ttl: true, ..self.with(|action| action.ttl = ttl) }
    }

    fn with(mut self, change: impl FnOnce(&mut ActionRequest)) -> Action {
        if let Ok(action) = &mut self.request {
            change(action);
        }
        self
    }

    fn kind(&mut self) -> Option<&mut ActionKind> {
        self.request.as_mut().ok().map(|action| &mut action.kind)
    }

    /// Keeps an earlier error.
    fn refuse(self, reason: &str) -> Action {
        Action::of(self.request.and(Err(invalid(reason))))
    }
}

/// For Starling's own tools. The message type is not [stable](crate#stability).
#[doc(hidden)]
impl From<ActionRequest> for Action {
    fn from(action: ActionRequest) -> Action {
        Action { request: Ok(action), has_own_metadata: true, has_own_ttl: true }
    }
}
