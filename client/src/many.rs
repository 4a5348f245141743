//! Sends many requests concurrently.
//!
//! Each request has its own quorum, deadline and result; together they are not atomic. This module keeps the requests of
//! one key in order, limits the requests in flight, and returns the results in order. `router/bulk/` combines gets, puts
//! and deletes into bulk calls.

use std::collections::{HashMap, VecDeque};
use std::future::IntoFuture;
use std::hash::BuildHasher as _;
use std::ops::{Deref, DerefMut};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::future::{self, BoxFuture, FutureExt as _, Join, Ready};
use futures::stream::{self, BoxStream, Fuse, FuturesUnordered, Stream, StreamExt as _};
use starling_core::name::BucketName;
use starling_proto::bulk::MAX_BULK_KEYS;

use crate::router::bulk::{Batcher, Dispatcher};

/// Default number of concurrent requests that do not share bulk calls.
pub const DEFAULT_CONCURRENCY: usize = 32;
/// Default number of concurrent gets, puts and deletes: two full bulk calls for each of three nodes.
pub const DEFAULT_BULK_CONCURRENCY: usize = 6 * MAX_BULK_KEYS;
/// While the requests in flight have this many bytes, the next request waits.
pub(crate) const MAX_BYTES_IN_FLIGHT: usize = 32 << 20;

/// Many requests. Set their options, and send them with `.await`. The results have the order of the requests.
#[must_use = "requests are sent when they are awaited"]
pub struct Many<'a, R> {
    requests: BoxStream<'a, R>,
    at_once: Option<usize>,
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
        Many { requests: requests.boxed(), at_once: None }
    }

    /// Sets options of each request.
    pub fn each(self, set_options: impl FnMut(R) -> R + Send + 'a) -> Many<'a, R> {
        Many { requests: self.requests.map(set_options).boxed(), ..self }
    }

    /// Sets the most requests in flight, which is at least 1. The default is [`DEFAULT_BULK_CONCURRENCY`] for requests
    /// that share bulk calls, and [`DEFAULT_CONCURRENCY`] for others.
    ///
    /// With bulk calls, the client approaches this number while the nodes answer promptly. It sends fewer requests if
    /// nodes are slow or overloaded, or if the values in flight exceed 32 MiB.
    pub fn at_once(self, at_once: usize) -> Many<'a, R> {
        Many { at_once: Some(at_once.max(1)), ..self }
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
        let mut sending = Sending::new(self);
        stream::poll_fn(move |cx| sending.poll_next(cx))
    }
}

impl<'a, R> IntoFuture for Many<'a, R>
where
    R: KeyedRequest + IntoFuture + Send + 'a,
    R::Output: Send,
    R::IntoFuture: Send,
{
    type Output = Outcomes<R::Output>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.outcomes().collect().map(Outcomes).boxed()
    }
}

/// The results of a [`Many`], in the order of its requests. It works like a `Vec`, but the compiler warns if it is ignored:
///
/// ```compile_fail
/// #![deny(unused_must_use)]
/// # fn main() {}
/// async fn restock(stock: starling_client::Bucket) {
///     stock.put_many([("apples", "30")]).await;
/// }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "each request can have failed: check each result, or call `into_result()?`"]
pub struct Outcomes<T>(Vec<T>);

impl<T, E> Outcomes<Result<T, E>> {
    /// All values, if all requests have succeeded.
    ///
    /// # Errors
    /// The first error. The other requests were sent too, and may have succeeded.
    pub fn into_result(self) -> Result<Vec<T>, E> {
        self.0.into_iter().collect()
    }
}

impl<T> From<Outcomes<T>> for Vec<T> {
    fn from(outcomes: Outcomes<T>) -> Vec<T> {
        outcomes.0
    }
}

impl<T> Deref for Outcomes<T> {
    type Target = Vec<T>;

    fn deref(&self) -> &Vec<T> {
        &self.0
    }
}

impl<T> DerefMut for Outcomes<T> {
    fn deref_mut(&mut self) -> &mut Vec<T> {
        &mut self.0
    }
}

impl<T> IntoIterator for Outcomes<T> {
    type Item = T;
    type IntoIter = std::vec::IntoIter<T>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<'a, T> IntoIterator for &'a Outcomes<T> {
    type Item = &'a T;
    type IntoIter = std::slice::Iter<'a, T>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}

/// A request for one key, or a sequence of requests such as a read and the following write.
pub trait KeyedRequest {
    /// The bucket and the key. Requests with the same place are sent one after another.
    fn place(&self) -> (BucketName, Bytes);

    /// Lets the request share bulk calls with the other requests of a [`Many`], which calls this method before it awaits
    /// the request. Returns the bytes that the request holds, or `None` if it makes no bulk calls.
    ///
    /// A sequence of requests keeps the batcher, and passes it to this method of each of its gets, puts and deletes.
    /// These must be for the sequence's own place, and must be awaited one after another.
    fn batch(&mut self, _batcher: &Batcher) -> Option<usize> {
        None
    }
}

/// A [`Many`] that is being sent. Its requests are numbered from 0.
struct Sending<'a, R: IntoFuture> {
    requests: Fuse<BoxStream<'a, R>>,
    /// The limit for requests that make no bulk calls.
    at_once: usize,
    is_batched: bool,
    /// The requests in flight, until their results are returned. The first one has the number `first`.
    slots: VecDeque<Slot<R>>,
    first: u64,
    /// The bytes of all slots.
    bytes: usize,
    /// The last unfinished request of each place, by the hash of the place. A collision would only delay a request.
    last: HashMap<u64, u64>,
    running: FuturesUnordered<Join<Ready<u64>, R::IntoFuture>>,
    batcher: Batcher,
    dispatcher: Dispatcher,
}

struct Slot<R: IntoFuture> {
    place: u64,
    bytes: usize,
    /// The next request of the same place, with its number. It starts when this request has ended.
    follower: Option<Box<(u64, R)>>,
    output: Option<R::Output>,
}

impl<'a, R: KeyedRequest + IntoFuture> Sending<'a, R> {
    fn new(Many { requests, at_once }: Many<'a, R>) -> Sending<'a, R> {
        let (batcher, dispatcher) = Dispatcher::new(at_once.unwrap_or(DEFAULT_BULK_CONCURRENCY));
        Sending {
            requests: requests.fuse(),
            at_once: at_once.unwrap_or(DEFAULT_CONCURRENCY),
            is_batched: false,
            slots: VecDeque::new(),
            first: 0,
            bytes: 0,
            last: HashMap::new(),
            running: FuturesUnordered::new(),
            batcher,
            dispatcher,
        }
    }

    /// Returns all finished results before it takes new requests. The new requests then fill a batch together.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<R::Output>> {
        if let Some(output) = self.pop() {
            return Poll::Ready(Some(output));
        }
        self.refill(cx);
        while let Poll::Ready(Some((number, output))) = self.running.poll_next_unpin(cx) {
            self.finish(number, output);
        }
        self.dispatcher.poll(cx, self.slots.len());
        match self.pop() {
            None if !self.slots.is_empty() || !self.requests.is_done() => Poll::Pending,
            output => Poll::Ready(output),
        }
    }

    fn pop(&mut self) -> Option<R::Output> {
        let slot = self.slots.pop_front_if(|slot| slot.output.is_some())?;
        self.first += 1;
        self.bytes -= slot.bytes;
        slot.output
    }

    fn refill(&mut self, cx: &mut Context<'_>) {
        // Refilling each free slot at once would make ever smaller batches.
        let is_nearly_full = |used: usize, limit: usize| used > limit - limit / 4;
        if self.is_batched
            && (is_nearly_full(self.slots.len(), self.limit()) || is_nearly_full(self.bytes, MAX_BYTES_IN_FLIGHT))
        {
            return;
        }
        while self.slots.len() < self.limit()
            && self.bytes < MAX_BYTES_IN_FLIGHT
            && let Poll::Ready(Some(request)) = self.requests.poll_next_unpin(cx)
        {
            self.push(request);
        }
    }

    fn limit(&self) -> usize {
        if self.is_batched { self.dispatcher.window.limit() } else { self.at_once }
    }

    fn push(&mut self, mut request: R) {
        let bytes = request.batch(&self.batcher);
        self.is_batched |= bytes.is_some();
        let (place, bytes) = (self.last.hasher().hash_one(request.place()), bytes.unwrap_or(0));
        let number = self.first + self.slots.len() as u64;
        self.bytes += bytes;
        self.slots.push_back(Slot { place, bytes, follower: None, output: None });
        match self.last.insert(place, number) {
            Some(previous) => self.slot(previous).follower = Some(Box::new((number, request))),
            None => self.start(number, request),
        }
    }

    fn start(&mut self, number: u64, request: R) {
        self.running.push(future::join(future::ready(number), request.into_future()));
    }

    fn finish(&mut self, number: u64, output: R::Output) {
        let slot = self.slot(number);
        slot.output = Some(output);
        let place = slot.place;
        match slot.follower.take().map(|follower| *follower) {
            Some((number, request)) => self.start(number, request),
            None => drop(self.last.remove(&place)),
        }
    }

    fn slot(&mut self, number: u64) -> &mut Slot<R> {
        &mut self.slots[(number - self.first) as usize]
    }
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
        assert_eq!(*many.await, (0..keys.len()).collect::<Vec<_>>(), "in their order");
        Arc::into_inner(log).unwrap().into_inner().unwrap()
    }

    #[tokio::test]
    async fn requests_for_one_key_are_sequential_and_others_concurrent() {
        let log = log_of(&["a", "b", "a"], 3).await;
        let at = |wanted| log.iter().position(|entry| *entry == wanted).unwrap();
        assert!(at(("start", 1)) < at(("end", 0)) && at(("end", 0)) < at(("start", 2)), "{log:?}");
    }

    #[tokio::test]
    async fn finished_requests_leave_nothing_behind() {
        let log = Arc::new(Mutex::default());
        let logged = |number: usize| Logged { key: ["a", "b", "a"][number % 3], number, log: Arc::clone(&log) };
        let mut sending = Sending::new(Many::from((0..100).map(logged).collect::<Vec<_>>()));
        assert_eq!(stream::poll_fn(|cx| sending.poll_next(cx)).count().await, 100);
        assert!(sending.last.is_empty() && sending.slots.is_empty());
    }

    #[tokio::test]
    async fn the_limit_of_concurrent_requests_is_respected() {
        let log = log_of(&["a", "b", "c"], 0).await;
        assert_eq!(log, [("start", 0), ("end", 0), ("start", 1), ("end", 1), ("start", 2), ("end", 2)]);
    }
}
