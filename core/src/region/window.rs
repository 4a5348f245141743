//! How many bytes a node has on their way to another region.
//!
//! TCP delivers in order, and routers queue what they cannot send. So every byte in flight delays the heartbeats, and the
//! writes that clients wait for. The *send window* is about what the link has recently carried in one round trip plus
//! [`QUEUE_DELAY`]. That keeps a link of any speed busy, and its queue short.

use std::time::Duration;

use serde::{Deserialize, Serialize};

const QUEUE_DELAY: Duration = Duration::from_millis(500);
/// A longer round trip comes from the queued bytes of other nodes, and not from the distance.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(1);
/// The window stays between this size and [`MAX_SIZE`]. Calls wait while the window is full.
const MIN_SIZE: usize = 8 << 10;
const FIRST_SIZE: usize = 16 << 10;
const MAX_SIZE: usize = 64 << 20;
/// The window grows to at most this multiple of what was in flight. A short burst says little about a link.
const MAX_GROWTH: usize = 4;
/// Each node takes this much more than it has measured, so that nodes on one link approach equal shares.
const HEADROOM: usize = 1 << 10;
/// The delay of a smaller call says nothing about the link's rate.
const MIN_MEASURED: usize = 1 << 10;
/// TCP doubles its timeout each time that a packet is lost again. This many round trips cover four losses in a row.
const RETRANSMISSION_ROUND_TRIPS: u32 = 15;
/// After this time, the kernel closes the connection anyway.
const MAX_RETRANSMISSION: Duration = Duration::from_secs(20);
/// In bytes per second. A link that suddenly falls below this rate loses its connection, and gets a new window.
const SLOWEST_FLIGHT: f64 = (128 << 10) as f64;

/// Each priority may fill the window once, so neither waits for the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Priority {
    Background,
    /// A client waits for the call.
    Awaited,
}

#[derive(Debug, Clone)]
pub struct SendWindow {
    size: usize,
    /// By priority.
    in_flight: [usize; 2],
    shortest_delay: Duration,
    last_delay: Duration,
}

/// A call that is on its way.
#[derive(Debug, Clone, Copy)]
pub struct Flight {
    priority: Priority,
    bytes: usize,
    /// The bytes of this call, and of the calls ahead of it.
    queued: usize,
    /// Whether a ping follows the call. The call's own answer also includes the time that the other region's disks take.
    pub needs_ping: bool,
}

impl Default for SendWindow {
    fn default() -> SendWindow {
        SendWindow { size: FIRST_SIZE, in_flight: [0; 2], shortest_delay: MAX_ROUND_TRIP, last_delay: MAX_ROUND_TRIP }
    }
}

impl SendWindow {
    /// In bytes.
    pub fn size(&self) -> usize {
        self.size
    }

    /// A nearly empty window takes a call of any size, because the window may have shrunk since the call was made.
    pub fn has_room(&self, priority: Priority, bytes: usize) -> bool {
        let in_flight = self.in_flight[priority as usize];
        in_flight + bytes <= self.size || in_flight < self.size / 4
    }

    pub fn begin(&mut self, priority: Priority, bytes: usize) -> Flight {
        self.in_flight[priority as usize] += bytes;
        let needs_ping = match priority {
            Priority::Background => bytes >= MIN_MEASURED,
            // A ping for each small write would halve the writes that a connection can carry at once.
            Priority::Awaited => bytes >= self.size / 4,
        };
        Flight { priority, bytes, queued: self.in_flight.iter().sum(), needs_ping }
    }

    /// `delay` is the time until the call or its ping was answered. It is none if the call has failed or was cancelled.
    pub fn end(&mut self, flight: Flight, delay: Option<Duration>) {
        self.in_flight[flight.priority as usize] -= flight.bytes;
        let Some(delay) = delay else { return };
        self.shortest_delay = self.shortest_delay.min(delay);
        let goal = self.shortest_delay + QUEUE_DELAY;
        let factor = goal.div_duration_f64(delay).min(MAX_GROWTH as f64);
        let fitting = ((flight.queued as f64 * factor) as usize + HEADROOM).clamp(MIN_SIZE, MAX_SIZE);
        if flight.needs_ping {
            self.last_delay = delay;
        }
        // One lost packet must not close the window.
        let least = if flight.needs_ping && delay > goal { self.size / 2 } else { self.size };
        self.size = fitting.max(least);
    }

    /// How much longer than on an idle link an answer may take now.
    pub fn extra_time(&self) -> Duration {
        let queued: usize = self.in_flight.iter().sum();
        let round_trips = if queued >= MIN_SIZE / 4 { RETRANSMISSION_ROUND_TRIPS } else { 0 };
        let retransmission = self.last_delay.saturating_mul(round_trips).min(MAX_RETRANSMISSION);
        retransmission + Duration::from_secs_f64(queued as f64 / SLOWEST_FLIGHT)
    }
}
