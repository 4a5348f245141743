//! The side that answers calls.
//!
//! The task of the connection runs the handlers of all its calls concurrently. A handler is dropped when its caller
//! gives up or its deadline passes, so work that must not stop half-way needs a task of its own.

use std::any::Any;
use std::io;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use bincode::Options as _;
use futures::future::CatchUnwind;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, Sink as _, StreamExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use starling_core::codec;
use tarpc::{ClientMessage, Request, Response, ServerError};
use tokio::time::Sleep;

use crate::calls::unsent::UnsentShare;
use crate::calls::{MAX_UNSENT, MESSAGES_AT_ONCE, refusal, shrink};
use crate::connection::{MAX_LARGE_BYTES, MessageLimits, ReceiveBudget, calls_at_once, clamp_deadline};
use crate::frames::{Frames, SMALL};
use crate::hello::Class;
use crate::network::ByteStream;
use crate::{CallContext, build_id};

/// Answers the calls of a connection until it closes, or this future is dropped.
pub async fn serve<Req, Resp, F>(
    stream: impl ByteStream,
    class: Class,
    budget: &ReceiveBudget,
    handle: impl FnMut(CallContext, Req) -> F,
) where
    Req: DeserializeOwned,
    Resp: Serialize,
    F: Future<Output = Result<Resp, ServerError>> + Unpin,
{
    let mut server = Server {
        frames: Frames::new(stream, MessageLimits::of_server(class), Some(budget.clone())),
        unsent: UnsentShare::new(budget.unsent()),
        calls_at_once: calls_at_once(class),
        handle,
        running: FuturesUnordered::new(),
        next_deadline: None,
        timer: None,
        request: std::marker::PhantomData,
    };
    let ended = tokio::task::unconstrained(std::future::poll_fn(|cx| server.poll(cx))).await;
    if let Err(error) = ended {
        tracing::debug!(%error, ?class, "a connection has failed");
    }
}

struct Server<S, H, F, Req> {
    frames: Frames<S>,
    unsent: UnsentShare,
    /// The most concurrent calls. Further calls are rejected.
    calls_at_once: usize,
    handle: H,
    running: FuturesUnordered<Handler<F>>,
    /// No running call has an earlier deadline.
    next_deadline: Option<Instant>,
    timer: Option<Pin<Box<Sleep>>>,
    request: std::marker::PhantomData<fn(Req)>,
}

/// The handler of one call.
struct Handler<F> {
    id: u64,
    deadline: Instant,
    /// None once nobody waits for the answer.
    work: Option<CatchUnwind<AssertUnwindSafe<F>>>,
    waker: Option<Waker>,
}

impl<F> Handler<F> {
    fn abort(&mut self) {
        self.work = None;
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

impl<F: Future + Unpin> Future for Handler<F> {
    /// The id of the call, and its answer if there is one.
    type Output = (u64, Option<Result<F::Output, Box<dyn Any + Send>>>);

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let id = self.id;
        let Some(work) = &mut self.work else { return Poll::Ready((id, None)) };
        let answer = work.poll_unpin(cx);
        if answer.is_pending() && !self.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            self.waker = Some(cx.waker().clone());
        }
        answer.map(|answer| (id, Some(answer)))
    }
}

impl<S, H, F, Req, Resp> Server<S, H, F, Req>
where
    S: ByteStream,
    H: FnMut(CallContext, Req) -> F,
    F: Future<Output = Result<Resp, ServerError>> + Unpin,
    Req: DeserializeOwned,
    Resp: Serialize,
{
    /// Ready when the connection has ended.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut messages = MESSAGES_AT_ONCE;
        while messages > 0 {
            let was_full = !self.has_room();
            let received = self.receive(&mut messages, cx)?;
            if let Poll::Ready(false) = received {
                return Poll::Ready(Ok(()));
            }
            let has_answered = self.answer(cx)?;
            self.flush(cx)?;
            let may_continue = was_full && self.has_room();
            if received.is_pending() && !has_answered && !may_continue {
                self.poll_deadlines(cx);
                return Poll::Pending;
            }
        }
        self.poll_deadlines(cx);
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Whether the other side reads its answers fast enough.
    fn has_room(&mut self) -> bool {
        self.frames.unsent().len() < MAX_UNSENT
    }

    /// Starts at most `left` of the calls that have arrived, and reduces `left` accordingly. Returns `Ready(false)`
    /// when the connection is closed, and `Pending` if nothing has arrived.
    fn receive(&mut self, left: &mut usize, cx: &mut Context<'_>) -> Poll<io::Result<bool>> {
        let mut received = Poll::Pending;
        // Finish a partly received message even without room: it holds memory that other connections wait for.
        while *left > 0 && (self.has_room() || self.frames.is_receiving()) {
            match self.frames.poll_next_unpin(cx)? {
                Poll::Ready(Some(message)) => {
                    // A large message counts as many messages, so that its handler can admit or refuse it before more
                    // messages are read.
                    *left = left.saturating_sub(1 + message.len() / SMALL);
                    match codec::decode(&message, MAX_LARGE_BYTES, "a call") {
                        Ok(message) => self.start(clamp_deadline(message))?,
                        Err(error) => self.refuse(&message, error)?,
                    }
                    received = Poll::Ready(Ok(true));
                }
                Poll::Ready(None) => return Poll::Ready(Ok(false)),
                Poll::Pending => break,
            }
        }
        received
    }

    fn start(&mut self, message: ClientMessage<Req>) -> io::Result<()> {
        match message {
            ClientMessage::Request(Request { id, .. }) if self.is_full() => {
                let error = ServerError::new(io::ErrorKind::WouldBlock, "too many calls on one connection".to_owned());
                self.frames.append(&Response::<Resp> { request_id: id, message: Err(error) })?;
            }
            ClientMessage::Request(Request { context, id, message }) => {
                let work = AssertUnwindSafe((self.handle)(context, message)).catch_unwind();
                let deadline = context.deadline;
                self.running.push(Handler { id, deadline, work: Some(work), waker: None });
                self.next_deadline = Some(self.next_deadline.map_or(deadline, |next| next.min(deadline)));
            }
            ClientMessage::Cancel { request_id, .. } => {
                self.running.iter_mut().filter(|handler| handler.id == request_id).for_each(Handler::abort);
            }
            // There is no other message in this version of tarpc.
            _ => {}
        }
        Ok(())
    }

    /// Answers a request that cannot be decoded. Anything else that cannot be decoded ends the connection.
    fn refuse(&mut self, message: &[u8], error: codec::DecodeError) -> io::Result<()> {
        let header = codec::options().allow_trailing_bytes().deserialize::<ClientMessage<()>>(message);
        let Ok(ClientMessage::Request(Request { id, .. })) = header else {
            return Err(io::Error::other(error));
        };
        self.frames.append(&Response::<Resp> { request_id: id, message: Err(refusal(build_id(), error.reason())) })
    }

    fn is_full(&self) -> bool {
        // Handlers that were aborted are still in the set until they are polled.
        let is_running = |handler: &&Handler<F>| handler.work.is_some();
        self.running.len() >= self.calls_at_once && self.running.iter().filter(is_running).count() >= self.calls_at_once
    }

    /// Runs the handlers, and collects their answers. Returns whether there were any answers. Handlers run even while
    /// the other side reads no answers, because they may hold resources that other calls wait for.
    fn answer(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        let mut has_answered = false;
        while let Poll::Ready(Some((request_id, answer))) = self.running.poll_next_unpin(cx) {
            has_answered = true;
            match answer {
                Some(Ok(message)) => self.frames.append(&Response { request_id, message })?,
                // The caller waits until its deadline, as if this node had not received the call.
                Some(Err(_panic)) => tracing::error!("the handler of a call has panicked"),
                None => {}
            }
            self.unsent.update(self.frames.unsent().len());
        }
        Ok(has_answered)
    }

    fn flush(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if self.frames.needs_flush()
            && let Poll::Ready(flushed) = Pin::new(&mut self.frames).poll_flush(cx)
        {
            flushed?;
            shrink(self.frames.unsent());
            self.unsent.update(0);
        }
        Ok(())
    }

    /// Drops the handlers whose deadline has passed.
    fn poll_deadlines(&mut self, cx: &mut Context<'_>) {
        while let Some(deadline) = self.next_deadline {
            let timer = self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline.into())));
            if timer.deadline() != deadline.into() {
                timer.as_mut().reset(deadline.into());
            }
            if timer.as_mut().poll(cx).is_pending() {
                return;
            }
            let now = tokio::time::Instant::now().into();
            self.running.iter_mut().filter(|handler| handler.deadline <= now).for_each(Handler::abort);
            let waiting = self.running.iter().filter(|handler| handler.work.is_some());
            self.next_deadline = waiting.map(|handler| handler.deadline).min();
        }
    }
}
