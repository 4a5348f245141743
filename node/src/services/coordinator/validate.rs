//! The first step of a put: checks what a client has sent, and turns its TTL into an expiry time.

use bytes::Bytes;
use starling_core::kind::SiblingMode;
use starling_core::name::{BucketType, MAX_WRITTEN_BUCKET_BYTES};
use starling_core::report::Refusal;
use starling_core::wall::Lifetime;
use starling_proto::data::{PutRequest, RequestError, Ttl};

use crate::config::IntakeLimits;
use crate::services::coordinator::put::PresentExpiry;
use crate::services::coordinator::typed::check_extension;
use crate::services::coordinator::{Coordinator, invalid};

impl Coordinator {
    /// Gives the value its expiry time, and checks the limits for clients (R14) and the signature of the context.
    ///
    /// # Errors
    /// [`RequestError::Invalid`], or [`Refusal::ClockDrift`] if this node's clock cannot set an expiry time.
    pub fn validate(&self, put: PutRequest) -> Result<PutRequest, RequestError> {
        self.check_served(put.key.bucket())?;
        if put.options.is_failover {
            self.check_failover(put.key.bucket())?;
        }
        if put.key.bucket().is_internal() {
            return Err(invalid("this bucket is internal, and only nodes write to it"));
        }
        self.check_regions(&put)?;
        self.check_sibling_mode(&put)?;
        check_ttl(&put)?;
        check_strict_options(&put)?;
        self.check_receipt_only(&put)?;
        let mut put = match put.ttl {
            Ttl::BucketDefault => self.expire_by_default(put)?,
            Ttl::For(ttl) => self.expire_after(put, ttl.try_into().map_err(invalid)?)?,
            Ttl::Never => put,
            // `keep_expiry` sets the expiry time after the read.
            Ttl::Keep => self.check_read_expiry(&put).map(|()| put)?,
        };
        check_extension(&put)?;
        check_lengths(&put, &self.cluster.config.intake)?;
        let context = put.context.as_ref().map(|context| self.signer.check(&put.key, context));
        put.context = context.transpose().map_err(invalid)?;
        Ok(put)
    }

    /// Gives a validated value the expiry time that [`Ttl::Keep`] stands for.
    pub(super) fn keep_expiry(&self, put: PutRequest, present: PresentExpiry) -> Result<PutRequest, RequestError> {
        match (present, put.options.read_expiry) {
            (PresentExpiry::At(until), _) | (PresentExpiry::NoValue, Some(until)) => {
                Ok(PutRequest { value: put.value.expiring_at(until), ..put })
            }
            (PresentExpiry::Never, _) => Ok(put),
            (PresentExpiry::NoValue, None) => self.expire_by_default(put),
        }
    }

    fn expire_by_default(&self, put: PutRequest) -> Result<PutRequest, RequestError> {
        match self.cluster.store.bucket_settings(&put.key).ttl {
            Some(ttl) if !put.is_delete() => self.expire_after(put, ttl),
            Some(_) | None => Ok(put),
        }
    }

    /// All replicas use the expiry time that this node sets (R12). So this node's clock must not differ much from its
    /// peers' clocks. Otherwise the value could expire before it was written, or much too late.
    fn expire_after(&self, put: PutRequest, ttl: Lifetime) -> Result<PutRequest, RequestError> {
        let time = self.cluster.expiry_time();
        if time.own_error > self.cluster.config.max_clock_drift {
            return Err(RequestError::Refused(Refusal::ClockDrift));
        }
        Ok(PutRequest { value: put.value.expiring_at(time.now.after(ttl.get())), ..put })
    }

    fn check_sibling_mode(&self, put: &PutRequest) -> Result<(), RequestError> {
        let (store, bucket) = (&self.cluster.store, put.key.bucket());
        let overwrites =
            || store.ring().is_some_and(|ring| ring.newest().rules(bucket).mode == SiblingMode::LastWriteWins);
        if put.is_delete()
            || !store.settings().forbids_overwriting(bucket)
            || !overwrites()
            || !self.cluster.has_primary_quorums()
        {
            return Ok(());
        }
        Err(invalid(format!(
            "the bucket {name} of the type `{of_type}` cannot keep siblings, because it shares the sibling mode with a \
             last-write-wins bucket of the same name: check the type, use another name, or accept that mode with \
             `starling bucket overwrite {name} --type {of_type}`",
            name = bucket.as_str(),
            of_type = bucket.bucket_type(),
        )))
    }

    fn check_receipt_only(&self, put: &PutRequest) -> Result<(), RequestError> {
        if put.options.receipt_only
            && !(put.key.bucket().properties().has_siblings() && self.cluster.config.retry_receipts)
        {
            return Err(invalid("receipt_only needs a plain key, and retry_receipts = on"));
        }
        Ok(())
    }

    /// The expiry time that the writer has read must not lie further ahead than the longest TTL.
    fn check_read_expiry(&self, put: &PutRequest) -> Result<(), RequestError> {
        let Some(until) = put.options.read_expiry else { return Ok(()) };
        let left = self.cluster.expiry_time().now.until(until);
        Lifetime::try_from(left.max(Lifetime::LEAST)).map(drop).map_err(invalid)
    }
}

/// A delete has no TTL. A client sends no expiry time, because that time would depend on the client's clock.
fn check_ttl(put: &PutRequest) -> Result<(), RequestError> {
    if put.value.options().is_some() {
        return Err(invalid("only a node can set the options of a value"));
    }
    if put.value.until().is_some() {
        return Err(invalid("a put takes a lifetime, and no expiry time"));
    }
    if put.is_delete() && put.ttl != Ttl::BucketDefault {
        return Err(invalid("only a value that is put can have a lifetime"));
    }
    Ok(())
}

fn check_strict_options(put: &PutRequest) -> Result<(), RequestError> {
    if !put.key.bucket().properties().has_versions()
        && (put.options.operation.is_some() || put.options.precondition.is_some())
    {
        let types = BucketType::choices(|row| row.has_versions());
        return Err(invalid(format!("this operation needs a bucket of the type {types}")));
    }
    Ok(())
}

/// Deletes are exempt from the limits, because the key may have been written under higher limits. Tables have
/// limits of their own.
fn check_lengths(put: &PutRequest, limits: &IntakeLimits) -> Result<(), RequestError> {
    if put.key.bucket().properties().holds_items() {
        return Ok(());
    }
    let Some(value) = put.value.bytes().map(Bytes::len) else { return Ok(()) };
    let check = |what, bytes, limit, setting| {
        if bytes <= limit {
            return Ok(());
        }
        Err(RequestError::Invalid(format!("the {what} has {bytes} bytes, over the limit of {limit}{setting}")))
    };
    check("bucket's name", put.key.bucket().as_str().len(), MAX_WRITTEN_BUCKET_BYTES, "")?;
    check("key", put.key.key().len(), limits.key, " (max_key_size)")?;
    // Small updates can build a value whose JSON exceeds `max_value_size`, and a restore has to put that JSON. The data type
    // has its own limits for a put.
    if put.key.bucket().properties().has_entries() && put.options.update.is_none() {
        return Ok(());
    }
    check("value", value, limits.value, " (max_value_size)")
}
