//! Notices connections that have died without a reset.
//!
//! A firewall or a NAT device that forgets a connection drops its packets. No reset comes, and TCP gives up only after
//! 15 minutes. So the calling side watches for signs of life. If there is none for [`SILENCE`] after a message was
//! sent, the caller opens a second connection, and uses the connection that answers first. A peer that is paused or
//! overloaded does not complete a handshake either, so its first connection stays in use.
//!
//! Received bytes are a sign of life. A write that continues after waiting for buffer space is a sign of life too,
//! because the peer has acknowledged the buffered bytes. A long upload therefore does not count as silence. Neither
//! does a slow call, because the peer answers a ping in the meantime.
//!
//! `Signs` makes the decisions. [`Liveness`] reads the clock and waits. Nodes and clients use it in the same way.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use starling_core::backoff::Backoff;
use starling_core::fault::{self, Fault};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::transfer_clock::TransferClock;

/// A connection is silent if no sign of life follows a message within this time.
pub const SILENCE: Duration = Duration::from_secs(1);
/// Replaces [`SILENCE`] while a message does not fit into the send buffer. A peer that has too much to receive stops
/// reading for some time, and another connection would not help.
const SILENCE_WHILE_BLOCKED: Duration = Duration::from_secs(5);
/// If a message has no answer after this time, a ping is sent too, because the call itself may just be slow.
const PING_AFTER: Duration = Duration::from_millis(500);
const PING_TIMEOUT: Duration = Duration::from_millis(500);
/// Time between two pings of an idle connection, with [`WhenIdle::Ping`].
const HEARTBEAT: Duration = Duration::from_secs(1);
/// How often a silent connection is checked while a second one is dialled.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The pause after a second connection could not be opened.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));
/// A replaced connection is closed after this time if it is still silent.
const LAST_CHANCE: Duration = Duration::from_millis(250);
/// A replaced connection that has answered after all, or that is still sending, may finish its calls within this time.
const DRAIN_LIMIT: Duration = Duration::from_secs(30);

/// What happens on a connection without traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WhenIdle {
    /// The connection is pinged, so that it is known to work before the next call needs it.
    Ping,
    /// Nothing is sent. The next call finds out whether the connection works.
    Sleep,
}

/// The recent traffic on a connection, from which its liveness is judged.
#[derive(Debug, Clone, Copy)]
struct Signs {
    when_idle: WhenIdle,
    /// The last sign of life.
    heard: Instant,
    /// When the first message since the last sign of life was sent.
    asked: Option<Instant>,
    /// When a ping was sent, if one was sent since the last sign of life.
    pinged: Option<Instant>,
    /// A write waits for buffer space.
    is_blocked: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Check {
    /// Check again at this time.
    At(Instant),
    /// Check again after the next message has been sent.
    AfterNextMessage,
    Ping,
    Silent,
}

impl Signs {
    fn new(when_idle: WhenIdle, now: Instant) -> Signs {
        Signs { when_idle, heard: now, asked: None, pinged: None, is_blocked: false }
    }

    fn heard(&mut self, now: Instant) {
        *self = Signs { is_blocked: self.is_blocked, ..Signs::new(self.when_idle, now) };
    }

    fn sent(&mut self, now: Instant) {
        self.asked.get_or_insert(now);
    }

    fn pinged(&mut self, now: Instant) {
        self.sent(now);
        self.pinged = Some(now);
    }

    fn check(&self, now: Instant) -> Check {
        let at = |time, due| if now >= time { due } else { Check::At(time) };
        let silence = if self.is_blocked { SILENCE_WHILE_BLOCKED } else { SILENCE };
        match (self.asked, self.pinged, self.when_idle) {
            // On a busy machine the ping may be sent late. It still gets the full time for its answer.
            (Some(asked), Some(pinged), _) => at((asked + silence).max(pinged + PING_TIMEOUT), Check::Silent),
            (Some(asked), None, _) => at(asked + PING_AFTER, Check::Ping),
            (None, _, WhenIdle::Ping) => at(self.heard + HEARTBEAT, Check::Ping),
            (None, _, WhenIdle::Sleep) => Check::AfterNextMessage,
        }
    }
}

/// Watches one connection, from the side that makes the calls.
#[derive(Debug)]
pub struct Liveness {
    signs: Mutex<Signs>,
    /// Notified by the first message after a sign of life.
    asked: Notify,
    transfers: Mutex<TransferClock>,
}

impl Liveness {
    pub fn new(when_idle: WhenIdle) -> Arc<Liveness> {
        let signs = Mutex::new(Signs::new(when_idle, Instant::now()));
        Arc::new(Liveness { signs, asked: Notify::new(), transfers: Mutex::default() })
    }

    /// How long the connection has been busy with long messages that made progress, since it was opened.
    pub fn transfer_time(&self) -> Duration {
        self.transfers().total()
    }

    /// Whether a long message is under way, and has made progress within this time.
    pub fn has_transferred_within(&self, time: Duration) -> bool {
        self.transfers().last_progress().is_some_and(|moved| moved.elapsed() < time)
    }

    /// Whether no sign of life has followed a message that is at least this old.
    pub fn is_unanswered_for(&self, time: Duration) -> bool {
        self.signs().asked.is_some_and(|asked| asked.elapsed() >= time)
    }

    /// Whether the peer has not answered for [`SILENCE`] after a message was sent.
    pub fn is_silent(&self) -> bool {
        self.signs().check(Instant::now()) == Check::Silent
    }

    /// Whether there was a sign of life at or after `then`.
    pub fn heard_since(&self, then: Instant) -> bool {
        self.signs().heard >= then
    }

    /// Opens and returns a second connection once this connection is silent. If this connection gives a sign of life
    /// first, it stays in use. `ping` makes a call that is answered at once. `dial` opens a connection, and must have
    /// its own timeout.
    pub async fn replacement<T, P, D>(&self, ping: impl Fn() -> P, dial: impl Fn() -> D) -> T
    where
        P: Future,
        D: Future<Output = Option<T>>,
    {
        let mut backoff = BACKOFF;
        loop {
            self.silence(&ping).await;
            let dialled = async {
                let dialled = dial().await;
                if dialled.is_none() {
                    sleep(backoff.pause()).await;
                }
                dialled
            };
            tokio::select! {
                biased;
                () = self.sign_of_life() => backoff = BACKOFF,
                dialled = dialled => match dialled {
                    Some(other) => return other,
                    None => _ = backoff.advance(),
                }
            }
        }
    }

    /// Lets the calls of a replaced connection finish, in case the connection was only slow. `calls` ends with the last
    /// call.
    pub async fn finish(&self, calls: impl Future) {
        let limit = async {
            sleep(LAST_CHANCE).await;
            if !self.is_silent() || self.signs().is_blocked {
                sleep(DRAIN_LIMIT).await;
            }
        };
        tokio::select! {
            _ = calls => {}
            () = limit => {}
        }
    }

    /// Returns once the connection is silent.
    async fn silence<P: Future>(&self, ping: impl Fn() -> P) {
        if fault::is_on(Fault::KeepSilentConnection) {
            std::future::pending::<()>().await;
        }
        loop {
            let check = self.signs().check(Instant::now());
            match check {
                Check::At(time) => sleep_until(time).await,
                Check::AfterNextMessage => self.asked.notified().await,
                Check::Ping => {
                    self.signs().pinged(Instant::now());
                    // The answer counts as received bytes.
                    drop(timeout(PING_TIMEOUT, ping()).await);
                }
                Check::Silent => return,
            }
        }
    }

    async fn sign_of_life(&self) {
        while self.is_silent() {
            sleep(CHECK_INTERVAL).await;
        }
    }

    fn note_sent(&self) {
        let mut signs = self.signs();
        if signs.asked.is_none() {
            signs.sent(Instant::now());
            self.asked.notify_one();
        }
    }

    fn note_blocked(&self, is_blocked: bool) {
        self.signs().is_blocked = is_blocked;
        self.transfers().set_blocked(is_blocked, Instant::now());
    }

    fn transfers(&self) -> MutexGuard<'_, TransferClock> {
        self.transfers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn signs(&self) -> MutexGuard<'_, Signs> {
        self.signs.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A byte stream that reports its traffic.
pub struct Watched<S> {
    stream: S,
    liveness: Arc<Liveness>,
    is_blocked: bool,
    is_flushing: bool,
}

impl<S> Watched<S> {
    pub fn new(stream: S, liveness: &Arc<Liveness>) -> Watched<S> {
        Watched { stream, liveness: Arc::clone(liveness), is_blocked: false, is_flushing: false }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if buffer.filled().len() > before {
            let now = Instant::now();
            self.liveness.signs().heard(now);
            self.liveness.transfers().received(&buffer.filled()[before..], now);
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        let was_blocked = std::mem::replace(&mut self.is_blocked, written.is_pending());
        if was_blocked != self.is_blocked {
            self.liveness.note_blocked(self.is_blocked || self.is_flushing);
        }
        if let Poll::Ready(Ok(1..)) = written {
            if was_blocked {
                self.liveness.signs().heard(Instant::now());
            }
            self.liveness.note_sent();
        }
        written
    }

    /// TLS keeps the end of a message in its own buffer. With TLS it is therefore the flush that waits for buffer
    /// space, and not the write.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        let was_flushing = std::mem::replace(&mut self.is_flushing, flushed.is_pending());
        if was_flushing != self.is_flushing {
            self.liveness.note_blocked(self.is_blocked || self.is_flushing);
        }
        if was_flushing && let Poll::Ready(Ok(())) = flushed {
            self.liveness.signs().heard(Instant::now());
            self.liveness.note_sent();
        }
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[test]
    fn a_connection_is_pinged_and_then_silent_if_a_message_gets_no_sign_of_life() {
        let start = Instant::now();
        let mut signs = Signs::new(WhenIdle::Sleep, start);
        assert_eq!(signs.check(start + HEARTBEAT * 9), Check::AfterNextMessage);
        let asked = start + HEARTBEAT * 9;
        signs.sent(asked);
        signs.sent(asked + PING_AFTER / 2);
        assert_eq!(signs.check(asked), Check::At(asked + PING_AFTER));
        assert_eq!(signs.check(asked + PING_AFTER), Check::Ping);
        signs.pinged(asked + PING_AFTER);
        assert_eq!(signs.check(asked + PING_AFTER), Check::At(asked + SILENCE));
        assert_eq!(signs.check(asked + SILENCE), Check::Silent);
        signs.heard(asked + SILENCE);
        assert_eq!(signs.check(asked + SILENCE * 2), Check::AfterNextMessage);
    }

    #[test]
    fn an_idle_connection_is_pinged_before_the_next_call_needs_it() {
        let start = Instant::now();
        let mut signs = Signs::new(WhenIdle::Ping, start);
        assert_eq!(signs.check(start), Check::At(start + HEARTBEAT));
        let pinged = start + HEARTBEAT;
        assert_eq!(signs.check(pinged), Check::Ping);
        signs.pinged(pinged);
        assert_eq!(signs.check(pinged + SILENCE), Check::Silent);
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_connection_is_replaced_as_soon_as_another_can_be_opened() {
        let liveness = Liveness::new(WhenIdle::Ping);
        let (began, dials) = (Instant::now(), Mutex::new(0));
        let dial = || {
            let mut dials = dials.lock().unwrap();
            *dials += 1;
            ready((*dials == 3).then_some("another"))
        };
        assert_eq!(liveness.replacement(pending::<()>, dial).await, "another");
        let pauses = BACKOFF.pause() * 3;
        assert!(began.elapsed() < HEARTBEAT + SILENCE + pauses + CHECK_INTERVAL * 3, "{:?}", began.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_that_answers_before_the_second_one_stays() {
        let liveness = Liveness::new(WhenIdle::Ping);
        let revive = async {
            while !liveness.is_silent() {
                sleep(CHECK_INTERVAL).await;
            }
            sleep(CHECK_INTERVAL * 5).await;
            liveness.signs().heard(Instant::now());
            sleep(HEARTBEAT / 2).await;
        };
        let slow_dial = || async {
            sleep(SILENCE).await;
            Some(())
        };
        tokio::select! {
            () = liveness.replacement(pending::<()>, slow_dial) => panic!("it was replaced"),
            () = revive => {}
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_upload_is_not_silence_until_the_peer_acknowledges_no_more() {
        let liveness = Liveness::new(WhenIdle::Sleep);
        let (near, mut far) = tokio::io::duplex(10);
        let mut near = Watched::new(near, &liveness);
        let (began, upload) = (Instant::now(), near.write_all(&[7; 100]));
        let slow_reader = async {
            let mut buffer = [0; 10];
            for _ in 0..8 {
                sleep(SILENCE / 2).await;
                far.read_exact(&mut buffer).await.unwrap();
            }
            pending::<()>().await;
        };
        tokio::select! {
            _ = upload => panic!("the buffer is too small for the rest"),
            () = slow_reader => {}
            () = liveness.silence(pending::<()>) => {}
        }
        assert!(began.elapsed() >= SILENCE * 4 + SILENCE_WHILE_BLOCKED, "{:?}", began.elapsed());
    }
}
