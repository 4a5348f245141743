//! The calls of one request to its replicas, and its timer.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::{Sleep, sleep_until};

use crate::runtime::latency::Latency;

/// A request has few calls, so all of them are polled whenever one is ready.
pub struct CallsInFlight<'a, T> {
    calls: Vec<BoxFuture<'a, T>>,
    /// The timer is first set to the earliest time at which a replica can count as slow. A healthy request ends before
    /// that time, so it never resets the timer.
    timer: Pin<Box<Sleep>>,
}

impl<'a, T> CallsInFlight<'a, T> {
    pub fn new(begun: Instant) -> Self {
        CallsInFlight { calls: Vec::new(), timer: Box::pin(sleep_until((begun + Latency::LEAST).into())) }
    }

    pub fn push(&mut self, call: BoxFuture<'a, T>) {
        self.calls.push(call);
    }

    pub fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    /// Waits for the next result. Returns none if the time `wake` comes first.
    pub async fn next(&mut self, wake: Option<Instant>) -> Option<T> {
        let poll = |cx: &mut Context<'_>| match (self.poll_calls(cx), wake) {
            (Poll::Ready(result), _) => Poll::Ready(Some(result)),
            (Poll::Pending, Some(wake)) => self.poll_timer(wake.into(), cx).map(|()| None),
            // No timer is needed, because each call has its own timeout.
            (Poll::Pending, None) => Poll::Pending,
        };
        poll_fn(poll).await
    }

    fn poll_calls(&mut self, cx: &mut Context<'_>) -> Poll<T> {
        for (index, call) in self.calls.iter_mut().enumerate() {
            if let Poll::Ready(result) = call.poll_unpin(cx) {
                drop(self.calls.remove(index));
                return Poll::Ready(result);
            }
        }
        Poll::Pending
    }

    fn poll_timer(&mut self, wake: tokio::time::Instant, cx: &mut Context<'_>) -> Poll<()> {
        if self.timer.deadline() < wake {
            std::task::ready!(self.timer.poll_unpin(cx));
        }
        if self.timer.deadline() != wake {
            self.timer.as_mut().reset(wake);
        }
        self.timer.poll_unpin(cx)
    }
}
