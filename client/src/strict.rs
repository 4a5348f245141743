//! What strict buckets offer besides gets, puts and deletes: exact sums.

use std::future::IntoFuture;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_core::ids::RequestId;
use starling_core::name::BucketType;
use starling_core::strict::Operation;
use starling_proto::strict::OUT_OF_BOUNDS;

use crate::{Bucket, Client, ClientError, Error, ErrorKind, Put};

impl Client {
    /// Opens a strict bucket, whose keys are linearizable and never have siblings. Each request needs a majority of the key's
    /// primaries. A write with a context is conditional, and a write without a context overwrites.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the name is not valid for a bucket.
    pub fn strict(&self, bucket: &str) -> Result<Bucket, ClientError> {
        Ok(self.bucket_named(self.bucket(bucket)?.name.with_type(BucketType::Strict)))
    }
}

impl Bucket {
    /// Adds to the number in a strict key, and returns the sum. The value is decimal text, and a missing key counts as 0.
    pub fn add(&self, key: impl Into<Bytes>, by: i64) -> Add {
        Add { put: self.put(key, Bytes::new()), by, min: None, max: None }
    }
}

/// An addition to a strict key. Set its options, and send it with `.await`. It counts once, however often it is retried.
#[must_use = "a request is sent when it is awaited"]
pub struct Add {
    /// Has the key and the options.
    put: Put,
    by: i64,
    min: Option<i64>,
    max: Option<i64>,
}

impl Add {
    /// Refuses a smaller sum with [`ErrorKind::OutOfBounds`].
    pub fn min(self, min: i64) -> Add {
        Add { min: Some(min), ..self }
    }

    /// Refuses a larger sum with [`ErrorKind::OutOfBounds`].
    pub fn max(self, max: i64) -> Add {
        Add { max: Some(max), ..self }
    }

    /// The TTL of the key, if it has no value yet. A key that has a value keeps its expiry time.
    pub fn ttl(self, ttl: Duration) -> Add {
        Add { put: self.put.ttl(ttl), ..self }
    }

    /// Ignores the bucket's default TTL, if the key has no value yet.
    pub fn for_good(self) -> Add {
        Add { put: self.put.for_good(), ..self }
    }

    /// See [`Put::timeout`].
    pub fn timeout(self, timeout: Duration) -> Add {
        Add { put: self.put.timeout(timeout), ..self }
    }

    /// See [`Put::request_id`].
    pub fn request_id(&self) -> RequestId {
        self.put.request_id()
    }

    /// Repeats an addition whose outcome is unknown. If that addition has counted, the result is its sum.
    pub fn request(self, id: RequestId) -> Add {
        Add { put: self.put.request(id), ..self }
    }

    /// Sends the addition like `.await`, and also reports a TTL that was not applied.
    ///
    /// # Errors
    /// [`ErrorKind::OutOfBounds`], or the errors of a put.
    pub async fn detailed(self) -> Result<Added, Error> {
        let Add { put, by, min, max } = self;
        let (bucket, key) = (put.bucket().name.clone(), put.key().clone());
        match put.operation(Operation::Add { by, min, max }).send().await {
            Ok(stored) => Ok(Added { ttl_ignored: stored.reply.options.ttl_ignored, value: stored.number()? }),
            Err(error) if error.kind() == ErrorKind::OutOfBounds => Err(out_of_bounds(bucket.as_str(), &key, min, max)),
            Err(error) => Err(error),
        }
    }
}

impl IntoFuture for Add {
    type Output = Result<i64, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        async move { Ok(self.detailed().await?.value) }.boxed()
    }
}

/// The result of [`Add::detailed`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Added {
    /// The sum.
    pub value: i64,
    /// True if the requested TTL was not applied.
    pub ttl_ignored: bool,
}

fn out_of_bounds(bucket: &str, key: &[u8], min: Option<i64>, max: Option<i64>) -> Error {
    let bounds = match (min, max) {
        (Some(min), Some(max)) => format!("min {min}, max {max}"),
        (Some(min), None) => format!("min {min}"),
        (None, Some(max)) => format!("max {max}"),
        (None, None) => "64 bits".to_owned(),
    };
    let key = String::from_utf8_lossy(key);
    let message = format!("the sum would be out of bounds ({bounds}) for {key:?} in the bucket {bucket:?}");
    Error::with_code(ClientError::Invalid(message), OUT_OF_BOUNDS.to_owned())
}
