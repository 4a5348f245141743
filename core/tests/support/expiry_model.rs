//! A model of nodes of which one has a wrong clock. It checks what each node says about a value with a TTL.

use std::time::Duration;

use proptest::prelude::*;
use proptest::sample::Index;
use starling_core::expiry::{CLOCK_PRECISION, ExpiryTime, KnownClocks};
use starling_core::wall::WallTime;

use super::ensure;

/// The largest error of a correct clock, in milliseconds.
const MOST_APART: i64 = 5_000;
const YEARS: i64 = 3 * 365 * 24 * 60 * 60 * 1000;
const TRUE_TIME: WallTime = WallTime(1_800_000_000_000);

/// Clocks are given by how far they are ahead of the true time, in milliseconds.
#[derive(Debug, Clone)]
pub struct Scenario {
    right: Vec<i64>,
    wrong: i64,
    reader: Index,
    /// When the value expires, by the true time.
    expires_in: i64,
}

pub fn scenarios() -> impl Strategy<Value = Scenario> {
    let right = prop::collection::vec(-MOST_APART..=MOST_APART, 2..7);
    (right, -YEARS..=YEARS, any::<Index>(), -YEARS..=YEARS).prop_map(|(right, wrong, reader, expires_in)| Scenario {
        right,
        wrong,
        reader,
        expires_in,
    })
}

impl Scenario {
    /// # Errors
    /// If the wrong clock decides, on any node, whether the value is shown.
    pub fn run(&self) -> Result<(), String> {
        let mut clocks = [self.right.as_slice(), &[self.wrong]].concat();
        let own = clocks.remove(self.reader.index(clocks.len()));
        let time = ExpiryTime::from(KnownClocks {
            own: at(own),
            offsets: clocks.iter().map(|clock| clock - own).collect(),
            has_peers: true,
            uptime: Duration::from_secs(60),
        });
        let (until, tolerance) =
            (at(self.expires_in), Duration::from_millis(MOST_APART.unsigned_abs()) + CLOCK_PRECISION);
        let is_shown = time.now < until;
        ensure!(
            is_shown || until <= TRUE_TIME.after(tolerance),
            "a living value is hidden, and can be replaced unseen"
        );
        ensure!(!is_shown || until > TRUE_TIME.before(tolerance), "an expired value is shown");
        Ok(())
    }
}

fn at(ahead: i64) -> WallTime {
    WallTime(TRUE_TIME.0.saturating_add_signed(ahead))
}
