//! Keeps a lock: renews it after each third of its duration, and reports its loss.

use std::fmt;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use super::lease_time::LeaseTime;
use super::{Locks, poll_pause};
use crate::{Error, ErrorKind};

/// A lock that this process holds. A task renews it, so do not block all threads of the runtime. Dropping the guard releases
/// the lock in the background.
///
/// A paused process can lose its lock without noticing. Only the [token](LockGuard::token) protects against that.
#[must_use = "dropping the guard releases the lock"]
pub struct LockGuard {
    lease: Lease,
    valid_until: watch::Receiver<LeaseTime>,
    renewals: AbortHandle,
    /// The runtime on which a drop releases the lock. None if a drop must not release it.
    releases_on: Option<Handle>,
}

#[derive(Clone)]
struct Lease {
    locks: Locks,
    name: Bytes,
    token: u64,
    duration: Duration,
}

impl LockGuard {
    pub(super) fn new(locks: Locks, name: Bytes, token: u64, duration: Duration, since: LeaseTime) -> LockGuard {
        let lease = Lease { locks, name, token, duration };
        let (extend, valid_until) = watch::channel(since.plus(duration));
        let renewals = tokio::spawn(lease.clone().renew_until_lost(since, extend)).abort_handle();
        LockGuard { lease, valid_until, renewals, releases_on: Some(Handle::current()) }
    }

    /// The fencing token, which is higher for each later holder. Send it with each write to the protected resource, and let
    /// the resource refuse a token below the highest that it has seen.
    pub fn token(&self) -> u64 {
        self.lease.token
    }

    /// When the lease ends unless it is renewed. Once this time has passed, the lock stays lost.
    ///
    /// An [`Instant`] stands still while the machine is suspended. So on Linux and macOS, a suspend makes this time earlier.
    pub fn valid_until(&self) -> Instant {
        self.valid_until.borrow().instant()
    }

    /// Waits until the lock is lost: the lease has ended, or the cluster has refused a renewal.
    pub async fn lost(&self) {
        let mut changes = self.valid_until.clone();
        while Instant::now() < self.valid_until() && changes.changed().await.is_ok() {}
    }

    /// Releases the lock, and waits for the answer.
    ///
    /// # Errors
    /// As for [`Locks::release`]. If the release has not happened, rivals wait for the end of the lease.
    pub async fn release(self) -> Result<(), Error> {
        let lease = self.lease.clone();
        self.detach();
        lease.release().await
    }

    /// Stops the renewals without releasing the lock. Returns the token, for [`Locks::renew`] and [`Locks::release`].
    pub fn detach(mut self) -> u64 {
        self.releases_on = None;
        self.lease.token
    }
}

impl Drop for LockGuard {
    fn drop(&mut self) {
        self.renewals.abort();
        if let Some(runtime) = &self.releases_on {
            runtime.spawn(self.lease.clone().release());
        }
    }
}

impl fmt::Debug for LockGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockGuard").field("token", &self.lease.token).finish_non_exhaustive()
    }
}

impl Lease {
    async fn renew_until_lost(self, mut since: LeaseTime, valid_until: watch::Sender<LeaseTime>) {
        loop {
            let sent = tokio::select! {
                biased;
                () = since.plus(self.duration).wait() => None,
                sent = self.renew(since) => sent,
            };
            let Some(sent) = sent else { break };
            // The time is read under the channel's lock, so that nobody sees an ended lease come back.
            let is_in_time = valid_until.send_if_modified(|until| {
                let is_in_time = !until.has_passed();
                if is_in_time {
                    *until = sent.plus(self.duration);
                }
                is_in_time
            });
            if !is_in_time {
                break;
            }
            since = sent;
        }
        valid_until.send_modify(|until| *until = if until.has_passed() { *until } else { LeaseTime::now() });
    }

    /// Returns when the successful renewal was sent, or `None` if the lock is lost.
    async fn renew(&self, since: LeaseTime) -> Option<LeaseTime> {
        let mut due = since.plus(self.duration / 3);
        loop {
            due.wait().await;
            let sent = (!since.plus(self.duration).has_passed()).then(LeaseTime::now)?;
            match self.locks.renew(self.name.clone(), self.token).await {
                Ok(()) => return Some(sent),
                Err(error) if error.kind() == ErrorKind::LockLost => return None,
                Err(_) => due = LeaseTime::now().plus(poll_pause()),
            }
        }
    }

    async fn release(self) -> Result<(), Error> {
        self.locks.release(self.name, self.token).await
    }
}
