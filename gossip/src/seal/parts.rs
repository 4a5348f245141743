//! Joins the two parts of a large message, which may arrive in either order.

use std::collections::VecDeque;

use super::format::SessionId;

/// Maximum number of parts that wait for their other half. At the limit the oldest is dropped, like a lost datagram.
const MAX_WAITING: usize = 16;

#[derive(Default)]
pub(super) struct Parts(VecDeque<Part>);

struct Part {
    session: SessionId,
    counter: u64,
    bytes: Vec<u8>,
}

impl Parts {
    /// Returns the message if it is complete now.
    pub fn add_first(&mut self, session: SessionId, counter: u64, bytes: &[u8]) -> Option<Vec<u8>> {
        let second = self.take_or_wait(counter.checked_add(1)?, Part { session, counter, bytes: bytes.to_vec() })?;
        Some([bytes, &second].concat())
    }

    /// Returns the message if it is complete now.
    pub fn add_second(&mut self, session: SessionId, counter: u64, bytes: &[u8]) -> Option<Vec<u8>> {
        let first = self.take_or_wait(counter.checked_sub(1)?, Part { session, counter, bytes: bytes.to_vec() })?;
        Some([&first, bytes].concat())
    }

    fn take_or_wait(&mut self, other_counter: u64, part: Part) -> Option<Vec<u8>> {
        let is_other = |other: &Part| other.session == part.session && other.counter == other_counter;
        if let Some(position) = self.0.iter().position(is_other) {
            return self.0.remove(position).map(|other| other.bytes);
        }
        if self.0.len() >= MAX_WAITING {
            self.0.pop_front();
        }
        self.0.push_back(part);
        None
    }
}
