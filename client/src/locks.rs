//! Locks with fencing tokens: the single calls, and waiting for a lock. `locks/guard.rs` keeps a lock.

mod guard;
mod lease_time;

use std::future::IntoFuture;
use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_core::ids::RequestId;
use starling_core::name::BucketType;
use starling_core::strict::{Lock, Operation};
use starling_proto::strict::LOCK_HELD;

pub use self::guard::LockGuard;
use self::lease_time::LeaseTime;
use crate::{Bucket, Client, ClientError, Error, ErrorKind, Put};

const DEFAULT_DURATION: Duration = Duration::from_secs(15);
const DEFAULT_WAIT: Duration = Duration::from_secs(60);
/// The pause between two tries to acquire or renew a lock.
const POLL_MILLIS: Range<u64> = 25..250;
/// The longest time to read the holder of a lock for an error message.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(1);

/// A bucket of locks.
#[derive(Clone)]
pub struct Locks {
    bucket: Bucket,
}

/// The result of [`Locks::show`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LockState {
    /// None after a release. A holder whose lease has ended is shown until another client takes the lock.
    pub holder: Option<String>,
    /// The fencing token of the last grant.
    pub token: u64,
    /// How long the lock lasts without a renewal.
    pub duration: Duration,
    /// How often the holder has renewed the lock.
    pub renewals: u64,
}

impl Client {
    /// Opens a bucket of locks. The CLI uses the bucket `locks` by default.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the name is not valid for a bucket.
    pub fn locks(&self, bucket: &str) -> Result<Locks, ClientError> {
        Ok(Locks { bucket: self.bucket_named(self.bucket(bucket)?.name.with_type(BucketType::Locks)) })
    }
}

impl Locks {
    /// Waits for a lock, and returns a guard that renews it.
    pub fn lock(&self, name: impl Into<Bytes>) -> Acquire {
        let holder = format!("pid {}", std::process::id());
        Acquire { locks: self.clone(), name: name.into(), holder, duration: DEFAULT_DURATION, wait: DEFAULT_WAIT }
    }

    /// Tries once to acquire a lock, and returns its fencing token. Count the duration from before this call.
    ///
    /// # Errors
    /// [`ErrorKind::LockHeld`], even if the holder has the same label. Reading the holder for that error takes up to 1 s
    /// more. Otherwise the errors of a put.
    pub async fn try_acquire(
        &self,
        name: impl Into<Bytes>,
        holder: impl Into<String>,
        duration: Duration,
    ) -> Result<u64, Error> {
        let name: Bytes = name.into();
        match self.send_acquire(name.clone(), holder.into(), duration).await {
            Err(error) if error.kind() == ErrorKind::LockHeld => Err(self.lock_held_error(&name).await),
            token => token,
        }
    }

    /// [`Locks::try_acquire`] without the read of the holder, for tools that record each request.
    #[doc(hidden)]
    pub async fn send_acquire(&self, name: Bytes, holder: String, duration: Duration) -> Result<u64, Error> {
        self.call(name, Operation::Acquire { holder, duration }).send().await?.number()
    }

    /// Keeps a lock for its duration again. Count the duration from before this call.
    ///
    /// # Errors
    /// [`ErrorKind::LockLost`], or the errors of a put.
    pub async fn renew(&self, name: impl Into<Bytes>, token: u64) -> Result<(), Error> {
        self.call(name.into(), Operation::Renew { token }).send().await.map(drop)
    }

    /// Releases a lock. Releasing it twice is no error.
    ///
    /// # Errors
    /// [`ErrorKind::LockLost`] if the lock has another token by now. Otherwise the errors of a put.
    pub async fn release(&self, name: impl Into<Bytes>, token: u64) -> Result<(), Error> {
        self.call(name.into(), Operation::Release { token }).send().await.map(drop)
    }

    /// Reads a lock. None if the lock was never acquired, or was deleted.
    ///
    /// # Errors
    /// The errors of a get.
    pub async fn show(&self, name: impl Into<Bytes>) -> Result<Option<LockState>, Error> {
        self.show_within(name.into(), self.bucket.client.timeout).await
    }

    /// The same bucket for gets, listings and the feed, where each lock is one JSON value. A released lock can be deleted.
    pub fn as_bucket(&self) -> &Bucket {
        &self.bucket
    }

    fn call(&self, name: Bytes, operation: Operation) -> Put {
        self.bucket.put(name, Bytes::new()).operation(operation)
    }

    async fn show_within(&self, name: Bytes, timeout: Duration) -> Result<Option<LockState>, Error> {
        let read = self.bucket.get(name).timeout(timeout).send().await?;
        let Some(json) = read.values().next() else { return Ok(None) };
        let Ok(Lock { holder, token, duration_ms, renewals }) = serde_json::from_slice::<Lock>(json) else {
            let reason = "sent a value that is no lock".to_owned();
            return Err(ClientError::Internal { address: read.via().to_owned(), reason }.into());
        };
        Ok(Some(LockState { holder, token, duration: Duration::from_millis(duration_ms), renewals }))
    }

    /// Reads the holder, which a refusal omits. None if the lock is now free or unreadable.
    async fn holder_of(&self, name: Bytes) -> Option<String> {
        self.show_within(name, self.bucket.client.timeout.min(HOLDER_TIMEOUT)).await.ok()??.holder
    }

    async fn lock_held_error(&self, name: &Bytes) -> Error {
        let holder = self.holder_of(name.clone()).await;
        let (name, bucket) = (String::from_utf8_lossy(name), self.bucket.name.as_str());
        let holder = holder.map(|holder| format!(" has the holder {holder:?}")).unwrap_or_default();
        let message = format!("the lock is held: {name:?} in the bucket {bucket:?}{holder}");
        Error::with_code(ClientError::Invalid(message), LOCK_HELD.to_owned())
    }
}

/// A request for a lock. Set its options, and send it with `.await`. Waiting clients get the lock in no particular order.
#[must_use = "a request is sent when it is awaited"]
pub struct Acquire {
    locks: Locks,
    name: Bytes,
    holder: String,
    duration: Duration,
    wait: Duration,
}

impl Acquire {
    /// A label of 1 to 256 bytes that tells people who has the lock. The default names this process.
    pub fn holder(self, holder: impl Into<String>) -> Acquire {
        Acquire { holder: holder.into(), ..self }
    }

    /// How long the lock lasts without a renewal, from 1 s to 1 h; 15 s by default.
    pub fn duration(self, duration: Duration) -> Acquire {
        Acquire { duration, ..self }
    }

    /// How long to keep trying; 60 s by default, and zero tries once. Then the result is the last error, usually
    /// [`ErrorKind::LockHeld`]. Reading the holder for that error takes up to 1 s more.
    pub fn wait(self, wait: Duration) -> Acquire {
        Acquire { wait, ..self }
    }

    async fn send(self) -> Result<LockGuard, Error> {
        let (began, mut unknown) = (Instant::now(), None);
        loop {
            let error = match self.try_once(&mut unknown).await {
                Ok((token, since)) => return Ok(LockGuard::new(self.locks, self.name, token, self.duration, since)),
                Err(error) => error,
            };
            let (kind, left) = (error.kind(), self.wait.saturating_sub(began.elapsed()));
            if left.is_zero() && kind == ErrorKind::LockHeld {
                return Err(self.locks.lock_held_error(&self.name).await);
            }
            if left.is_zero() || !(kind.is_temporary() || matches!(kind, ErrorKind::LockHeld | ErrorKind::LockLost)) {
                return Err(error);
            }
            tokio::time::sleep(poll_pause().min(left)).await;
        }
    }

    /// Returns the token, and the start of the lease. `unknown` is an earlier try that may have got the lock, with its time.
    /// That try is repeated, because a new try would have to wait for its lease.
    async fn try_once(&self, unknown: &mut Option<(RequestId, LeaseTime)>) -> Result<(u64, LeaseTime), Error> {
        let acquire = Operation::Acquire { holder: self.holder.clone(), duration: self.duration };
        let put = self.locks.call(self.name.clone(), acquire);
        let (put, since) = match *unknown {
            Some((id, since)) => (put.request(id), since),
            None => (put, LeaseTime::now()),
        };
        let id = put.request_id();
        let result = self.acquire(put, since).await;
        let is_open = result.as_ref().is_err_and(|error| error.kind().is_temporary() && error.code().is_none());
        *unknown = is_open.then_some((id, since));
        result
    }

    async fn acquire(&self, put: Put, since: LeaseTime) -> Result<(u64, LeaseTime), Error> {
        let token = put.send().await?.number()?;
        if !since.plus(self.duration / 3).has_passed() {
            return Ok((token, since));
        }
        // The answer was slow, so little or nothing is left of the lease.
        let since = LeaseTime::now();
        let renew = self.locks.call(self.name.clone(), Operation::Renew { token });
        renew.timeout(self.locks.bucket.client.timeout.min(self.duration / 2)).send().await.map(|_| (token, since))
    }
}

impl IntoFuture for Acquire {
    type Output = Result<LockGuard, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.send().boxed()
    }
}

fn poll_pause() -> Duration {
    Duration::from_millis(rand::random_range(POLL_MILLIS))
}
