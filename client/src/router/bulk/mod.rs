//! Combines the concurrent requests of a [`Many`](crate::Many) into bulk calls.
//!
//! A request hands itself to the [`Batcher`], and waits for its answer. The `Many` polls the [`Dispatcher`] after all its
//! requests have run as far as they can. The dispatcher then sends everything that it has got. So nothing waits for a
//! batch to fill, and no task or timer is needed.
//!
//! `queues.rs` groups the requests by node, `call.rs` makes one call, `entry.rs` holds the retries of one request, and
//! `window.rs` decides how many requests are in flight.

mod call;
mod entry;
mod queues;
mod window;

use std::task::Context;
use std::time::Duration;

use futures::channel::mpsc::{self, UnboundedSender};
use starling_proto::data::{GetReply, GetRequest, PutReply, PutRequest};

use self::call::BulkRequest;
use self::entry::Entry;
use self::queues::Queues;
pub(crate) use self::window::Window;
use crate::client::Client;
use crate::error::{ClientError, Error};
use crate::router::Reply;

/// Collects the requests of one [`Many`](crate::Many) for bulk calls. See
/// [`KeyedRequest::batch`](crate::KeyedRequest::batch).
#[derive(Clone)]
pub struct Batcher {
    // The window of the `Many` bounds these channels.
    puts: UnboundedSender<Box<Entry<PutRequest>>>,
    gets: UnboundedSender<Box<Entry<GetRequest>>>,
}

impl Batcher {
    pub(crate) fn put(
        self,
        client: Client,
        put: PutRequest,
        timeout: Duration,
    ) -> impl Future<Output = Result<Reply<PutReply>, Error>> {
        submit(self.puts, client, put, timeout)
    }

    pub(crate) fn get(
        self,
        client: Client,
        get: GetRequest,
        timeout: Duration,
    ) -> impl Future<Output = Result<Reply<GetReply>, Error>> {
        submit(self.gets, client, get, timeout)
    }
}

fn submit<Q: BulkRequest>(
    to: UnboundedSender<Box<Entry<Q>>>,
    client: Client,
    request: Q,
    timeout: Duration,
) -> impl Future<Output = Result<Reply<Q::Reply>, Error>> {
    let (entry, answer) = Entry::new(client, request, timeout);
    // If the dispatcher is gone, this drops the entry, and `answer` reports that.
    drop(to.unbounded_send(entry));
    async move {
        answer.await.unwrap_or_else(|_cancelled| {
            let reason = "the `Many` of this request was dropped".to_owned();
            Err(ClientError::OutcomeUnknown { reason, tried: Vec::new() }.into())
        })
    }
}

/// Sends the requests that a [`Batcher`] has collected.
pub(crate) struct Dispatcher {
    pub window: Window,
    puts: Queues<PutRequest>,
    gets: Queues<GetRequest>,
}

impl Dispatcher {
    /// The window never grows beyond `most` requests.
    pub fn new(most: usize) -> (Batcher, Dispatcher) {
        let ((puts, submitted_puts), (gets, submitted_gets)) = (mpsc::unbounded(), mpsc::unbounded());
        let dispatcher = Dispatcher {
            window: Window::new(most),
            puts: Queues::new(submitted_puts),
            gets: Queues::new(submitted_gets),
        };
        (Batcher { puts, gets }, dispatcher)
    }

    /// Sends the collected requests, and hands out the answers that have arrived. The `Many` has `in_flight` requests.
    pub fn poll(&mut self, cx: &mut Context<'_>, in_flight: usize) {
        self.puts.poll(cx, &mut self.window, in_flight);
        self.gets.poll(cx, &mut self.window, in_flight);
    }
}
