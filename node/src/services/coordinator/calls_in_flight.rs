//! The calls of one request to its replicas, and its timer.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::{Sleep, sleep_until};

use crate::runtime::latency::Latency;

/// A request for one key has few calls, so all of them are polled whenever one is ready.
pub struct CallsInFlight<'a, T> {
    calls: Vec<BoxFuture<'a, T>>,
    timer: WakeTimer,
}

/// The timer is first set to the earliest time at which a replica can count as slow. A healthy request ends before that
/// time, so it never resets the timer.
pub struct WakeTimer(Pin<Box<Sleep>>);

impl<'a, T> CallsInFlight<'a, T> {
    pub fn new(begun: Instant) -> Self {
        CallsInFlight { calls: Vec::new(), timer: WakeTimer::new(begun) }
    }

    pub fn push(&mut self, call: BoxFuture<'a, T>) {
        self.calls.push(call);
    }

    pub fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    /// Waits for the next result. Returns none if the time `wake` comes first.
    pub async fn next(&mut self, wake: Option<Instant>) -> Option<T> {
        self.timer.race(wake, |cx| poll_all(&mut self.calls, cx)).await
    }
}

impl WakeTimer {
    pub fn new(begun: Instant) -> WakeTimer {
        WakeTimer(Box::pin(sleep_until((begun + Latency::LEAST).into())))
    }

    /// Waits for a result of the calls. Returns none if the time `wake` comes first.
    pub fn race<T>(
        &mut self,
        wake: Option<Instant>,
        mut poll_calls: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> impl Future<Output = Option<T>> {
        poll_fn(move |cx| match (poll_calls(cx), wake) {
            (Poll::Ready(result), _) => Poll::Ready(Some(result)),
            (Poll::Pending, Some(wake)) => self.poll(wake.into(), cx).map(|()| None),
            // No timer is needed, because each call has its own timeout.
            (Poll::Pending, None) => Poll::Pending,
        })
    }

    fn poll(&mut self, wake: tokio::time::Instant, cx: &mut Context<'_>) -> Poll<()> {
        if self.0.deadline() < wake {
            std::task::ready!(self.0.poll_unpin(cx));
        }
        if self.0.deadline() != wake {
            self.0.as_mut().reset(wake);
        }
        self.0.poll_unpin(cx)
    }
}

fn poll_all<T>(calls: &mut Vec<BoxFuture<'_, T>>, cx: &mut Context<'_>) -> Poll<T> {
    for (index, call) in calls.iter_mut().enumerate() {
        if let Poll::Ready(result) = call.poll_unpin(cx) {
            drop(calls.remove(index));
            return Poll::Ready(result);
        }
    }
    Poll::Pending
}
