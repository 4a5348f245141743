//! Admission control: how many requests this node coordinates at once, and the total size of their values. Further
//! requests are rejected immediately, with the time after which to retry. A queue would only make them late.
//!
//! Bulk requests and scans together hold at most half of the bytes. The keys that they handle one by one take at most a
//! quarter of the requests. So an import leaves room for single requests.

use std::sync::Arc;
use std::time::{Duration, Instant};

use starling_core::report::Refusal;
use starling_proto::data::RequestError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use crate::runtime::counters::Counters;
use crate::runtime::latency::Latency;
use crate::runtime::memory::{ByteBudget, Share};

const CHECK_INTERVAL: Duration = Duration::from_millis(10);

pub struct Admission {
    requests: Arc<Semaphore>,
    max_requests: usize,
    bytes: ByteBudget,
    /// The part of `bytes` that bulk requests may hold.
    bulk_bytes: ByteBudget,
    max_bulk_bytes: usize,
    /// Limits the keys of bulk requests that are handled as single requests at once.
    bulk_turns: Semaphore,
    /// How long requests take.
    latency: Latency,
    counters: Arc<Counters>,
}

/// The capacity that one request holds until its last replica has answered.
#[derive(Debug)]
pub struct Admitted {
    _request: OwnedSemaphorePermit,
    bytes: Share,
}

/// The capacity that one bulk request holds.
#[derive(Debug)]
pub struct AdmittedBulk {
    admitted: Admitted,
    bulk_bytes: Share,
}

impl Admission {
    pub fn new(max_requests: usize, max_bytes: u64, counters: &Arc<Counters>) -> Arc<Admission> {
        let max_bytes = usize::try_from(max_bytes).unwrap_or(usize::MAX);
        Arc::new(Admission {
            requests: Arc::new(Semaphore::new(max_requests)),
            max_requests,
            bytes: ByteBudget::new(max_bytes),
            bulk_bytes: ByteBudget::new(max_bytes / 2),
            max_bulk_bytes: max_bytes / 2,
            bulk_turns: Semaphore::new(max_requests.div_ceil(4)),
            latency: Latency::default(),
            counters: Arc::clone(counters),
        })
    }

    /// # Errors
    /// [`Refusal::Overloaded`] at either limit.
    pub fn admit(&self, bytes: usize) -> Result<Admitted, RequestError> {
        self.try_admit(bytes).ok_or_else(|| self.overloaded())
    }

    /// None at either limit.
    pub fn try_admit(&self, bytes: usize) -> Option<Admitted> {
        if !self.bytes.could_hold(bytes) {
            return None;
        }
        Some(Admitted {
            _request: Arc::clone(&self.requests).try_acquire_owned().ok()?,
            bytes: self.bytes.try_take(bytes)?,
        })
    }

    /// Counts the bytes that a read has found. An object larger than the limit is admitted if no other request holds
    /// bytes; otherwise it could never be read.
    ///
    /// # Errors
    /// [`Refusal::Overloaded`] at the limit.
    pub fn enlarge(&self, admitted: &mut Admitted, bytes: usize) -> Result<(), RequestError> {
        if self.bytes.try_grow(&mut admitted.bytes, bytes) { Ok(()) } else { Err(self.overloaded()) }
    }

    /// Admits a bulk request as one request. A bulk request that is larger than the limit for all bulk requests is
    /// admitted if it is the only one; otherwise it could never succeed.
    ///
    /// # Errors
    /// [`Refusal::Overloaded`] at any limit.
    pub fn admit_bulk(&self, bytes: usize) -> Result<AdmittedBulk, RequestError> {
        self.try_admit_bulk(bytes).ok_or_else(|| self.overloaded())
    }

    /// Admits a later part of a bulk request, which has to wait for the memory of its earlier parts.
    ///
    /// # Errors
    /// [`Refusal::Overloaded`] at the deadline.
    pub async fn admit_bulk_with_deadline(
        &self,
        deadline: Instant,
        bytes: usize,
    ) -> Result<AdmittedBulk, RequestError> {
        while Instant::now() + CHECK_INTERVAL < deadline {
            if let Some(admitted) = self.try_admit_bulk(bytes) {
                return Ok(admitted);
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        Err(self.overloaded())
    }

    fn try_admit_bulk(&self, bytes: usize) -> Option<AdmittedBulk> {
        let bulk_bytes = self.bulk_bytes.try_take(bytes)?;
        Some(AdmittedBulk { admitted: self.try_admit(bytes.min(self.max_bulk_bytes))?, bulk_bytes })
    }

    /// [`Admission::enlarge`] for a bulk request.
    ///
    /// # Errors
    /// [`Refusal::Overloaded`] at either limit.
    pub fn enlarge_bulk(&self, bulk: &mut AdmittedBulk, bytes: usize) -> Result<(), RequestError> {
        if !self.bulk_bytes.try_grow(&mut bulk.bulk_bytes, bytes) {
            return Err(self.overloaded());
        }
        self.enlarge(&mut bulk.admitted, bytes.min(self.max_bulk_bytes))
    }

    /// Waits until a key of a bulk request may be handled as a single request. Keep the result until that request is
    /// answered. The wait ends at the deadline at the latest, and the single request then fails by itself.
    pub async fn wait_for_turn(&self, deadline: Instant) -> Option<SemaphorePermit<'_>> {
        tokio::time::timeout_at(deadline.into(), self.bulk_turns.acquire()).await.ok()?.ok()
    }

    /// Counts a refusal.
    pub fn overloaded(&self) -> RequestError {
        self.counters.requests_refused.add(1);
        RequestError::Refused(Refusal::Overloaded)
    }

    pub fn in_flight(&self) -> usize {
        self.max_requests.saturating_sub(self.requests.available_permits())
    }

    /// Waits until no request is in flight, and admits none from then on.
    pub async fn close(&self) {
        let all = u32::try_from(self.max_requests).unwrap_or(u32::MAX);
        if let Ok(all) = self.requests.acquire_many(all).await {
            all.forget();
        }
    }

    pub fn note_answered(&self, began: Instant) {
        self.latency.note(began.elapsed());
    }

    /// How long a rejected client should wait. After this time, most requests that are in flight now have been
    /// answered.
    pub fn retry_after(&self) -> Duration {
        self.latency.slow_after()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admission(max_requests: usize, max_bytes: u64) -> Arc<Admission> {
        Admission::new(max_requests, max_bytes, &Arc::default())
    }

    #[test]
    fn requests_are_limited_by_number_and_by_bytes() {
        let admission = admission(3, 4096);
        let small = [admission.admit(1), admission.admit(1024)];
        assert!(small.iter().all(Result::is_ok));
        assert!(admission.admit(2049).is_err(), "two of four kibibytes are taken");
        let third = admission.admit(2048);
        assert!(third.is_ok() && admission.admit(0).is_err(), "three requests are the limit");
        assert_eq!(admission.in_flight(), 3);
        drop(small);
        assert!(admission.admit(2048).is_ok());
        drop(third);
        assert!(admission.admit(4097).is_err(), "a write above the limit is refused even when it is alone");
    }

    #[test]
    fn bulk_requests_leave_half_of_the_bytes_to_single_requests() {
        let admission = admission(9, 8192);
        let (mut first, second) = (admission.admit_bulk(2048).unwrap(), admission.admit_bulk(2048).unwrap());
        assert!(admission.admit_bulk(1).is_err() && admission.enlarge_bulk(&mut first, 3000).is_err());
        assert!(admission.admit(4096).is_ok());
        drop((first, second));
        let alone = admission.admit_bulk(1 << 30);
        assert!(alone.is_ok() && admission.admit(4096).is_ok());
    }

    #[test]
    fn the_bytes_that_a_read_finds_count_too() {
        let admission = admission(3, 4096);
        let (mut first, mut second) = (admission.admit(0).unwrap(), admission.admit(0).unwrap());
        assert!(admission.enlarge(&mut first, 3000).is_ok());
        assert!(admission.enlarge(&mut second, 3000).is_err() && admission.enlarge(&mut second, 1024).is_ok());
        drop((first, second));
        let mut alone = admission.admit(0).unwrap();
        assert!(admission.enlarge(&mut alone, 1 << 30).is_ok(), "or it could never be read");
    }
}
