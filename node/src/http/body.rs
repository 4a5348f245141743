//! Request and response bodies, with limits on their size, their transfer time and their total memory.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http_body::Body as _;
use http_body_util::BodyExt as _;
use hyper::StatusCode;
use tokio::time::{Instant, timeout_at};

use crate::http::error::HttpError;
use crate::runtime::memory::{ByteBudget, Share};

/// A response up to this size fits into the kernel's socket buffer, so it does not count against the budget.
const SMALL_BYTES: usize = 16 << 10;
/// The longest allowed pause while a request body arrives.
const MAX_PAUSE: Duration = Duration::from_secs(10);
/// The minimum average rate of a request body in bytes per second, after allowing for one `MAX_PAUSE`.
const MIN_RATE: f64 = 32_768.0;

/// The memory budget for all request bodies, or for all response bodies.
pub struct BodyBudget(ByteBudget);

/// The maximum size of a body, and the name of that limit for error messages.
#[derive(Debug, Clone, Copy)]
pub struct Limit {
    pub bytes: usize,
    pub name: &'static str,
}

/// A body that counts towards the budget until its last byte has been sent.
struct Held {
    bytes: Bytes,
    _share: Share,
}

impl BodyBudget {
    pub fn new(bytes: usize) -> BodyBudget {
        BodyBudget(ByteBudget::new(bytes))
    }

    /// Reads the body of a request. Memory is taken for the bytes that arrive, not for those that were announced.
    ///
    /// # Errors
    /// 413 if the body is too large (before any read, if its length was announced), 408 if it is too slow, 400 if it is
    /// incomplete, and 503 if the budget is used up.
    pub async fn receive(&self, mut body: Body, limit: Limit) -> Result<(Bytes, Share), HttpError> {
        let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
        limit.check(announced)?;
        // Refuse at once if the announced size does not fit. Otherwise this body would take memory from bodies that
        // could finish.
        drop(self.take(announced)?);
        let (began, mut share) = (Instant::now(), self.take(0)?);
        // Copy the bytes, because a small value that shared the connection's buffer would keep the whole buffer alive.
        let mut received = Vec::with_capacity(announced.min(SMALL_BYTES));
        while !body.is_end_stream() {
            let due =
                (began + Duration::from_secs_f64(received.len() as f64 / MIN_RATE)).min(Instant::now()) + MAX_PAUSE;
            let Some(frame) = timeout_at(due, body.frame()).await.map_err(|_elapsed| too_slow())? else { break };
            let Ok(bytes) = frame.map_err(|_| incomplete())?.into_data() else { continue };
            limit.check(received.len() + bytes.len())?;
            if !self.0.try_grow(&mut share, received.len() + bytes.len()) {
                return Err(HttpError::overloaded(Duration::ZERO));
            }
            received.extend_from_slice(&bytes);
        }
        Ok((received.into_boxed_slice().into(), share))
    }

    /// Charges a response body, or a part of one, to the budget until it has been sent.
    ///
    /// # Errors
    /// 503 if slow readers have used up the budget.
    pub fn send(&self, bytes: Bytes) -> Result<Bytes, HttpError> {
        if bytes.len() <= SMALL_BYTES {
            return Ok(bytes);
        }
        Ok(Bytes::from_owner(Held { _share: self.take(bytes.len())?, bytes }))
    }

    fn take(&self, bytes: usize) -> Result<Share, HttpError> {
        self.0.try_take(bytes).ok_or_else(|| HttpError::overloaded(Duration::ZERO))
    }
}

impl Limit {
    fn check(self, bytes: usize) -> Result<(), HttpError> {
        if bytes <= self.bytes {
            return Ok(());
        }
        let message = format!("the body is longer than {} bytes ({}): send a smaller one", self.bytes, self.name);
        Err(HttpError::refused(StatusCode::PAYLOAD_TOO_LARGE, message).closing())
    }
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

fn too_slow() -> HttpError {
    let message = "the body arrives too slowly, and nothing was written: check Content-Length, and send it again";
    HttpError::refused(StatusCode::REQUEST_TIMEOUT, message).closing()
}

fn incomplete() -> HttpError {
    HttpError::invalid("the body is incomplete or its chunks are malformed, and nothing was written: send it again")
        .closing()
}

#[cfg(test)]
mod tests {
    use axum::response::IntoResponse as _;
    use futures::StreamExt as _;

    use super::*;

    const BUDGET_BYTES: usize = 16 << 20;
    const LIMIT: Limit = Limit { bytes: 1 << 20, name: "a limit" };

    /// The error status, if any, for a body that arrives in 30 parts of `part` bytes, one per second.
    async fn status_of(part: usize) -> Option<StatusCode> {
        let parts = futures::stream::iter(0..30).then(move |_| async move {
            tokio::time::sleep(Duration::from_secs(1)).await;
            Ok::<_, std::io::Error>(vec![0; part])
        });
        let received = BodyBudget::new(BUDGET_BYTES).receive(Body::from_stream(parts), LIMIT).await;
        received.err().map(|error| error.into_response().status())
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_has_to_arrive_at_a_least_rate_and_end_at_the_limit() {
        assert_eq!(status_of(1).await, Some(StatusCode::REQUEST_TIMEOUT));
        assert_eq!(status_of(MIN_RATE as usize).await, None);
        assert_eq!(status_of(LIMIT.bytes / 29).await, Some(StatusCode::PAYLOAD_TOO_LARGE));
    }

    #[test]
    fn large_responses_are_refused_while_others_have_not_left() {
        let (budget, large) = (BodyBudget::new(BUDGET_BYTES), Bytes::from(vec![0; BUDGET_BYTES / 2]));
        let waiting = [budget.send(large.clone()).unwrap(), budget.send(large.clone()).unwrap()];
        assert!(budget.send(large.clone()).is_err() && budget.send(large.slice(..SMALL_BYTES)).is_ok());
        drop(waiting);
        assert!(budget.send(large).is_ok());
    }
}
