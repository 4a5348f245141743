//! The state of one TCP connection.

use std::collections::VecDeque;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;

use super::{HostId, Link};
use crate::kernel::time::SimTime;

/// Bytes that may be in flight or unread before the sender has to wait.
pub const WINDOW: usize = 256 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    Dialer,
    Acceptor,
}

impl Side {
    pub const BOTH: [Side; 2] = [Side::Dialer, Side::Acceptor];

    pub fn other(self) -> Side {
        match self {
            Side::Dialer => Side::Acceptor,
            Side::Acceptor => Side::Dialer,
        }
    }

    fn index(self) -> usize {
        match self {
            Side::Dialer => 0,
            Side::Acceptor => 1,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Segment {
    Data(Bytes),
    Fin,
}

/// The handshake, as the dialer sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Handshake {
    Pending,
    Refused,
    Established,
}

/// One side of a connection.
#[derive(Debug, Default)]
pub struct Endpoint {
    /// Received, but not read yet.
    pub unread: VecDeque<Bytes>,
    /// On the way to this endpoint.
    pub in_flight: VecDeque<Segment>,
    /// When the last segment in flight arrives. Later segments must not overtake it.
    pub last_arrival: SimTime,
    /// Bytes in flight or unread, limited by [`WINDOW`].
    pub pending_bytes: usize,
    pub received_fin: bool,
    pub received_reset: bool,
    /// The process has closed this endpoint or has ended.
    pub closed: bool,
    /// Nothing that is sent to this endpoint arrives any more, and its sender is not told.
    pub is_silenced: bool,
    /// Added to the latency of everything that is sent to this endpoint.
    pub delay: Duration,
    pub reader: Option<Waker>,
    pub writer: Option<Waker>,
}

#[derive(Debug)]
pub struct Connection {
    hosts: [HostId; 2],
    endpoints: [Endpoint; 2],
    pub handshake: Handshake,
    pub dialer: Option<Waker>,
}

impl Connection {
    pub fn new(from: HostId, to: HostId) -> Connection {
        Connection {
            hosts: [from, to],
            endpoints: [Endpoint::default(), Endpoint::default()],
            handshake: Handshake::Pending,
            dialer: None,
        }
    }

    pub fn host(&self, side: Side) -> HostId {
        self.hosts[side.index()]
    }

    pub fn endpoint(&mut self, side: Side) -> &mut Endpoint {
        &mut self.endpoints[side.index()]
    }

    pub fn link_to(&self, side: Side) -> Link {
        (self.host(side.other()), self.host(side))
    }

    /// Whether the connection can be forgotten: both sides have closed it, and nothing is in flight.
    pub fn is_over(&self) -> bool {
        self.endpoints.iter().all(|endpoint| endpoint.closed && endpoint.in_flight.is_empty())
    }

    /// The tasks that wait for something to happen at this side.
    pub fn take_wakers(&mut self, side: Side) -> Vec<Waker> {
        let dialer = if side == Side::Dialer { self.dialer.take() } else { None };
        let endpoint = self.endpoint(side);
        endpoint.reader.take().into_iter().chain(endpoint.writer.take()).chain(dialer).collect()
    }
}
