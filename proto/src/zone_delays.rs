//! A lasting delay between zones, with which one machine stands in for three regions.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use futures_timer::Delay;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until};

/// A transaction takes four round trips, and has to fit into its deadline several times.
const MAX_ROUND_TRIP_MS: u16 = 200;

/// The round trips between the zones `z1` and `z2`, `z1` and `z3`, and `z2` and `z3`, in milliseconds. As text, it is
/// `10ms,70ms,80ms`, or `80ms` for all three.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ZoneDelays([u16; 3]);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("give one round trip such as `80ms`, or three such as `10ms,70ms,80ms`, each up to {MAX_ROUND_TRIP_MS}ms")]
pub struct InvalidZoneDelays;

impl ZoneDelays {
    /// Zero within a zone, and for zones with other names.
    pub fn round_trip(self, one: &str, other: &str) -> Duration {
        let ms = match (one.min(other), one.max(other)) {
            ("z1", "z2") => self.0[0],
            ("z1", "z3") => self.0[1],
            ("z2", "z3") => self.0[2],
            _ => 0,
        };
        Duration::from_millis(ms.into())
    }
}

impl FromStr for ZoneDelays {
    type Err = InvalidZoneDelays;

    fn from_str(text: &str) -> Result<ZoneDelays, InvalidZoneDelays> {
        let ms = |word: &str| word.trim().strip_suffix("ms")?.parse().ok().filter(|ms| *ms <= MAX_ROUND_TRIP_MS);
        match text.split(',').map(ms).collect::<Option<Vec<u16>>>().as_deref() {
            Some(&[all]) => Ok(ZoneDelays([all; 3])),
            Some(&[first, second, third]) => Ok(ZoneDelays([first, second, third])),
            Some(_) | None => Err(InvalidZoneDelays),
        }
    }
}

impl fmt::Display for ZoneDelays {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            [first, second, third] if first == second && first == third => write!(f, "{first}ms"),
            [first, second, third] => write!(f, "{first}ms,{second}ms,{third}ms"),
        }
    }
}

/// Waits until delayed bytes are due. tokio's timer alone wakes up to 2 ms late, which would turn a round trip of 10 ms
/// into one of 13 ms. tokio's timer is still needed for tests, in which its clock jumps ahead.
pub async fn until_due(due: Instant) {
    while Instant::now() < due {
        tokio::select! {
            () = sleep_until(due) => {}
            () = Delay::new(due.saturating_duration_since(Instant::now())) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_pair_of_zones_has_its_round_trip_in_both_directions() {
        let delays: ZoneDelays = "10ms, 70ms,80ms".parse().unwrap();
        let pairs = [("z2", "z1"), ("z1", "z3"), ("z3", "z2"), ("z1", "z1"), ("z1", "z4")];
        assert_eq!(pairs.map(|(one, other)| delays.round_trip(one, other).as_millis()), [10, 70, 80, 0, 0]);
        assert_eq!(delays.to_string(), "10ms,70ms,80ms");
    }

    #[test]
    fn other_counts_and_units_and_long_delays_are_refused() {
        for text in ["", "80", "1s", "10ms,70ms", "201ms", "-1ms"] {
            assert_eq!(text.parse::<ZoneDelays>(), Err(InvalidZoneDelays), "{text}");
        }
    }
}
