//! How promptly a peer answers the calls of one kind.

use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use starling_core::silence::Silence;

use crate::runtime::latency::Latency;
use crate::runtime::lock;

/// The minimum waits before a peer counts as silent. Reads wait less, because a second read is cheap, and must finish
/// before the client hedges.
pub const READ_SILENCE: Duration = Duration::from_millis(15);
const WRITE_SILENCE: Duration = Duration::from_millis(25);

pub struct CallTimes {
    /// Says when a single call is late.
    pub latency: Latency,
    silence: Mutex<Silence>,
}

impl CallTimes {
    pub(super) fn of_reads() -> CallTimes {
        CallTimes { latency: Latency::default(), silence: Mutex::new(Silence::new(READ_SILENCE)) }
    }

    pub(super) fn of_writes() -> CallTimes {
        CallTimes { latency: Latency::default(), silence: Mutex::new(Silence::new(WRITE_SILENCE)) }
    }

    pub fn silence(&self) -> MutexGuard<'_, Silence> {
        lock(&self.silence)
    }

    pub(super) fn note_answer(&self, sent: Instant, now: Instant) {
        self.latency.note(now - sent);
        self.silence().note_answer(sent, now);
    }
}
