//! Frames messages on a byte stream: a 32-bit big-endian length, then that many bytes.
//!
//! The other side could announce any length, so at most [`READ_BYTES`] are allocated for bytes that have not arrived. A
//! server also shares one [`ReceiveBudget`] between its connections: together, the large messages
//! that it is receiving stay within the budget, and a message that does not fit waits. Other connections may be waiting
//! for that memory, so a sender that holds part of the budget is disconnected if it is slower than [`MIN_RATE`] or
//! pauses for [`MAX_PAUSE`].

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bincode::Options as _;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures::{Sink, Stream};
use serde::Serialize;
use starling_core::codec;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep};
use tokio_util::codec::{Decoder, Encoder, Framed};
use tokio_util::sync::PollSemaphore;

use crate::connection::UnsentAnswers;

pub(crate) const HEADER_BYTES: usize = 4;
/// Messages up to this length do not count against the budget.
pub(crate) const SMALL: usize = 64 << 10;
/// The size of the read buffer of a new connection. It grows up to [`SMALL`] if messages arrive in larger bursts.
const FIRST_READ_BYTES: usize = 8 << 10;
/// The largest read buffer. A typical scan page or bulk request fits into one buffer, which avoids a copy.
const READ_BYTES: usize = 2 << 20;
/// After reading this many bytes of a message, the task yields to other tasks.
const MAX_RECEIVED_AT_ONCE: usize = 4 << 20;
/// Bytes per second that a sender has to reach.
const MIN_RATE: u64 = 1 << 20;
/// The time that a large message gets in addition to what [`MIN_RATE`] allows.
const GRACE: Duration = Duration::from_secs(10);
/// Longest pause within a large message.
const MAX_PAUSE: Duration = Duration::from_secs(5);
/// The time for a message of up to [`SMALL`] bytes, with any pauses. Such a message holds no budget, and on a link with loss
/// TCP can pause for longer than [`MAX_PAUSE`].
const SMALL_MESSAGE_TIME: Duration = Duration::from_secs(20);
/// Longest wait for the budget. By then the caller has given up.
const MAX_BUDGET_WAIT: Duration = Duration::from_secs(60);

/// Longest messages of a connection in each direction, in bytes. Answers can be longer than requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MessageLimits {
    pub received: usize,
    pub sent: usize,
}

/// Memory for messages that are being received, shared between connections. The unsent answers of these connections
/// have a second budget of the same size.
#[derive(Debug, Clone)]
pub struct ReceiveBudget {
    kibibytes: Arc<Semaphore>,
    total: u32,
    unsent: Arc<UnsentAnswers>,
}

impl ReceiveBudget {
    /// A message that is longer than `bytes` takes the whole budget.
    pub fn new(bytes: usize) -> ReceiveBudget {
        let total = kibibytes(bytes);
        ReceiveBudget { kibibytes: Arc::new(Semaphore::new(total as usize)), total, unsent: UnsentAnswers::new(bytes) }
    }

    pub fn unsent(&self) -> Arc<UnsentAnswers> {
        Arc::clone(&self.unsent)
    }
}

fn kibibytes(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(1 << 10)).unwrap_or(u32::MAX)
}

/// The length of a message, without encoding it.
///
/// # Errors
/// The message cannot be encoded.
pub(crate) fn length_of<T: Serialize>(message: &T) -> io::Result<usize> {
    let length = codec::options().serialized_size(message).map_err(io::Error::other)?;
    Ok(usize::try_from(length).unwrap_or(usize::MAX))
}

/// Appends a framed message to a buffer.
///
/// # Errors
/// The message is longer than `limit`. The buffer is unchanged then.
pub(crate) fn append<T: Serialize>(message: &T, limit: usize, buffer: &mut BytesMut) -> io::Result<()> {
    let start = buffer.len();
    buffer.put_u32(0);
    let encoded = codec::options().serialize_into(Appender(buffer), message).map_err(io::Error::other);
    let length = buffer.len() - start - HEADER_BYTES;
    match encoded.and_then(|()| header(length, limit)) {
        Ok(header) => {
            buffer[start..start + HEADER_BYTES].copy_from_slice(&header);
            Ok(())
        }
        Err(error) => {
            buffer.truncate(start);
            Err(error)
        }
    }
}

/// Replaces the writer of the `bytes` crate, which is slower because it runs a loop and checks its limit for each field
/// that bincode writes.
struct Appender<'a>(&'a mut BytesMut);

impl io::Write for Appender<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The length in front of a message that is sent.
fn header(length: usize, limit: usize) -> io::Result<[u8; HEADER_BYTES]> {
    check_length(length, limit, io::ErrorKind::InvalidInput)?;
    Ok(u32::try_from(length).map_err(|_| io::ErrorKind::InvalidInput)?.to_be_bytes())
}

/// A stream and sink of whole messages.
pub struct Frames<S> {
    chunks: Framed<S, ChunkCodec>,
    budget: Option<(PollSemaphore, u32)>,
    incoming: Option<Incoming>,
    /// A flush has begun and not ended. The stream may hold bytes in a buffer of its own, as TLS does.
    is_flushing: bool,
}

/// A message that has not arrived completely.
struct Incoming {
    length: usize,
    bytes: BytesMut,
    permit: Option<OwnedSemaphorePermit>,
    /// Most messages arrive whole and need no timer.
    timer: Option<Timer>,
    /// Something has arrived since the timer was set.
    has_grown: bool,
}

struct Timer {
    /// The deadline for the whole message.
    deadline: Instant,
    /// The deadline for the next bytes.
    timeout: Pin<Box<Sleep>>,
}

impl Timer {
    fn new(limit: Duration) -> Timer {
        let deadline = Instant::now() + limit;
        Timer { deadline, timeout: Box::pin(tokio::time::sleep_until(deadline)) }
    }

    fn expect_more(&mut self) {
        self.timeout.as_mut().reset(self.deadline.min(Instant::now() + MAX_PAUSE));
    }
}

impl Incoming {
    fn announced(length: usize) -> Incoming {
        Incoming { length, bytes: BytesMut::new(), permit: None, timer: None, has_grown: false }
    }

    /// Starts the sender's deadlines. The time that the sender has waited for the budget does not count.
    fn start_receiving(&mut self, permit: OwnedSemaphorePermit) {
        self.permit = Some(permit);
        self.timer = None;
        self.has_grown = true;
    }

    /// Pending until the timeout, then an error.
    fn poll_timeout(&mut self, needs_budget: bool, cx: &mut Context<'_>) -> Poll<Option<io::Result<BytesMut>>> {
        let waits_for_budget = needs_budget && self.permit.is_none();
        let limit = if waits_for_budget { MAX_BUDGET_WAIT } else { time_for(self.length) };
        let timer = self.timer.get_or_insert_with(|| Timer::new(limit));
        if std::mem::take(&mut self.has_grown) && self.length > SMALL {
            timer.expect_more();
        }
        timer.timeout.as_mut().poll(cx).map(|()| Some(Err(io::ErrorKind::TimedOut.into())))
    }

    fn push(&mut self, chunk: BytesMut) {
        if self.bytes.is_empty() {
            self.bytes = chunk;
        } else {
            self.bytes.unsplit(chunk);
        }
        self.has_grown = true;
    }
}

/// How long a message of this length may take.
fn time_for(length: usize) -> Duration {
    if length <= SMALL { SMALL_MESSAGE_TIME } else { GRACE + Duration::from_secs(length as u64 / MIN_RATE) }
}

impl<S: AsyncRead + AsyncWrite> Frames<S> {
    pub(crate) fn new(stream: S, limits: MessageLimits, budget: Option<ReceiveBudget>) -> Frames<S> {
        let budget = budget.map(|budget| (PollSemaphore::new(budget.kibibytes), budget.total));
        Frames {
            chunks: Framed::new(stream, ChunkCodec { limits, length: 0, left: 0, read_bytes: FIRST_READ_BYTES }),
            budget,
            incoming: None,
            is_flushing: false,
        }
    }

    /// Appends a message, which the next flush sends.
    ///
    /// # Errors
    /// The message is too long for the connection.
    pub(crate) fn append<T: Serialize>(&mut self, message: &T) -> io::Result<()> {
        let limit = self.chunks.codec().limits.sent;
        append(message, limit, self.chunks.write_buffer_mut())
    }

    /// Whether a part of a message has arrived.
    pub(crate) fn is_receiving(&self) -> bool {
        self.incoming.is_some()
    }

    /// Whether bytes wait for a flush, here or in the stream.
    pub(crate) fn needs_flush(&self) -> bool {
        self.is_flushing || !self.chunks.write_buffer().is_empty()
    }

    /// The messages that the stream has not taken yet.
    pub(crate) fn unsent(&mut self) -> &mut BytesMut {
        self.chunks.write_buffer_mut()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Stream for Frames<S> {
    type Item = io::Result<BytesMut>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Frames { chunks, budget, incoming, .. } = &mut *self;
        let mut received = 0;
        loop {
            let has_budget = budget.is_some();
            if let Some(message) = incoming {
                if message.bytes.len() == message.length {
                    return Poll::Ready(incoming.take().map(|message| Ok(message.bytes)));
                }
                if let (true, None, Some((budget, total))) = (message.length > SMALL, &message.permit, budget.as_mut())
                {
                    match budget.poll_acquire_many(cx, kibibytes(message.length).min(*total)) {
                        Poll::Ready(Some(permit)) => message.start_receiving(permit),
                        Poll::Ready(None) => return Poll::Ready(None),
                        Poll::Pending => return message.poll_timeout(true, cx),
                    }
                }
            }
            // Read before checking the timeout: if this process was delayed and the sender was not, the bytes have
            // already arrived.
            match (Pin::new(&mut *chunks).poll_next(cx), &mut *incoming) {
                (Poll::Pending, Some(message)) => {
                    return message.poll_timeout(has_budget && message.length > SMALL, cx);
                }
                (Poll::Pending, None) => return Poll::Pending,
                (Poll::Ready(None), _) => return Poll::Ready(None),
                // TLS reports this error if the other side closes without `close_notify`. The length prefix already
                // prevents a truncated message from being accepted.
                (Poll::Ready(Some(Err(error))), _) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    return Poll::Ready(None);
                }
                (Poll::Ready(Some(Err(error))), _) => return Poll::Ready(Some(Err(error))),
                (Poll::Ready(Some(Ok(Chunk::Message(message)))), _) => return Poll::Ready(Some(Ok(message))),
                (Poll::Ready(Some(Ok(Chunk::Length(length)))), incoming) => {
                    *incoming = Some(Incoming::announced(length));
                }
                (Poll::Ready(Some(Ok(Chunk::Bytes(bytes)))), Some(message)) => {
                    received += bytes.len();
                    message.push(bytes);
                    if received > MAX_RECEIVED_AT_ONCE && message.bytes.len() < message.length {
                        cx.waker().wake_by_ref();
                        return Poll::Pending;
                    }
                }
                (Poll::Ready(Some(Ok(Chunk::Bytes(_)))), None) => {
                    return Poll::Ready(Some(Err(io::ErrorKind::InvalidData.into())));
                }
            }
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Sink<Bytes> for Frames<S> {
    type Error = io::Error;

    fn poll_ready(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.chunks).poll_ready(cx)
    }

    fn start_send(mut self: Pin<&mut Self>, message: Bytes) -> io::Result<()> {
        Pin::new(&mut self.chunks).start_send(message)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.chunks).poll_flush(cx);
        self.is_flushing = flushed.is_pending();
        flushed
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.chunks).poll_close(cx)
    }
}

enum Chunk {
    /// A small message that has arrived completely.
    Message(BytesMut),
    Length(usize),
    Bytes(BytesMut),
}

/// Decodes a message as its length and then its bytes, as they arrive.
struct ChunkCodec {
    limits: MessageLimits,
    /// The length of the current message.
    length: usize,
    /// Bytes of the current message that have not arrived.
    left: usize,
    /// The size of the buffer for the next read between two messages.
    read_bytes: usize,
}

impl Decoder for ChunkCodec {
    type Item = Chunk;
    type Error = io::Error;

    fn decode(&mut self, source: &mut BytesMut) -> io::Result<Option<Chunk>> {
        if self.left == 0 {
            if source.len() < HEADER_BYTES {
                source.reserve(self.read_bytes - source.len());
                return Ok(None);
            }
            self.length = source.get_u32() as usize;
            self.left = self.length;
            check_length(self.left, self.limits.received, io::ErrorKind::InvalidData)?;
            if self.left <= source.len().min(SMALL) {
                return Ok(Some(Chunk::Message(source.split_to(std::mem::take(&mut self.left)))));
            }
            self.read_bytes = (self.read_bytes * 2).min(SMALL);
            return Ok(Some(Chunk::Length(self.left)));
        }
        // A large message gets buffers of its own. This code runs only after the message has its share of the budget.
        let (is_large, wanted) = (self.length > SMALL, self.left.min(READ_BYTES));
        let needs_buffer = if self.left == self.length { source.capacity() < wanted } else { source.capacity() == 0 };
        if is_large && needs_buffer {
            *source = copied_with_capacity(source, wanted);
        }
        if source.is_empty() {
            source.reserve(if is_large { 0 } else { self.left });
            return Ok(None);
        }
        let arrived = source.split_to(self.left.min(source.len()));
        self.left -= arrived.len();
        if is_large && self.left == 0 {
            // An idle connection must not keep the large buffer.
            *source = copied_with_capacity(source, 0);
        }
        Ok(Some(Chunk::Bytes(arrived)))
    }
}

fn copied_with_capacity(bytes: &[u8], capacity: usize) -> BytesMut {
    let mut copy = BytesMut::with_capacity(capacity);
    copy.extend_from_slice(bytes);
    copy
}

impl Encoder<Bytes> for ChunkCodec {
    type Error = io::Error;

    fn encode(&mut self, message: Bytes, target: &mut BytesMut) -> io::Result<()> {
        let header = header(message.len(), self.limits.sent)?;
        target.reserve(HEADER_BYTES + message.len());
        target.put_slice(&header);
        target.put_slice(&message);
        Ok(())
    }
}

fn check_length(length: usize, limit: usize, kind: io::ErrorKind) -> io::Result<()> {
    let too_long = || io::Error::new(kind, format!("a message of {length} bytes exceeds the limit of {limit} bytes"));
    if length <= limit { Ok(()) } else { Err(too_long()) }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, SinkExt as _, StreamExt as _};
    use tokio::io::{AsyncWriteExt as _, DuplexStream};

    use super::*;

    const LIMITS: MessageLimits = MessageLimits { received: 4 << 20, sent: 1 << 20 };

    fn pipe(budget: Option<ReceiveBudget>) -> (DuplexStream, Frames<DuplexStream>) {
        let (near, far) = tokio::io::duplex(1 << 20);
        (near, Frames::new(far, LIMITS, budget))
    }

    async fn announce(stream: &mut DuplexStream, length: usize) {
        stream.write_u32(u32::try_from(length).unwrap()).await.unwrap();
    }

    #[tokio::test]
    async fn messages_of_any_length_arrive_whole_and_in_order() {
        let (near, mut far) = pipe(Some(ReceiveBudget::new(LIMITS.received)));
        let mut near = Frames::new(near, MessageLimits { received: LIMITS.sent, sent: LIMITS.received }, None);
        let messages: Vec<Vec<u8>> = [0, 1, SMALL, SMALL + 1, LIMITS.received].map(|length| vec![7; length]).into();
        let sent = messages.clone();
        tokio::spawn(async move {
            for message in sent {
                near.send(message.into()).await.unwrap();
            }
        });
        for message in messages {
            assert_eq!(far.next().await.unwrap().unwrap(), message);
        }
        assert!(far.next().await.is_none());
    }

    #[tokio::test]
    async fn a_message_over_the_limit_is_neither_sent_nor_received() {
        let (mut near, mut far) = pipe(None);
        let refused = far.send(vec![0; LIMITS.sent + 1].into()).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::InvalidInput);
        announce(&mut near, LIMITS.received + 1).await;
        assert_eq!(far.next().await.unwrap().unwrap_err().kind(), io::ErrorKind::InvalidData);
    }

    #[tokio::test]
    async fn an_announced_length_allocates_at_most_one_read_buffer() {
        let (mut near, mut far) = pipe(None);
        announce(&mut near, LIMITS.received).await;
        near.write_all(&[7; 10]).await.unwrap();
        assert!(far.next().now_or_never().is_none());
        assert_eq!(far.incoming.as_ref().unwrap().bytes.len(), 10);
        assert!(far.chunks.read_buffer().capacity() <= READ_BYTES);
    }

    #[tokio::test]
    async fn a_connection_has_no_large_buffer_while_it_waits_for_the_budget_or_is_idle() {
        let budget = ReceiveBudget::new(LIMITS.received);
        let taken = Arc::clone(&budget.kibibytes).try_acquire_many_owned(budget.total).unwrap();
        let (mut near, mut far) = pipe(Some(budget));
        announce(&mut near, 4 * SMALL).await;
        near.write_all(&vec![7; 4 * SMALL]).await.unwrap();
        assert!(far.next().now_or_never().is_none() && far.chunks.read_buffer().capacity() <= SMALL);
        drop(taken);
        assert_eq!(far.next().await.unwrap().unwrap(), vec![7; 4 * SMALL]);
        assert!(far.next().now_or_never().is_none() && far.chunks.read_buffer().capacity() <= SMALL);
    }

    #[tokio::test]
    async fn large_messages_of_all_connections_share_one_budget() {
        let budget = ReceiveBudget::new(LIMITS.received);
        let ((mut near, mut far), (mut other_near, mut other_far)) = (pipe(Some(budget.clone())), pipe(Some(budget)));
        announce(&mut near, LIMITS.received).await;
        assert!(far.next().now_or_never().is_none());
        announce(&mut other_near, 2 * SMALL).await;
        other_near.write_all(&[7; 2 * SMALL]).await.unwrap();
        assert!(other_far.next().now_or_never().is_none(), "the first message uses up the budget");
        drop(far);
        assert_eq!(other_far.next().await.unwrap().unwrap(), [7; 2 * SMALL][..]);

        announce(&mut other_near, 1).await;
        other_near.write_all(b"s").await.unwrap();
        assert_eq!(other_far.next().await.unwrap().unwrap(), b"s"[..], "small messages need no budget");
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_sender_loses_its_budget_to_the_next() {
        let budget = ReceiveBudget::new(LIMITS.received);
        let ((mut near, mut far), (mut other_near, mut other_far)) = (pipe(Some(budget.clone())), pipe(Some(budget)));
        announce(&mut near, LIMITS.received).await;
        assert!(far.next().now_or_never().is_none());
        announce(&mut other_near, LIMITS.received).await;
        let sent = tokio::spawn(async move { other_near.write_all(&vec![7; LIMITS.received]).await });
        let began = Instant::now();
        let (silent, sender) = tokio::join!(
            async {
                let broken = far.next().await;
                drop(far);
                broken
            },
            other_far.next()
        );
        assert_eq!(silent.unwrap().unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert_eq!(sender.unwrap().unwrap().len(), LIMITS.received);
        assert!(began.elapsed() < MAX_PAUSE * 2, "waiting for the budget does not count as silence");
        sent.await.unwrap().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_message_may_take_long_with_and_without_a_budget() {
        for budget in [None, Some(ReceiveBudget::new(LIMITS.received))] {
            let (mut near, mut far) = pipe(budget);
            let sending = tokio::spawn(async move {
                announce(&mut near, LIMITS.received).await;
                for _ in 0..4 {
                    tokio::time::sleep(MAX_PAUSE - Duration::from_secs(2)).await;
                    near.write_all(&vec![7; LIMITS.received / 4]).await.unwrap();
                }
                near
            });
            let began = Instant::now();
            assert_eq!(far.next().await.unwrap().unwrap().len(), LIMITS.received);
            assert!(began.elapsed() > GRACE);
            drop(sending.await);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_small_message_survives_a_long_retransmission() {
        let (mut near, mut far) = pipe(None);
        announce(&mut near, 2).await;
        near.write_all(b"a").await.unwrap();
        assert!(tokio::time::timeout(3 * MAX_PAUSE, far.next()).await.is_err());
        near.write_all(b"b").await.unwrap();
        assert_eq!(far.next().await.unwrap().unwrap(), b"ab"[..]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_sender_that_stops_within_a_message_times_out() {
        let (mut near, mut far) = pipe(None);
        announce(&mut near, 100).await;
        near.write_all(&[7; 99]).await.unwrap();
        assert_eq!(far.next().await.unwrap().unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
