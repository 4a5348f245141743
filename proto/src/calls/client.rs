//! The side that makes calls.
//!
//! A call writes its request into a buffer that all callers of the connection share, and waits for its answer. The task
//! of the connection sends the whole buffer at once. Calls that arrive meanwhile go into the next batch.

use std::collections::BTreeMap;
use std::io;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Instant;

use bincode::Options as _;
use bytes::BytesMut;
use futures::task::AtomicWaker;
use futures::{FutureExt as _, Sink as _, StreamExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use starling_core::codec;
use tarpc::client::stub::Stub;
use tarpc::{ClientMessage, Request, RequestName, Response};
use tokio::sync::{Notify, oneshot};
use tokio::time::Sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::calls::{MAX_IDLE_BUFFER, MAX_UNSENT, MESSAGES_AT_ONCE, shrink, undecodable};
use crate::connection::{MAX_LARGE_BYTES, MessageLimits};
use crate::frames::{self, Frames};
use crate::hello::Class;
use crate::network::ByteStream;
use crate::{CallContext, RpcError};

/// Makes calls over a connection. Clones share it.
pub struct Caller<Req, Resp> {
    connection: Arc<Connection<Resp>>,
    request: PhantomData<fn(Req)>,
}

/// What the callers share with the task of the connection.
struct Connection<Resp> {
    state: Mutex<State<Resp>>,
    /// Wakes the task of the connection.
    task: AtomicWaker,
    /// Wakes the callers that wait for room in the buffer.
    has_room: Notify,
    next_id: AtomicU64,
    max_message: usize,
}

struct State<Resp> {
    unsent: BytesMut,
    waiting: BTreeMap<u64, Waiting<Resp>>,
    callers: usize,
    is_closed: bool,
    /// No waiting call has an earlier deadline.
    next_deadline: Option<Instant>,
}

struct Waiting<Resp> {
    deadline: Instant,
    answer: oneshot::Sender<Result<Resp, RpcError>>,
}

/// Opens the calling side of a connection. The future carries the calls: it ends when the connection breaks, or when the
/// last [`Caller`] is dropped.
pub fn open<Req, Resp>(stream: impl ByteStream, class: Class) -> (Caller<Req, Resp>, impl Future<Output = ()> + Send)
where
    Resp: DeserializeOwned + Send + 'static,
{
    let limits = MessageLimits::of_caller(class);
    let state =
        State { unsent: BytesMut::new(), waiting: BTreeMap::new(), callers: 1, is_closed: false, next_deadline: None };
    let connection = Arc::new(Connection {
        state: Mutex::new(state),
        task: AtomicWaker::new(),
        has_room: Notify::new(),
        next_id: AtomicU64::default(),
        max_message: limits.sent,
    });
    let mut carrier = Carrier {
        frames: Frames::new(stream, limits, None),
        connection: Arc::clone(&connection),
        timer: None,
        has_yielded: false,
    };
    let calls = async move {
        let ended = tokio::task::unconstrained(std::future::poll_fn(|cx| carrier.poll(cx))).await;
        if let Err(error) = ended {
            tracing::debug!(%error, ?class, "a connection has failed");
        }
    };
    (Caller { connection, request: PhantomData }, calls)
}

/// Like [`open`], but a task of its own carries the calls until the future is dropped. So the owner of the future can wait
/// for other events too, and is not woken by each message.
pub fn spawn<Req: 'static, Resp>(
    stream: impl ByteStream,
    class: Class,
) -> (Caller<Req, Resp>, impl Future<Output = ()> + Send)
where
    Resp: DeserializeOwned + Send + 'static,
{
    let (caller, calls) = open(stream, class);
    (caller, AbortOnDropHandle::new(tokio::spawn(calls)).map(drop))
}

impl<Req, Resp> Clone for Caller<Req, Resp> {
    fn clone(&self) -> Self {
        self.connection.state().callers += 1;
        Caller { connection: Arc::clone(&self.connection), request: PhantomData }
    }
}

impl<Req, Resp> Drop for Caller<Req, Resp> {
    fn drop(&mut self) {
        let mut state = self.connection.state();
        state.callers -= 1;
        if state.callers == 0 {
            drop(state);
            self.connection.task.wake();
        }
    }
}

impl<Req: Serialize + RequestName, Resp> Stub for Caller<Req, Resp> {
    type Req = Req;
    type Resp = Resp;

    async fn call(&self, context: CallContext, request: Req) -> Result<Resp, RpcError> {
        if !self.connection.has_room() {
            // Boxed, so that the futures of all other calls stay small.
            Box::pin(self.connection.wait_for_room(context.deadline)).await?;
        }
        let (id, answer) = self.connection.send(context, request)?;
        let mut cancel = CancelOnDrop { connection: &self.connection, context, id, is_over: false };
        // If no answer arrives, the connection has ended.
        let answer = answer.await.unwrap_or(Err(RpcError::Shutdown));
        cancel.is_over = true;
        answer
    }
}

/// Cancels the call on the server if its caller stops waiting.
struct CancelOnDrop<'a, Resp> {
    connection: &'a Connection<Resp>,
    context: CallContext,
    id: u64,
    is_over: bool,
}

impl<Resp> Drop for CancelOnDrop<'_, Resp> {
    fn drop(&mut self) {
        if !self.is_over {
            self.connection.cancel(self.context, self.id);
        }
    }
}

impl<Resp> Connection<Resp> {
    fn state(&self) -> MutexGuard<'_, State<Resp>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn has_room(&self) -> bool {
        self.state().unsent.len() < MAX_UNSENT
    }

    async fn wait_for_room(&self, deadline: Instant) -> Result<(), RpcError> {
        loop {
            let has_room = self.has_room.notified();
            if self.has_room() {
                return Ok(());
            }
            let waited = tokio::time::timeout_at(deadline.into(), has_room).await;
            waited.map_err(|_elapsed| RpcError::DeadlineExceeded)?;
        }
    }

    fn send<Req: Serialize>(
        &self,
        context: CallContext,
        request: Req,
    ) -> Result<(u64, oneshot::Receiver<Result<Resp, RpcError>>), RpcError> {
        let (id, deadline) = (self.next_id.fetch_add(1, Ordering::Relaxed), context.deadline);
        let message = ClientMessage::Request(Request { context, id, message: request });
        let too_long = |error| RpcError::Send(Box::new(error));
        let mut large = BytesMut::new();
        let length = frames::length_of(&message).map_err(too_long)?;
        if length > MAX_IDLE_BUFFER {
            // A large message is encoded outside the lock, because encoding it takes long.
            large.reserve(frames::HEADER_BYTES + length);
            frames::append(&message, self.max_message, &mut large).map_err(too_long)?;
        }
        let mut state = self.state();
        if state.is_closed {
            return Err(RpcError::Shutdown);
        }
        let was_empty = state.unsent.is_empty();
        match (large.is_empty(), was_empty) {
            (true, _) => frames::append(&message, self.max_message, &mut state.unsent).map_err(too_long)?,
            (false, true) => state.unsent = large,
            (false, false) => state.unsent.extend_from_slice(&large),
        }
        let (sender, answer) = oneshot::channel();
        state.waiting.insert(id, Waiting { deadline, answer: sender });
        let is_next = state.next_deadline.is_none_or(|next| deadline < next);
        if is_next {
            state.next_deadline = Some(deadline);
        }
        drop(state);
        if was_empty || is_next {
            self.task.wake();
        }
        Ok((id, answer))
    }

    fn cancel(&self, context: CallContext, id: u64) {
        let mut state = self.state();
        if state.waiting.remove(&id).is_none() {
            return;
        }
        let message = ClientMessage::<()>::Cancel { trace_context: context.trace_context, request_id: id };
        // A cancellation is shorter than any limit, so this cannot fail.
        drop(frames::append(&message, self.max_message, &mut state.unsent));
        drop(state);
        self.task.wake();
    }

    fn answer(&self, request_id: u64, answer: Result<Resp, RpcError>) {
        let waiting = self.state().waiting.remove(&request_id);
        // Without an entry, the caller has given up.
        if let Some(waiting) = waiting {
            drop(waiting.answer.send(answer));
        }
    }

    /// Fails the calls whose deadline has passed. Returns the next deadline.
    fn expire(&self, now: Instant) -> Option<Instant> {
        let mut state = self.state();
        let late = state.waiting.extract_if(.., |_, waiting| waiting.deadline <= now).collect::<Vec<_>>();
        state.next_deadline = state.waiting.values().map(|waiting| waiting.deadline).min();
        let next_deadline = state.next_deadline;
        drop(state);
        for (_, waiting) in late {
            drop(waiting.answer.send(Err(RpcError::DeadlineExceeded)));
        }
        next_deadline
    }
}

/// The task of the connection.
struct Carrier<S, Resp> {
    frames: Frames<S>,
    connection: Arc<Connection<Resp>>,
    /// Set to the next deadline, or an earlier one.
    timer: Option<Pin<Box<Sleep>>>,
    has_yielded: bool,
}

impl<S: ByteStream, Resp: DeserializeOwned> Carrier<S, Resp> {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.connection.task.register(cx.waker());
        if self.yields_to_callers() {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let sent = self.send(cx);
        if let Poll::Ready(Ok(())) = sent {
            return sent;
        }
        for _ in 0..MESSAGES_AT_ONCE {
            match self.frames.poll_next_unpin(cx)? {
                Poll::Ready(Some(message)) => self.deliver(&message)?,
                Poll::Ready(None) => return Poll::Ready(Ok(())),
                Poll::Pending => {
                    self.poll_deadlines(cx);
                    // Even if sending has failed, the answers that had arrived were delivered above.
                    return sent;
                }
            }
        }
        self.poll_deadlines(cx);
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Passes an answer to its call. Fails only if the message does not even name a call.
    fn deliver(&self, message: &[u8]) -> io::Result<()> {
        match codec::decode(message, MAX_LARGE_BYTES, "an answer") {
            Ok(Response { request_id, message }) => {
                self.connection.answer(request_id, message.map_err(RpcError::Server))
            }
            Err(error) => {
                let request_id =
                    codec::options().allow_trailing_bytes().deserialize(message).map_err(io::Error::other)?;
                self.connection.answer(request_id, Err(undecodable(error)));
            }
        }
        Ok(())
    }

    /// tokio runs a woken task next, so each call would be sent alone. On a busy connection, this task goes to the end of the
    /// queue once, and the calls of all other tasks that are ready share one system call.
    fn yields_to_callers(&mut self) -> bool {
        let state = self.connection.state();
        self.has_yielded = !self.has_yielded && !state.unsent.is_empty() && state.waiting.len() > 1;
        self.has_yielded
    }

    /// Sends the buffered requests. Ready when no caller is left.
    fn send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            if !self.frames.needs_flush() {
                let mut state = self.connection.state();
                if state.callers == 0 {
                    return Poll::Ready(Ok(()));
                }
                if state.unsent.is_empty() {
                    return Poll::Pending;
                }
                let was_full = state.unsent.len() >= MAX_UNSENT;
                std::mem::swap(self.frames.unsent(), &mut state.unsent);
                drop(state);
                if was_full {
                    self.connection.has_room.notify_waiters();
                }
            }
            if Pin::new(&mut self.frames).poll_flush(cx)?.is_pending() {
                return Poll::Pending;
            }
            shrink(self.frames.unsent());
        }
    }

    /// Fails the calls whose deadline has passed. The connection stays open.
    fn poll_deadlines(&mut self, cx: &mut Context<'_>) {
        let mut next_deadline = self.connection.state().next_deadline;
        while let Some(deadline) = next_deadline {
            let timer = self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline.into())));
            if timer.deadline() != deadline.into() {
                timer.as_mut().reset(deadline.into());
            }
            if timer.as_mut().poll(cx).is_pending() {
                break;
            }
            next_deadline = self.connection.expire(tokio::time::Instant::now().into());
        }
    }
}

impl<S, Resp> Drop for Carrier<S, Resp> {
    /// Ends all calls that wait.
    fn drop(&mut self) {
        let mut state = self.connection.state();
        state.is_closed = true;
        state.unsent = BytesMut::new();
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        drop(waiting);
        self.connection.has_room.notify_waiters();
    }
}
