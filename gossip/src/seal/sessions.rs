//! What a receiver knows about the sessions of its peers, and the rules of freshness. Only authentic datagrams get here.

use std::collections::BTreeMap;
use std::time::Duration;

use starling_core::wall::WallTime;

use super::format::SessionId;
use super::rejection::Rejection;
use super::window::ReplayWindow;

/// A datagram is refused if its timestamp is further than this in the past or in the future.
pub const MAX_AGE: Duration = Duration::from_secs(30);
/// Maximum number of remembered sessions. At the limit, the session that has been silent longest is forgotten, and
/// needs a new proof.
pub(super) const MAX_SESSIONS: usize = 1024;
/// Minimum time between two challenges to one session.
const CHALLENGE_INTERVAL: Duration = Duration::from_millis(100);
/// A challenge has to be answered within this time.
const CHALLENGE_LIFETIME: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Sessions(BTreeMap<SessionId, Session>);

impl Sessions {
    pub fn get_or_add(&mut self, id: SessionId, now: WallTime) -> &mut Session {
        if self.0.len() >= MAX_SESSIONS && !self.0.contains_key(&id) {
            let silent = self.0.iter().min_by_key(|(_, session)| session.heard).map(|(id, _)| *id);
            self.0.retain(|id, _| Some(*id) != silent);
        }
        // A new session is treated as if it had been silent for a long time, so it is evicted first. Otherwise a replay
        // of many old sessions could evict the live sessions.
        self.0.entry(id).or_insert_with(|| Session { heard: now.before(MAX_AGE), ..Session::default() })
    }

    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.0.len()
    }
}

#[derive(Default)]
pub(super) struct Session {
    /// The sender's clock minus ours, in milliseconds. None until the first proof.
    offset: Option<i128>,
    window: ReplayWindow,
    /// When the last datagram was accepted.
    heard: WallTime,
    open_challenges: Option<OpenChallenges>,
    highest_refused: Option<u64>,
    /// The counter of the session's last challenge that we have answered.
    highest_answered: Option<u64>,
}

/// The challenges that we have sent since the last proof. A proof may answer any of them, because a round trip may take
/// longer than [`CHALLENGE_INTERVAL`].
#[derive(Clone, Copy)]
struct OpenChallenges {
    first_counter: u64,
    first_sent: WallTime,
    last_sent: WallTime,
}

impl OpenChallenges {
    fn is_current(&self, now: WallTime) -> bool {
        is_within(CHALLENGE_LIFETIME, self.first_sent, now)
    }
}

impl Session {
    /// Accepts a datagram, which was sealed at `time` by the sender's clock, at most once.
    pub fn admit(&mut self, counter: u64, time: WallTime, now: WallTime) -> Result<(), Rejection> {
        let offset = self.offset.ok_or(Rejection::Unproven)?;
        if !self.window.is_new(counter) {
            return Err(Rejection::Replayed);
        }
        if (difference(time, now) - offset).unsigned_abs() > MAX_AGE.as_millis() {
            return Err(Rejection::Old);
        }
        self.window.insert(counter);
        self.heard = now;
        Ok(())
    }

    /// Decides whether a refused datagram causes a challenge. If so, records that the challenge is sent with the
    /// counter `challenge`.
    ///
    /// A datagram causes a challenge only if it is newer than all datagrams refused so far. Otherwise a replay could
    /// use up the rate limit, and the real sender would never be challenged.
    pub fn begin_challenge(&mut self, refused: u64, challenge: u64, now: WallTime) -> bool {
        let open = self.open_challenges.filter(|open| open.is_current(now));
        let is_too_soon = open.is_some_and(|open| is_within(CHALLENGE_INTERVAL, open.last_sent, now));
        if !raise(&mut self.highest_refused, refused) || is_too_soon {
            return false;
        }
        let first = open.unwrap_or(OpenChallenges { first_counter: challenge, first_sent: now, last_sent: now });
        self.open_challenges = Some(OpenChallenges { last_sent: now, ..first });
        true
    }

    /// If the proof answers an open challenge, takes the clock offset from its `time` and the replay floor from its
    /// `counter`.
    pub fn prove(&mut self, challenge: u64, counter: u64, time: WallTime, now: WallTime) {
        let is_answered = |open: &mut OpenChallenges| open.is_current(now) && challenge >= open.first_counter;
        if let Some(open) = self.open_challenges.take_if(is_answered) {
            // Measure from when the challenge was sent, not from now. Otherwise an attacker could delay the proof to
            // make later datagrams look younger.
            self.offset = Some(difference(time, open.first_sent));
            self.window.raise_floor(counter);
        }
    }

    /// Returns whether the session's challenge is new, and so has to be answered. Challenges from unproven sessions are
    /// answered too; otherwise two new nodes would wait for each other forever.
    pub fn begin_proof(&mut self, challenge: u64) -> bool {
        raise(&mut self.highest_answered, challenge)
    }
}

/// Whether two times are less than `limit` apart, in either direction: wall clocks can jump back.
pub(super) fn is_within(limit: Duration, one: WallTime, other: WallTime) -> bool {
    difference(one, other).unsigned_abs() < limit.as_millis()
}

fn difference(one: WallTime, other: WallTime) -> i128 {
    i128::from(one.0) - i128::from(other.0)
}

/// Raises `highest` to `counter`, and returns whether that changed it.
fn raise(highest: &mut Option<u64>, counter: u64) -> bool {
    let before = *highest;
    *highest = before.max(Some(counter));
    *highest != before
}
