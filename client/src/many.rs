//! Sends many requests concurrently.
//!
//! Each request has its own quorum, deadline and result; together they are not atomic. Concurrent requests are much
//! cheaper than sequential ones, because they share connections, and a node syncs all writes that arrive together at
//! once.

use std::collections::HashMap;
use std::future::IntoFuture;

use bytes::Bytes;
use futures::channel::oneshot::{self, Canceled};
use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{self, BoxStream, Stream, StreamExt as _};
use starling_core::name::BucketName;

/// Default number of concurrent requests.
pub const DEFAULT_CONCURRENCY: usize = 32;

/// Many requests. Set their options, and send them with `.await`. The results have the order of the requests.
#[must_use = "requests are sent when they are awaited"]
pub struct Many<'a, R> {
    requests: BoxStream<'a, R>,
    at_once: usize,
}

impl<'a, R: Send + 'a> From<Vec<R>> for Many<'a, R> {
    fn from(requests: Vec<R>) -> Many<'a, R> {
        Many::of(stream::iter(requests))
    }
}

impl<'a, R: Send + 'a> Many<'a, R> {
    /// Takes requests from a stream, which need not fit into memory. A request is taken from the stream only when it
    /// can be sent.
    pub fn of(requests: impl Stream<Item = R> + Send + 'a) -> Many<'a, R> {
        Many { requests: requests.boxed(), at_once: DEFAULT_CONCURRENCY }
    }

    /// Sets options of each request.
    pub fn each(self, set_options: impl FnMut(R) -> R + Send + 'a) -> Many<'a, R> {
        Many { requests: self.requests.map(set_options).boxed(), ..self }
    }

    /// Sets the number of concurrent requests, which is at least 1. If it is too high for the cluster, nodes refuse
    /// some requests as overloaded, and the client retries these a little later.
    pub fn at_once(self, at_once: usize) -> Many<'a, R> {
        Many { at_once: at_once.max(1), ..self }
    }
}

impl<'a, R> Many<'a, R>
where
    R: KeyedRequest + IntoFuture + Send + 'a,
    R::Output: Send,
    R::IntoFuture: Send,
{
    /// Sends the requests, and returns their results as a stream, in the order of the requests. Requests for one key
    /// are sent one after another. New requests are sent only while the stream is polled.
    pub fn outcomes(self) -> impl Stream<Item = R::Output> + Send + 'a {
        let mut queues = KeyQueues { last: HashMap::new(), capacity: self.at_once.saturating_mul(2) };
        let send = move |request: R| {
            let (done, previous) = queues.join(request.place());
            async move {
                if let Some(previous) = previous {
                    // This ends when the sender is dropped, with or without a result.
                    previous.await.unwrap_or_default();
                }
                let outcome = request.await;
                drop(done);
                outcome
            }
        };
        self.requests.map(send).buffered(self.at_once)
    }
}

/// The last request for each key, so that the next one can wait for it.
struct KeyQueues {
    last: HashMap<(BucketName, Bytes), oneshot::Receiver<()>>,
    /// Finished entries are removed when the map reaches this size, which exceeds the number of concurrent requests.
    capacity: usize,
}

impl KeyQueues {
    /// Returns a sender to drop when the request has ended, and a receiver that waits for the previous request.
    fn join(&mut self, place: (BucketName, Bytes)) -> (oneshot::Sender<()>, Option<oneshot::Receiver<()>>) {
        if self.last.len() >= self.capacity {
            self.last.retain(|_, last| last.try_recv() != Err(Canceled));
        }
        let (done, is_done) = oneshot::channel();
        (done, self.last.insert(place, is_done))
    }
}

impl<'a, R> IntoFuture for Many<'a, R>
where
    R: KeyedRequest + IntoFuture + Send + 'a,
    R::Output: Send,
    R::IntoFuture: Send,
{
    type Output = Vec<R::Output>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.outcomes().collect().boxed()
    }
}

/// A request for one key, or a sequence of requests such as a read and the following write.
pub trait KeyedRequest {
    /// The bucket and the key. Requests with the same place are sent one after another.
    fn place(&self) -> (BucketName, Bytes);
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    /// A request that logs its start and its end.
    struct Logged {
        key: &'static str,
        number: usize,
        log: Arc<Mutex<Vec<(&'static str, usize)>>>,
    }

    impl KeyedRequest for Logged {
        fn place(&self) -> (BucketName, Bytes) {
            ("b".parse().unwrap(), self.key.into())
        }
    }

    impl IntoFuture for Logged {
        type Output = usize;
        type IntoFuture = BoxFuture<'static, usize>;

        fn into_future(self) -> Self::IntoFuture {
            async move {
                self.log.lock().unwrap().push(("start", self.number));
                tokio::task::yield_now().await;
                self.log.lock().unwrap().push(("end", self.number));
                self.number
            }
            .boxed()
        }
    }

    async fn log_of(keys: &[&'static str], at_once: usize) -> Vec<(&'static str, usize)> {
        let log = Arc::new(Mutex::default());
        let logged = |(number, key)| Logged { key, number, log: Arc::clone(&log) };
        let many = Many::from(keys.iter().copied().enumerate().map(logged).collect::<Vec<_>>()).at_once(at_once);
        assert_eq!(many.await, (0..keys.len()).collect::<Vec<_>>(), "in their order");
        Arc::into_inner(log).unwrap().into_inner().unwrap()
    }

    #[tokio::test]
    async fn requests_for_one_key_are_sequential_and_others_concurrent() {
        let log = log_of(&["a", "b", "a"], 3).await;
        let at = |wanted| log.iter().position(|entry| *entry == wanted).unwrap();
        assert!(at(("start", 1)) < at(("end", 0)) && at(("end", 0)) < at(("start", 2)), "{log:?}");
    }

    #[test]
    fn finished_queues_are_removed() {
        let mut queues = KeyQueues { last: HashMap::new(), capacity: 4 };
        let place = |key: u32| ("b".parse().unwrap(), key.to_string().into());
        let (waiting, _) = queues.join(place(0));
        for key in 1..100 {
            let (done, previous) = queues.join(place(key));
            assert!(previous.is_none());
            drop(done);
            assert!(queues.last.len() <= 4);
        }
        assert!(queues.join(place(0)).1.is_some(), "the first request has not ended");
        drop(waiting);
    }

    #[tokio::test]
    async fn the_limit_of_concurrent_requests_is_respected() {
        let log = log_of(&["a", "b", "c"], 0).await;
        assert_eq!(log, [("start", 0), ("end", 0), ("start", 1), ("end", 1), ("start", 2), ("end", 2)]);
    }
}
