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

/// What one request has delivered. Its cursors have consecutive numbers.
struct Session {
    first_number: u64,
    kept_at: Instant,
    delivered: Vec<Delivered>,
}

impl Sessions {
    pub fn take(&self, number: u64) -> Delivered {
        let mut sessions = lock(&self.0);
        let index_in = |session: &Session| usize::try_from(number.wrapping_sub(session.first_number)).ok();
        let found = sessions.iter_mut().enumerate().find_map(|(at, session)| {
            let index = index_in(session)?;
            Some((at, std::mem::take(session.delivered.get_mut(index)?)))
        });
        let Some((at, delivered)) = found else { return Delivered::default() };
        if sessions[at].delivered.iter().all(Delivered::is_empty) {
            sessions.remove(at);
        }
        delivered
    }

    /// Returns the number for the first of the next cursors. `active` consumers hold their memory themselves at the moment.
    pub fn keep(&self, delivered: Vec<Delivered>, active: usize) -> u64 {
        if delivered.iter().all(Delivered::is_empty) {
            return 0;
        }
        let (first_number, mut sessions) = (rand::random(), lock(&self.0));
        sessions.retain(|session| session.kept_at.elapsed() < MAX_PAUSE);
        if sessions.len() == MAX_CONSUMERS {
            sessions.pop_front();
        }
        let share = MAX_KEYS / (sessions.len() + active).max(1);
        sessions.push_back(Session { first_number, kept_at: Instant::now(), delivered });
        for Session { delivered, .. } in sessions.iter_mut() {
            let in_use = delivered.iter().filter(|keys| !keys.is_empty()).count();
            delivered.iter_mut().for_each(|keys| keys.shrink_to(share / in_use.max(1)));
        }
        first_number
    }
}
