//! A client's put or delete, up to the point where a coordinator is chosen.
//!
//! The node that receives it turns a lifetime into an expiry time, and checks the limits. A conditional write, and a
//! delete without a context, read the key first.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use starling_core::condition::{Condition, RequestIdentity};
use starling_core::name::{MAX_WRITTEN_BUCKET_BYTES, NodeName};
use starling_core::object::{Sibling, Value};
use starling_core::quorum::Level;
use starling_core::report::Refusal;
use starling_core::wall::Lifetime;
use starling_proto::data::{
    ConditionalPut, Expiry, Get, Put, PutLasting, PutReply, PutReplyWithExpiry, RequestError, Ttl,
};
use starling_proto::hello::Features;

use crate::config::IntakeLimits;
use crate::services::coordinator::get::Found;
use crate::services::coordinator::response::{context_of, seen_by_writer};
use crate::services::coordinator::{Coordinator, Request, invalid};

/// A write, and the condition that the coordinator's copy has to meet.
#[derive(Debug, Clone)]
pub struct Write {
    pub put: Put,
    pub condition: Option<Condition>,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "{0} runs an earlier build, which cannot store a content type or other metadata: finish the upgrade, or write plain application/octet-stream"
)]
pub struct EarlierBuild(NodeName);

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
    /// Checks a client's write, and carries it out.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn put_lasting(
        self: Arc<Self>,
        request: Request,
        PutLasting { put, ttl, condition }: PutLasting,
    ) -> Result<PutReplyWithExpiry, RequestError> {
        let put = self.check_put(put, ttl)?;
        let put = match ttl {
            Ttl::Keep => Arc::clone(&self).with_present_expiry(request.clone(), put).await?,
            Ttl::BucketDefault | Ttl::Never | Ttl::For(_) => put,
        };
        self.put_checked(request, Write { put, condition }).await
    }

    /// Like [`Coordinator::put`], with the expiry time in the reply.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn put_checked(
        self: Arc<Self>,
        request: Request,
        write: Write,
    ) -> Result<PutReplyWithExpiry, RequestError> {
        let until = write.put.value.until();
        let written = self.put(request, write).await?;
        let expiry = if written.repeated { Expiry::Unknown } else { until.map_or(Expiry::Never, Expiry::At) };
        Ok(PutReplyWithExpiry { written, expiry })
    }

    /// Gives the value its expiry time, and checks the limits for clients (R14).
    ///
    /// # Errors
    /// [`RequestError::Invalid`], or [`Refusal::ClockDrift`] if this node's clock cannot set an expiry time.
    pub fn check_put(&self, put: Put, ttl: Ttl) -> Result<Put, RequestError> {
        let put = self.with_expiry(put, ttl)?;
        check_lengths(&put, &self.cluster.config.intake)?;
        self.check_builds(&put.value).map_err(invalid)?;
        Ok(put)
    }

    /// # Errors
    /// The value has metadata, and a member cannot store it.
    pub fn check_builds(&self, value: &Value) -> Result<(), EarlierBuild> {
        let lacking = value.metadata().and_then(|_| self.cluster.member_without(Features::METADATA));
        lacking.map_or(Ok(()), |member| Err(EarlierBuild(member)))
    }

    fn with_expiry(&self, put: Put, ttl: Ttl) -> Result<Put, RequestError> {
        match (ttl, &put.value) {
            (Ttl::For(lifetime), _) => {
                let lifetime = Lifetime::try_from(lifetime);
                self.expiring(put, lifetime.map_err(invalid)?)
            }
            // The writer has sent the expiry time that it has read. `with_present_expiry` decides whether that time counts.
            (Ttl::Keep, value) if let Some(read) = value.until() => {
                let left = self.cluster.expiry_time().now.until(read);
                Lifetime::try_from(left.max(Lifetime::LEAST)).map(|_| put).map_err(invalid)
            }
            // `Ttl::Keep` needs a read: see `with_present_expiry`.
            (Ttl::Never | Ttl::Keep, value) => check_permanent(value).map(|()| put),
            // Clients send a duration, because an absolute time would depend on their clocks.
            (Ttl::BucketDefault, Value::Expiring { .. } | Value::Annotated { until: Some(_), .. }) => {
                Err(RequestError::Invalid("a put takes a lifetime, and no expiry time".to_owned()))
            }
            (Ttl::BucketDefault, Value::Tombstone) => Ok(put),
            (Ttl::BucketDefault, Value::Live(_) | Value::Annotated { until: None, .. }) => {
                match self.cluster.store.bucket_settings(&put.key).ttl {
                    Some(lifetime) => self.expiring(put, lifetime),
                    None => Ok(put),
                }
            }
        }
    }

    /// All replicas use the expiry time that this node sets (R12). So its clock must not differ much from its peers':
    /// the value would expire before it was written, or much too late.
    fn expiring(&self, put: Put, lifetime: Lifetime) -> Result<Put, RequestError> {
        let time = self.cluster.expiry_time();
        if time.own_error > self.cluster.config.max_clock_drift {
            return Err(RequestError::Refused(Refusal::ClockDrift));
        }
        check_permanent(&put.value)?;
        Ok(Put { value: put.value.expiring_at(time.now.after(lifetime.get())), ..put })
    }

    /// Gives a checked value the expiry time that [`Ttl::Keep`] stands for.
    ///
    /// # Errors
    /// Those of a read, and of [`Coordinator::check_put`].
    pub async fn with_present_expiry(self: Arc<Self>, request: Request, put: Put) -> Result<Put, RequestError> {
        let found = self.read_before(&request, &put).await?;
        let mode = found.ring.read().rules(put.key.bucket()).mode;
        self.with_expiry_of(put, &found.answer.object.present(mode, self.cluster.expiry_time().now))
    }

    /// Gives a checked value the latest expiry time of the `present` siblings. Without siblings, the value keeps the expiry time
    /// that its writer has read, so that an expired value does not come back. If the writer has read no expiry time either, the
    /// value gets the bucket's default.
    ///
    /// # Errors
    /// Those of [`Coordinator::check_put`].
    pub fn with_expiry_of(&self, put: Put, present: &[&Sibling]) -> Result<Put, RequestError> {
        match present.iter().map(|sibling| sibling.value.until()).max_by_key(|until| (until.is_none(), *until)) {
            None if put.value.until().is_some() => Ok(put),
            None => self.with_expiry(put, Ttl::BucketDefault),
            Some(None) => Ok(Put { value: put.value.without_expiry(), ..put }),
            Some(Some(until)) => Ok(Put { value: put.value.expiring_at(until), ..put }),
        }
    }

    /// Carries out a checked put or delete.
    pub async fn put(self: Arc<Self>, request: Request, mut write: Write) -> Result<PutReply, RequestError> {
        let (began, key) = (Instant::now(), write.put.key.clone());
        let context = write.put.context.as_ref().map(|context| self.signer.check(&key, context));
        write.put.context = context.transpose().map_err(invalid)?;
        let written = Arc::clone(&self).read_and_write(request, write).await;
        self.writes.note(began.elapsed());
        written.map(|reply| PutReply { context: reply.context.map(|context| self.signer.sign(&key, context)), ..reply })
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
            write.put.context = self.context_to_delete(&request, &write.put).await?;
        }
        self.route(request, write).await
    }

    /// Covers the siblings that exist now, including those that a wrong clock may hide.
    ///
    /// A repeated delete covers nothing: its coordinator may lack the first attempt, and would remove what was written since
    /// (R7). Instead, a quorum is made to store the first attempt.
    async fn context_to_delete(self: &Arc<Self>, request: &Request, put: &Put) -> Result<Option<Bytes>, RequestError> {
        let found = self.read_before(request, put).await?;
        let object = found.answer.object;
        if object.traces_of(put.request).any(|trace| trace.value_hash == put.value.hash()) {
            let get = Get { key: put.key.clone(), r: put.r, pr: Level::Default, wait_for_repair: true };
            return Box::pin(Arc::clone(self).read(request.clone(), get)).await.map(|_repaired| None);
        }
        Ok((!object.is_unwritten()).then(|| context_of(&found.ring, &put.key, object.seen())))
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
        Value::Live(_) | Value::Expiring { .. } | Value::Annotated { .. } => Ok(()),
    }
}

/// # Errors
/// [`RequestError::Invalid`] for a delete.
fn check_permanent(value: &Value) -> Result<(), RequestError> {
    if value.is_permanent() { Ok(()) } else { Err(invalid("only a value that is put can have a lifetime")) }
}
