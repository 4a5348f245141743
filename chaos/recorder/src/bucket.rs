//! Wraps [`starling_client::Bucket`], and records its operations.

use std::future::IntoFuture;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, TryFutureExt as _};
use starling_client::{ClientError, Context, Error, Fetched, Stored};
use starling_core::condition::Condition;
use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;
use starling_core::quorum::Level;

use crate::session::{Levels, Session};

/// A bucket whose operations are recorded.
#[derive(Clone)]
pub struct Bucket {
    session: Session,
    bucket: starling_client::Bucket,
}

impl Bucket {
    pub(crate) fn new(session: Session, bucket: starling_client::Bucket) -> Bucket {
        Bucket { session, bucket }
    }

    pub fn get(&self, key: impl Into<Bytes>) -> Get {
        let levels = Levels::default();
        Get { bucket: self.clone(), key: key.into(), levels, waits_for_repair: false, timeout: None }
    }

    /// Do not write the same value to a key twice, except with the same request id.
    pub fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Write {
        self.write(key.into(), Some(value.into()))
    }

    pub fn delete(&self, key: impl Into<Bytes>) -> Write {
        self.write(key.into(), None)
    }

    fn write(&self, key: Bytes, value: Option<Bytes>) -> Write {
        let levels = Levels::default();
        let (bucket, context, condition) = (self.clone(), None, None);
        Write { bucket, key, value, context, condition, r: Level::Default, request: None, levels, timeout: None }
    }
}

/// A read. Set its options, then await it.
#[must_use = "a request is sent when it is awaited"]
pub struct Get {
    bucket: Bucket,
    key: Bytes,
    levels: Levels,
    waits_for_repair: bool,
    timeout: Option<Duration>,
}

impl Get {
    pub fn r(mut self, r: Level) -> Get {
        self.levels.all = r;
        self
    }

    pub fn pr(mut self, pr: Level) -> Get {
        self.levels.primaries = pr;
        self
    }

    pub fn sloppy(self) -> Get {
        self.pr(Level::SLOPPY)
    }

    pub fn wait_for_repair(mut self, wait: bool) -> Get {
        self.waits_for_repair = wait;
        self
    }

    pub fn timeout(mut self, timeout: Duration) -> Get {
        self.timeout = Some(timeout);
        self
    }

    async fn send(self) -> Result<Fetched, ClientError> {
        let Get { bucket: Bucket { session, bucket }, key, levels, waits_for_repair, timeout } = self;
        let get = bucket.get(key.clone()).r(levels.all).pr(levels.primaries).wait_for_repair(waits_for_repair);
        let get = timeout.into_iter().fold(get, starling_client::Get::timeout);
        let key = object_key(&bucket, &key);
        session.read(key, levels, waits_for_repair, get.into_future()).await
    }
}

impl IntoFuture for Get {
    type Output = Result<Fetched, ClientError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.send().boxed()
    }
}

/// A put or a delete. Set its options, then await it.
#[must_use = "a request is sent when it is awaited"]
pub struct Write {
    bucket: Bucket,
    key: Bytes,
    /// `None` for a delete.
    value: Option<Bytes>,
    context: Option<Context>,
    /// The condition of a put. A delete has none.
    condition: Option<Condition>,
    r: Level,
    request: Option<RequestId>,
    levels: Levels,
    timeout: Option<Duration>,
}

impl Write {
    pub fn context(mut self, context: impl Into<Option<Context>>) -> Write {
        self.context = context.into();
        self
    }

    pub fn if_absent(mut self) -> Write {
        self.condition = Some(Condition::Absent);
        self
    }

    pub fn if_unchanged(self, context: impl Into<Option<Context>>) -> Write {
        Write { condition: Some(Condition::Unchanged), ..self.context(context) }
    }

    /// The level of the initial read of a conditional write, or of a delete without a context.
    pub fn r(mut self, r: Level) -> Write {
        self.r = r;
        self
    }

    pub fn w(mut self, w: Level) -> Write {
        self.levels.all = w;
        self
    }

    pub fn pw(mut self, pw: Level) -> Write {
        self.levels.primaries = pw;
        self
    }

    pub fn sloppy(self) -> Write {
        self.pw(Level::SLOPPY)
    }

    /// Writes with the same id are one operation.
    pub fn request(mut self, request: RequestId) -> Write {
        self.request = Some(request);
        self
    }

    pub fn timeout(mut self, timeout: Duration) -> Write {
        self.timeout = Some(timeout);
        self
    }

    /// Like `.await`, but the error has its kind and its code.
    ///
    /// # Errors
    /// The error of the client.
    pub async fn send(self) -> Result<Stored, Error> {
        let (request, response) = self.request_future();
        let key = object_key(&self.bucket.bucket, &self.key);
        let context = self.context.as_ref().map(Context::as_bytes);
        let pending = self.bucket.session.begin_write(key, request, self.value.as_ref(), context, self.levels);
        let pending = pending.with_condition(self.condition.is_some());
        let outcome = response.await;
        pending.end(&outcome);
        outcome
    }

    fn request_future(&self) -> (RequestId, BoxFuture<'static, Result<Stored, Error>>) {
        let (bucket, key, Levels { all, primaries }) = (&self.bucket.bucket, self.key.clone(), self.levels);
        // A macro, because a put and a delete have the same options but different types.
        macro_rules! with_options {
            ($write:expr) => {{
                let write = $write.r(self.r).w(all).pw(primaries);
                let write = self.timeout.into_iter().fold(write, |write, timeout| write.timeout(timeout));
                let write = self.request.into_iter().fold(write, |write, request| write.request(request));
                (write.request_id(), write.send().boxed())
            }};
        }
        match &self.value {
            Some(value) => {
                let put = bucket.put(key, value.clone());
                with_options!(match self.condition {
                    None => put.context(self.context.clone()),
                    Some(Condition::Absent) => put.if_absent(),
                    Some(Condition::Unchanged) => put.if_unchanged(self.context.clone()),
                })
            }
            None => with_options!(bucket.delete(key).context(self.context.clone())),
        }
    }
}

impl IntoFuture for Write {
    type Output = Result<Stored, ClientError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.send().map_err(Error::into_details).boxed()
    }
}

fn object_key(bucket: &starling_client::Bucket, key: &Bytes) -> ObjectKey {
    ObjectKey::new(bucket.name().clone(), key.clone()).expect("tests use valid keys")
}
