//! A client's put or delete, up to the point where a coordinator is chosen.
//!
//! The node that receives it turns a lifetime into an expiry time, and checks the limits. A conditional write, and a
//! delete without a context, read the key first.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use starling_core::condition::{Condition, RequestIdentity};
use starling_core::name::MAX_WRITTEN_BUCKET_BYTES;
use starling_core::object::Value;
use starling_core::quorum::Level;
use starling_core::report::Refusal;
use starling_core::wall::Lifetime;
use starling_proto::data::{ConditionalPut, Get, Put, PutReply, RequestError, Ttl};

use crate::config::IntakeLimits;
use crate::coordinator::get::Found;
use crate::coordinator::response::{context_of, seen_by_writer};
use crate::coordinator::{Coordinator, Request, invalid};

/// A write, and the condition that the coordinator's copy has to meet.
#[derive(Debug, Clone)]
pub struct Write {
    pub put: Put,
    pub condition: Option<Condition>,
}

impl From<Put> for Write {
    fn from(put: Put) -> Write {
        Write { put, condition: None }
    }
}

impl From<ConditionalPut> for Write {
    fn from(ConditionalPut { put, condition }: ConditionalPut) -> Write {
        Write { put, condition: Some(condition) }
    }
}

impl Coordinator {
    /// Gives the value its expiry time, and checks the limits for clients (R14).
    ///
    /// # Errors
    /// [`RequestError::Invalid`], or [`Refusal::ClockDrift`] if this node's clock cannot set an expiry time.
    pub fn check_put(&self, put: Put, ttl: Ttl) -> Result<Put, RequestError> {
        let put = self.with_expiry(put, ttl)?;
        check_lengths(&put, &self.cluster.config.intake)?;
        Ok(put)
    }

    fn with_expiry(&self, put: Put, ttl: Ttl) -> Result<Put, RequestError> {
        match (ttl, &put.value) {
            (Ttl::For(lifetime), _) => {
                let lifetime = Lifetime::try_from(lifetime);
                self.expiring(put, lifetime.map_err(invalid)?)
            }
            // `Ttl::Keep` needs a read: see `with_present_expiry`.
            (Ttl::Never | Ttl::Keep, _) => {
                live_value(&put)?;
                Ok(put)
            }
            // Clients send a duration, because an absolute time would depend on their clocks.
            (Ttl::BucketDefault, Value::Expiring { .. }) => {
                Err(RequestError::Invalid("a put takes a lifetime, and no expiry time".to_owned()))
            }
            (Ttl::BucketDefault, Value::Tombstone) => Ok(put),
            (Ttl::BucketDefault, Value::Live(_)) => match self.cluster.store.bucket_settings(&put.key).ttl {
                Some(lifetime) => self.expiring(put, lifetime),
                None => Ok(put),
            },
        }
    }

    /// All replicas use the expiry time that this node sets (R12). So its clock must not differ much from its peers':
    /// the value would expire before it was written, or much too late.
    fn expiring(&self, put: Put, lifetime: Lifetime) -> Result<Put, RequestError> {
        let time = self.cluster.expiry_time();
        if time.own_error > self.cluster.config.max_clock_drift {
            return Err(RequestError::Refused(Refusal::ClockDrift));
        }
        let (bytes, until) = (live_value(&put)?.clone(), time.now.after(lifetime.get()));
        Ok(Put { value: Value::Expiring { bytes, until }, ..put })
    }

    /// Gives a checked value the expiry time that [`Ttl::Keep`] stands for.
    ///
    /// # Errors
    /// Those of a read, and of [`Coordinator::check_put`].
    pub async fn with_present_expiry(self: Arc<Self>, request: Request, put: Put) -> Result<Put, RequestError> {
        let found = self.read_before(&request, &put).await?;
        let mode = found.ring.read().rules(put.key.bucket()).mode;
        let present = found.answer.object.present(mode, self.cluster.expiry_time().now);
        match present.iter().map(|sibling| sibling.value.until()).max_by_key(|until| (until.is_none(), *until)) {
            None => self.with_expiry(put, Ttl::BucketDefault),
            Some(None) => Ok(put),
            Some(Some(until)) => {
                let bytes = live_value(&put)?.clone();
                Ok(Put { value: Value::Expiring { bytes, until }, ..put })
            }
        }
    }

    /// Carries out a checked put or delete.
    pub async fn put(self: Arc<Self>, request: Request, write: Write) -> Result<PutReply, RequestError> {
        let began = Instant::now();
        let written = Arc::clone(&self).read_and_write(request, write).await;
        self.writes.note(began.elapsed());
        written
    }

    async fn read_and_write(self: Arc<Self>, request: Request, mut write: Write) -> Result<PutReply, RequestError> {
        let seen = seen_by_writer(&request.ring, &write.put)?;
        if let Some(condition) = write.condition {
            let found = self.read_before(&request, &write.put).await?;
            let (object, time) = (found.answer.object, self.cluster.expiry_time());
            let mode = found.ring.read().rules(write.put.key.bucket()).mode;
            let asked = RequestIdentity { request: write.put.request, value_hash: write.put.value.hash() };
            let left = condition.before_write(asked, &object, &seen, mode, time.now);
            write.condition = left.map_err(RequestError::ConditionNotMet)?;
            if write.condition == Some(Condition::Absent) {
                if object.siblings().iter().any(|sibling| time.doubts(sibling)) {
                    return Err(RequestError::Refused(Refusal::ClockDrift));
                }
                // Otherwise a key that is taken again after each expiry would collect expired siblings.
                let seen = object.seen_at(&time);
                write.put.context = (!object.is_unwritten()).then(|| context_of(&found.ring, &write.put.key, seen));
            }
        } else if write.put.context.is_none() && write.put.value == Value::Tombstone {
            // The delete removes the siblings that exist now, including those that a wrong clock may hide.
            let found = self.read_before(&request, &write.put).await?;
            let object = found.answer.object;
            let context = || context_of(&found.ring, &write.put.key, object.seen());
            write.put.context = (!object.is_unwritten()).then(context);
        }
        self.route(request, write).await
    }

    /// The read before a write that depends on the present value.
    async fn read_before(self: &Arc<Self>, request: &Request, put: &Put) -> Result<Found, RequestError> {
        let get = Get { key: put.key.clone(), r: put.r, pr: Level::Default, wait_for_repair: false };
        Box::pin(Arc::clone(self).read(request.clone(), get)).await
    }
}

/// # Errors
/// [`RequestError::Invalid`] above a limit. A delete is always possible, because the key may exist already.
fn check_lengths(put: &Put, limits: &IntakeLimits) -> Result<(), RequestError> {
    let (key, value) = (put.key.key().len(), put.value.bytes().map_or(0, Bytes::len));
    let bucket = put.key.bucket().as_str().len();
    let too_long = |what, bytes, limit, setting| {
        Err(RequestError::Invalid(format!("the {what} has {bytes} bytes, over the limit of {limit}{setting}")))
    };
    match put.value {
        Value::Tombstone => Ok(()),
        _ if bucket > MAX_WRITTEN_BUCKET_BYTES => too_long("bucket's name", bucket, MAX_WRITTEN_BUCKET_BYTES, ""),
        _ if key > limits.key => too_long("key", key, limits.key, " (max_key_size)"),
        _ if value > limits.value => too_long("value", value, limits.value, " (max_value_size)"),
        Value::Live(_) | Value::Expiring { .. } => Ok(()),
    }
}

/// # Errors
/// [`RequestError::Invalid`] for a delete.
fn live_value(put: &Put) -> Result<&Bytes, RequestError> {
    match &put.value {
        Value::Live(bytes) => Ok(bytes),
        Value::Tombstone | Value::Expiring { .. } => {
            Err(RequestError::Invalid("only a value that is put can have a lifetime".to_owned()))
        }
    }
}
