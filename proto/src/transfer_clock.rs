//! Measures how long a connection has been busy with long messages, so that a caller does not mistake a slow link for a
//! silent node.
//!
//! Time counts while a message has partly arrived, and while a write waits for buffer space. The time is added only
//! when more bytes are transferred, so a stalled transfer adds nothing.

use std::time::Duration;

use tokio::time::Instant;

use crate::frames::HEADER_BYTES;

#[derive(Debug, Default)]
pub struct TransferClock {
    total: Duration,
    /// When bytes last moved, if a message is unfinished in either direction.
    running_since: Option<Instant>,
    is_blocked: bool,
    /// The part of a message's header that has arrived.
    header: Vec<u8>,
    /// Bytes of the present message that have not arrived.
    missing: usize,
}

impl TransferClock {
    pub fn total(&self) -> Duration {
        self.total
    }

    /// When bytes of an unfinished message last moved.
    pub fn last_progress(&self) -> Option<Instant> {
        self.running_since
    }

    pub fn received(&mut self, mut bytes: &[u8], now: Instant) {
        while let Some((first, rest)) = bytes.split_first() {
            if self.missing > 0 {
                let taken = self.missing.min(bytes.len());
                (self.missing, bytes) = (self.missing - taken, &bytes[taken..]);
                continue;
            }
            self.header.push(*first);
            bytes = rest;
            if let Ok(length) = <[u8; HEADER_BYTES]>::try_from(&self.header[..]) {
                self.missing = u32::from_be_bytes(length) as usize;
                self.header.clear();
            }
        }
        self.advance(now);
    }

    /// Notes that a write has started or stopped waiting for buffer space.
    pub fn set_blocked(&mut self, is_blocked: bool, now: Instant) {
        self.is_blocked = is_blocked;
        if is_blocked {
            self.running_since.get_or_insert(now);
        } else {
            self.advance(now);
        }
    }

    fn advance(&mut self, now: Instant) {
        self.total += self.running_since.map_or(Duration::ZERO, |since| now - since);
        self.running_since = (self.missing > 0 || self.is_blocked).then_some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_time_within_a_message_counts_and_only_once_more_of_it_has_moved() {
        let (mut clock, start) = (TransferClock::default(), Instant::now());
        let at = |second| start + Duration::from_secs(second);
        clock.received(&[0, 0, 0, 1, 7, 0, 0], at(1));
        clock.received(&[0, 3, 7], at(5));
        assert_eq!(clock.total().as_secs(), 0);
        clock.received(&[7], at(6));
        clock.received(&[7, 0, 0, 0, 0], at(8));
        clock.received(&[0, 0, 0, 1, 7], at(20));
        assert_eq!(clock.total().as_secs(), 3);
        clock.set_blocked(true, at(30));
        assert_eq!(clock.total().as_secs(), 3);
        clock.set_blocked(false, at(34));
        assert_eq!(clock.total().as_secs(), 7);
    }
}
