//! Limits the number of connections. At the limit, a new connection replaces the one that has been idle for longest, so
//! that many idle connections cannot keep others out.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::CancellationToken;

use crate::runtime::lock;

/// A client connection can be evicted after it has been idle for this time, or for twice the request timeout if that is
/// longer. The client reconnects when it needs to.
const MIN_IDLE: Duration = Duration::from_secs(10);
const WAIT_INTERVAL: Duration = Duration::from_millis(20);

pub struct ConnectionLimit {
    max: usize,
    /// Connections that were active within this time are not evicted.
    min_idle: Duration,
    open: Mutex<Open>,
}

#[derive(Default)]
struct Open {
    /// The number of connections opened so far, which is also used to number the next connection.
    opened: u64,
    by_number: BTreeMap<u64, Connection>,
}

struct Connection {
    last_active: Instant,
    evicted: CancellationToken,
}

/// One connection's share of the limit, until it is dropped.
pub struct ConnectionSlot {
    limit: Arc<ConnectionLimit>,
    number: u64,
    /// Cancelled when another connection takes the slot.
    pub evicted: CancellationToken,
}

impl ConnectionLimit {
    pub fn new(max: usize, min_idle: Duration) -> Arc<ConnectionLimit> {
        Arc::new(ConnectionLimit { max, min_idle, open: Mutex::default() })
    }

    pub fn of_clients(max: usize, request_timeout: Duration) -> Arc<ConnectionLimit> {
        ConnectionLimit::new(max, MIN_IDLE.max(request_timeout * 2))
    }

    /// Takes a slot, and evicts an idle connection if necessary. Returns `None` if the limit is reached and no
    /// connection is idle.
    pub fn acquire(self: &Arc<Self>) -> Option<ConnectionSlot> {
        let (mut open, now) = (lock(&self.open), Instant::now());
        if open.by_number.len() >= self.max {
            let is_idle =
                |connection: &Connection| now.saturating_duration_since(connection.last_active) >= self.min_idle;
            let idle = open.by_number.iter().filter(|(_, connection)| is_idle(connection));
            let number = *idle.min_by_key(|(_, connection)| connection.last_active)?.0;
            open.by_number.remove(&number)?.evicted.cancel();
        }
        open.opened += 1;
        let (number, evicted) = (open.opened, CancellationToken::new());
        open.by_number.insert(number, Connection { last_active: now, evicted: evicted.clone() });
        Some(ConnectionSlot { limit: Arc::clone(self), number, evicted })
    }

    /// Waits for a slot, until some connection ends or becomes idle. Never waits if `min_idle` is zero.
    pub async fn acquire_in_turn(self: &Arc<Self>) -> ConnectionSlot {
        loop {
            match self.acquire() {
                Some(slot) => return slot,
                None => tokio::time::sleep(WAIT_INTERVAL).await,
            }
        }
    }

    /// The number of open connections.
    #[cfg(feature = "http")]
    pub fn count(&self) -> usize {
        lock(&self.open).by_number.len()
    }
}

impl ConnectionSlot {
    pub fn note_activity(&self) {
        if let Some(connection) = lock(&self.limit.open).by_number.get_mut(&self.number) {
            connection.last_active = Instant::now();
        }
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        lock(&self.limit.open).by_number.remove(&self.number);
    }
}

/// A connection that reports its activity to its slot.
pub struct TrackedStream<S> {
    pub stream: S,
    pub slot: ConnectionSlot,
}

impl<S> TrackedStream<S> {
    fn track<T>(&self, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if polled.is_ready() {
            self.slot.note_activity();
        }
        polled
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for TrackedStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        self.track(read)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for TrackedStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.track(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slots(limit: &Arc<ConnectionLimit>, number: usize) -> Vec<ConnectionSlot> {
        (0..number).map(|_| limit.acquire().expect("the limit is not reached")).collect()
    }

    #[test]
    fn at_the_limit_a_new_connection_replaces_the_one_idle_for_longest() {
        let limit = ConnectionLimit::new(3, Duration::ZERO);
        let mut idle = slots(&limit, 3);
        assert!(idle.iter().all(|slot| !slot.evicted.is_cancelled()));
        drop(idle.remove(0));
        let new = limit.acquire().unwrap();
        assert!(!idle[0].evicted.is_cancelled(), "a slot was free");
        idle[0].note_activity();
        let another = limit.acquire().unwrap();
        assert!(idle[1].evicted.is_cancelled() && !idle[0].evicted.is_cancelled());
        assert!(!new.evicted.is_cancelled() && !another.evicted.is_cancelled());
    }

    #[test]
    fn a_recently_active_connection_is_not_evicted() {
        let limit = ConnectionLimit::new(2, Duration::from_secs(3600));
        let busy = slots(&limit, 2);
        assert!(limit.acquire().is_none());
        drop(busy);
        assert!(limit.acquire().is_some());
    }
}
