//! Remembers between two pages what each consumer has got, so that the other replicas' logs cause no duplicates.
//!
//! The memory belongs to one cursor, and the first request with that cursor takes it. A consumer that has lost an answer
//! repeats its cursor, finds no memory, and so gets the lost events again.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use starling_core::feed::Delivered;

use super::MAX_CONSUMERS;
use crate::runtime::lock;

/// The keys that are remembered for all consumers together. Each takes about 150 bytes.
const MAX_KEYS: usize = 64 << 10;
/// A consumer that pauses for longer is forgotten.
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// The oldest session is first.
#[derive(Default)]
pub(super) struct Sessions(Mutex<VecDeque<Session>>);

struct Session {
    number: u64,
    kept_at: Instant,
    delivered: Delivered,
}

impl Sessions {
    pub fn take(&self, number: u64) -> Delivered {
        let mut sessions = lock(&self.0);
        let at = sessions.iter().position(|session| session.number == number);
        at.and_then(|at| sessions.remove(at)).map(|session| session.delivered).unwrap_or_default()
    }

    /// Returns the number for the next cursor. `active` consumers hold their memory themselves at the moment.
    pub fn keep(&self, delivered: Delivered, active: usize) -> u64 {
        if delivered.is_empty() {
            return 0;
        }
        let (number, mut sessions) = (rand::random(), lock(&self.0));
        sessions.retain(|session| session.kept_at.elapsed() < MAX_PAUSE);
        if sessions.len() == MAX_CONSUMERS {
            sessions.pop_front();
        }
        let share = MAX_KEYS / (sessions.len() + active).max(1);
        sessions.push_back(Session { number, kept_at: Instant::now(), delivered });
        sessions.iter_mut().for_each(|session| session.delivered.shrink_to(share));
        number
    }
}
